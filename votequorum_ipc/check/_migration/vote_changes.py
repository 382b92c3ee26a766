"""What can go wrong while a reload changes the votes of running nodes or of their device.

Each node first adopts its own new votes and the device's, and then learns those of its peers one at a time,
in any order. Until the first announcement is complete, the old quorum applies. After each announcement, a
node expects the votes in the new file, or the votes that it currently counts if those are more. It counts the
device's votes here even if the device isn't running.

Source: `votequorum_refresh_config` and `recalculate_quorum` in exec/votequorum.c.
"""

from __future__ import annotations

from collections.abc import Collection

from ...cluster import ClusterConfig, effective_rules


class VoteChanges:
    """The changes of votes in one reload. A node that the reload adds or removes is down.

    Args:
        before: The configuration before the reload.
        after: The configuration that is reloaded.
        device_runs: Whether the device votes during the reload.
        stored: The expected votes that the nodes have stored for expected_votes_tracking, or 0.
    """

    def __init__(
        self, before: ClusterConfig, after: ClusterConfig, *, device_runs: bool, stored: int
    ) -> None:
        old_votes = {node.nodeid: node.votes for node in before.nodes}
        running = [node for node in after.nodes if node.nodeid in old_votes]
        self._changes = {node.nodeid: node.votes - old_votes[node.nodeid] for node in running}
        self._old_node_votes = sum(old_votes[node.nodeid] for node in running)
        self._device_votes = _device_votes(after)
        self._device_change = self._device_votes - _device_votes(before)
        self._device_runs = device_runs and after.device is not None
        self._cast_votes = self._device_votes if device_runs else 0
        self._old_expected = max(stored, before.expected_votes or 0, total_votes(before))
        self._new_expected = max(stored, after.expected_votes or total_votes(after))
        self._one_vote_suffices = effective_rules(after).two_node and len(running) <= 2

    def node_votes_can_dip(self) -> bool:
        """Return whether a node can count too few votes for quorum, because the nodes' votes change."""
        if self._one_vote_suffices or not any(self._changes.values()):
            return False
        for nodeid, own_change in self._changes.items():
            drops = [-change for peer, change in self._changes.items() if peer != nodeid and change < 0]
            largest_drop = max(drops, default=0)
            after_first_drop = self._old_node_votes + own_change - largest_drop
            after_all_drops = self._old_node_votes + own_change - sum(drops)
            if not self._is_majority(after_first_drop, self._old_expected):
                return True
            # If the largest drop comes last, the node still expects the votes that it counted just before.
            counted = after_all_drops + largest_drop + self._device_votes
            if not self._is_majority(after_all_drops, max(self._new_expected, counted)):
                return True
        return False

    def device_votes_can_dip(self) -> bool:
        """Return whether the old quorum is out of reach once the running device has its new votes."""
        if self._device_change >= 0 or not self._device_runs:
            return False
        return not self._is_majority(self._old_node_votes, self._old_expected)

    def can_overshoot(self) -> bool:
        """Return whether a node can count a rise before a drop, and then keep expecting too many votes."""
        changes = [*self._changes.values(), self._device_change]
        return min(changes) < 0 < max(changes)

    def peak_votes(self) -> int:
        """Return the votes that a node counts if it learns of every rise before any drop."""
        rises = sum(change for change in self._changes.values() if change > 0)
        return self._old_node_votes + rises + self._device_votes

    def _is_majority(self, node_votes: int, expected: int) -> bool:
        return 2 * (node_votes + self._cast_votes) > expected


def total_votes(config: ClusterConfig, absent: Collection[int] = ()) -> int:
    """Return the votes of the running nodes and the device."""
    node_votes = sum(node.votes for node in config.nodes if node.nodeid not in absent)
    return node_votes + _device_votes(config)


def _device_votes(config: ClusterConfig) -> int:
    return effective_rules(config).device_votes or 0
