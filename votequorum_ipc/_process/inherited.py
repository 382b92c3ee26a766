"""What a program inherits from the one that started it: signals and the environment.

A parent may have blocked signals, or ignore them: a shell after `trap '' TERM`, or a program that reads them
from a descriptor. A program that relies on a signal takes it back, and a command starts as from a shell.
"""

from __future__ import annotations

import os
import signal
from typing import Final

_RELIED_ON: Final = (signal.SIGTERM, signal.SIGCHLD)
"""Signals that a program needs, whatever its parent did with them. `nohup` may ignore SIGHUP, and a shell
ignores SIGINT for a program in the background."""

_NOT_FOR_COMMANDS: Final = ("NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC")


def take_signals_back() -> None:
    """Let this program receive the signals that it relies on. To be called when it starts."""
    for number in _RELIED_ON:
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def reset_signals() -> None:
    """Let all signals do what they do by default. To be called in a process that becomes a command."""
    for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def environment_for_commands() -> dict[str, str]:
    """This process's environment, without what the service manager meant for this process alone."""
    return {name: value for name, value in os.environ.items() if name not in _NOT_FOR_COMMANDS}
