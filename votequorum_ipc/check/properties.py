"""The properties that the search checks in each state and state transition."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from ..cluster import ClusterConfig, Rules
from ._configuration.descriptions import name_nodes
from ._configuration.quorum_calculator import HealthyCluster
from ._symmetry.states import State
from .partitions import Side
from .scenario import StoryStep


@dataclass(frozen=True)
class Situation:
    """A state of the cluster, as passed to a `Property`.

    Attributes:
        config: The configuration that is being checked.
        rules: The settings in effect, which votequorum derives from the configuration. The bools `two_node`,
            `wait_for_all` and `auto_tie_breaker` are public, and so is `device_votes`, which is 0 without a
            device. The class and its other attributes are internal.
        partitions: How the running nodes are divided into partitions.
        down: The nodes that are down, excluding any that were passed to `check` as `absent`.
        timers_run: Whether a last_man_standing timer is running on any node.
        device_works: False while the quorum device is down.
    """

    config: ClusterConfig
    rules: Rules = field(hash=False)
    partitions: tuple[Side, ...]
    down: tuple[int, ...]
    timers_run: bool
    device_works: bool

    @classmethod
    def of(cls, whole: HealthyCluster, state: State) -> Situation:
        """Convert the search's internal `State` into a `Situation`."""
        up: set[int] = set()
        for partition in state.parts:
            up.update(partition.members)
        down = tuple([nodeid for nodeid in whole.nodeids if nodeid not in up])
        timers_run = any(partition.timers for partition in state.parts)
        return cls(whole.config, whole.rules, state.parts, down, timers_run, state.device_works)

    @classmethod
    def told(cls, whole: HealthyCluster, step: StoryStep) -> Situation:
        """Convert a scenario step into a `Situation`, assuming a working device and no running timers."""
        return cls(whole.config, whole.rules, step.sides, step.down, timers_run=False, device_works=True)

    @property
    def is_whole(self) -> bool:
        """Whether all nodes are up and connected, and no timer is running."""
        return not self.down and len(self.partitions) == 1 and not self.timers_run


@dataclass(frozen=True)
class Property:
    """A condition for `check` to search for.

    A condition may name particular nodes. With more than six nodes, however, the search only tries one of
    several interchangeable nodes. If that hides an example, the verdict is "not settled". With more than
    eight nodes, an example for a condition that names several nodes can go unnoticed ("not found").

    Example::

        def lonely(situation):
            for partition in situation.partitions:
                if partition.quorate and len(partition.members) == 1:
                    return f"node {partition.members[0]} is quorate on its own"

        check(config, properties=[Property("lonely", "a node is quorate on its own", lonely)])

    Attributes:
        name: A short name that identifies the property in reports.
        meaning: A one-line definition.
        look: Called for each state. Returns a description if the state has the property, and None otherwise.
        look_at_change: Like `look`, but called for each transition with the states before and after it.
        is_bad: False for an informational property, which does not affect the exit code.
    """

    name: str
    meaning: str
    look: Callable[[Situation], str | None]
    look_at_change: Callable[[Situation, Situation], str | None] | None = None
    is_bad: bool = True


def _find_split_brain(situation: Situation) -> str | None:
    quorate = [partition for partition in situation.partitions if partition.quorate]
    if len(quorate) < 2:
        return None
    sides = " and on ".join(name_nodes(partition.quorate) for partition in quorate)
    text = f"separate partitions have quorum on {sides}"
    for partition in quorate:
        if partition.quorate != partition.members:
            text += f"; {name_nodes(partition.members)} are connected, but not all of them are quorate"
    return text


def _find_stuck_cluster(situation: Situation) -> str | None:
    if not situation.is_whole or not situation.device_works:
        return None
    partition = situation.partitions[0]
    inquorate = [nodeid for nodeid in partition.members if nodeid not in partition.quorate]
    if not inquorate:
        return None
    text = f"all nodes are up and connected, but there is no quorum on {name_nodes(inquorate)}"
    if partition.waiting_for_all:
        text += " (blocked by wait_for_all)"
    return text


def _find_flapping(before: Situation, after: Situation) -> str | None:
    for partition in after.partitions:
        if not _is_majority(after, partition):
            continue
        previously_quorate: set[int] = set()
        for previous in before.partitions:
            if _is_majority(before, previous):
                previously_quorate.update(previous.quorate)
        lost = previously_quorate.intersection(partition.members).difference(partition.quorate)
        if lost:
            return (
                f"quorum is lost on {name_nodes(sorted(lost))}, even though the partition of "
                f"{name_nodes(partition.members)} has a majority"
            )
    return None


def _is_majority(situation: Situation, partition: Side) -> bool:
    votes = {node.nodeid: node.votes for node in situation.config.nodes}
    present = sum(votes[nodeid] for nodeid in partition.members)
    total = sum(votes.values()) + (situation.rules.device_votes or 0)
    return 2 * present > total


SPLIT_BRAIN = Property("split brain", "two partitions are quorate at the same time", _find_split_brain)
STUCK = Property(
    "stuck",
    "the cluster remains inquorate even though all nodes are up and connected",
    _find_stuck_cluster,
)
FLAPPING = Property(
    "flapping",
    "nodes lose quorum even though they are part of a majority both before and after a change",
    look=lambda _: None,
    look_at_change=_find_flapping,
)

BUILT_IN = (SPLIT_BRAIN, STUCK, FLAPPING)
"""The built-in properties "split brain", "stuck" and "flapping", which the search looks for."""
