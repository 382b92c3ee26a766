"""Run the examples in README.md."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from harness.daemon import Daemon
from harness.host import ROOT, Host
from harness.markdown import code_blocks
from tests.samples import run_pytest, run_python

TEXT = (ROOT / "README.md").read_text()
CLIENT, REAL_CLIENT, *_, PROPERTY = code_blocks(TEXT, "python")


def test_quickstart_on_real_corosync(shm_daemon: Daemon) -> None:
    program = CLIENT.replace("address=cluster.address(1)", "")
    command = shm_daemon.host.command([sys.executable, "-u", "-c", program])
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            lines = [process.stdout.readline() for _ in range(2)]
        finally:
            process.kill()
    assert lines == ["1 votes, quorum is 1\n", "quorate: True\n"]


def test_program_for_real_corosync(shm_daemon: Daemon) -> None:
    assert "simulated" not in REAL_CLIENT
    result = run_python(shm_daemon.host, REAL_CLIENT)
    assert (result.stdout, result.stderr) == (f"node {shm_daemon.nodeid}, quorate: True\n", "")


def test_missing_daemon_is_reported(host: Host) -> None:
    """The advice that follows depends on the machine; see tests/ipc/test_diagnosis.py."""
    program = "from votequorum_ipc.blocking import Votequorum; Votequorum.initialize()"
    assert "corosync is not running here" in run_python(host, program).stderr


QUICK_PROFILE = """from hypothesis import Phase, settings
settings.register_profile("quick", phases=[Phase.generate, Phase.shrink], derandomize=True)
settings.load_profile("quick")
"""
"""Settings that skip hypothesis's `explain` phase, which would take most of the time."""


@pytest.mark.slow
def test_property_example_finds_bug(tmp_path: Path) -> None:
    said = run_pytest(QUICK_PROFILE + PROPERTY, tmp_path)
    assert "response=Frame('quorum','getquorateresponse',{'error':0,'quorate':1}" in re.sub(
        r"^E|\s", "", said, flags=re.M
    )
