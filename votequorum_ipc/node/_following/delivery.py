"""Detects a ring that passes its token, but delivers no messages.

That happens if a switch port drops large packets. totem delivers messages in order, so one lost message holds
up all later ones, including a cpg join, while the nodes keep retransmitting it. A lost token, a stalled
peer or a busy machine also delays a join, but without retransmits.
"""

from __future__ import annotations

import contextlib
from typing import Final

from ..._runtime.backend import move_on_after, sleep
from ...errors import CsError, TryAgain
from ..services import Services
from .token_probe import TokenProbe

DELIVERY_SECONDS: Final = 2.0
"""How long a join may take. It normally takes milliseconds."""

_POLL_INTERVAL: Final = 0.02

_RETRANSMITS: Final = "stats.srp.mcast_retx"


async def is_stalled(services: Services, retransmits: int) -> bool:
    """Return whether a join stays undelivered while this node's count of `retransmits` rises."""
    if not await _is_join_late(services):
        return False
    try:
        return await services.statistics.call(lambda stats: stats.get(_RETRANSMITS)) != retransmits
    except CsError:
        return False


async def _is_join_late(services: Services) -> bool:
    """Return whether a cpg join stays undelivered for `DELIVERY_SECONDS`. Without cpg, return False."""
    async with contextlib.aclosing(TokenProbe(services)) as probe:
        with move_on_after(DELIVERY_SECONDS):
            while True:
                try:
                    if await probe.has_seen_token():
                        return False
                except TryAgain:
                    pass  # totem's queue is full.
                except CsError:
                    return False
                await sleep(_POLL_INTERVAL)
    return True
