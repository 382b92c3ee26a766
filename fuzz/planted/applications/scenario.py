"""Run an application under a fault schedule, with the timing of docs/howto/fuzz-cluster-faults.md."""

from __future__ import annotations

import copy
import functools
import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

import trio
from trio.testing import MockClock

from votequorum_ipc.cluster import ClusterConfig
from votequorum_ipc.cluster.messages import NodeFlags
from votequorum_ipc.strategies import Happening
from votequorum_ipc.testing import SimulatedCluster, simulated_cluster

from .. import DIRECTORY, NO_BUG

_PAGE: Final = DIRECTORY.parents[1] / "docs" / "howto" / "fuzz-cluster-faults.md"

_SAMPLE_INTERVAL: Final = 0.5

_REACTION_TIME: Final = 20
"""Seconds within which an application must react to a change. This includes corosync's failure detection."""


@dataclass
class Instance:
    """An application's process on one node."""

    node: int
    address: str
    has_bug: bool
    is_active: bool = False
    """Whether the process leads, or accepts writes."""


class Observer:
    """Compares the instances with the simulator's own state. Each `check_*` method is an invariant."""

    def __init__(self, cluster: SimulatedCluster, instances: list[Instance]) -> None:
        self._cluster = cluster
        self._instances = instances
        self._latest_event = trio.current_time()
        self._refusals: set[tuple[str, int]] = set()
        self._inquorate_since: dict[int, float] = {}

    def apply(self, event: Happening) -> None:
        event.happen(self._cluster)
        self._latest_event = trio.current_time()
        match event.name, event.arguments:
            case "set_busy" | "deny_access", (node, False):
                self._refusals.discard((event.name, node))
            case "set_busy" | "deny_access", (node, *_):
                self._refusals.add((event.name, node))
            case "resume", (node,):
                # The daemon reports its old quorum state until it has noticed what happened in the meantime.
                self._inquorate_since.pop(node, None)

        model = copy.deepcopy(self._cluster.model)
        model.settle()
        for node in model.config.nodeids:
            if node in model.nodes and not model.is_paused(node) and model.node(node).quorate:
                self._inquorate_since.pop(node, None)
            else:
                self._inquorate_since.setdefault(node, trio.current_time())

    def _settled_instances(self) -> list[Instance]:
        """Return the instances that have had the time and the means to learn the current state."""
        if trio.current_time() - self._latest_event < _REACTION_TIME:
            return []
        model = self._cluster.model
        serving = model.nodes.keys() - {node for _, node in self._refusals}
        return [app for app in self._instances if app.node in serving and not model.is_paused(app.node)]

    def check_single_leader(self) -> None:
        leaders = [app.node for app in self._instances if app.is_active]
        assert len(leaders) <= 1, f"nodes {leaders} all lead"

    def check_eventual_leader(self) -> None:
        for app in self._settled_instances():
            node = self._cluster.model.node(app.node)
            should_lead = node.quorate and min(node.members) == app.node
            assert app.is_active == should_lead, f"node {app.node} has the wrong role"

    def check_writers(self) -> None:
        now = trio.current_time()
        for app in self._instances:
            if now - self._inquorate_since.get(app.node, now) >= _REACTION_TIME:
                assert not app.is_active, f"node {app.node} writes without quorum"
        for app in self._settled_instances():
            if app.node not in self._inquorate_since:
                assert app.is_active, f"node {app.node} has quorum, but doesn't write"

    def check_votes(self) -> None:
        for app in self._settled_instances():
            node = self._cluster.model.node(app.node)
            votes = node.votequorum.has_flags(NodeFlags.QDEVICE_CAST_VOTE)
            assert not node.waits_for_device, f"the device of node {app.node} blocks a membership change"
            assert votes == (1 in node.members), f"the device of node {app.node} casts the wrong vote"


@dataclass(frozen=True)
class Application:
    """A program that runs on every node of a cluster, and its invariant."""

    main: Callable[[Instance], Awaitable[None]]
    config: ClusterConfig
    invariant: Callable[[Observer], None]

    @property
    def name(self) -> str:
        return self.main.__name__.replace("_", "-")

    def load_recipe(self, bug: str) -> dict[str, Any]:
        """Like `Program.load_recipe`. The guide's strategy and settings apply to our cluster and check."""
        source = re.findall(r"```python\n(.*?)```", _PAGE.read_text(), re.DOTALL)[0]
        namespace: dict[str, Any] = {"CONFIG": self.config}
        exec(re.sub(r"\nCONFIG = .*", "", source), namespace)

        def inner_test(schedule: Sequence[Happening]) -> None:
            namespace["check_application"](schedule)

        namespace["check_application"] = functools.partial(self.check, has_bug=bug != NO_BUG)
        namespace["test_application"] = namespace["test_at_most_one_leader"]
        namespace["test_application"].hypothesis.inner_test = inner_test
        return namespace

    def check(self, schedule: Sequence[Happening], *, has_bug: bool) -> None:
        """Raise `AssertionError` if the schedule breaks the invariant."""
        try:
            trio.run(self._run, schedule, has_bug, clock=MockClock(autojump_threshold=0))
        except* AssertionError as group:
            raise group.exceptions[0] from None

    async def _run(self, schedule: Sequence[Happening], has_bug: bool) -> None:
        async def observe(seconds: float) -> None:
            for _ in range(round(seconds / _SAMPLE_INTERVAL)):
                await trio.sleep(_SAMPLE_INTERVAL)
                self.invariant(observer)

        async with (
            simulated_cluster(config=self.config, detection_delay=True) as cluster,
            trio.open_nursery() as nursery,
        ):
            nursery.start_soon(cluster.keep_time)
            instances = [Instance(node, cluster.address(node), has_bug) for node in self.config.nodeids]
            observer = Observer(cluster, instances)
            for instance in instances:
                nursery.start_soon(self.main, instance)
            await observe(15)
            for event in schedule:
                if event.name == "advance":
                    await observe(*event.arguments)
                else:
                    observer.apply(event)
            await observe(25)
            nursery.cancel_scope.cancel()
