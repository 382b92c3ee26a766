"""The `Permit` interface and its simplest implementation, `QuorumPermit`.

A `Permit` decides when this node is allowed to run a command or function, without knowing anything about what
is being run. It reports each of its decisions as a `Permission` object. A `Permission` includes a deadline,
so the command can be stopped on time even if we never hear from the permit again.
"""

from __future__ import annotations

import math
import os
from dataclasses import dataclass
from typing import Final, Protocol

from .._runtime.backend import move_on_after
from .._util.kernel import boottime
from ..errors import Access, Security
from ..node.explain import why_not_quorate
from ..node.watch import watch_quorum
from ..types import Connected, QuorumState, QuorumView

_RENEWAL_INTERVAL: Final = 1.0
"""How often we query corosync in order to extend the deadline, in seconds."""

_RESPONSE_TIMEOUT: Final = 3.0
"""If corosync doesn't respond within this many seconds, we report quorum as unknown."""


@dataclass(frozen=True, slots=True)
class Permission:
    """A decision by a `Permit`: whether the command or function is allowed to run, and until when."""

    deadline: float | None
    """The time at which the command or function must start shutting down, as a `boottime` value. None means
    that it isn't allowed to run at all, and `math.inf` means that there is no time limit."""
    reason: str
    """A short explanation, which changes only when the state does."""
    detail: str = ""
    """Extra detail for the user. Unlike `reason`, this text can change while the state stays the same, for
    example because it includes an elapsed time."""

    @property
    def text(self) -> str:
        """The full explanation: `reason`, followed by `detail` if it isn't empty."""
        if self.detail:
            return f"{self.reason}: {self.detail}"
        return self.reason


class Permit(Protocol):
    """Decides when a command or function is allowed to run. All methods are safe to cancel and retry."""

    async def next_permission(self) -> Permission:
        """Wait until the decision changes or the deadline is extended, and return the new `Permission`.

        The first call returns the current state without waiting for a change, and so does the first call
        after each `release`.
        """

    def failover_time(self) -> float:
        """Return how long a normal failover takes with the most recently read timeouts, in seconds."""

    async def release(self, *, final: bool) -> None:
        """Tell the permit that the protected command or function has stopped.

        Pass `final=True` if it won't be restarted.
        """

    async def release_in_supervisor(self) -> None:
        """Like `release(final=True)`, but for use in the supervisor after its parent has died or hung."""

    async def aclose(self) -> None:
        """Close the connections to corosync."""


class QuorumPermit:
    """A `Permit` that is granted for as long as this node is quorate.

    Each time a query confirms quorum, we set the deadline to the query's start time plus enough time to ride
    out a normal failover. If corosync hangs or restarts, or a membership change is in progress, the command
    or function can keep running until the deadline. But if corosync reports that quorum is lost, the permit
    is revoked immediately.

    A restarted corosync is not quorate until it has found the other nodes. That does not count as a loss of
    quorum.

    Raises:
        InvalidParam: The address is invalid.
    """

    def __init__(self, address: str | os.PathLike[str] | None) -> None:
        self._watcher = watch_quorum(address, patience=_RESPONSE_TIMEOUT)
        self._has_view = False
        self._queried_at = -math.inf
        self._deadline = -math.inf
        self._failover = self._watcher.failover
        """Unlike the watcher, we keep corosync's timeouts while we are disconnected."""
        self._was_quorate = False
        """Whether the node has been quorate since the last reconnect."""

    async def aclose(self) -> None:
        await self._watcher.aclose()

    async def next_permission(self) -> Permission:
        """See `Permit`.

        Raises:
            Access: corosync rejected this user. We only raise this before the node first becomes quorate, or
                after it has lost quorum. At other times, we report quorum as unknown.
            Security: The server is running as an untrusted user. Raised under the same conditions as
                `Access`.
        """
        view = await self._next_view()
        if view.status is not None:
            self._failover = self._watcher.failover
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

    def failover_time(self) -> float:
        return self._failover.total

    async def release(self, *, final: bool) -> None:
        self._has_view = False

    async def release_in_supervisor(self) -> None:
        """Do nothing, because no other node is waiting for this one."""

    async def _next_view(self) -> QuorumView:
        """Wait until something changes or a renewal is due, then return the current view."""
        if self._has_view:
            # In a slow event loop, the last query may have used up the interval.
            delay = self._queried_at + _RENEWAL_INTERVAL - boottime()
            if delay > 0:
                with move_on_after(delay):
                    await self._watcher._wait_until_due()
        view = await self._watcher.current()
        self._queried_at = view.asked_at
        self._has_view = True
        return view
