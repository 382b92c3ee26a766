"""Nothing depends on the time of day, which may jump at any time, or on how long the machine has been up."""

from __future__ import annotations

import random
import time
from pathlib import Path

import pytest
import trio

from harness.config import Config
from harness.daemon import Daemon, one_node
from harness.waiting import eventually_async
from votequorum_ipc import Votequorum, watch_quorum
from votequorum_ipc._runtime.backend import steady_time
from votequorum_ipc.qdevice import QuorumDevice
from votequorum_ipc.testing import DeviceConfig, simulated_cluster


async def test_wall_clock_jumps_are_ignored(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    chance = random.Random(6)
    monkeypatch.setattr(time, "time", lambda: chance.uniform(-(2**40), 2**40))
    async with Votequorum.initialize() as handle:
        await handle.trackstart()
        await handle.next_event()
        for _ in range(100):
            assert (await handle.getinfo()).node_id == 1
        with daemon.frozen(), trio.move_on_after(0.01) as scope:
            await handle.getinfo()
        assert scope.cancelled_caught
        assert (await handle.getinfo()).node_id == 1


@pytest.mark.extended
@pytest.mark.usefixtures("real_corosync")
async def test_watcher_works_after_49_days_of_uptime(
    tmp_path: Path,
) -> None:
    """This happens after 49.7 days of uptime. corosync up to 3.1.8 then miscalculates the token's age."""
    moment = 2**32 / 1000
    ahead = int(moment - time.monotonic()) - 2
    with one_node(Config(), tmp_path, clock_ahead=ahead) as daemon, daemon.namespace():
        async with watch_quorum() as watcher:
            assert (await watcher.current()).state
            # corosync updates its statistics every 1.5 seconds.
            await eventually_async(lambda: time.monotonic() + ahead > moment + 2)
            assert (await watcher.current()).state


class SystemClock(trio.abc.Clock):
    """trio's default clock, as a later release might write it."""

    __module__ = "trio._core._clock"

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        return time.perf_counter() + 50_000

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - self.current_time()


def test_trio_clock_without_offset_attribute() -> None:
    async def main() -> None:
        assert steady_time() == pytest.approx(time.monotonic(), abs=1000)  # The offset is removed.
        async with (
            simulated_cluster(2, device=DeviceConfig(votes=1)) as cluster,
            QuorumDevice("d", address=cluster.address(1)) as device,
            watch_quorum(cluster.address(1), patience=None) as watcher,
        ):
            await device.cast(True, await device.next_view())
            assert (await watcher.current()).info.total_votes == 3

    trio.run(main, clock=SystemClock())
