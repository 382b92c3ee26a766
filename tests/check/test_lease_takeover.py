"""Compares what `check` says about an exclusive device with a `Lease` in a simulated cluster."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest
import trio

from votequorum_ipc import CsError
from votequorum_ipc.check import Bounds, check
from votequorum_ipc.check.report_json import report_json
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig
from votequorum_ipc.fuzzing import check_application, simulated_request
from votequorum_ipc.qdevice import Lease, run_qdevice
from votequorum_ipc.strategies import Happening

pytestmark = pytest.mark.thorough

HOLDER = 1
HEAD_START = 3
"""The other devices start this many seconds later, so that `HOLDER` gets the lease."""
TAKEOVER = 70
"""Enough seconds for a takeover with the default timeouts."""


@dataclass
class Store:
    newest: tuple[int, bytes] | None = None

    async def read(self):
        async with simulated_request(refused=OSError, timeout=None):
            return self.newest

    async def write(self, number, record):
        async with simulated_request(refused=OSError, timeout=None):
            if self.newest is not None and number <= self.newest[0]:
                return False
            self.newest = (number, record)
            return True


@dataclass
class Outage:
    """The times at which no node had quorum after a failure, and the nodes that had it at the end."""

    times: list[float] = field(default_factory=list)
    quorate: tuple[int, ...] = ()

    @property
    def is_permanent(self) -> bool:
        return not self.quorate

    @property
    def seconds(self) -> float:
        return self.times[-1] - self.times[0] if self.times else 0


def simulate(config: ClusterConfig, schedule: list[Happening]) -> Outage:
    store = Store()
    outage = Outage()
    was_quorate = False

    async def device(node, address, votes):
        if node != HOLDER:
            await trio.sleep(HEAD_START)
        try:
            await run_qdevice("lease", Lease(store), address=address, report=votes.append)
        except CsError:
            await trio.sleep_forever()

    def observe(votes, cluster):
        nonlocal was_quorate
        outage.quorate = tuple(filter(cluster.has_quorum, config.nodeids))
        is_quorate = bool(outage.quorate)
        was_quorate = was_quorate or is_quorate
        if was_quorate and not is_quorate:
            outage.times.append(trio.current_time())

    check_application(device, config, schedule, state_factory=list, always=observe, settle_time=TAKEOVER)
    assert was_quorate
    return outage


def crash(count: int) -> list[Happening]:
    return [Happening("kill", tuple(range(HOLDER, HOLDER + count)))]


ISOLATION = [Happening("partition", ((HOLDER,),)), Happening("refuse_requests", (HOLDER, True))]
"""The holder loses the store too. Otherwise, it may keep the lease."""


def answer_for(outages: list[Outage]) -> str:
    if any(outage.is_permanent for outage in outages):
        return "happens"
    if any(outage.seconds for outage in outages):
        return "depends on timing"
    return "cannot happen"


CLUSTERS = [(nodes, votes) for nodes in range(2, 6) for votes in [None, *range(1, nodes - 1)]]
"""The number of nodes, and the device's votes. None means one less than the number of nodes."""


@pytest.mark.parametrize("wait_for_all", [False, True])
@pytest.mark.parametrize(("nodes", "votes"), CLUSTERS)
def test_report_matches_lease(nodes: int, votes: int | None, wait_for_all: bool) -> None:
    expected_votes = None if votes is None else nodes + votes
    device = DeviceConfig(votes=votes)
    config = ClusterConfig.of(nodes, device=device, expected_votes=expected_votes, wait_for_all=wait_for_all)
    report = check(config, bounds=Bounds(states=10))
    crashes = {count: simulate(config, crash(count)) for count in range(1, min(nodes, 3))}
    isolation = simulate(config, ISOLATION)

    for failure in report_json(report)["failures"]:
        if failure["device"] or len(failure["nodes"]) == nodes:
            continue
        outage = isolation if failure["cut_off"] else crashes[len(failure["nodes"])]
        assert outage.is_permanent == (not failure["goes_on"]), failure
        if failure["interruption"]:
            assert failure["interruption"] <= outage.seconds < 1.5 * failure["interruption"], failure
        elif failure["goes_on"]:
            assert not outage.seconds, failure

    [single_failure] = report.verdicts_on("one failure ends it")
    assert single_failure.answer == answer_for([crashes[1], isolation])

    [flapping] = report.verdicts_on("flapping")
    expected = answer_for([outage for count, outage in crashes.items() if 2 * count < nodes])
    minority = config.nodeids[: (nodes - 1) // 2]
    if minority and simulate(config, [Happening("partition", (minority,))]).quorate == minority:
        expected = "happens"
    # With wait_for_all, a returning node can block a majority too, which we don't simulate.
    if expected != "cannot happen" or not wait_for_all:
        assert flapping.answer == expected
