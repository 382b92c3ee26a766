"""Run the example of "Receiving from a busy group" in docs/library/groups.md."""

from __future__ import annotations

import os
import signal
import subprocess
import sys

from harness.daemon import Daemon
from harness.host import ROOT
from harness.markdown import code_blocks
from votequorum_ipc.blocking import Cpg


def test_batch_loop_keeps_every_event(shm_daemon: Daemon) -> None:
    """The program is stopped while we send, so that it finds several full batches and a partial one."""
    page = (ROOT / "docs" / "library" / "groups.md").read_text()
    [program] = [code for code in code_blocks(page, "python") if "example-busy" in code]
    messages = [b"%d" % number for number in range(250)]
    argv = [sys.executable, "-u", "-c", program]
    with subprocess.Popen(argv, cwd=ROOT, stdout=subprocess.PIPE, text=True) as receiver:
        try:
            assert receiver.stdout
            assert receiver.stdout.readline() == "members: 1\n"
            receiver.send_signal(signal.SIGSTOP)
            os.waitpid(receiver.pid, os.WUNTRACED)
            with Cpg.initialize() as cpg:
                cpg.join("example-busy")
                for message in messages:
                    cpg.mcast(message)
            receiver.send_signal(signal.SIGCONT)
            for expected in ["members: 2", *map(repr, messages), "members: 1"]:
                assert receiver.stdout.readline() == f"{expected}\n"
        finally:
            receiver.kill()
