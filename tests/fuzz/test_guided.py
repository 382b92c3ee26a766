"""A run with atheris has the options, exit statuses and stored failures of any other run."""

import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

import fuzz

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(find_spec("atheris") is None, reason="atheris is not installed"),
]

TARGET = """
import atheris, contextlib, signal, types
from hypothesis import strategies as st
from fuzz.target import Target

signal.signal(signal.SIGINT, signal.default_int_handler)

@atheris.instrument_func
def check(case):
    {}

@contextlib.contextmanager
def session():
    try:
        yield types.SimpleNamespace(check=check)
    finally:
        print("closed")

TARGETS = [Target("codec", "", st.integers(0, 255), session)]
"""


@pytest.fixture
def run_guided(tmp_path):
    """Run a copy of the fuzzer with one small target."""
    copy = shutil.copytree(Path(fuzz.__file__).parent, tmp_path / "fuzz")
    with (copy / "target.py").open("a") as file:
        print('MODULES = ["codec"]', file=file)
    # Instrumenting the library would take ten seconds, so import it first.
    (copy / "__init__.py").write_text("import votequorum_ipc.strategies.cases\n")

    def run_guided(statement, *options):
        (copy / "targets" / "codec.py").write_text(TARGET.format(statement))
        command = [sys.executable, "-m", "fuzz", "codec", "--guided", *options]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, errors="replace")

    return run_guided


@pytest.mark.thorough
def test_seed_and_case_limit_apply(run_guided):
    """For libFuzzer, the seed 0 means a random one."""
    runs = [run_guided("print(case)", "--seed", "0", "--cases", "20", "--corpus", name) for name in "ab"]
    assert [run.returncode for run in runs] == [0, 0]
    first, second = [run.stdout.partition("closed")[0].split() for run in runs]
    assert first == second
    assert len(first) == 20


def test_failure_is_replayed_and_retried(run_guided, tmp_path):
    statement = "assert case < 100"
    found = run_guided(statement, "--seed", "1", "--cases", "10000")
    assert found.returncode == 1
    path = found.stdout.partition("failed: ")[2].strip()
    assert "fails 5 of 5" in run_guided(statement, "--replay", path).stdout

    path = run_guided(statement, "--cases", "1").stdout.partition("failed: ")[2].strip()
    assert (tmp_path / path).read_text().endswith("CASE = 100\n")


def test_ctrl_c_closes_session(run_guided):
    run = run_guided("signal.raise_signal(signal.SIGINT)", "--cases", "1")
    assert run.returncode == 130
    assert run.stdout.startswith("closed\n")
