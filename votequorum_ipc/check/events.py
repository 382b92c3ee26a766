"""The events that make up a scenario."""

from __future__ import annotations

from dataclasses import dataclass

from ._configuration.descriptions import format_nodeids, name_nodes

Group = tuple[int, ...]


@dataclass(frozen=True)
class Event:
    """Base class of all events. `str(event)` is the description shown in reports."""


@dataclass(frozen=True)
class _NodesEvent(Event):
    nodeids: Group


class Crash(_NodesEvent):
    def __str__(self) -> str:
        if len(self.nodeids) == 1:
            return f"{name_nodes(self.nodeids)} crashes"
        return f"{name_nodes(self.nodeids)} crash simultaneously"


class PowerCut(Event):
    def __str__(self) -> str:
        return "the power fails: all nodes stop"


class Leave(_NodesEvent):
    def __str__(self) -> str:
        return f"{name_nodes(self.nodeids)} is shut down cleanly"


@dataclass(frozen=True)
class Start(Event):
    """A node starts and joins the nodes in `others`. If `others` is empty, the node starts alone."""

    nodeid: int
    others: Group

    @property
    def node_id(self) -> int:
        """The same as `nodeid`."""
        return self.nodeid

    def __str__(self) -> str:
        if self.others:
            return f"node {self.nodeid} starts and joins {name_nodes(self.others)}"
        return f"node {self.nodeid} starts but cannot reach any other node"


@dataclass(frozen=True)
class Network(Event):
    """The network changes, and the running nodes form the partitions in `groups`.

    `heals` is True if the change only merges partitions and doesn't split any.
    """

    groups: tuple[Group, ...]
    heals: bool

    def __str__(self) -> str:
        if len(self.groups) == 1:
            return "the network heals: all running nodes are connected"
        partitions = " | ".join(map(format_nodeids, self.groups))
        if self.heals:
            return f"the network partially heals: {partitions}"
        return f"the network splits: {partitions}"


class Window(_NodesEvent):
    def __str__(self) -> str:
        return f"the last_man_standing window expires on {name_nodes(self.nodeids)}"


class Votes(_NodesEvent):
    def __str__(self) -> str:
        if self.nodeids:
            return f"the device now votes for {name_nodes(self.nodeids)}"
        return "the device stops voting"


class DeviceFails(Event):
    def __str__(self) -> str:
        return "the quorum device fails"


class DeviceReturns(_NodesEvent):
    def __str__(self) -> str:
        if self.nodeids:
            return f"the quorum device recovers and votes for {name_nodes(self.nodeids)}"
        return "the quorum device recovers"


class CancelWaitForAll(_NodesEvent):
    def __str__(self) -> str:
        return f"the operator cancels wait_for_all on {name_nodes(self.nodeids)}"


@dataclass(frozen=True)
class ExpectedVotes(Event):
    """The operator sets the expected votes on one node. The new value spreads to the whole partition."""

    nodeid: int
    expected_votes: int

    @property
    def node_id(self) -> int:
        """The same as `nodeid`."""
        return self.nodeid

    def __str__(self) -> str:
        return f"the operator sets expected votes to {self.expected_votes} on node {self.nodeid}"
