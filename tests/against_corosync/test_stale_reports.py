"""Real daemons make each stale report that `no_split_brain` excuses, although their device is exclusive.

The device is the example arbiter. tests/fuzzing/test_no_split_brain.py has the same faults on the simulator.
"""

import concurrent.futures
import contextlib
import itertools
import threading

import pytest
import trio

from examples.qdevice.arbiter_device import ArbiterVote
from examples.qdevice.arbiter_server import Arbiter
from harness.config import Config, Device, Node
from harness.waiting import eventually
from votequorum_ipc import InfoFlags
from votequorum_ipc.qdevice import run_qdevice

pytestmark = pytest.mark.thorough

DEVICE = Device(votes=2, model="votequorum-ipc", timeout=15_000, sync_timeout=20_000)
CONFIG = Config(nodes=(Node(1), Node(2), Node(3)), device=DEVICE, totem={"token": 3000})


@contextlib.contextmanager
def running_device(daemon, arbiter):
    """Run a device in a thread. At the end of the block, it stops like a killed one, and leaves its vote."""
    stop = threading.Event()

    async def request(node):
        return arbiter.request(node)

    async def main():
        with daemon.namespace():
            async with trio.open_nursery() as nursery:
                vote = ArbiterVote(request)
                nursery.start_soon(lambda: run_qdevice("arbiter", vote, leave_registered=True))
                await trio.to_thread.run_sync(stop.wait)
                nursery.cancel_scope.cancel()

    with concurrent.futures.ThreadPoolExecutor(1) as executor:
        future = executor.submit(trio.run, main)
        try:
            yield
        finally:
            stop.set()
            future.result()


def has_flag(daemon, flag):
    info = daemon.info()
    return info is not None and bool(info["flags"] & flag)


def is_quorate_with(daemon, members):
    status = daemon.status()
    return status is not None and status.quorate and status.members == members


@pytest.fixture
def cluster(start_cluster):
    return start_cluster(CONFIG)


@pytest.fixture
def devices(cluster):
    """A voting device on each node, which `close` kills. Node 1 is the holder."""
    arbiter = Arbiter(holder=1)
    with contextlib.ExitStack() as all_devices:
        devices = {}
        for daemon in cluster:
            devices[daemon.nodeid] = all_devices.enter_context(contextlib.ExitStack())
            devices[daemon.nodeid].enter_context(running_device(daemon, arbiter))
            eventually(lambda daemon=daemon: has_flag(daemon, InfoFlags.QDEVICE_CAST_VOTE))
        yield devices


def partition(cluster, groups, observer):
    """Return once the observer has formed a new ring. It may still be waiting for its device."""

    def count_rings():
        return cluster[observer].log_text().count("A new membership")

    rings = count_rings()
    cluster.partition(*groups)
    eventually(lambda: count_rings() > rings)


def isolate_node_3(cluster):
    partition(cluster, [(1, 2), (3,)], observer=3)
    eventually(lambda: is_quorate_with(cluster[1], (1, 2)))


def test_resumed_node_is_still_quorate(cluster, devices):
    """Node 1 can't withdraw its quorum without the token, which is stuck in node 2."""
    isolate_node_3(cluster)
    with cluster[2].frozen():
        with cluster[1].frozen():
            eventually(lambda: is_quorate_with(cluster[3], (3,)))
        assert has_flag(cluster[1], InfoFlags.QUORATE)
        assert is_quorate_with(cluster[3], (3,))
    eventually(lambda: not has_flag(cluster[1], InfoFlags.QUORATE))


def test_waiting_node_is_still_quorate(cluster, devices):
    """The holder never changes, and the last yes of node 3 was right when it was cast."""
    devices[3].close()
    isolate_node_3(cluster)
    assert has_flag(cluster[3], InfoFlags.QUORATE)
    eventually(lambda: not has_flag(cluster[3], InfoFlags.QUORATE))


def test_flapping_ring_outlasts_vote_life(cluster, devices):
    isolate_node_3(cluster)
    devices[1].close()
    devices[2].close()
    networks = itertools.cycle([[(1,), (2,), (3,)], [(1, 2), (3,)]])

    def flap_until_takeover():
        partition(cluster, next(networks), observer=1)
        return is_quorate_with(cluster[3], (3,))

    eventually(flap_until_takeover)
    assert has_flag(cluster[1], InfoFlags.QUORATE)
    eventually(lambda: not has_flag(cluster[1], InfoFlags.QUORATE))
