"""Reproduce a sample of the split-brain counterexamples on real daemons in network namespaces."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field

import pytest

from harness.cluster import Cluster
from harness.config import Config, Device, Node
from harness.waiting import eventually
from tests.conftest import StartCluster
from votequorum_ipc.blocking import Votequorum
from votequorum_ipc.check import Bounds, DeviceKind, StoryStep, check
from votequorum_ipc.check.events import Network, Start, Votes, Window
from votequorum_ipc.check.scenario import collapse_starts, depends_on_message_order
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, TieBreaker
from votequorum_ipc.errors import CsError
from votequorum_ipc.types import RingId

pytestmark = [pytest.mark.timeout(180), pytest.mark.extended]

WINDOW = 3000
"""The last_man_standing window in milliseconds. It is long enough to create and detect a partition."""

DEVICE = "device"


@dataclass(frozen=True)
class Case:
    """A configuration for the model, its equivalent for a real cluster, and the device's votes."""

    config: ClusterConfig
    quorum: dict[str, str | int] = field(default_factory=dict)
    device: DeviceKind | None = None
    faults: int | None = None
    device_votes: int = 1


CASES = {
    "two_node": Case(ClusterConfig.of(2, two_node=True), {"two_node": 1}),
    "last_man_standing": Case(
        ClusterConfig.of(4, last_man_standing=True, last_man_standing_window=WINDOW),
        {"last_man_standing": 1, "last_man_standing_window": WINDOW},
        faults=2,
    ),
    "auto_tie_breaker": Case(
        ClusterConfig.of(4, auto_tie_breaker=TieBreaker.LOWEST), {"auto_tie_breaker": 1}, faults=2
    ),
    "an odd tie breaker": Case(
        ClusterConfig.of(3, auto_tie_breaker=TieBreaker.LOWEST, wait_for_all=True),
        {"auto_tie_breaker": 1, "wait_for_all": 1},
    ),
    "lms of corosync-qnetd": Case(
        ClusterConfig.of(3, device=DeviceConfig(votes=2)), device=DeviceKind.LMS, device_votes=2
    ),
    "a careless device": Case(ClusterConfig.of(2, device=DeviceConfig(votes=1)), device=DeviceKind.CARELESS),
}


MAX_DETOURS = 20
"""totem isolates a moving node about half of the time, whatever its timeouts are."""


class DetourError(Exception):
    """corosync has isolated a node on its way to another side, which is not the scenario to be replayed."""


@dataclass
class Replay:
    """A real cluster on which we replay a counterexample."""

    real: Cluster
    devices: ExitStack
    sides_only: bool = False
    """Compare which sides are quorate, but not which of their nodes."""
    waits_for_all: bool = False
    handles: dict[int, Votequorum] = field(default_factory=dict)

    def follow_all(self, steps: list[StoryStep]) -> None:
        """Perform the steps. Start over only if corosync's memberships are not those of the scenario."""
        for _ in range(MAX_DETOURS):
            try:
                for step in steps:
                    self.follow(step)
            except DetourError:
                self.real.heal()
                self.real.wait_agreed()
            else:
                return
        pytest.fail(f"corosync's memberships differed from the scenario in all {MAX_DETOURS} attempts")

    def follow(self, step: StoryStep) -> None:
        """Perform a step on the real cluster, and wait until corosync reaches the predicted state."""
        match step.event:
            case Network(groups):
                isolations = self._isolations(groups)
                self.real.partition(*groups)
                if not any(side.voted_for for side in step.sides):
                    self.real.wait_agreed()
                # With wait_for_all, a node that has lost quorum doesn't regain it on its new side.
                if self.waits_for_all and self._isolations(groups) > isolations:
                    raise DetourError
            case Start(nodeid):
                self.real[nodeid].start()
                self.real[nodeid].wait_ready()
                self.real.wait_agreed()
            case Window():
                self._wait_for_windows(step)
            case Votes(nodeids):
                for nodeid in nodeids:
                    self._vote(nodeid)
        eventually(
            lambda: self._is_as_predicted(step),
            otherwise=lambda: f"{step.text}: quorate should be {set(step.quorate)}; {self.real.describe()}",
        )

    def _isolations(self, groups: Iterable[Sequence[int]]) -> int:
        """Return how often the nodes that have peers in `groups` have been alone so far."""
        nodeids = [nodeid for group in groups if len(group) > 1 for nodeid in group]
        return sum(self.real[nodeid].log_text().count("Members[1]:") for nodeid in nodeids)

    def _is_as_predicted(self, step: StoryStep) -> bool:
        if not isinstance(step.event, Votes):
            # A status query blocks until the device has polled with the new ring id, or has timed out.
            for side in step.sides:
                if not all(self._vote_in(side.members, nodeid) for nodeid in side.voted_for):
                    return False
        statuses = self.real.statuses()
        for side in step.sides:
            # Until they notice a split, all nodes are still quorate in the old membership.
            if any(
                not statuses[nodeid] or statuses[nodeid].members != side.members for nodeid in side.members
            ):
                return False
        quorate = {nodeid for nodeid, status in statuses.items() if status and status.quorate}
        sides = all(bool(quorate.intersection(side.members)) == bool(side.quorate) for side in step.sides)
        return sides if self.sides_only else quorate == step.quorate

    def _wait_for_windows(self, step: StoryStep) -> None:
        """After a window in a quorate partition, its nodes expect only the votes that are present."""
        for side in step.sides:
            for nodeid in side.quorate:
                eventually(
                    lambda: self._expected(nodeid) == len(side.members),  # noqa: B023 - called here
                    otherwise=self.real.describe,
                )

    def _expected(self, nodeid: int) -> object:
        status = self.real[nodeid].status()
        return status and status.info["highest_expected"]

    def _vote_in(self, members: tuple[int, ...], nodeid: int) -> bool:
        """Cast a node's device vote if its latest ring has these members. Return whether that succeeded."""
        *_, latest = re.findall(r"Sync members\[\d+\]: ([\d ]+)", self.real[nodeid].log_text())
        if tuple(map(int, latest.split())) != members:
            return False
        try:
            self._vote(nodeid)
        except CsError:
            return False
        return True

    def _vote(self, nodeid: int) -> None:
        if nodeid not in self.handles:
            with self.real[nodeid].namespace():
                self.handles[nodeid] = self.devices.enter_context(Votequorum.initialize())
            self.handles[nodeid].qdevice_register(DEVICE)
        # A node answers no queries while it waits for the device to poll for a new ring, so read its log.
        rings = re.findall(r"A new membership \((\w+)\.(\w+)\)", self.real[nodeid].log_text())
        self.handles[nodeid].qdevice_poll(DEVICE, True, RingId(*(int(part, 16) for part in rings[-1])))


SLOW = ("lms of corosync-qnetd", "an odd tie breaker")
"""In the first of these cases, corosync waits 30 seconds for a device."""


@pytest.fixture(
    params=[pytest.param(name, marks=[pytest.mark.thorough] if name in SLOW else []) for name in CASES]
)
def case(request: pytest.FixtureRequest) -> Case:
    return CASES[request.param]


@pytest.fixture
def replay(case: Case, start_cluster: StartCluster) -> Iterator[Replay]:
    device = Device(votes=case.device_votes) if case.device else None
    nodes = tuple(Node(nodeid) for nodeid in case.config.nodeids)
    real = start_cluster(Config(nodes=nodes, quorum=case.quorum, device=device))
    with ExitStack() as stack:
        yield Replay(real, stack, waits_for_all="wait_for_all" in case.quorum)


def moves(before: StoryStep, after: StoryStep) -> bool:
    """Whether a node leaves some nodes and joins others in one step."""
    old, new = ([set(side.members) for side in step.sides] for step in (before, after))
    split = any(sum(bool(side & group) for group in new) > 1 for side in old)
    return split and any(sum(bool(side & group) for side in old) > 1 for group in new)


def test_predicted_split_brain_occurs_in_corosync(case: Case, replay: Replay) -> None:
    report = check(case.config, device=case.device, bounds=Bounds(faults=case.faults))
    (verdict,) = [one for one in report.verdicts if one.name == "split brain"]
    first, *steps = collapse_starts(verdict.stories[0])
    # corosync chooses the message order in a ring, and whether a moving node is briefly isolated.
    replay.sides_only = depends_on_message_order(case.config, verdict.stories[0]) or any(
        map(moves, (first, *steps), steps)
    )
    if not first.sides:
        replay.real.discard()
        replay.real.partition(*((nodeid,) for nodeid in case.config.nodeids))
    replay.follow_all(steps)
    statuses = replay.real.statuses().values()
    assert len({status.members for status in statuses if status and status.quorate}) == 2
