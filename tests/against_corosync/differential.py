"""Runs a scenario in both the model and corosync-vqsim, and reports any differences.

We translate vqsim's commands for the model as follows:

- `up P:N` puts node N into partition P and then starts it. Nodes start one at a time, because vqsim sends one
  synchronization per node, and concurrent synchronizations would overlap.
- `down N` becomes `kill`, because a vqsim node never leaves cleanly.
- `split` and `join` become `partition`. vqsim then gives every partition a new ring, so we also call `reform`
  for partitions whose members didn't change.
- `qdevice on` sends `QdeviceRegister` if the node has no device yet. The first poll comes after a full device
  timeout, and later polls come at half that interval. vqsim polls with the ring id of its last decision.
  After a failed poll, it stops polling until `qdevice off`. A device therefore never survives a new ring, and
  its node waits for the whole sync timeout.
- `qdevice off` sends one poll without the vote, and then stops polling.

Both `qdevice` commands end with a synchronization on the current ring, which corosync itself never does.

In corosync 3.1.7, expected votes tracking stores nothing, because it writes to a closed file. Our nodes
therefore forget the tracked value when they start.

After each step, we compare the quorum state and the members of every node. If a report arrives during the
next step but describes the previous ring, it belongs to the previous step.

vqsim has no barrier. A node decides on a new ring before it has heard from the others, and decides again as
their messages arrive, in an order that depends on the scheduler. In a few scenarios with wait_for_all,
two_node or a tie breaker, this changes the final state: the node receives a message that it sent while it was
still quorate, and treats the sender as a quorate node. If vqsim and the model disagree, we therefore use
`WithoutBarrier` to run the same nodes on vqsim's schedule. The scenario passes if some order of events
explains vqsim's reports at every step. Such scenarios are counted separately. `record_scenarios` runs them on
real clusters, and all 28 agree with the model.
"""

from __future__ import annotations

import copy
import enum
import random
import time
from dataclasses import dataclass, field
from functools import partial
from itertools import product

from harness.vqsim import PARTITIONS, Stuck, Vqsim
from harness.waiting import DEADLINE
from votequorum_ipc.cluster import (
    Cluster,
    Conn,
    Outputs,
    QdevicePoll,
    QdeviceRegister,
    Request,
    Response,
    ServiceKind,
)
from votequorum_ipc.errors import CsErrorCode

from .scenarios import (
    DEVICE_SYNC_TIMEOUT,
    DEVICE_TIMEOUT,
    WINDOW,
    Down,
    Join,
    Qdevice,
    Scenario,
    Split,
    Step,
    Up,
    Wait,
)
from .without_barrier import WithoutBarrier

DEVICE_NAME = "VQsim_qdevice"
_MARGIN = 1.5
"""In real time, we wait for a timer's duration multiplied by this factor."""

View = dict[int, tuple[bool, frozenset[int]]]
"""Maps each running node to its quorum state and its members."""


class TooSlow(Exception):
    """The machine was too slow for the scenario's timers, so the run is inconclusive."""


@dataclass
class _Device:
    """vqsim's device on one node.

    `started` is true until the device is switched off, and `polling` is true until a poll fails.
    """

    conn: Conn
    started: bool = False
    polling: bool = False


@dataclass
class ModelRun[AnyCluster: Cluster]:
    """Runs a scenario in the model, and emulates vqsim's built-in quorum devices."""

    cluster: AnyCluster
    where: dict[int, int] = field(default_factory=dict)
    devices: dict[int, _Device] = field(default_factory=dict)

    def view(self) -> View:
        """Return the current state of every node."""
        return {
            nodeid: (node.quorate, frozenset(node.quorum.view)) for nodeid, node in self.cluster.nodes.items()
        }

    def step(self, step: Step) -> None:
        """Perform one step, and wait until no membership change is blocked on a device."""
        match step:
            case Up(nodeid, partition):
                self.where[nodeid] = partition
                self.cluster.disks[nodeid].tracked_expected_votes = 0
                self._lay_network()
                self.cluster.up(nodeid)
            case Down(nodeid):
                del self.where[nodeid]
                self.devices.pop(nodeid, None)
                self.cluster.kill(nodeid)
            case Split(nodeids, partition):
                self._move(dict.fromkeys(nodeids, partition))
            case Join(target, source):
                self._move({nodeid: target for nodeid, at in self.where.items() if at == source})
            case Qdevice(nodeid, on):
                self._qdevice(nodeid, on)
            case Wait():
                self.cluster.advance(WINDOW * _MARGIN / 1000)
        self._finish_synchronising()

    def _move(self, moved: dict[int, int]) -> None:
        self.where.update(moved)
        rings = {nodeid: node.ring_id for nodeid, node in self.cluster.nodes.items()}
        self._lay_network()
        unchanged = [nodeid for nodeid, node in self.cluster.nodes.items() if node.ring_id == rings[nodeid]]
        self.cluster.reform(*unchanged)

    def _lay_network(self) -> None:
        groups: dict[int, list[int]] = {}
        for nodeid, partition in self.where.items():
            groups.setdefault(partition, []).append(nodeid)
        self.cluster.partition(*groups.values())

    def _qdevice(self, nodeid: int, on: bool) -> None:
        device = self.devices.get(nodeid)
        if on and device is None:
            device = self.devices[nodeid] = _Device(self.cluster.connect(nodeid, ServiceKind.VOTEQUORUM))
            self._ask(device, QdeviceRegister(DEVICE_NAME))
        if device is not None and not on:
            device.started = device.polling = False
            self._poll(nodeid, device, cast_vote=False)
        # Unlike corosync, vqsim synchronizes again on the same rings.
        for membership in self.cluster._memberships():
            self.cluster._synchronize(membership, backlog=[])
        self._finish_synchronising()
        if device is not None and on and not device.started:
            device.started = device.polling = True
        self._pass_time(DEVICE_TIMEOUT)

    def _finish_synchronising(self) -> None:
        if any(self.cluster.is_synchronising(nodeid) for nodeid in self.cluster.nodes):
            self._pass_time(DEVICE_SYNC_TIMEOUT)

    def _pass_time(self, milliseconds: int) -> None:
        for _ in range(0, milliseconds, DEVICE_TIMEOUT // 2):
            self.cluster.advance(DEVICE_TIMEOUT / 2 / 1000)
            for nodeid, device in self.devices.items():
                if device.polling:
                    device.polling = self._poll(nodeid, device, cast_vote=True)

    def _poll(self, nodeid: int, device: _Device, *, cast_vote: bool) -> bool:
        decided = self.cluster.node(nodeid).quorum.ring_id
        return self._ask(device, QdevicePoll(DEVICE_NAME, cast_vote, decided)) is CsErrorCode.OK

    def _ask(self, device: _Device, request: Request) -> CsErrorCode:
        return answer(self.cluster.request(device.conn, request)).error


def answer(outputs: Outputs) -> Response:
    """Return the only response in `outputs`."""
    (response,) = [output for _, output in outputs if isinstance(output, Response)]
    return response


@dataclass
class VqsimRun:
    """Runs a scenario in vqsim."""

    vqsim: Vqsim
    is_timed: bool
    _window_since: float | None = None
    """The earliest time at which a pending last_man_standing window can have started."""

    def step(self, step: Step) -> None:
        """Perform one step, and wait until every node has made its quorum decision."""
        # Without a tie breaker, a window only starts when a node leaves.
        may_start_window = not isinstance(step, Up) or self.vqsim.config.auto_tie_breaker
        if may_start_window and self._window_since is None:
            self._window_since = time.monotonic()
        match step:
            case Up(nodeid, partition):
                self.vqsim.up(nodeid, partition)
            case Down(nodeid):
                self.vqsim.down(nodeid)
            case Split(nodeids, partition):
                self.vqsim.move(partition, *nodeids)
            case Join(target, source):
                self.vqsim.join(target, source)
            case Qdevice(nodeid, on):
                self.vqsim.qdevice(nodeid, on)
                self.vqsim.read_for(DEVICE_TIMEOUT * _MARGIN / 1000)
            case Wait():
                self._check_pace()
                self.vqsim.read_for(WINDOW * _MARGIN / 1000)
                self._window_since = None
        self._check_pace()

    def _check_pace(self) -> None:
        """Raise `TooSlow` if the last_man_standing window is about to expire.

        In the model, only a `Wait` step takes time, so the other steps must finish well within the window.
        """
        if not self.is_timed or self._window_since is None:
            return
        if time.monotonic() - self._window_since > WINDOW * 0.8 / 1000:
            raise TooSlow

    def view(self) -> View:
        """Return the latest report from every node."""
        return {nodeid: (report.quorate, report.members) for nodeid, report in self.vqsim.last.items()}


class Verdict(enum.Enum):
    """The result of a scenario."""

    AGREES = "agree"
    AGREES_WITHOUT_BARRIER = "agree in an order that only vqsim, without a barrier, allows"
    DIFFERS = "differ"


@dataclass(frozen=True)
class Outcome:
    """A verdict, plus a full description of the run if the two sides differed."""

    verdict: Verdict
    story: str = ""


def compare(scenario: Scenario) -> Outcome:
    """Run a scenario in both the model and vqsim.

    vqsim runs in real time, so we repeat any run that was too slow for its timers. A difference only counts
    if we can reproduce it.
    """
    expected = model_views(scenario)
    outcome = Outcome(Verdict.DIFFERS, f"{scenario}: every attempt was too slow for the timers")
    efforts = list(_EFFORTS)
    deadline = time.monotonic() + DEADLINE
    while efforts:
        try:
            outcome = _judge(scenario, expected, *efforts[0])
        except TooSlow:
            if time.monotonic() > deadline:
                break
            continue
        except Stuck as stuck:
            outcome = Outcome(Verdict.DIFFERS, f"stuck in {scenario}\n{stuck}")
        if outcome.verdict is not Verdict.DIFFERS:
            break
        del efforts[0]
    return outcome


def model_views(scenario: Scenario) -> list[View]:
    """Return the state of the model's nodes after each step."""
    run = ModelRun(Cluster(scenario.config))
    views = []
    for step in scenario.steps:
        run.step(step)
        views.append(run.view())
    return views


_EFFORTS = ((0, 0), (0, 0), (20, 6), (20, 6), (40, 30), (40, 30))
"""The search limits for each attempt.

The first number is how many orders to try for each step and state. The second is how many states to keep
after a step. The search takes seconds, and on a busy machine vqsim's nodes may run in a different order on
the next attempt.
"""


def _judge(scenario: Scenario, expected: list[View], orders: int, kept: int) -> Outcome:
    with Vqsim(scenario.config) as vqsim:
        seen = vqsim_views(scenario, vqsim, expected)
    if seen == expected:
        return Outcome(Verdict.AGREES)
    explained = _explained(scenario, seen, orders, kept)
    if explained == len(seen):
        return Outcome(Verdict.AGREES_WITHOUT_BARRIER)
    return Outcome(Verdict.DIFFERS, _story(scenario, vqsim, seen, expected, explained))


def _explained(scenario: Scenario, seen: list[View], orders: int, kept: int) -> int:
    """Return how many consecutive steps of the vqsim run can be explained by some ordering of its nodes."""
    chance = random.Random(0)
    states = [ModelRun(WithoutBarrier(scenario.config))]
    for number, step in enumerate(scenario.steps):
        found: dict[str, ModelRun[WithoutBarrier]] = {}
        for state, _ in product(states, range(orders)):
            run = copy.deepcopy(state)
            run.cluster.order = partial(_any_order, chance)
            run.step(step)
            if run.view() == seen[number]:
                found.setdefault(run.cluster.fingerprint(), run)
        states = list(found.values())[:kept]
        if not states:
            return number
    return len(seen)


def _any_order(chance: random.Random, nodeids: list[int]) -> list[list[int]]:
    chance.shuffle(nodeids)
    groups: list[list[int]] = [[]]
    together = chance.random()
    for nodeid in nodeids:
        if groups[-1] and chance.random() > together:
            groups.append([])
        groups[-1].append(nodeid)
    return groups


def vqsim_views(scenario: Scenario, vqsim: Vqsim, expected: list[View]) -> list[View]:
    """Return the state of vqsim's nodes after each step. `expected` is only used to stop waiting early."""
    run = VqsimRun(vqsim, scenario.config.last_man_standing)
    views: list[View] = []
    for number, step in enumerate(scenario.steps):
        known = len(vqsim.reports)
        rings = {nodeid: report.ring_seq for nodeid, report in vqsim.last.items()}
        run.step(step)
        if views:
            _correct(views[-1], vqsim, rings, known)
        wanted = expected[number]
        vqsim.read_until(lambda: run.view() == wanted)  # noqa: B023 - called before the next round
        views.append(run.view())
    known = len(vqsim.reports)
    rings = {nodeid: report.ring_seq for nodeid, report in vqsim.last.items()}
    vqsim.join(PARTITIONS - 1, PARTITIONS - 2)
    _correct(views[-1], vqsim, rings, known)
    return views


def _correct(view: View, vqsim: Vqsim, rings: dict[int, int], known: int) -> None:
    """Update `view` with reports that arrived late but still describe the previous ring.

    The first `known` reports have already been handled.
    """
    for report in vqsim.reports[known:]:
        nodeid = report.nodeid
        if nodeid in vqsim.where and rings.get(nodeid) == report.ring_seq != vqsim.ring_seq(nodeid):
            view[nodeid] = (report.quorate, report.members)


def _story(scenario: Scenario, vqsim: Vqsim, seen: list[View], expected: list[View], explained: int) -> str:
    lines = [str(scenario.config)]
    for number, step in enumerate(scenario.steps):
        lines.append(f"  {number + 1}. {step}")
        if seen[number] != expected[number]:
            lines += [f"     corosync {dict(sorted(seen[number].items()))}"]
            lines += [f"     model    {dict(sorted(expected[number].items()))}"]
        if number == explained:
            lines.append("     and no order of vqsim's nodes explains this step")
    return "\n".join([*lines, *vqsim.log])
