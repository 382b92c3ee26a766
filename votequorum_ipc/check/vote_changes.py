"""What can go wrong while a reload changes the votes of running nodes.

Each node first adopts its own new votes, and then learns those of its peers one at a time, in any order.
Until the first announcement is complete, the old quorum applies. After each announcement, a node expects the
votes in the new file, or the votes that it currently counts if those are more.

Source: `votequorum_refresh_config` and `recalculate_quorum` in exec/votequorum.c.
"""

from __future__ import annotations

from ..cluster import ClusterConfig, effective_rules


def votes_can_dip(before: ClusterConfig, after: ClusterConfig, *, device_runs: bool) -> bool:
    """Return whether a node can count too few votes for quorum during the reload."""
    changes = _changes(before, after)
    if not any(changes.values()):
        return False
    if effective_rules(before).two_node and effective_rules(after).two_node:
        return False  # One vote is enough for quorum.

    old_votes = sum(before.node(nodeid).votes for nodeid in changes)
    if device_runs:
        old_votes += min(_device_votes(before), _device_votes(after))
    for nodeid, own_change in changes.items():
        drops = [-change for peer, change in changes.items() if peer != nodeid and change < 0]
        largest_drop = max(drops, default=0)
        after_first_drop = old_votes + own_change - largest_drop
        after_all_drops = old_votes + own_change - sum(drops)
        if 2 * after_first_drop <= _expected_votes(before):
            return True
        # If the largest drop comes last, the node still expects the votes that it counted just before.
        if 2 * after_all_drops <= max(_expected_votes(after), after_all_drops + largest_drop):
            return True
    return False


def votes_can_overshoot(before: ClusterConfig, after: ClusterConfig) -> bool:
    """Return whether a node can count a rise before a drop, and then keep expecting too many votes."""
    changes = [*_changes(before, after).values(), _device_votes(after) - _device_votes(before)]
    return min(changes) < 0 < max(changes)


def _changes(before: ClusterConfig, after: ClusterConfig) -> dict[int, int]:
    """Return the change in votes of each running node. A node that is added or removed is down."""
    running = set(before.nodeids).intersection(after.nodeids)
    return {nodeid: after.node(nodeid).votes - before.node(nodeid).votes for nodeid in running}


def _device_votes(config: ClusterConfig) -> int:
    return effective_rules(config).device_votes or 0


def _expected_votes(config: ClusterConfig) -> int:
    return config.expected_votes or sum(node.votes for node in config.nodes) + _device_votes(config)
