"""The snapshot of a partition that `cluster_status` returns."""

from __future__ import annotations

import enum
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from .._util.pickling import has_added_fields
from .enumerations import InfoFlags, QuorumType
from .nodes import NodeInfo, RingId


class TieBreaker(enum.IntEnum):
    """How an even split is resolved. The values are those of the cmap key `runtime.votequorum.atb_type`."""

    NONE = 0
    LOWEST = 1
    HIGHEST = 2
    LIST = 3

    __repr__ = enum.Enum.__str__


_LEADING_NUMBERS: Final = re.compile(r"\s*(?:[0-9]+\s+)*(?:[0-9]+)?")


def parse_tie_breaker(enabled: bool, node: str | None) -> TieBreaker | tuple[int, ...]:
    """Interpret the tie-breaker options of corosync.conf as votequorum does.

    Args:
        enabled: The value of `auto_tie_breaker`.
        node: The value of `auto_tie_breaker_node`, or None if it is not set.

    Returns:
        A `TieBreaker`, or a tuple of node ids in order of preference. We read ids from `node` until we reach
        something that isn't a positive number. If that yields no ids, the result is `TieBreaker.NONE`.
    """
    if not enabled:
        return TieBreaker.NONE
    if node is None or node == "lowest":
        return TieBreaker.LOWEST
    if node == "highest":
        return TieBreaker.HIGHEST
    numbers = _LEADING_NUMBERS.match(node)
    assert numbers is not None  # the pattern also matches an empty string
    nodeids = [int(number) for number in numbers[0].split()]
    if 0 in nodeids:
        del nodeids[nodeids.index(0) :]
    return tuple(nodeids) or TieBreaker.NONE


@dataclass(frozen=True, slots=True)
class Member:
    """A member of this node's partition.

    Attributes:
        node_id: The node's id.
        name: The name in the node list; empty if there is none.
        local: Whether this is the node that was queried.
        info: The node's `getinfo` result, or None if votequorum isn't in use or doesn't know the node.
        address: The member's first address, as written in the node list; empty if there is none.
    """

    node_id: int
    name: str
    local: bool
    info: NodeInfo | None
    address: str = ""


@dataclass(frozen=True, slots=True)
class Device:
    """A quorum device that at least one member has registered.

    Attributes:
        name: The name that the device registered with.
        votes: The number of votes that the device can cast.
        casts_vote: Whether the device's votes currently count on this node.
    """

    name: str
    votes: int
    casts_vote: bool


@dataclass(frozen=True, slots=True)
class ConfiguredNode:
    """A node in cmap's node list, whether or not it is a member.

    Attributes:
        node_id: The node's id.
        name: The node's name; empty if the node list doesn't give one.
        address: The node's first address; empty if the node list doesn't give one.
    """

    node_id: int
    name: str
    address: str


@has_added_fields
@dataclass(frozen=True, slots=True)
class Margin:
    """How many more simultaneous failures a partition can tolerate without losing quorum.

    `str()` gives a summary such as "survives the loss of any one node, but not two". For a partition
    without quorum, `quorate` is False and the other fields have their default values.

    Attributes:
        quorate: Whether the partition has quorum now.
        nodes: The number of node failures that the partition survives, regardless of which nodes fail.
        fatal: A smallest possible set of nodes whose failure would make the partition lose quorum.
        alone: The nodes that are single points of failure.
        device: Whether quorum survives the loss of the quorum device; None if no device is voting.
        strict: Whether quorum is always lost if more than `nodes` nodes fail, regardless of which nodes they
            are.
        standby: Whether the quorum device votes for only some of the members. If those members fail, the
            device might switch its vote to the others, but the margin doesn't assume that it will. This is
            False for corosync-qdevice, which votes for all members of a partition unless it has a fault.
        unconditional: The number of node failures that the partition survives even if the device then stops
            voting, as a `Lease` does for a while after its holder fails. None if no device is voting, or if
            the votes of corosync-qdevice show that all members are connected to qnetd.
    """

    quorate: bool
    nodes: int = 0
    fatal: tuple[int, ...] = ()
    alone: tuple[int, ...] = ()
    device: bool | None = None
    strict: bool = False
    standby: bool = False
    unconditional: int | None = field(default=None, compare=False)
    # Why `fatal` would end quorum although the remaining votes seem to be enough.
    _cause: str = field(default="", repr=False, compare=False, kw_only=True)

    def __str__(self) -> str:
        return self.text({})

    def text(self, names: Mapping[int, str]) -> str:
        """Return a human-readable summary. `names` maps node ids to names."""
        if not self.quorate:
            return "not quorate"
        text = self._describe_node_failures(names)
        if self._cause:
            text += f" ({self._cause})"
        if self.standby:
            text += ", unless the quorum device switches its vote to the remaining nodes"
        if self.device is not None:
            verb = "survives" if self.device else "does not survive"
            text += f"; {verb} the loss of the quorum device"
        return text

    def _describe_node_failures(self, names: Mapping[int, str]) -> str:
        if self.nodes == 0:
            return f"does not survive the loss of {_join_names(self.alone, names, 'or')}"
        if self.nodes == 1:
            survived = "one node"
            one_more = "two"
        else:
            survived = f"{self.nodes} nodes"
            one_more = str(self.nodes + 1)
        if self.unconditional is not None and self.unconditional < self.nodes:
            survived += " if the quorum device then votes for the rest"
        if self.strict:
            return f"survives the loss of any {survived}, but not {one_more}"
        fatal = _join_names(self.fatal, names, "and")
        return f"survives the loss of any {survived}, but not {fatal} at the same time"


def _join_names(node_ids: tuple[int, ...], names: Mapping[int, str], conjunction: str) -> str:
    *leading, last = [names.get(node_id) or f"node {node_id}" for node_id in node_ids]
    if not leading:
        return last
    return f"{', '.join(leading)} {conjunction} {last}"


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """A consistent snapshot of the cluster, as seen from one node.

    Attributes:
        quorum_type: Whether a quorum provider is configured. Without one, the daemon always reports that it
            is quorate.
        provider: The quorum provider, such as "corosync_votequorum"; None if there is none or cmap is
            unavailable.
        node_id: The id of the node that was queried, or 0 if neither votequorum nor cmap reports it.
        ring_id: The id of the current membership.
        quorate: Whether the partition has quorum. This is False while a quorum decision is pending. We
            cross-check three sources: the state that the quorum service reports, votequorum's notifications,
            and the QUORATE flag. If they disagree, we query the daemon again.
        members: The members, in the order that corosync reports them.
        info: This node's vote counts and flags, or None if votequorum isn't in use.
        configured: The node list, sorted by node id. This is empty if cmap is unavailable. If a reload of
            corosync.conf has changed this node's id, the node is still listed under the id that it's running
            with. The new id is in `next_node_id`.
        margin: How many more failures this partition can tolerate; None if unknown.
        being_decided: Whether a quorum decision is pending, because nodes have left or joined since the
            previous decision.
        rings_since: The number of memberships formed since the last quorum decision. This is an upper bound.
            If it keeps growing, the nodes cannot agree on a membership.
        undecided_for: A lower bound on how long the quorum decision has been pending, in seconds. We may have
            connected after the wait began, so the duration that we measured can be too short. We therefore
            also use `rings_since` to estimate the duration, and report whichever is longer. The estimate
            assumes that each failed attempt to form a membership took one consensus timeout.
        next_node_id: The id that this node will have after corosync restarts. This is 0 unless a reload of
            corosync.conf has changed the node's id.
        quorate_before: The result of the last quorum decision. Differs from `quorate` only while a decision
            is pending.
    """

    quorum_type: QuorumType
    provider: str | None
    node_id: int
    ring_id: RingId
    quorate: bool
    members: tuple[Member, ...]
    info: NodeInfo | None
    configured: tuple[ConfiguredNode, ...] = ()
    margin: Margin | None = None
    being_decided: bool = False
    rings_since: int = 0
    undecided_for: float = 0.0
    next_node_id: int = 0
    quorate_before: bool = False

    @property
    def waits_for_device(self) -> bool:
        """True if a quorum decision is pending and the quorum device may be what is delaying it."""
        alive = self.info is not None and InfoFlags.QDEVICE_ALIVE in self.info.flags
        return self.being_decided and alive and self.rings_since <= 1

    @property
    def nodes(self) -> tuple[ConfiguredNode, ...]:
        """All nodes that are in the node list or are currently members, sorted by node id."""
        nodes = {node.node_id: node for node in self.configured}
        for member in self.members:
            nodes[member.node_id] = ConfiguredNode(member.node_id, member.name, member.address)
        return tuple(nodes[node_id] for node_id in sorted(nodes))

    @property
    def names(self) -> dict[int, str]:
        """The name of each node in `nodes`, by id. A node without a name maps to its address, or to an empty
        string if it has no address either."""
        return {node.node_id: node.name or node.address for node in self.nodes}

    @property
    def missing(self) -> tuple[ConfiguredNode, ...]:
        """The configured nodes that are not members."""
        members = {member.node_id for member in self.members}
        return tuple(node for node in self.configured if node.node_id not in members)

    @property
    def device(self) -> Device | None:
        """The quorum device, if a member has registered one."""
        infos = [member.info for member in self.members if member.info]
        if self.info is None or not any(InfoFlags.QDEVICE_REGISTERED in info.flags for info in infos):
            return None
        casts_vote = InfoFlags.QDEVICE_CAST_VOTE in self.info.flags
        return Device(self.info.qdevice_name, self.info.qdevice_votes, casts_vote)
