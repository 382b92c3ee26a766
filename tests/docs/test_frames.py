"""Run docs/protocol/frames.md against corosync. test_examples.py runs its programs as they are printed."""

import pytest

from harness.host import ROOT
from harness.markdown import programs_with_output
from tests.samples import run_python

pytestmark = pytest.mark.extended

PAGE = (ROOT / "docs" / "protocol" / "frames.md").read_text()


def test_send_example_on_real_corosync(cluster3):
    [(program, output)] = [example for example in programs_with_output(PAGE) if "ipc.connect" in example[0]]
    program = program.replace(", address=cluster.address(1)", "")
    assert "address" not in program
    done = run_python(cluster3[1].host, program)
    assert (done.stdout, done.stderr) == (output, "")
