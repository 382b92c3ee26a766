"""Model the expected votes that the nodes retain, whatever their file says.

With expected_votes_tracking or allow_downscale, a node stores the highest expected votes that it has seen.
Neither a reload nor a restart lowers that value.
"""

from __future__ import annotations

from collections.abc import Collection

from ...cluster import ClusterConfig, effective_rules
from .vote_changes import VoteChanges, total_votes


def has_stale_tracking_file(old: ClusterConfig, new: ClusterConfig) -> bool:
    """Return whether nodes that stop with `old` and start with `new` would read the wrong expected votes."""
    return _tracks(old) and _tracks(new) and total_votes(old) != total_votes(new)


class StoredVotes:
    """The expected votes that the running nodes retain on the way from `old` to `new`.

    Attributes:
        tracked: The expected votes that the nodes have stored, or 0.
        can_keep_overshoot: Whether the nodes may have stored a value that they only counted during a reload.
        needs_reload: Whether tracking has ended, but the nodes keep the stored value until the next reload.
    """

    def __init__(self, old: ClusterConfig, new: ClusterConfig) -> None:
        self._old_tracks = _tracks(old)
        self._new_tracks = _tracks(new)
        self._new_votes = total_votes(new)
        self.tracked = total_votes(old) if self._old_tracks else 0
        self.can_keep_overshoot = False
        self.needs_reload = False
        self._overshoot = 0
        """The highest expected votes that a reload may have left on some nodes despite tracking, or 0."""

    @property
    def highest(self) -> int:
        """The highest value that any node may retain, or 0."""
        return max(self.tracked, self._overshoot)

    @property
    def exceed_new_file(self) -> bool:
        return self.tracked > self._new_votes

    def on_node_start(self, config: ClusterConfig) -> None:
        """Record that the last missing node of `config` has joined, with the new file's startup options."""
        if self.tracked or self._new_tracks:
            self.tracked = max(self.tracked, total_votes(config))

    def on_reload(
        self, config: ClusterConfig, votes: VoteChanges, absent: Collection[int], *, has_started_node: bool
    ) -> None:
        """Record a reload of `config`, whose `absent` nodes haven't joined yet."""
        self.needs_reload = False
        if votes.can_overshoot() and self._old_tracks:
            self.can_keep_overshoot = True
        if not self.tracked:
            return
        if votes.can_overshoot():
            self._overshoot = max(self._overshoot, votes.peak_votes())
        if has_started_node and not self._new_tracks:
            # Tracking overrides expected_votes, but a node that has started without tracking obeys it.
            self._overshoot = max(self._overshoot, config.expected_votes or 0)
        # Tracking only counts a node once it has joined, but nodes without tracking expect it sooner.
        unseen = absent if self._old_tracks and self._new_tracks else ()
        self.tracked = max(self.tracked, total_votes(config, unseen))

    def on_rolling_restart(self, *, was_quorate: bool, stays_quorate: bool, has_added_node: bool) -> None:
        """Record that each node has restarted with the new file's startup options.

        Args:
            was_quorate: Whether the cluster was quorate before the first restart.
            stays_quorate: Whether it is quorate while a node is down.
            has_added_node: Whether a node had already joined with the new startup options.
        """
        if self._new_tracks or not self.exceed_new_file:
            return
        if was_quorate and not stays_quorate:
            # A node that rejoins peers without quorum doesn't adopt their expected votes. But once they are
            # quorate again, it can adopt their quorum. A reload then finds no change in the expected votes.
            return
        # The restarted nodes no longer read the stored value, but they have adopted it from their peers.
        self.needs_reload = True
        if has_added_node and stays_quorate:
            # They can also get an added node's lower value, with the old quorum. A reload keeps that.
            self._overshoot = self.highest
        else:
            self._overshoot = 0
        self.tracked = 0


def _tracks(config: ClusterConfig) -> bool:
    return effective_rules(config).expected_votes_tracking
