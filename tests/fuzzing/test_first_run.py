"""In a new project, hypothesis builds its Unicode tables before the first draw.

Building them takes seconds, which fails a health check if it happens during a draw.
"""

import os
import subprocess
import sys

import pytest

PROGRAM = """
import sys
from pathlib import Path

import construct as c
from hypothesis import HealthCheck, given, settings, strategies as st
from votequorum_ipc import wire
from votequorum_ipc.strategies import fields_of, register_strategy, valid

shop = wire.ServiceMessages("shop")
NAME = c.CString("ascii")
ORDER = shop.request("order", 1, "name" / NAME, "count" / c.Int8un)
{setup}

def tables():
    return sorted(Path(".hypothesis").glob("unicode_data/*/*"))

before = tables()

@settings(suppress_health_check=[HealthCheck.too_slow], deadline=None, derandomize=True)
@given(strategy)
def test(value):
    pass

test()
assert before and tables() == before, (before, tables())
"""


@pytest.mark.extended
@pytest.mark.slow
@pytest.mark.parametrize(
    "setup",
    [
        "strategy = valid(services=[shop])",
        "register_strategy(NAME, st.text()); strategy = valid(services=[shop])",
        "register_strategy(ORDER, st.fixed_dictionaries({'name': st.text()})); strategy = fields_of(ORDER)",
    ],
    ids=["derived", "field", "layout"],
)
def test_tables_are_built_before_drawing(tmp_path, setup):
    environment = os.environ | {"HYPOTHESIS_STORAGE_DIRECTORY": str(tmp_path / ".hypothesis")}
    subprocess.run(
        [sys.executable, "-c", PROGRAM.format(setup=setup)], cwd=tmp_path, env=environment, check=True
    )
