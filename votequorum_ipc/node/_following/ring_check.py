"""Checks corosync's statistics for signs that its ring is broken, although it still reports that ring.

There are three signs:

- The token hasn't arrived for longer than the token timeout (see `token_age`).
- corosync has just been paused (see `pauses`).
- The next ring is forming. In totem's recovery state, it passes its token several times before corosync
  announces it, which takes seconds on a busy machine or a slow network.

The statistics alone can't rule out the last two. They count a token that a neighbor keeps retransmitting
after a pause, and they miss the end of a recovery that fails with FAILED TO RECEIVE. If either is in doubt,
`token_probe` settles it.

If the statistics are unavailable, we have to assume that the ring is intact. We can also miss a forming ring:

- In the first query on a ring, if it falls between two attempts to form the next one, if the statistics were
  cleared while an earlier ring was forming, or if the probe can't connect to cpg.
- In any query, if the statistics have been cleared since the previous one, or if the probe can't connect
  after several nodes were paused and isolated together.

After a FAILED TO RECEIVE, every first query needs the probe, until the statistics are cleared.

Sources: corosync's exec/main.c, exec/stats.c and exec/totemsrp.c.
"""

from __future__ import annotations

import enum
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from ..._runtime.backend import steady_time
from ..._runtime.silence import sleep_for_daemon
from ...errors import BadHandle, CsError, NotSupported
from ...types import RingId, Value
from .._config.failover_times import FailoverTimes
from ..links import SCHEDULING_MISS_KEYS, scheduling_misses
from ..services import Services
from .pauses import PauseDetector
from .token_age import OverdueToken, Token, is_overdue, is_uptime
from .token_probe import TokenProbe

_TOKEN_AGE_KEY: Final = "stats.srp.time_since_token_last_received"
"""The time since the token last arrived, in milliseconds. corosync updates it every 1.5 seconds."""
_RING_COUNT_KEY: Final = "stats.srp.operational_entered"
"""The statistic that counts how many rings have formed. Unlike the token age, it doesn't lag: corosync
updates it as soon as a ring forms."""
_RECOVERY_COUNT_KEY: Final = "stats.srp.recovery_entered"
"""The statistic that counts how often totem has entered its recovery state."""
_RECOVERY_END_KEYS: Final = (_RING_COUNT_KEY, "stats.srp.recovery_token_lost")
"""The statistics that count how often totem has left its recovery state: with a new ring, or without one."""
_TOKEN_COUNT_KEY: Final = "stats.srp.orf_token_rx"
"""The statistic that counts the tokens received. It doesn't lag either."""
_NEWEST_MISS_KEY: Final = "stats.schedmiss.0.timestamp"


@dataclass(frozen=True, slots=True)
class RingHealth:
    """The result of one check."""

    is_intact: bool
    """True, unless the statistics show a lost token, a pause, or that the next ring is forming."""
    has_lost_token: bool = False
    has_statistics: bool = False
    """Whether the check could read the statistics."""


class _Doubt(enum.Enum):
    """Why the ring needs a probe."""

    NONE = enum.auto()
    MAY_HAVE_LEFT = enum.auto()
    """corosync has paused, or a recovery may have been running when we first saw the ring."""
    HAS_LEFT = enum.auto()
    """totem has started a recovery since we first saw the ring, so another ring is certain to follow."""


class RingCheck:
    """Tracks the health of one corosync process's ring."""

    def __init__(self, services: Services) -> None:
        self.pauses = PauseDetector()
        self._services = services
        self._has_stats_map = True
        """False if the daemon is too old to have the stats map."""
        self._overdue = OverdueToken()
        self._ring_id: RingId | None = None
        """The ring of the last check that could read the statistics."""
        self._recoveries = 0
        """The value of `_RECOVERY_COUNT_KEY` at that check."""
        self._doubt = _Doubt.NONE
        self._probe = TokenProbe(services)
        self._wakeup = TokenProbe(services)
        """A join that only makes the token move. It proves nothing, because it may predate another pause."""

    async def aclose(self) -> None:
        """Close the connection of a pending probe."""
        try:
            await self._probe.aclose()
        finally:
            await self._wakeup.aclose()

    async def run(self, ring_id: RingId, failover: FailoverTimes) -> RingHealth:
        """Check the ring that corosync reports."""
        # The recovery count comes after the token age, which a recovery resets.
        keys = [_TOKEN_AGE_KEY, _NEWEST_MISS_KEY, _RECOVERY_COUNT_KEY]
        if ring_id != self._ring_id:
            keys += _RECOVERY_END_KEYS
        values = await self._read_statistics(keys)
        await self._track_recoveries(ring_id, values)
        is_suspect = await self._check_pauses(ring_id, values.get(_NEWEST_MISS_KEY), failover)
        token = await self._check_token(values.get(_TOKEN_AGE_KEY), failover)
        is_intact = token is Token.CIRCULATING and not is_suspect
        if is_intact and values and self._doubt is not _Doubt.NONE:
            is_intact = await self._passes_probe()
        return RingHealth(is_intact, has_lost_token=token is Token.LOST, has_statistics=bool(values))

    # --- Recoveries and the probe ---

    async def _track_recoveries(self, ring_id: RingId, values: Mapping[str, Value]) -> None:
        """Doubt the ring if totem may have started to form the next one."""
        recoveries = values.get(_RECOVERY_COUNT_KEY)
        if not isinstance(recoveries, int):
            return
        if ring_id != self._ring_id:
            await self._probe.reset()
            ends = [values.get(key) for key in _RECOVERY_END_KEYS]
            is_recovering = recoveries > sum(count for count in ends if isinstance(count, int))
            self._doubt = _Doubt.MAY_HAVE_LEFT if is_recovering else _Doubt.NONE
        elif recoveries not in (0, self._recoveries):
            # A lower count also includes a new recovery, because clearing the statistics resets it to 0.
            await self._doubt_ring()
            self._doubt = _Doubt.HAS_LEFT
        self._ring_id = ring_id
        self._recoveries = recoveries

    async def _doubt_ring(self) -> None:
        """Require a probe that starts after this call."""
        if self._doubt is _Doubt.NONE:
            self._doubt = _Doubt.MAY_HAVE_LEFT
        await self._probe.reset()

    async def _passes_probe(self) -> bool:
        """Return whether the probe has cleared the doubt about the ring."""
        try:
            if not await self._probe.has_seen_token():
                return False
        except BadHandle:
            raise
        except CsError:
            # Without cpg, only a doubt that the next ring is certain to end may count.
            if self._doubt is _Doubt.HAS_LEFT:
                return False
        self._doubt = _Doubt.NONE
        await self._probe.reset()
        return True

    # --- Pauses ---

    async def _check_pauses(
        self, ring_id: RingId, newest_miss: Value | None, failover: FailoverTimes
    ) -> bool:
        """Return whether the other nodes may have left the ring while corosync was paused."""
        misses = []
        if newest_miss not in (None, self.pauses.newest_miss):
            misses = scheduling_misses(await self._read_statistics(SCHEDULING_MISS_KEYS))
        self.pauses.on_misses(misses, steady_time(), time.time(), failover)
        is_suspect = self.pauses.is_suspect(steady_time())
        # The check that finds a pause must report it without waiting for cpg.
        was_counting_tokens = self.pauses.is_counting_tokens
        if is_suspect:
            await self._doubt_ring()
            token_count = await self._read_counter(_TOKEN_COUNT_KEY)
            self.pauses.on_ring(ring_id, token_count, steady_time())
            is_suspect = not await self._wait_until_trusted()
        if is_suspect and was_counting_tokens:
            await self._wake_token()
        else:
            await self._wakeup.reset()
        return is_suspect

    async def _wake_token(self) -> None:
        """Give the ring a message to send. An idle ring holds its token for about a fifth of the timeout."""
        try:
            if await self._wakeup.has_seen_token():
                await self._wakeup.reset()
        except BadHandle:
            raise
        except CsError:
            pass  # Without cpg, we have to wait for the token.

    async def _wait_until_trusted(self) -> bool:
        """Return whether the ring can be trusted. If that is only a matter of a moment, wait for it."""
        trusted_from = self.pauses.trusted_from
        if trusted_from is None:
            return not self.pauses.is_suspect(steady_time())
        if steady_time() < trusted_from:
            await sleep_for_daemon(trusted_from - steady_time())
        return True

    # --- The token's age ---

    async def _check_token(self, age: Value | None, failover: FailoverTimes) -> Token:
        """Return the token's state. Without an age, we have to assume that the token is circulating."""
        if not isinstance(age, int) or not is_overdue(age, failover):
            self._overdue.stop_counting()
            return Token.CIRCULATING
        ring_count = await self._read_counter(_RING_COUNT_KEY)
        if ring_count == 0 and is_uptime(age, time.monotonic()):
            # Someone has cleared the statistics, and corosync has computed the age before the next token
            # arrived. Any token that it has counted since is recent.
            self._overdue.stop_counting()
            if await self._read_counter(_TOKEN_COUNT_KEY):
                return Token.CIRCULATING
            return Token.UNKNOWN
        now = steady_time()
        self._overdue.on_ring_count(ring_count, now)
        return self._overdue.state(now, failover, seen_after=self.pauses.token_seen_after)

    # --- Statistics ---

    async def _read_counter(self, key: str) -> int | None:
        """Return an integer from the stats map, or None if it is unavailable."""
        values = await self._read_statistics([key])
        value = values.get(key)
        return value if isinstance(value, int) else None

    async def _read_statistics(self, keys: Sequence[str]) -> dict[str, Value]:
        """Return values from the stats map, omitting those that are unavailable."""
        if not self._has_stats_map:
            return {}
        try:
            return await self._services.statistics.call(lambda stats: stats.get_all(keys))
        except BadHandle:
            raise
        except NotSupported:
            self._has_stats_map = False
            return {}
        except CsError:
            return {}
