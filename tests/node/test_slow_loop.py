"""Tests that a slow event loop is not mistaken for a hung corosync, and that it doesn't hide one either.

The programs run in the virtual time of the caller simulation, in which blocking the loop costs nothing.
"""

import functools
import logging

import pytest
import trio

from tests.simulation import schedule
from tests.simulation.callers.backends import BACKENDS
from tests.simulation.callers.lockstep import Lockstep, virtual_time
from votequorum_ipc import Timeout, cluster_status, run_while_quorate, watch_quorum
from votequorum_ipc.cluster import DeviceConfig
from votequorum_ipc.qdevice import run_qdevice
from votequorum_ipc.testing import simulated_cluster

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(
        not schedule.CAN_SEED_SCHEDULER, reason="this trio has no hooks to seed its scheduler"
    ),
    pytest.mark.parametrize("name", ["trio", "asyncio"]),
]

SHORTEST_TOKEN = 2350
"""Gives three nodes the token timeout that is the default for one or two nodes, in milliseconds."""

MAX_TURN = 0.3
"""The longest turn that docs/library/reliability.md allows, in seconds."""

several_seeds = pytest.mark.parametrize("seed", range(4))


class Loop:
    """An event loop with a task that blocks it for `turn` seconds at a time."""

    def __init__(self, backend, cluster, now, turn):
        self.backend = backend
        self.cluster = cluster
        self.address = cluster.address(1)
        self.now = now
        self.turn = turn
        self.faults = []
        """Functions to call in the cluster's thread."""
        self._is_finished = False

    async def run(self, program):
        async def run_program():
            try:
                await program(self)
            finally:
                self._is_finished = True

        async def block():
            while not self._is_finished:
                await self.backend.block_loop(self.turn)

        await self.backend.gather([run_program, block])

    async def restart_and_hang(self):
        for fault in (self.cluster.kill, self.cluster.up, self.cluster.pause):
            self.faults.append(functools.partial(fault, 1))
            await self.backend.sleep(1)


def run_slowly(name, turn, program, seed=0, **options):
    async def main(clock):
        lockstep = Lockstep(clock, seed)
        backend = BACKENDS[name](lockstep)
        with virtual_time(clock):
            async with simulated_cluster(3, **options) as cluster, trio.open_nursery() as nursery:
                loop = Loop(backend, cluster, lockstep.now, turn)

                async def inject_faults():
                    while True:
                        await trio.sleep(turn)
                        while loop.faults:
                            loop.faults.pop()()

                nursery.start_soon(cluster.keep_time)
                nursery.start_soon(inject_faults)
                lockstep.start(functools.partial(backend.run, functools.partial(loop.run, program)))
                await lockstep.run(1000)
                nursery.cancel_scope.cancel()

    schedule.run(main, seed)


@several_seeds
@pytest.mark.parametrize("turn", [MAX_TURN, 1.2])
def test_watcher_keeps_quorum(name, turn, seed):
    """A response may be 2.5 s old. trio runs its tasks in random order, so it can wait for two turns."""

    async def program(loop):
        async with watch_quorum(loop.address) as watcher:
            while loop.now() < 150 * turn:
                assert (await watcher.current()).quorate

    run_slowly(name, turn, program, seed)


def test_watcher_detects_hang(name):
    async def program(loop):
        async with watch_quorum(loop.address) as watcher:
            await anext(watcher)
            loop.faults.append(lambda: loop.cluster.pause(1))
            started_at = loop.now()
            assert isinstance((await anext(watcher)).error, Timeout)
            assert loop.now() - started_at <= 2.5 + 15 * loop.turn

    run_slowly(name, 0.7, program)


@pytest.mark.parametrize(
    ("turn", "timeout"), [(0.01, 0), (0.03, 0), (0.03, 0.5), (0.1, 0), (0.1, 0.5), (0.7, 0)]
)
def test_polling_detects_hung_handshake(name, turn, timeout):
    """corosync restarts and hangs between two calls, so every call is cancelled during a handshake."""

    async def program(loop):
        async with watch_quorum(loop.address) as watcher:
            assert (await anext(watcher)).quorate
            await loop.restart_and_hang()
            for _ in range(3):
                view = await loop.backend.next_view(watcher, timeout, None)
                if view is not None:
                    break
                await loop.backend.sleep(3)
        assert view is not None
        assert isinstance(view.error, Timeout)

    run_slowly(name, turn, program)


@pytest.mark.parametrize("timeout", [0, 0.5])
def test_uneven_polling_detects_hang(name, timeout):
    """The handshake times out just before a long pause, so the next call must confirm the alarm."""

    async def program(loop):
        async with watch_quorum(loop.address) as watcher:
            assert (await anext(watcher)).quorate
            await loop.restart_and_hang()
            for interval in (0, 2, 10, 2):
                await loop.backend.sleep(interval)
                view = await loop.backend.next_view(watcher, timeout, None)
                if view is not None:
                    break
        assert view is not None
        assert isinstance(view.error, Timeout)

    run_slowly(name, 0.01, program)


@pytest.mark.parametrize("timeout", [0, 0.5])
def test_old_handshake_timeout_is_not_reported(name, timeout):
    """corosync recovers during the long pause."""

    async def program(loop):
        async with watch_quorum(loop.address) as watcher:
            assert (await anext(watcher)).quorate
            await loop.restart_and_hang()
            for interval in (0, 2):
                await loop.backend.sleep(interval)
                assert await loop.backend.next_view(watcher, timeout, None) is None
            loop.faults.append(lambda: loop.cluster.resume(1))
            await loop.backend.sleep(15)
            view = await loop.backend.next_view(watcher, timeout, None)
            if view is None:
                view = await anext(watcher)
        assert view.quorate

    run_slowly(name, 0.01, program)


def test_abandoned_query_is_not_silence(name):
    """The first call is cancelled before its handshake, and the second one meets a short hiccup."""

    async def program(loop):
        async def resume():
            await loop.backend.sleep(0.6)
            loop.faults.append(lambda: loop.cluster.resume(1))

        async with watch_quorum(loop.address) as watcher:
            assert await loop.backend.next_view(watcher, 0, None) is None
            await loop.backend.sleep(2)
            loop.faults.append(lambda: loop.cluster.pause(1))
            await loop.backend.sleep(2 * loop.turn)
            await loop.backend.gather([resume, lambda: loop.backend.next_view(watcher, 0, None)])
            assert (await anext(watcher)).quorate

    run_slowly(name, 0.05, program)


@pytest.mark.parametrize("turns", [0, 5, 20, 35])
def test_cancel_while_connecting(name, turns):
    """A program that shuts down must not have to wait until its watcher has connected."""

    async def program(loop):
        async with watch_quorum(loop.address) as watcher:
            expires_at = loop.now() + turns * loop.turn
            assert await loop.backend.next_view(watcher, turns * loop.turn, None) is None
            assert loop.now() - expires_at <= 15 * loop.turn
            assert (await anext(watcher)).quorate

    run_slowly(name, 0.7, program)


def test_old_response_is_not_quorate(name):
    """Every response has waited for longer than a view may be old, and the error says who is to blame."""

    async def program(loop):
        async with watch_quorum(loop.address) as watcher:
            view = await watcher.current()
        assert view.quorate is None
        assert "event loop is blocked" in view.reason

    run_slowly(name, 2.6, program)


def test_cluster_status_keeps_its_progress(name):
    async def program(loop):
        assert (await cluster_status(loop.address)).quorate
        assert loop.now() <= 60 * loop.turn

    run_slowly(name, 0.7, program)


@several_seeds
@pytest.mark.parametrize(("turn", "is_stopped"), [(MAX_TURN, False), (1.5, True)])
def test_work_stops_only_beyond_limit(name, turn, is_stopped, seed, caplog):
    """If the function has to stop, the log must not blame only corosync."""

    async def program(loop):
        run = functools.partial(
            run_while_quorate, loop.backend.sleep, 1000, watchdog=False, address=loop.address
        )
        await loop.backend.call(run, 150, None)

    with caplog.at_level(logging.INFO, "votequorum_ipc.running"):
        run_slowly(name, turn, program, seed, token=SHORTEST_TOKEN)
    assert "starts: this node has quorum" in caplog.messages
    stops = [message for message in caplog.messages if message.startswith("stops")]
    assert bool(stops) == is_stopped
    assert all("this process was blocked" in message for message in stops)


@several_seeds
def test_lock_is_acquired_and_kept(name, seed):
    async def program(loop):
        starts = []

        async def work():
            starts.append(loop.now())
            await loop.backend.sleep(60)

        await run_while_quorate(work, lock="test", watchdog=False, address=loop.address)
        assert len(starts) == 1

    run_slowly(name, MAX_TURN, program, seed, token=SHORTEST_TOKEN)


@several_seeds
def test_device_keeps_voting(name, seed):
    async def program(loop):
        async def vote(view):
            return True

        async def check():
            await loop.backend.sleep(30)
            async with watch_quorum(loop.address) as watcher:
                while loop.now() < 60:
                    assert (await watcher.current()).status.info.total_votes == 4

        run = functools.partial(run_qdevice, "test", vote, address=loop.address)
        await loop.backend.gather([functools.partial(loop.backend.call, run, 65, None), check])

    run_slowly(name, MAX_TURN, program, seed, device=DeviceConfig(votes=1))
