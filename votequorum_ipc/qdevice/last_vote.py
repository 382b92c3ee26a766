"""Remembers a device's last vote, and notices when corosync may have replaced it with an old one. No I/O.

When a poll changes the vote, corosync multicasts the node's flags. While the token is lost, that message
waits in totem's queue. It is delivered after the next synchronization, and overwrites the flags that later
polls have set. The old vote then counts until the next poll. If the device's timer has expired in the
meantime, nothing else ends an old yes.

corosync first reports the right decision for the new ring. An old vote that makes a difference therefore
shows as a change of quorum that goes against the last vote.

Source: `message_handler_req_exec_votequorum_nodeinfo` in exec/votequorum.c of corosync 3.1.7.
"""

from __future__ import annotations

import math


class LastVote:
    """The last vote for the current ring. The caller passes in all times, in seconds on one monotonic clock.

    Attributes:
        decided_at: When the vote was decided.
        changes: How often quorum has changed against the vote.
    """

    def __init__(self) -> None:
        self.decided_at = -math.inf
        self.changes = 0
        self._checked_changes = 0
        self._yes_until = -math.inf
        self._quorate: bool | None = None

    @property
    def needs_check(self) -> bool:
        """Whether corosync may be counting an old vote."""
        return self._checked_changes < self.changes

    def is_yes(self, now: float) -> bool:
        """Return whether corosync should be counting the device's votes."""
        return now < self._yes_until

    def on_vote(self, vote: bool, *, decided_at: float, expires_at: float) -> None:
        """Record a vote that is about to be sent."""
        self.decided_at = decided_at
        self._yes_until = expires_at if vote else -math.inf

    def on_new_ring(self) -> None:
        """Forget the vote, because corosync waits for a new one."""
        self._yes_until = -math.inf
        self._checked_changes = self.changes

    def on_quorum(self, quorate: bool, now: float) -> None:
        """Handle a quorum notification."""
        has_changed = self._quorate is not None and quorate != self._quorate
        self._quorate = quorate
        if has_changed and quorate != self.is_yes(now):
            self.changes += 1

    def on_checked(self, changes: int) -> None:
        """Record that a check has finished, given the value of `changes` when it began."""
        self._checked_changes = max(self._checked_changes, changes)
