"""Whether a piece of work may run here now: what the runners ask, and what a permit answers.

Strategy: a permit knows about quorum or a lock, and nothing about the work. A `Standing` says until when the
work may run, so whoever holds one can end the work in time without asking again.
"""

from __future__ import annotations

import math
import os
from dataclasses import dataclass
from typing import Final, Protocol

from .._util.kernel import boottime
from ..errors import Access, Security
from ..ipc.backend import move_on_after
from ..node.explain import why_not_quorate
from ..node.watch import watch_quorum
from ..types import Connected, QuorumState, QuorumView

RENEWAL: Final = 1.0
"""Seconds between two renewals of a permission."""

_PATIENCE: Final = 3.0
"""How many seconds corosync may take to answer, until the log says that quorum is unknown."""


@dataclass(frozen=True, slots=True)
class Standing:
    """Whether the work may run, as known at one moment."""

    until: float | None
    """Until when it may run, in seconds of CLOCK_BOOTTIME. Then it is told to end, and has `--stop-within`
    for that. None: it may not run; `math.inf`: until told otherwise."""
    reason: str
    """Why, in a few words. They change only when the state does."""
    detail: str = ""
    """More about the reason. It may change each time, as a duration does."""

    @property
    def text(self) -> str:
        """The reason with its details."""
        return f"{self.reason}: {self.detail}" if self.detail else self.reason


class Permit(Protocol):
    """Says when the work may run. Each method may be cancelled and called again."""

    async def standing(self) -> Standing:
        """Wait for the next standing: the first at once, then one after each change or renewal.

        After `ended`, the next one comes at once too.
        """

    async def ended(self, *, for_good: bool) -> None:
        """Take note that the work has ended completely: none of its processes is left.

        With `for_good` it does not want to run again.
        """

    async def ended_in_guardian(self) -> None:
        """Like `ended` for good, in a forked process: the one that asked this permit has died or hangs."""

    async def aclose(self) -> None:
        """End the connections to corosync."""


class QuorumPermit:
    """Permits work while this node has quorum.

    Strategy: each answer "quorate" permits it for as long as an ordinary failover takes. So if corosync
    hangs or restarts, or quorum is being decided, work goes on for that long and no longer. Only a loss of
    quorum ends it at once. A corosync that has just started is not quorate before it has found the other
    nodes: until it has been quorate once, it counts as one that cannot tell.
    """

    def __init__(self, address: str | os.PathLike[str] | None) -> None:
        """Raises `InvalidParam` for an invalid address."""
        self._watcher = watch_quorum(address, patience=_PATIENCE)
        self._asked = False
        self._until = -math.inf
        self._was_quorate = False
        """Whether this corosync has been quorate since it was found."""

    async def aclose(self) -> None:
        await self._watcher.aclose()

    async def standing(self) -> Standing:
        """See `Permit`. Raises `Access` and `Security` if this user has never been allowed to ask."""
        view = await self._next()
        if any(isinstance(change, Connected) for change in view.changes):
            self._was_quorate = False
        if view.state is QuorumState.QUORATE:
            self._was_quorate = True
            self._until = view.asked_at + self._watcher.failover.total
            return Standing(self._until, "this node has quorum")
        if isinstance(view.error, Access | Security) and self._until == -math.inf:
            raise view.error
        if view.state is QuorumState.NOT_QUORATE and self._was_quorate:
            self._until = -math.inf
        until = self._until if self._until > boottime() else None
        if view.status is None:
            return Standing(until, "quorum is unknown", str(view.error))
        return Standing(until, "no quorum", why_not_quorate(view.status))

    async def ended(self, *, for_good: bool) -> None:
        self._asked = False

    async def ended_in_guardian(self) -> None:
        """See `Permit`. No other node waits for this one."""

    async def _next(self) -> QuorumView:
        """The next view, after a change or when it is time to renew."""
        if self._asked:
            with move_on_after(RENEWAL):
                return await anext(self._watcher)
        view = await self._watcher.current()
        self._asked = True
        return view
