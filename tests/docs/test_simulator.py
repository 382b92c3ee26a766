"""Run the examples in docs/reference/api/daemon.md."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time

import pytest

from harness import leftovers
from harness.host import ROOT, Host
from harness.markdown import code_blocks
from harness.waiting import eventually
from tests.samples import run_python

pytestmark = pytest.mark.extended

TEXT = (ROOT / "docs" / "reference" / "api" / "daemon.md").read_text()
NAMES, CLOCK = code_blocks(TEXT, "python")
ENVIRONMENT = {**os.environ, "PYTHONPATH": str(ROOT)}


def test_quorumtool_can_query_example_cluster(host: Host) -> None:
    """The example listens on corosync's default socket names."""

    def shown() -> bool:
        tool = subprocess.run(
            host.command(["corosync-quorumtool", "-s"]), capture_output=True, text=True, check=False
        )
        return re.search(r"^Total votes: +3$", tool.stdout, re.MULTILINE) is not None

    with subprocess.Popen(host.command([sys.executable, "-c", NAMES]), env=ENVIRONMENT) as program:
        try:
            eventually(shown, otherwise="corosync-quorumtool shows three votes")
        finally:
            program.kill()
            program.wait()
            leftovers.remove_files(program.pid)


def test_custom_service_example(host: Host) -> None:
    before = int(time.time())
    done = run_python(host, CLOCK)
    assert done.stderr == ""
    told = time.mktime(time.strptime(done.stdout, "it is %a %b %d %H:%M:%S %Y\n"))
    assert before <= told <= time.time()
