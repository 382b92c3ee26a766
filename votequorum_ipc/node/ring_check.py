"""Checks corosync's statistics for signs that its ring is broken, although it still reports that ring.

There are two signs: the token hasn't arrived for longer than the token timeout, or corosync has just been
paused (see `pauses`). If the statistics are unavailable, we have to assume that the ring is intact.

Sources: corosync's exec/main.c, exec/stats.c and exec/totemsrp.c.
"""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from typing import Final

from .._runtime.backend import steady_time
from .._runtime.silence import sleep_for_daemon
from ..errors import BadHandle, CsError, NotSupported
from ..types import RingId, Value
from .failover import FailoverTimes
from .links import SCHEDULING_MISS_KEYS, scheduling_misses
from .pauses import PauseDetector
from .services import Services

_TOKEN_AGE_KEY: Final = "stats.srp.time_since_token_last_received"
"""The time since the token last arrived, in milliseconds. corosync updates it every 1.5 seconds."""
_TOKEN_AGE_LAG: Final = 1.8
"""How long corosync may take to update the token age once the token is circulating again, in seconds. The
time is counted from the last poll that still showed the old ring."""
_TOKEN_AGE_MODULUS: Final = 1 << 32
"""After 49.7 days of uptime, corosync 3.1.8 and earlier report a token age that is too large by a multiple of
this value."""
_RING_COUNT_KEY: Final = "stats.srp.operational_entered"
"""The statistic that counts how many rings have formed. Unlike the token age, it doesn't lag: corosync
updates it as soon as a ring forms."""
_RECOVERY_COUNT_KEY: Final = "stats.srp.recovery_entered"
"""The statistic that counts how often totem has entered its recovery state, in which a new ring passes its
token before it is announced."""
_TOKEN_COUNT_KEY: Final = "stats.srp.orf_token_rx"
"""The statistic that counts the tokens received. It doesn't lag either."""
_NEWEST_MISS_KEY: Final = "stats.schedmiss.0.timestamp"


class RingCheck:
    """Tracks the health of one corosync process's ring."""

    def __init__(self, services: Services) -> None:
        self.pauses = PauseDetector()
        self.has_lost_token = False
        """Whether the token was lost at the last check."""
        self.is_informed = False
        """Whether the last check could read the statistics."""
        self._services = services
        self._has_statistics = True
        """False if the daemon is too old to have the stats map."""
        self._ring_count: int | None = None
        """The value of `_RING_COUNT_KEY` at the last poll. Only set while the token appears to be lost."""
        self._ring_count_polled_at = -math.inf
        self._token_seen_after = -math.inf
        """A lower bound on the time when corosync last received the token."""
        self._ring_id: RingId | None = None
        """The ring of the last check."""
        self._counts_in_doubt: tuple[int, int] | None = None
        """The values of `_RING_COUNT_KEY` and `_RECOVERY_COUNT_KEY` when we first doubted the ring, or None
        if we trust it."""

    async def is_intact(self, ring_id: RingId, failover: FailoverTimes) -> bool:
        """Return True, unless the statistics show a lost token, a pause, or a ring forming after either."""
        if ring_id != self._ring_id:
            self._ring_id = ring_id
            self._counts_in_doubt = None
        values = await self._read_statistics([_TOKEN_AGE_KEY, _NEWEST_MISS_KEY])
        self.is_informed = bool(values)
        misses = []
        if values.get(_NEWEST_MISS_KEY) not in (None, self.pauses.newest_miss):
            misses = scheduling_misses(await self._read_statistics(SCHEDULING_MISS_KEYS))
        self.pauses.on_misses(misses, steady_time(), time.time(), failover)
        is_suspect = self.pauses.is_suspect(steady_time())
        if is_suspect:
            token_count = await self._read_counter(_TOKEN_COUNT_KEY)
            self.pauses.on_ring(ring_id, token_count, steady_time())
            is_suspect = not await self._wait_until_trusted()
        has_token = await self._has_token(values.get(_TOKEN_AGE_KEY), failover)
        self.has_lost_token = has_token is False
        looks_intact = has_token is True and not is_suspect
        if looks_intact and self._counts_in_doubt is None:
            return True
        if await self._is_next_ring_forming():
            return False
        if looks_intact:
            self._counts_in_doubt = None
        return looks_intact

    async def _is_next_ring_forming(self) -> bool:
        """Return whether another ring has started to form since we first doubted the current one.

        A new ring passes its token several times before corosync announces it, which takes a while on a busy
        machine or a slow network. The statistics include these tokens, so the old ring looks intact.
        """
        # In this order, a ring that forms between the two reads only misleads us until the next check.
        values = await self._read_statistics([_RING_COUNT_KEY, _RECOVERY_COUNT_KEY])
        rings = values.get(_RING_COUNT_KEY)
        recoveries = values.get(_RECOVERY_COUNT_KEY)
        if not isinstance(rings, int) or not isinstance(recoveries, int):
            return False
        if self._counts_in_doubt is None or self._counts_in_doubt[0] != rings:
            self._counts_in_doubt = (rings, recoveries)
        return recoveries > self._counts_in_doubt[1]

    async def _wait_until_trusted(self) -> bool:
        """Return whether the ring can be trusted. If that is only a matter of a moment, wait for it."""
        trusted_from = self.pauses.trusted_from
        if trusted_from is None:
            return not self.pauses.is_suspect(steady_time())
        if steady_time() < trusted_from:
            await sleep_for_daemon(trusted_from - steady_time())
        return True

    async def _has_token(self, age: Value | None, failover: FailoverTimes) -> bool | None:
        """Return True, unless the token age shows that the token is lost (False) or may be lost (None)."""
        if not isinstance(age, int) or age % _TOKEN_AGE_MODULUS <= failover.token * 1000:
            self._ring_count = None
            return True
        ring_count = await self._read_counter(_RING_COUNT_KEY)
        if ring_count == 0 and age / 1000 > time.monotonic() - 2 * _TOKEN_AGE_LAG:
            # Someone has cleared the statistics, and corosync has computed the age before the next token
            # arrived. The result is the machine's uptime. Any token that it has counted since is recent.
            self._ring_count = None
            if await self._read_counter(_TOKEN_COUNT_KEY):
                return True
            return None
        # corosync may not have updated the token age yet. If a new ring has formed since our last poll, we
        # know that the token is circulating again.
        now = steady_time()
        if self._ring_count is not None and ring_count is not None and ring_count > self._ring_count:
            self._token_seen_after = self._ring_count_polled_at
        self._ring_count = ring_count
        self._ring_count_polled_at = now
        seen_after = max(self._token_seen_after, self.pauses.token_seen_after)
        return now - seen_after <= max(failover.token, _TOKEN_AGE_LAG)

    async def _read_counter(self, key: str) -> int | None:
        """Return an integer from the stats map, or None if it is unavailable."""
        values = await self._read_statistics([key])
        value = values.get(key)
        return value if isinstance(value, int) else None

    async def _read_statistics(self, keys: Sequence[str]) -> dict[str, Value]:
        """Return values from the stats map, omitting those that are unavailable."""
        if not self._has_statistics:
            return {}
        try:
            return await self._services.statistics.call(lambda stats: stats.get_all(keys))
        except BadHandle:
            raise
        except NotSupported:
            self._has_statistics = False
            return {}
        except CsError:
            return {}
