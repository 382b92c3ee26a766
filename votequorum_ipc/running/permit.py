"""The interface that decides whether work may run on this node, and its implementation for plain quorum.

A permit knows about quorum or a lock, but nothing about the work. Each `Permission` carries a deadline, so
the work can be stopped in time even if the permit is never consulted again.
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

_RENEWAL_INTERVAL: Final = 1.0
"""Seconds between renewals of a permission."""

_RESPONSE_TIMEOUT: Final = 3.0
"""If corosync doesn't respond within this many seconds, we report quorum as unknown."""


@dataclass(frozen=True, slots=True)
class Permission:
    """Whether the work may run, and until when."""

    deadline: float | None
    """The `boottime` value at which the work must begin to stop. None if it may not run at all, and
    `math.inf` if it may run until further notice."""
    reason: str
    """A short explanation, which changes only when the state does."""
    detail: str = ""
    """Further explanation. It may differ every time, for example because it contains a duration."""

    @property
    def text(self) -> str:
        """The reason, followed by the detail if there is one."""
        if self.detail:
            return f"{self.reason}: {self.detail}"
        return self.reason


class Permit(Protocol):
    """Decides when the work may run. Every method may be cancelled and called again."""

    async def next_permission(self) -> Permission:
        """Wait for the next change or renewal.

        The first call, and the first call after `release`, return the current permission.
        """

    async def release(self, *, final: bool) -> None:
        """Report that the work has stopped completely. If `final`, it will not be started again."""

    async def release_in_supervisor(self) -> None:
        """Like a final `release`, but called in the forked supervisor after its parent has died or hung."""

    async def aclose(self) -> None:
        """Close the connections to corosync."""


class QuorumPermit:
    """A `Permit` that allows the work to run while this node is quorate.

    Each time a query confirms quorum, the deadline becomes the time of that query plus the duration of a
    normal failover. If corosync hangs or restarts, or a membership change is in progress, the work continues
    until that deadline at the latest. The work is stopped immediately only if corosync reports that quorum is
    lost.

    A restarted corosync is not quorate until it has found the other nodes. That does not count as a loss of
    quorum.

    Raises:
        InvalidParam: The address is invalid.
    """

    def __init__(self, address: str | os.PathLike[str] | None) -> None:
        self._watcher = watch_quorum(address, patience=_RESPONSE_TIMEOUT)
        self._has_view = False
        self._deadline = -math.inf
        self._was_quorate = False
        """Whether the node has been quorate since the last reconnect."""

    async def aclose(self) -> None:
        await self._watcher.aclose()

    async def next_permission(self) -> Permission:
        """See `Permit`.

        Raises:
            Access: corosync rejects this user, and no permission has been granted.
            Security: The server runs as an untrusted user, and no permission has been granted.
        """
        view = await self._next_view()
        if any(isinstance(change, Connected) for change in view.changes):
            self._was_quorate = False
        if view.state is QuorumState.QUORATE:
            self._was_quorate = True
            self._deadline = view.asked_at + self._watcher.failover.total
            return Permission(self._deadline, "this node has quorum")
        if isinstance(view.error, Access | Security) and self._deadline == -math.inf:
            raise view.error
        if view.state is QuorumState.NOT_QUORATE and self._was_quorate:
            self._deadline = -math.inf

        deadline = None
        if self._deadline > boottime():
            deadline = self._deadline
        if view.status is None:
            return Permission(deadline, "quorum is unknown", str(view.error))
        return Permission(deadline, "no quorum", why_not_quorate(view.status))

    async def release(self, *, final: bool) -> None:
        self._has_view = False

    async def release_in_supervisor(self) -> None:
        """Do nothing, because no other node is waiting for this one."""

    async def _next_view(self) -> QuorumView:
        """Return the next view, after a change or when a renewal is due."""
        if self._has_view:
            with move_on_after(_RENEWAL_INTERVAL):
                return await anext(self._watcher)
        view = await self._watcher.current()
        self._has_view = True
        return view
