"""systemd's notification protocol: one datagram per notification, sent to $NOTIFY_SOCKET.

Send errors are ignored, because there may not be a service manager listening. See sd_notify(3) and
sd_watchdog_enabled(3).
"""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Callable, Mapping
from typing import Final

import trio

_MAX_PING_INTERVAL: Final = 1.0
"""Each ping sets the watchdog's timeout, so this is how soon systemd learns of a new one, in seconds."""


class Notifier:
    """Sends notifications to the service manager, if the environment specifies one."""

    def __init__(self, environment: Mapping[str, str] = os.environ) -> None:
        self._address = _parse_address(environment.get("NOTIFY_SOCKET", ""))
        self.watchdog_interval = _watchdog_interval(environment)
        """The unit's `WatchdogSec` in seconds, or None if the watchdog is disabled."""

    def notify(self, **variables: str) -> None:
        """Send variables such as `READY="1"` or `STATUS="votes"`. Line breaks in values become spaces."""
        if self._address is None:
            return
        lines = []
        for name, value in variables.items():
            single_line = " ".join(value.splitlines())
            lines.append(f"{name}={single_line}")
        message = "\n".join(lines).encode("utf-8", "replace")
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
            sock.setblocking(False)
            sock.sendto(message, self._address)

    async def keep_watchdog(self, failover_time: Callable[[], float]) -> None:
        """Keep pinging systemd's watchdog until cancelled. If the watchdog is disabled, return immediately.

        The stall that a cluster tolerates depends on corosync.conf, so no fixed `WatchdogSec` suits all
        clusters. We therefore add the failover time to it.

        Args:
            failover_time: Returns the most recently known `FailoverTimes.total`.
        """
        await trio.lowlevel.checkpoint()
        while self.watchdog_interval is not None:
            timeout = self.watchdog_interval + failover_time()
            self.notify(WATCHDOG="1", WATCHDOG_USEC=str(round(timeout * 1_000_000)))
            await trio.sleep(min(self.watchdog_interval / 2, _MAX_PING_INTERVAL))


def _parse_address(text: str) -> str | bytes | None:
    """Return the socket address, or None if `text` is neither an absolute path nor an abstract name."""
    if text.startswith("@"):
        return b"\0" + os.fsencode(text[1:])
    if text.startswith("/"):
        return text
    return None


def _watchdog_interval(environment: Mapping[str, str]) -> float | None:
    watched_pid = environment.get("WATCHDOG_PID")
    if watched_pid is not None and watched_pid != str(os.getpid()):
        return None
    microseconds = environment.get("WATCHDOG_USEC", "")
    if not microseconds.isdecimal() or int(microseconds) == 0:
        return None
    return int(microseconds) / 1_000_000
