"""Names that only the earliest version of 0.1 documented still work."""

import importlib
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio
from votequorum_ipc.watch import Connected, Lost

from votequorum_ipc import QuorumChanged, QuorumState, watch_quorum
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, NodeConfig, TieBreaker, effective_rules
from votequorum_ipc.daemon import Service, services
from votequorum_ipc.strategies import handshakes
from votequorum_ipc.testing import simulated_cluster

pytestmark = pytest.mark.extended

CASES = """
Act AlmostValid Bell Call Close ClusterConfig Connect ControlLie Damage DeviceConfig Event Fill Frame
Handshake Happening Lie NodeConfig NodeEntry Path Poke PokeData Post Publish Put Read RingId RingLie
RingScript Say Send ServerScript TieBreaker Truncate Write
"""


async def test_why_follows_the_state(autojump_clock):
    async with simulated_cluster(3) as cluster, watch_quorum(cluster.address(1)) as watcher:
        assert (await watcher.current()).why == Connected()
        cluster.partition([1], [2, 3])
        assert (await watcher.current()).why == QuorumChanged(False)
        cluster.kill(1)
        view = await watcher.current()
        assert view.why == Lost(view.error)
        cluster.up(1)
        await trio.sleep(10)
        assert (await watcher.current()).why == Connected()


async def test_latest_tracks_a_loop(autojump_clock):
    async def iterate(watcher):
        async for view in watcher:
            assert watcher.latest == view

    async with simulated_cluster(3) as cluster, watch_quorum(cluster.address(1)) as watcher:
        assert watcher.latest is None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(iterate, watcher)
            await trio.sleep(60)
            assert watcher.latest.state is QuorumState.QUORATE
            cluster.partition([1], [2, 3])
            await trio.sleep(60)
            assert watcher.latest.state is QuorumState.NOT_QUORATE
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize("fault", ["partition", "kill", "time", "close"])
async def test_stale_latest_is_not_quorate(autojump_clock, fault):
    async with simulated_cluster(3) as cluster, watch_quorum(cluster.address(1)) as watcher:
        await anext(watcher)
        assert watcher.latest.quorate
        if fault == "partition":
            cluster.partition([1], [2, 3])
        elif fault == "kill":
            cluster.kill(1)
        elif fault == "close":
            await watcher.aclose()
        await trio.sleep(10 if fault == "time" else 0.01)
        assert watcher.latest.state is QuorumState.UNKNOWN


@pytest.mark.parametrize("fault", ["partition", "kill", "time"])
async def test_latest_in_a_blocked_loop(autojump_clock, fault):
    """The iterating task is waiting, but has had no chance to run since the fault."""
    async with simulated_cluster(3) as cluster, watch_quorum(cluster.address(1)) as watcher:
        await anext(watcher)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watcher.__anext__)
            await trio.sleep(0.5)
            assert watcher.latest.quorate
            if fault == "partition":
                cluster.partition([1], [2, 3])
            elif fault == "kill":
                cluster.kill(1)
            else:
                autojump_clock.jump(10)
            assert watcher.latest.state is QuorumState.UNKNOWN
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("age", "state"), [(0, QuorumState.QUORATE), (10, QuorumState.UNKNOWN)])
async def test_latest_in_another_thread(autojump_clock, monkeypatch, age, state):
    async with simulated_cluster(3) as cluster, watch_quorum(cluster.address(1)) as watcher:
        await anext(watcher)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watcher.__anext__)
            await trio.sleep(0.5)
            now = watcher.latest.asked_at + age
            monkeypatch.setattr("votequorum_ipc.node._watching.poller.boottime", lambda: now)
            with ThreadPoolExecutor(1) as thread:
                assert thread.submit(lambda: watcher.latest).result().state is state
            nursery.cancel_scope.cancel()


async def test_latest_during_a_query(autojump_clock, monkeypatch):
    """Each query makes corosync send notifications, which don't mean that anything has changed."""

    async def query(watcher, done):
        await watcher.current()
        done.set()

    async with simulated_cluster(3) as cluster, watch_quorum(cluster.address(1)) as watcher:
        view = await watcher.current()
        monkeypatch.setattr("votequorum_ipc.node._watching.poller.boottime", lambda: view.asked_at)
        done = trio.Event()
        states = set()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(query, watcher, done)
            while not done.is_set():
                states.add(watcher.latest.state)
                await trio.lowlevel.checkpoint()
        assert states == {QuorumState.QUORATE}


def test_cases_are_in_the_fuzzing_package():
    cases = importlib.import_module("votequorum_ipc.fuzzing.cases")
    assert [name for name in CASES.split() if not hasattr(cases, name)] == []
    assert cases.Event(b"a") == handshakes.Event(b"a") == handshakes.SendEvent(b"a")


def test_rules_have_former_fields():
    nodes = (NodeConfig(1), NodeConfig(2), NodeConfig(3))
    options = {"last_man_standing": True, "last_man_standing_window": 5, "allow_downscale": True}
    rules = effective_rules(ClusterConfig(nodes, **options))
    assert {name: getattr(rules, name) for name in options} == options
    assert not rules.tie_breaker_was_set

    disabled = effective_rules(ClusterConfig(nodes, auto_tie_breaker=TieBreaker.LOWEST))
    assert (disabled.tie_breaker, disabled.tie_breaker_was_set) == (TieBreaker.NONE, True)

    rules = effective_rules(ClusterConfig(nodes, device=DeviceConfig(timeout=7, sync_timeout=8)))
    assert (rules.device_timeout, rules.device_sync_timeout) == (7, 8)


def test_services_are_in_their_package():
    assert issubclass(services.ModelService, services.NodeService)
    assert issubclass(services.NodeService, Service)
    assert {service.name for service in services.SERVICES} >= {"votequorum", "quorum", "cmap", "cfg"}
