"""The invariants of the applications, and their test: the recipe of docs/testing/fuzz-cluster-faults.md."""

from __future__ import annotations

import functools
import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

import trio

from harness.markdown import code_blocks
from votequorum_ipc.cluster import ClusterConfig
from votequorum_ipc.cluster.messages import NodeFlags
from votequorum_ipc.fuzzing import check_application
from votequorum_ipc.strategies import Happening
from votequorum_ipc.testing import SimulatedCluster

from .. import DIRECTORY, NO_BUG

_PAGE: Final = DIRECTORY.parents[1] / "docs" / "testing" / "fuzz-cluster-faults.md"

_MAX_STALE_TIME: Final = 20
"""Seconds for which a node may write without quorum. This includes corosync's failure detection."""


@dataclass
class Instance:
    """An application's process on one node."""

    node: int
    address: str
    has_bug: bool
    is_active: bool = False
    """Whether the process leads, or accepts writes."""
    last_correct_at: float = 0.0
    """When the process last had quorum or was inactive."""


Instances = dict[int, Instance]
Invariant = Callable[[Instances, SimulatedCluster], None]


def _running_nodes(cluster: SimulatedCluster) -> list[int]:
    return [node for node in cluster.model.nodes if not cluster.model.is_paused(node)]


def no_invariant(instances: Instances, cluster: SimulatedCluster) -> None:
    """For an application that may be wrong for as long as the cluster changes."""


def single_leader(instances: Instances, cluster: SimulatedCluster) -> None:
    leaders = [app.node for app in instances.values() if app.is_active]
    assert len(leaders) <= 1, f"nodes {leaders} are leaders at the same time"


def lowest_node_leads(instances: Instances, cluster: SimulatedCluster) -> None:
    for node in _running_nodes(cluster):
        should_lead = cluster.has_quorum(node) and min(cluster.model.node(node).members) == node
        assert instances[node].is_active == should_lead, f"node {node} has the wrong role"


def writers_have_quorum(instances: Instances, cluster: SimulatedCluster) -> None:
    now = trio.current_time()
    for node, app in instances.items():
        if not app.is_active or cluster.has_quorum(node):
            app.last_correct_at = now
        assert now - app.last_correct_at < _MAX_STALE_TIME, f"node {node} writes without quorum"


def quorate_nodes_write(instances: Instances, cluster: SimulatedCluster) -> None:
    for node in _running_nodes(cluster):
        if cluster.has_quorum(node):
            assert instances[node].is_active, f"node {node} has quorum, but doesn't write"


def devices_prefer_node_1(instances: Instances, cluster: SimulatedCluster) -> None:
    for node in _running_nodes(cluster):
        model = cluster.model.node(node)
        votes = model.votequorum.has_flags(NodeFlags.QDEVICE_CAST_VOTE)
        assert votes == (1 in model.members), f"the device of node {node} casts the wrong vote"


@dataclass(frozen=True)
class Application:
    """A program that runs on every node of a cluster, and its invariants."""

    main: Callable[[Instance], Awaitable[None]]
    config: ClusterConfig
    eventually: Invariant
    always: Invariant = no_invariant

    @property
    def name(self) -> str:
        return self.main.__name__.replace("_", "-")

    def load_recipe(self, bug: str) -> dict[str, Any]:
        """Like `Program.load_recipe`. The guide's strategy and settings apply to our cluster and check."""
        source = code_blocks(_PAGE.read_text(), "python")[0]
        namespace: dict[str, Any] = {"CONFIG": self.config}
        exec(re.sub(r"\nCONFIG = .*", "", source), namespace)

        def inner_test(schedule: Sequence[Happening]) -> None:
            namespace["check_application"](schedule)

        namespace["check_application"] = functools.partial(self.check, has_bug=bug != NO_BUG)
        namespace["test_application"] = namespace["test_at_most_one_leader"]
        namespace["test_application"].hypothesis.inner_test = inner_test
        return namespace

    def check(self, schedule: Sequence[Happening], *, has_bug: bool) -> None:
        """Raise `AssertionError` if the schedule breaks an invariant."""

        async def start(node: int, address: str, instances: Instances) -> None:
            instances[node] = Instance(node, address, has_bug)
            await self.main(instances[node])

        check_application(
            start,
            self.config,
            schedule,
            state_factory=dict,
            always=self.always,
            eventually=self.eventually,
            settle_time=25,
        )
