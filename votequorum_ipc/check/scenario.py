"""Record, describe and replay scenarios.

A scenario is a sequence of events, together with the state of the cluster after each event. It is represented
by the `Story` type.

Whenever the search finds a counterexample, we replay it in the full model, without caching or symmetry
reduction, and check that the result is the same. That way, a bug in the search can't make us report a problem
that doesn't exist.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import chain, product
from typing import Final

from ..cluster import Cluster, ClusterConfig
from ..cluster.cluster import usually_speaks_first
from ..cluster.effects import Timer
from ._configuration.descriptions import name_nodes
from ._symmetry.states import State
from .events import CancelWaitForAll, Event, ExpectedVotes, Leave, Start, Window
from .partitions import Side, poll_devices, set_expected

MESSAGE_ORDER_NOTE: Final = "this depends on which node sends its state first after the network changes"

_EVENT_INTERVAL: Final = 0.001
"""Seconds between replayed events. This is too short for a last_man_standing window to expire."""

_MAX_REPLAY_ATTEMPTS: Final = 1000
"""The maximum number of steps that `replay` tries while backtracking."""


@dataclass(frozen=True)
class StoryStep:
    """One step of a scenario: an event and the state of the cluster after it.

    Attributes:
        event: The event, or None for the initial state. Its class is internal; `text` describes it.
        sides: How the running nodes are divided into partitions.
        down: The nodes that are not running.
    """

    event: Event | None
    sides: tuple[Side, ...]
    down: tuple[int, ...]

    @classmethod
    def of(cls, event: Event | None, sides: Iterable[Side], config: ClusterConfig) -> StoryStep:
        """Create a step. Any node that isn't listed in `sides` is considered to be down."""
        sides = tuple(sides)
        down = set(config.nodeids)
        for side in sides:
            down.difference_update(side.members)
        return cls(event, sides, tuple(sorted(down)))

    @property
    def quorate(self) -> frozenset[int]:
        """All nodes that are quorate, in any partition."""
        return frozenset(chain.from_iterable(side.quorate for side in self.sides))

    @property
    def voted_for(self) -> frozenset[int]:
        """The nodes that have the quorum device's vote."""
        return frozenset(chain.from_iterable(side.voted_for for side in self.sides))

    @property
    def text(self) -> str:
        """A human-readable description of the event."""
        if self.event is not None:
            return str(self.event)
        if not self.sides:
            return "all nodes are down"
        if not self.down:
            return "all nodes are up"
        running = chain.from_iterable(side.members for side in self.sides)
        return f"{name_nodes(sorted(running))} have started"


Story = tuple[StoryStep, ...]
"""A scenario, such as a counterexample: the initial state followed by one step per event."""


class SearchDisagreesError(AssertionError):
    """The model cannot reproduce a scenario. If the scenario came from `check`, please report a bug."""


def story_from_path(config: ClusterConfig, path: Iterable[tuple[Event | None, State]]) -> Story:
    """Convert the result of `Search.path_to` into a `Story`."""
    steps = []
    for event, state in path:
        sides = [
            Side(part.members, part.quorate, part.waiting_for_all, part.voted_for) for part in state.parts
        ]
        steps.append(StoryStep.of(event, sides, config))
    return tuple(steps)


def observe(cluster: Cluster, event: Event | None) -> StoryStep:
    """Return a step that records `event` and the current state of the simulated cluster."""
    nodes = cluster.nodes
    sides = []
    for members in cluster.partitions():
        quorate = tuple(nodeid for nodeid in members if nodes[nodeid].quorate)
        waiting = tuple(nodeid for nodeid in members if nodes[nodeid].votequorum.wait_for_all_status)
        sides.append(Side(members, quorate, waiting))
    return StoryStep.of(event, sides, cluster.config)


def expire_windows(cluster: Cluster) -> Iterator[StoryStep]:
    """Advance time until no last_man_standing timer is running, and yield a step for each expiry."""
    while deadlines := _window_deadlines(cluster):
        earliest = min(deadlines.values())
        due = tuple(nodeid for nodeid, deadline in deadlines.items() if deadline == earliest)
        _wait_for_windows(cluster, due)
        yield observe(cluster, Window(due))


def replay(config: ClusterConfig, story: Story) -> Iterator[tuple[StoryStep, Cluster]]:
    """Replay a scenario in the model.

    The result can depend on which member of a ring sends its state first. In that case, this function
    chooses an order that reproduces the scenario.

    Yields:
        Each step, together with a copy of the model after that step. The model's class, `Cluster`, is
        internal; the step has the partitions and the quorate nodes.

    Raises:
        SearchDisagreesError: If no order reproduces the scenario.
    """
    # This is a depth-first search. `path` holds the cluster after each step that we've reproduced so far.
    # `alternatives` holds the message orders that we haven't tried yet, for those steps and the next one.
    path: list[Cluster] = []
    alternatives = [_possible_results(Cluster(config), story[0])]
    furthest = 0
    for _ in range(_MAX_REPLAY_ATTEMPTS):
        result = next(alternatives[-1], None)
        if result is None:
            alternatives.pop()
            if not alternatives:
                break
            path.pop()
        elif _quorate_nodes(result) == story[len(path)].quorate:
            path.append(result)
            if len(path) == len(story):
                yield from zip(story, path, strict=True)
                return
            furthest = max(furthest, len(path))
            alternatives.append(_possible_results(result, story[len(path)]))
    step = story[furthest]
    raise SearchDisagreesError(
        f"cannot reproduce step {step.text!r} with quorate nodes {sorted(step.quorate)}; "
        "please report this bug with your configuration"
    )


def depends_on_message_order(config: ClusterConfig, story: Story) -> bool:
    """Return whether the scenario's result depends on the order in which the nodes send their state."""
    cluster = Cluster(config)
    for step in story:
        results = list(_possible_results(cluster, step))
        if any(_quorate_nodes(result) != step.quorate for result in results):
            return True
        cluster = results[0]
    return False


def occurs_in_usual_order(config: ClusterConfig, story: Story) -> bool:
    """Return whether the scenario occurs if the nodes send their state in corosync's usual order.

    The order matters if some nodes leave and others join in the same membership change, because each node
    reevaluates quorum after every message. A node whose own message comes first briefly sees only itself.
    The search lets any node go first, as vqsim does. See `usually_speaks_first` for what real nodes do.
    """
    cluster = Cluster(config)
    for step in story:
        cluster = next(_possible_results(cluster, step))
        if _quorate_nodes(cluster) != step.quorate:
            return False
    return True


def collapse_starts(story: Story) -> Story:
    """Shorten a scenario for display.

    If the first few events just start one node after another, we merge them into a single initial step.
    """
    starts = 0
    for step in story[1:]:
        if not isinstance(step.event, Start) or len(step.sides) != 1:
            break
        starts += 1
    if starts < 2:
        return story
    return (replace(story[starts], event=None), *story[starts + 1 :])


def describe_state(step: StoryStep) -> str:
    """Describe the partitions after a step, for example "nodes 1 and 2: quorate; node 3: down"."""
    parts = []
    for side in step.sides:
        if side.quorate == side.members:
            status = "quorate"
        elif side.quorate:
            status = f"quorate only on {name_nodes(side.quorate)}"
        elif side.waiting_for_all:
            status = "not quorate, waiting for all nodes"
        else:
            status = "not quorate"
        if side.voted_for == side.members:
            status += ", with the device's vote"
        elif side.voted_for:
            status += f", with the device's vote on {name_nodes(side.voted_for)}"
        parts.append(f"{name_nodes(side.members)}: {status}")
    if step.down:
        parts.append(f"{name_nodes(step.down)}: down")
    return "; ".join(parts)


def _quorate_nodes(cluster: Cluster) -> frozenset[int]:
    return frozenset(nodeid for nodeid, node in cluster.nodes.items() if node.quorate)


def _possible_results(cluster: Cluster, step: StoryStep) -> Iterator[Cluster]:
    """Yield the possible results of applying `step` to a copy of `cluster`.

    Any member of a ring might be the first to send its state, so we yield one result for each possibility.
    The first result uses the model's default order.
    """
    rings = [side.members for side in step.sides]
    first_senders = []
    for members in rings:
        usual = usually_speaks_first(members)
        first_senders.append([(usual + offset) % len(members) for offset in range(len(members))])
    for choice in product(*first_senders):
        result = copy.deepcopy(cluster)
        result.speaks_first = dict(zip(rings, choice, strict=True))
        result.advance(_EVENT_INTERVAL)
        _apply(result, step)
        yield result


def _apply(cluster: Cluster, step: StoryStep) -> None:
    match step.event:
        case Leave(nodeids):
            cluster.leave(*nodeids)
        case Window(nodeids):
            _wait_for_windows(cluster, nodeids)
        case CancelWaitForAll(nodeids):
            cluster.cancel_wait_for_all(nodeids[0])
        case ExpectedVotes(nodeid, expected_votes):
            set_expected(cluster, nodeid, expected_votes)
    cluster.kill(*step.down)
    cluster.partition(*(side.members for side in step.sides))
    starting = set(cluster.config.nodeids).difference(step.down, cluster.nodes)
    for nodeid in starting:
        cluster.disks[nodeid].tracked_expected_votes = 0
    cluster.up(*starting)
    if cluster.rules.has_device:
        poll_devices(cluster, step.voted_for)


def _window_deadlines(cluster: Cluster) -> dict[int, int]:
    """Return the deadline of each running last_man_standing timer, by node id."""
    deadlines = {}
    for nodeid, node in cluster.nodes.items():
        if Timer.LAST_MAN_STANDING in node.effects.deadlines:
            deadlines[nodeid] = node.effects.deadlines[Timer.LAST_MAN_STANDING]
    return deadlines


def _wait_for_windows(cluster: Cluster, nodeids: tuple[int, ...]) -> None:
    """Advance time until the last_man_standing timers of these nodes have expired."""
    while not _window_deadlines(cluster).keys().isdisjoint(nodeids):
        next_deadline = cluster.next_deadline() or 0.0
        cluster.advance(max(0.0, next_deadline - cluster.now))
