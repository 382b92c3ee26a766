"""Checks a query's resent notifications and vote counts for signs of a concurrent change. Does no I/O."""

from __future__ import annotations

from collections.abc import Sequence

from ...types import InfoFlags, NodeInfo, NodelistNotification, QuorumNotification
from .notifications import Announced


class Resent:
    """The membership and quorum state that votequorum has resent for one `trackstart` request.

    Args:
        context: The context value of that request. Regular notifications have context 0.
    """

    def __init__(self, context: int) -> None:
        self.context = context
        self._nodelist: NodelistNotification | None = None
        self._quorum: QuorumNotification | None = None

    def add(self, event: NodelistNotification | QuorumNotification) -> None:
        """Keep a notification, unless it belongs to an earlier query, which was cancelled."""
        if event.context != self.context:
            return
        if isinstance(event, NodelistNotification):
            self._nodelist = event
        else:
            self._quorum = event

    def confirms(self, announced: Announced) -> bool:
        """Return whether both notifications have arrived, and agree with the regular ones."""
        return (
            self._nodelist is not None
            and self._quorum is not None
            and self._nodelist.ring_id == announced.ring_id
            and set(self._nodelist.members) == set(announced.members)
            and self._quorum.quorate == announced.quorate
        )


def votes_support_quorum(own: NodeInfo, infos: Sequence[NodeInfo | None]) -> bool:
    """Return False if the local node claims a quorum that its votes don't explain."""
    if not own.quorate or own.total_votes >= own.quorum:
        return True
    # The node claims to be quorate with too few votes. Usually, this means that a device has just
    # withdrawn its vote: corosync recounts the votes immediately, but doesn't update the quorum state
    # until the change has been broadcast around the ring. The exceptions are auto_tie_breaker and
    # master_wins, which can legitimately make a node quorate with too few votes.
    exceptions = InfoFlags.AUTO_TIE_BREAKER | InfoFlags.QDEVICE_MASTER_WINS
    return any(info is not None and info.flags & exceptions for info in infos)
