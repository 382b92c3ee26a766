"""Signal dispositions and environment variables inherited from the parent process.

If a signal is ignored or blocked in the parent, it stays that way in the child. For example, a shell ignores
SIGTERM after `trap '' TERM`, and a program has to block any signals that it reads through signalfd. Our
programs therefore re-enable the signals that they need, and reset all dispositions to the default before they
run a command.
"""

from __future__ import annotations

import os
import signal
from typing import Final

_REQUIRED_SIGNALS: Final = (signal.SIGTERM, signal.SIGCHLD)
"""Signals that we restore if the parent ignored them. We leave SIGHUP and SIGINT alone, because `nohup`
ignores SIGHUP on purpose, and shells ignore SIGINT for background jobs."""

_SYSTEMD_VARIABLES: Final = ("NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC")


def restore_signals() -> None:
    """Unblock all signals, and stop ignoring SIGTERM and SIGCHLD. Call this at program start."""
    for signum in _REQUIRED_SIGNALS:
        if signal.getsignal(signum) is signal.SIG_IGN:
            signal.signal(signum, signal.SIG_DFL)
    unblock_signals()


def reset_signal_handlers() -> None:
    """Restore the default disposition of every signal."""
    for signum in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        signal.signal(signum, signal.SIG_DFL)


def unblock_signals() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def inherited_environment() -> dict[str, str]:
    """Return a copy of the environment without the systemd variables that are meant only for this process."""
    environment = dict(os.environ)
    for name in _SYSTEMD_VARIABLES:
        environment.pop(name, None)
    return environment
