"""Compares a partition's votes with all configured votes. No I/O.

If corosync.conf sets `quorum.device.votes` but not `expected_votes`, a node starts out expecting only the
nodes' votes. It raises its expected votes to the votes of its members plus those of the device, so it doesn't
expect all votes until it has seen all nodes together. Until then, a partition can be quorate without a
majority. A reload lowers the expected votes again.

Source: `votequorum_readconfig` and `recalculate_quorum` in exec/votequorum.c of corosync 3.1.7. Tests check
that this module agrees with the cluster model.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final, Self

from ...types import InfoFlags, NodeInfo, Value

MAX_VOTES: Final = 510
"""Maximum number of votes in a cluster. votequorum stores the quorum threshold (just over half of the votes)
in 8 bits, so a larger total would overflow that field."""

_DEVICE_VOTES: Final = "quorum.device.votes"
_EXPECTED_VOTES: Final = "quorum.expected_votes"
_TRACKING: Final = "quorum.expected_votes_tracking"
VOTE_KEYS: Final = (_DEVICE_VOTES, _EXPECTED_VOTES, _TRACKING)
"""The cmap keys that `ConfiguredVotes.of` reads in addition to the node list."""

_NODE_KEY: Final = re.compile(r"nodelist\.node\.(\d+)\.")


def node_votes(nodelist: Mapping[str, Value]) -> dict[int, int]:
    """Map the id of each configured node to its votes, given the cmap keys that start with `nodelist.`.

    With UDP, the node list may omit the ids. Such nodes get negative ids here.
    """
    positions = {int(match[1]) for key in nodelist if (match := _NODE_KEY.match(key))}
    votes = {}
    for position in positions:
        prefix = f"nodelist.node.{position}."
        node_id = _get_int(nodelist, f"{prefix}nodeid", 0) or -(position + 1)
        votes[node_id] = _get_int(nodelist, f"{prefix}quorum_votes", 1)
    return votes


def listed_votes(members: Collection[int], nodes: Mapping[int, int]) -> int:
    """Return the fewest votes that `members` can have, given the result of `node_votes`."""
    # A member whose id isn't listed can be any of the entries that have no id.
    unlisted = min((votes for node_id, votes in nodes.items() if node_id < 0), default=0)
    return sum(nodes.get(node_id, unlisted) for node_id in members)


def _get_int(keys: Mapping[str, Value], key: str, default: int) -> int:
    value = keys.get(key)
    return value if isinstance(value, int) else default


def member_votes(info: NodeInfo) -> int:
    """Return the votes of the partition's nodes, without those of the device."""
    if InfoFlags.QDEVICE_CAST_VOTE in info.flags:
        return info.total_votes - info.qdevice_votes
    return info.total_votes


@dataclass(frozen=True, slots=True)
class ConfiguredVotes:
    """The votes in the corosync.conf of a cluster with a quorum device.

    Attributes:
        nodes: Maps each node id to the node's votes.
        device: The device's votes.
        initial_expected: The expected votes of a node that has just started.
        tracking: Whether `expected_votes_tracking` is set. corosync then ignores `expected_votes`, and
            setexpected can't lower the expected votes.
    """

    nodes: Mapping[int, int]
    device: int
    initial_expected: int
    tracking: bool

    @classmethod
    def of(cls, keys: Mapping[str, Value]) -> Self:
        """Create an instance from the node list and the values of `VOTE_KEYS`."""
        nodes = node_votes(keys)
        expected = sum(nodes.values())
        device = keys.get(_DEVICE_VOTES)
        if not isinstance(device, int):
            # corosync expects the default votes from the start.
            device = max(expected - 1, 0)
            expected += device
        tracking = bool(_get_int(keys, _TRACKING, 0))
        if not tracking:
            expected = _get_int(keys, _EXPECTED_VOTES, 0) or expected
        return cls(nodes, device, expected, tracking)

    @property
    def total(self) -> int:
        """The votes of all nodes and the device."""
        return sum(self.nodes.values()) + self.device

    def minority_reason(self, members: Collection[int], info: NodeInfo) -> str:
        """Explain that a partition has at most half of the votes even with the device, or return ""."""
        listed = sum(self.nodes.get(node_id, 0) for node_id in members)
        # During a membership change, getinfo doesn't count the new members yet. After setvotes, or if the
        # node list has no ids, it counts more than we have found there.
        votes = max(listed, member_votes(info)) + self.device
        if 2 * votes > self.total:
            return ""
        return f"this partition would have only {votes} of {self.total} votes with the device, not a majority"

    def refusal(self, members: Collection[int], info: NodeInfo) -> str:
        """Return the `minority_reason` or the `rival_reason` of a partition."""
        return self.minority_reason(members, info) or self.rival_reason(members, member_votes(info))

    def minority_can_reach_quorum(self, info: NodeInfo) -> bool:
        """Return whether the most votes that a minority can have would be a quorum with the device's vote.

        The current members don't matter: they can change at any time, and getinfo lags behind them.
        """
        largest_minority = self.total // 2 - self.device
        # corosync adopts the device's votes from other nodes, so it can count more than our cmap shows.
        return largest_minority + info.qdevice_votes >= info.quorum

    def rival_reason(self, members: Collection[int], counted: int = 0) -> str:
        """Explain that the device's vote could make a second partition quorate, or return "".

        Args:
            members: The node ids in this partition.
            counted: The result of `member_votes`, if it is known. It includes votes that setvotes has added.
        """
        others = sum(self.nodes.values()) - max(listed_votes(members, self.nodes), counted)
        if others <= 0 or not self._is_rival(others):
            return ""
        return f"the other nodes could be quorate with {others} of {self.total} votes; {self._remedy()}"

    def failover_warning(self) -> str:
        """Explain that `rival_reason` denies the vote to a majority, or return ""."""
        rival = self._smallest_rival()
        if rival is None or 2 * rival >= self.total:
            return ""
        return (
            f"until corosync has seen all nodes, a partition is quorate with only {rival} of {self.total} "
            f"votes, so the other nodes never get the device's vote; {self._remedy()}"
        )

    def _remedy(self) -> str:
        remedy = f"set expected_votes: {self.total}"
        if self.tracking:
            remedy = f"remove expected_votes_tracking and {remedy}"
        return (
            f"once all nodes are up, {remedy} in the quorum section of corosync.conf on all nodes, and "
            "update it whenever you add or remove a node"
        )

    def _is_rival(self, votes: int) -> bool:
        """Return whether `votes` are quorate on their own while the rest is quorate with the device."""
        is_quorate = 2 * votes > max(self.initial_expected, votes + self.device)
        return is_quorate and 2 * (self.total - votes) > self.initial_expected

    def _smallest_rival(self) -> int | None:
        """Return the fewest votes of a partition for which `_is_rival` holds."""
        if self.total > MAX_VOTES:
            return None
        sums = {0}
        for votes in self.nodes.values():
            sums |= {subtotal + votes for subtotal in sums}
        if 0 not in self.nodes.values():
            sums.remove(max(sums))  # That partition would leave no node for the device to vote for.

        return min(filter(self._is_rival, sums), default=None)
