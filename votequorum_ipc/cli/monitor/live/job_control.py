"""Keeps the terminal usable when the process is stopped and continued.

textual sets up the terminal again on every SIGCONT, which is only correct after its SIGTSTP handler has
restored the terminal. After SIGSTOP, it would start a second input thread, and could save raw mode as the
state to restore on exit.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import termios
from collections.abc import Callable
from types import FrameType


def handle_sigcont(repaint: Callable[[], object]) -> None:
    """Wrap textual's SIGTSTP and SIGCONT handlers. Call this after textual has set up the terminal.

    Args:
        repaint: Called from the signal handler after SIGSTOP, because the shell may have drawn on the screen.
    """
    suspend = signal.getsignal(signal.SIGTSTP)
    resume = signal.getsignal(signal.SIGCONT)
    if not callable(suspend) or not callable(resume):
        return
    terminal = sys.stdin.fileno()
    raw_mode = termios.tcgetattr(terminal) if os.isatty(terminal) else None

    def on_suspend(number: int, frame: FrameType | None) -> None:
        signal.signal(signal.SIGCONT, resume_after_suspend)
        suspend(number, frame)

    def resume_after_suspend(number: int, frame: FrameType | None) -> None:
        # After `bg`, this call stops the process again, so keep the handler installed until it returns.
        resume(number, frame)
        signal.signal(signal.SIGCONT, resume_after_stop)

    def resume_after_stop(number: int, frame: FrameType | None) -> None:
        # A shell restores its own terminal mode when a job stops.
        if raw_mode is not None:
            with contextlib.suppress(termios.error):
                termios.tcsetattr(terminal, termios.TCSANOW, raw_mode)
        repaint()

    signal.signal(signal.SIGTSTP, on_suspend)
    signal.signal(signal.SIGCONT, resume_after_stop)
