"""Makes sure that corosync has recorded a pause before we read its statistics.

corosync updates the token age and its record of pauses in timers. After a pause, it serves several requests
before those timers run, so its statistics still show a healthy ring. The number of requests depends on the
number of expired timers, and the time on how much CPU time corosync gets, so neither is a reliable bound.

Only a pause that is longer than the token timeout matters (see `pauses`). Such a pause must lie between two
responses that are equally far apart, so a follower that queries regularly has nothing to wait for.
"""

from __future__ import annotations

from typing import Final

from ..._runtime.backend import steady_time
from ...errors import BadHandle, CsError, TryAgain
from ...ipc import sibling
from ...ipc.attempts import Attempts
from ...ipc.handshake import put_timers_first, wait_for_timers
from .._config.failover_times import FailoverTimes
from ..services import Services
from .pauses import PauseDetector

_MAX_ATTEMPTS: Final = 3


class OverdueTimers:
    """Tracks whether one corosync process may have been paused since it last ran its timers."""

    def __init__(self, services: Services, pauses: PauseDetector) -> None:
        self.responded_at = steady_time()
        """The time of the last response. `wait` only covers the pauses before that time."""
        self._services = services
        self._pauses = pauses
        self._longest_gap = 0.0
        """The longest time between two responses since the last `wait`, in seconds."""
        self._connecting = Attempts()
        self._is_closed = False

    def close(self) -> None:
        """Make a pending `wait` raise `BadHandle`."""
        self._is_closed = True
        self._connecting.abort()

    def on_response(self) -> None:
        """Record that corosync has just responded. Omitting a response can only cause a needless wait."""
        now = steady_time()
        self._longest_gap = max(self._longest_gap, now - self.responded_at)
        self.responded_at = now

    async def wait(self, failover: FailoverTimes) -> bool:
        """Let corosync record any pause. Return False if every attempt took long enough to hide another one.

        Raises:
            TryAgain: If the daemon is busy.
            BadHandle: If `close` is called in the meantime.
        """
        attempts = 0
        while self._longest_gap > failover.token:
            if attempts == _MAX_ATTEMPTS:
                return False
            attempts += 1
            try:
                await self._let_timers_run()
            except (TryAgain, BadHandle):
                raise
            except CsError:
                if self._services.statistics.current is None:
                    break  # Without statistics, we have to assume that there was no pause.
                # We may be out of file descriptors. Counting tokens is slower, but needs no new connection.
                self._pauses.on_resume(steady_time(), failover)
                self._longest_gap = 0.0
        return True

    async def _let_timers_run(self) -> None:
        address = sibling(self._services.address, "cmap")
        if self._services.statistics.current is None:
            # We are about to connect for the statistics, which saves us a wait.
            put_timers_first("cmap", address)
            self._longest_gap = 0.0
            return
        with self._connecting.attempt():
            await wait_for_timers("cmap", address)
        if self._is_closed:
            raise BadHandle("the connection is closed")
        self._longest_gap = 0.0
        self.on_response()
