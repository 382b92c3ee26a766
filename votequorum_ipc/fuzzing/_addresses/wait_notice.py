"""Tell the user which process a test is waiting for.

The notice goes to the controlling terminal, because pytest captures stderr until the test has finished.
"""

from __future__ import annotations

import contextlib
import os
from typing import Final

from ..._util.printing import printable
from .._programs.memory import process_memory
from .._programs.processes import describe_process

NOTICE_DELAY: Final = 5.0
"""Seconds that a test waits before it shows the notice."""


def show_wait_notice(pid: int, address: str) -> None:
    """Name the process that is using an address, once. Do nothing unless we are in the foreground."""
    if (pid, address) in process_memory.wait_notices:
        return
    notice = f"\nvotequorum_ipc: waiting for {describe_process(pid)} to release {printable(address)}\n"
    with contextlib.suppress(OSError):
        terminal = os.open("/dev/tty", os.O_WRONLY | os.O_NONBLOCK)
        try:
            # With `stty tostop`, writing would stop a background job.
            if os.tcgetpgrp(terminal) == os.getpgrp():
                os.write(terminal, os.fsencode(notice))
                process_memory.wait_notices.add((pid, address))
        finally:
            os.close(terminal)
