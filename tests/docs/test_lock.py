"""Run the "Try it without a cluster" example in docs/operations/run.md."""

from __future__ import annotations

import contextlib
import re
import shlex
import signal
import sys
from pathlib import Path

import pytest

from harness.host import ROOT, Host
from harness.markdown import code_blocks
from harness.waiting import eventually
from votequorum_ipc.blocking import Cmap
from votequorum_ipc.types import ValueType

pytestmark = pytest.mark.extended


def test_lock_example_runs_on_one_node(real_corosync: None, tmp_path: Path) -> None:
    page = (ROOT / "docs" / "operations" / "run.md").read_text()
    [loop] = [code for code in code_blocks(page, "sh") if code.startswith("for ")]
    ours = [sys.executable, "-m", "votequorum_ipc"]
    function = f'votequorum-ipc() {{ exec {shlex.join(ours)} "$@"; }}'
    script = "\n".join([function, "trap 'kill $(jobs -p); wait; exit' TERM", loop, "wait"])
    served, printed = tmp_path / "served", tmp_path / "printed"
    with contextlib.closing(Host(tmp_path)) as host:
        host.start([*ours, "serve"], served)
        eventually(lambda: served.exists() and "node 3" in served.read_text())
        # The wait for the lock is mostly derived from the token timeout.
        for address in re.findall(r"'(@\S+)'", loop):
            with host.namespace(), Cmap.initialize(address=address) as cmap:
                cmap.set("totem.token", 300, ValueType.UINT32)
        shell = host.start(["bash", "-c", script], printed)
        try:
            eventually(lambda: printed.exists() and "works\n" in printed.read_text(), within=60)
        finally:
            shell.signal(signal.SIGTERM)
            shell.wait()
        assert printed.read_text().count("works\n") == 1
