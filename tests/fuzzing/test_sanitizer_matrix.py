"""`check_server` gives the same verdicts with each compiler, sanitizer and wrapper.

A cure for one of these combinations has often broken another, so add new ones to these tables.
"""

import os
import shutil
import subprocess
import warnings
from pathlib import Path

import pytest

from harness.compiler import require_gcc, require_leak_sanitizer
from harness.waiting import DEADLINE
from tests.fuzzing.support import CONNECT
from votequorum_ipc.fuzzing import ProgramFailed, check_server
from votequorum_ipc.fuzzing._check_server import verdict
from votequorum_ipc.fuzzing._check_server.case import Case
from votequorum_ipc.fuzzing._programs.memory import process_memory
from votequorum_ipc.fuzzing._shrinking import runs
from votequorum_ipc.strategies.cases import Send
from votequorum_ipc.wire import votequorum

pytestmark = [pytest.mark.extended, pytest.mark.slow]

NAME = f"sanitizer-matrix-{os.getpid()}"
STEPS = (CONNECT, Send(0, votequorum.SETEXPECTED.encode(expected_votes=1)))

BUILDS = ["gcc address", "gcc leak", "clang address", "clang leak"]

WRAPPERS = {
    "plain": "",
    "replaced": "ASAN_OPTIONS=abort_on_error=1",
    "exitcode": "LSAN_OPTIONS=$LSAN_OPTIONS:exitcode=23",
    "stderr": "LSAN_OPTIONS=$LSAN_OPTIONS:log_path=stderr UBSAN_OPTIONS=$UBSAN_OPTIONS:log_path=stderr",
}

SERVERS = {
    "correct": ("none", "0", []),
    "unfreed": ("none", "leak", []),
    "leak": ("memory-leak", "0", ["leaks with each attack", " in leak "]),
    "skipped": ("memory-leak", "_exit", ["it is unknown whether"]),
    "status": ("status-3", "leak", ["exited with status 3 at shutdown"]),
    "crash": ("null-at-exit", "leak", ["SEGV", " in main "]),
}
"""The arguments BUG and STOP of own/workers.c, and what the user must be told."""


@pytest.fixture(scope="module", params=BUILDS)
def program(request, tmp_path_factory):
    compiler, sanitizer = request.param.split()
    require_gcc("qb")
    require_leak_sanitizer()
    path = tmp_path_factory.mktemp("matrix") / "workers"
    build = [compiler, "-g", "-w", "-pthread", f"-fsanitize={sanitizer}", "-o", path]
    if not shutil.which(compiler):
        pytest.skip(f"{compiler} is not installed")
    if compiler == "clang" and not shutil.which("llvm-symbolizer"):
        pytest.skip("clang's sanitizers need llvm-symbolizer")
    if subprocess.run([*build, "-xc", "-"], input=b"int main(void) {}", check=False).returncode:
        pytest.skip(f"{compiler} has no runtime for -fsanitize={sanitizer}")
    subprocess.run([*build, Path(__file__).parent / "own" / "workers.c", "-lqb"], check=True)
    return path


@pytest.fixture(autouse=True)
def without_pauses(monkeypatch):
    monkeypatch.setattr(verdict, "STOP_TIMEOUT", DEADLINE)
    monkeypatch.setattr(runs, "LONG_GRACE", 0)
    run_once = Case.run_once
    monkeypatch.setattr(
        Case, "run_once", lambda case, attacks=1, _=0, **options: run_once(case, attacks, **options)
    )


def complaints(command):
    """Return the failure and the warnings of a check."""
    lines = []
    with warnings.catch_warnings(record=True, action="always") as shown:
        try:
            check_server(command, f"@{NAME}", STEPS)
        except ProgramFailed as error:
            lines = [str(error), *getattr(error, "__notes__", [])]
    return "\n".join([*lines, *(str(warning.message) for warning in shown)])


@pytest.mark.parametrize("server", SERVERS)
@pytest.mark.parametrize("wrapper", WRAPPERS)
def test_verdict(program, wrapper, server, monkeypatch):
    monkeypatch.setattr(process_memory, "unchecked_programs", set())
    bug, stop, expected = SERVERS[server]
    text = complaints(["sh", "-c", f'{WRAPPERS[wrapper]} exec "$@"', "sh", program, NAME, "none", bug, stop])
    assert bool(text) == bool(expected), text
    for part in expected:
        assert part in text
    assert ("it is unknown" in text) == (server == "skipped")
    assert "Processing thread" not in text
