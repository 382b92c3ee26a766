"""Follow docs/library/run-while-quorate.md. test_blocking_code.py covers its recipe for threads."""

import re

import pytest

from harness.host import ROOT
from harness.markdown import code_blocks
from harness.waiting import DEADLINE
from tests.docs.terminals import expect, python, serve
from tests.samples import run_pytest

pytestmark = [pytest.mark.extended, pytest.mark.slow]

PAGE = (ROOT / "docs" / "library" / "run-while-quorate.md").read_text()
PROGRAM, _, SIGTERM_PROGRAM, TEST_FILE = code_blocks(PAGE, "python")
SPLIT_OUTPUT, _, LOCK_OUTPUT, SIGTERM_OUTPUT = code_blocks(PAGE, "console")
[LOCK_LINE] = code_blocks(PAGE, "python no-run")
LOCK_PROGRAM = "\n".join([*PROGRAM.splitlines()[:-1], LOCK_LINE])


def test_work_restarts_after_heal(host):
    started, stops, waits, restarted = SPLIT_OUTPUT.splitlines(keepends=True)
    with serve(host) as cluster, python(host, "-c", PROGRAM) as program:
        expect(program, started)
        print("split 1:1", file=cluster.stdin, flush=True)
        expect(program, stops + waits)
        print("heal", file=cluster.stdin, flush=True)
        expect(program, restarted)


def test_work_runs_under_trio(host):
    run = re.search(r"`(trio\.run\(.*?)`", PAGE)[1]
    program = PROGRAM.replace("asyncio.run(run_while_quorate(work))", run).replace("asyncio", "trio")
    with serve(host), python(host, "-c", program) as process:
        expect(process, "working\nworking\n")


def test_lock_waits_at_first(host):
    with serve(host), python(host, "-c", LOCK_PROGRAM) as program:
        expect(program, LOCK_OUTPUT)


def test_sigterm_runs_cleanup(host):
    started, cleaned_up = SIGTERM_OUTPUT.splitlines(keepends=True)
    with serve(host), python(host, "-c", SIGTERM_PROGRAM) as program:
        expect(program, started)
        program.terminate()
        assert program.wait(DEADLINE) == 0
        assert program.stdout.read() == cleaned_up


@pytest.mark.parametrize(
    "body",
    ["raise KeyError", "try: await asyncio.sleep(3600)\n    finally: raise KeyError"],
    ids=["start", "cleanup"],
)
def test_failing_work_fails_test(body, tmp_path):
    """A function that crashes has also stopped, which must not be enough for the page's test."""
    output = run_pytest(TEST_FILE.replace("await asyncio.sleep(3600)", body), tmp_path)
    assert re.search(r"(?m)^E +KeyError", output), output
