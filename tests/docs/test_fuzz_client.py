"""Follow docs/testing/fuzz-a-client.md with its faulty client."""

import os
import re
import sys
from pathlib import Path

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from fuzz.planted import seeded
from harness.host import ROOT
from harness.markdown import code_blocks
from votequorum_ipc.strategies import cases, fuzz_settings

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs" / "testing" / "fuzz-a-client.md").read_text()
CLIENT, HEALTHY_RUN, RECIPE = code_blocks(PAGE, "python")
HEALTHY_OUTPUT, _, REPORT = code_blocks(PAGE, "console")


@pytest.fixture
def client(host, tmp_path, monkeypatch):
    """The client's file in the working directory, with the test in a private network namespace."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("PYTHONPATH", str(ROOT), prepend=os.pathsep)
    path = tmp_path / "client"
    path.write_text(CLIENT)
    path.chmod(0o755)
    return path


def load_recipe():
    """Return the recipe's globals. Its test doesn't shrink, and never disconnects a client for being slow."""
    recipe = {}
    exec(RECIPE.replace("(CLIENT, script)", "(CLIENT, script, idle_timeout=math.inf)"), recipe)
    recipe["fuzz_settings"] = settings(fuzz_settings, phases=[Phase.generate], database=None)
    return recipe


def run_counterexample():
    report = re.sub(r"(?m)^E", "", REPORT)
    script = eval(re.search(r"script=(.*\)),", report, re.DOTALL)[1], dict(vars(cases)))
    recipe = load_recipe()
    recipe["given"] = lambda _: given(st.just(script))
    recipe["test_client"]()


def failed_line(failure):
    """Return the line of the recipe that has raised the exception."""
    assert failure.traceback[-1].name == "check"
    return RECIPE.splitlines()[failure.traceback[-1].lineno]


def test_healthy_run_output(client, capsys):
    exec(HEALTHY_RUN, {})
    assert capsys.readouterr().out == HEALTHY_OUTPUT


@pytest.mark.extended
def test_counterexample_fails(client):
    with pytest.raises(AssertionError) as failure:
        run_counterexample()
    assert failed_line(failure).strip() == REPORT.splitlines()[0].lstrip("> ")


def test_fixed_client_passes(client):
    bug, fix = re.search(r"replace `(.*?)` with `(.*?)`", PAGE).groups()
    client.write_text(CLIENT.replace(bug, fix))
    run_counterexample()


@pytest.mark.extended
def test_client_bug_is_found(client):
    with pytest.raises(AssertionError) as failure:
        seeded(load_recipe(), "client", 0)()
    assert "assert responses" in failed_line(failure)
