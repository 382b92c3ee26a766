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


def run_python(project, *arguments):
    environment = os.environ | {"HYPOTHESIS_STORAGE_DIRECTORY": str(project / ".hypothesis")}
    done = subprocess.run(
        [sys.executable, *arguments], cwd=project, env=environment, capture_output=True, text=True
    )
    output = done.stdout + done.stderr
    assert done.returncode == 0, output
    return output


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
    run_python(tmp_path, "-c", PROGRAM.format(setup=setup))


SERVER = """
from pathlib import Path

import construct as c
from hypothesis import strategies as st
from votequorum_ipc import wire
from votequorum_ipc.fuzzing import hostile_server
from votequorum_ipc.strategies import ServerScript, register_strategy

shop = wire.ServiceMessages("shop")
CURRENCY = c.OneOf(c.Int16un, [840, 978])
register_strategy(CURRENCY, st.just(840))
shop.response("price", 1, "currency" / CURRENCY, "note" / c.CString("utf8"))

with hostile_server(ServerScript(services=(shop,), healthy=True)):
    assert list(Path(".hypothesis").glob("unicode_data/*/*"))
"""


@pytest.mark.extended
@pytest.mark.slow
def test_tables_are_built_before_serving(tmp_path):
    """Otherwise, a correct client can time out while it waits for its first response."""
    run_python(tmp_path, "-c", SERVER)


CONFTEST = """
import construct as c
from hypothesis import strategies as st
from votequorum_ipc import wire
from votequorum_ipc.strategies import register_strategy, valid

shop = wire.ServiceMessages("shop")
CURRENCY = c.OneOf(c.Int16un, [840, 978])
register_strategy(CURRENCY, {currencies})
shop.request("order", 1, "currency" / CURRENCY, "note" / c.CString("utf8"))
ORDERS = valid(services=[shop])
CURRENCIES = st.just(840)
"""

TEST = """
from conftest import ORDERS
from hypothesis import HealthCheck, given, settings

@settings(suppress_health_check=[HealthCheck.too_slow], deadline=None, derandomize=True, max_examples=5)
@given(ORDERS)
def test(order):
    assert order.fields["currency"] == 840
"""


@pytest.mark.extended
@pytest.mark.slow
@pytest.mark.parametrize(
    "currencies", ["st.sampled_from([840])", "st.deferred(lambda: CURRENCIES)"], ids=["plain", "deferred"]
)
def test_strategy_in_conftest(tmp_path, currencies):
    """hypothesis warns if a strategy is initialized while pytest loads conftest.py."""
    (tmp_path / "conftest.py").write_text(CONFTEST.format(currencies=currencies))
    (tmp_path / "test_orders.py").write_text(TEST)
    assert "HypothesisSideeffectWarning" not in run_python(tmp_path, "-m", "pytest")
