"""corosync records a pause in a timer, but serves requests before that timer runs."""

import socket
from unittest import mock

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from harness.config import Config, Node
from harness.waiting import eventually_async
from tests.node.support import TOKEN_AGE
from tests.support import assert_no_leaks
from votequorum_ipc import BadHandle, BeingDecided, Cmap, NoResources, Timeout, TryAgain, watch_quorum
from votequorum_ipc.daemon import listener
from votequorum_ipc.daemon.node.stats import NodeStatistics
from votequorum_ipc.ipc.handshake import wait_for_timers
from votequorum_ipc.node._following import overdue_timers
from votequorum_ipc.node._following.overdue_timers import OverdueTimers
from votequorum_ipc.node.follow import Follower
from votequorum_ipc.testing import simulated_cluster


@pytest.fixture
async def three():
    """Three nodes whose time stands still, so that a broken ring is never replaced."""
    async with simulated_cluster(3, detection_delay=True) as cluster:
        cluster.settle()
        yield cluster


@pytest.fixture
def waits(monkeypatch):
    waits = mock.AsyncMock(wraps=wait_for_timers)
    monkeypatch.setattr(overdue_timers, "wait_for_timers", waits)
    return waits


@pytest.fixture
def late_records(monkeypatch):
    """Make the simulator record a pause as late as libqb can: before the second connection after it."""
    pending = []
    overtaken = []
    record = NodeStatistics.record_schedule_miss
    receive_request = listener.receive_request

    async def run_timers_and_receive(sock):
        while overtaken:
            record(*overtaken.pop())
        while pending:
            overtaken.append(pending.pop())
        return await receive_request(sock)

    monkeypatch.setattr(NodeStatistics, "record_schedule_miss", lambda *args: pending.append(args))
    monkeypatch.setattr(listener, "receive_request", run_timers_and_receive)


def pause_and_isolate(cluster, clock):
    cluster.pause(3)
    cluster.partition({1, 2}, {3})
    cluster.advance(20)
    clock.jump(20)
    cluster.resume(3)
    cluster.set_statistic(3, TOKEN_AGE, 0)


async def test_idle_watcher_detects_pause(autojump_clock, late_records, three):
    async with watch_quorum(three.address(3)) as watcher:
        assert (await watcher.current()).quorate
        pause_and_isolate(three, autojump_clock)
        assert isinstance((await watcher.current()).error, BeingDecided)


async def test_first_query_detects_pause(autojump_clock, late_records, three, monkeypatch):
    """The program and corosync are frozen together, just before the statistics are connected."""
    query = Follower._query

    async def query_and_freeze(follower):
        status = await query(follower)
        monkeypatch.setattr(Follower, "_query", query)
        pause_and_isolate(three, autojump_clock)
        return status

    monkeypatch.setattr(Follower, "_query", query_and_freeze)
    async with watch_quorum(three.address(3)) as watcher:
        assert isinstance((await watcher.current()).error, BeingDecided)


async def test_pause_during_wait_is_detected(autojump_clock, late_records, three, waits):
    """The program and corosync are frozen together, just after corosync has run its timers."""

    async def wait_and_freeze(*args):
        await wait_for_timers(*args)
        waits.side_effect = wait_for_timers
        pause_and_isolate(three, autojump_clock)

    async with watch_quorum(three.address(3)) as watcher:
        assert (await watcher.current()).quorate
        waits.side_effect = wait_and_freeze
        await trio.sleep(10)
        assert isinstance((await watcher.current()).error, BeingDecided)


async def test_pause_after_wait_is_detected(autojump_clock, late_records, three, monkeypatch):
    """The program and corosync are frozen together, just before the statistics are read."""
    wait = OverdueTimers.wait

    async def wait_and_freeze(*args):
        result = await wait(*args)
        monkeypatch.setattr(OverdueTimers, "wait", wait)
        pause_and_isolate(three, autojump_clock)
        return result

    async with watch_quorum(three.address(3)) as watcher:
        assert (await watcher.current()).quorate
        monkeypatch.setattr(OverdueTimers, "wait", wait_and_freeze)
        assert isinstance((await watcher.current()).error, BeingDecided)


@pytest.mark.parametrize(("interval", "count"), [(1, 0), (3.5, 0), (3.8, 3), (10, 3)])
async def test_healthy_ring_stays_quorate(autojump_clock, three, waits, interval, count):
    """Only a watcher that has been idle for longer than the token timeout of 3.65 s has to wait."""
    async with watch_quorum(three.address(3)) as watcher:
        for _ in range(4):
            assert (await watcher.current()).quorate
            await trio.sleep(interval)
    assert waits.call_count == count


async def test_full_backlog_is_unknown(autojump_clock, three, waits):
    """Clients fill the backlog while corosync is paused."""
    async with watch_quorum(three.address(3)) as watcher:
        await watcher.current()
        await trio.sleep(10)
        waits.side_effect = TryAgain("the listen backlog is full")
        assert isinstance((await watcher.current()).error, Timeout)
        waits.side_effect = wait_for_timers
        assert (await watcher.current()).quorate


async def test_no_false_alarm_without_sockets(autojump_clock, three, waits):
    async with watch_quorum(three.address(3)) as watcher:
        await watcher.current()
        await trio.sleep(10)
        waits.side_effect = NoResources("too many open files")
        assert (await watcher.current()).quorate


async def test_pause_is_detected_without_sockets(autojump_clock, late_records, three, waits):
    async with watch_quorum(three.address(3)) as watcher:
        await watcher.current()
        pause_and_isolate(three, autojump_clock)
        waits.side_effect = NoResources("too many open files")
        assert isinstance((await watcher.current()).error, BeingDecided)


async def test_closing_ends_wait(autojump_clock, three, waits):
    async def pause_and_wait(*args):
        three.pause(3)
        await wait_for_timers(*args)

    async def query():
        with pytest.raises(BadHandle):
            await watcher.current()

    async with watch_quorum(three.address(3), patience=None) as watcher:
        await watcher.current()
        await trio.sleep(10)
        waits.side_effect = pause_and_wait
        with trio.fail_after(60):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(query)
                await trio.sleep(10)
                await watcher.aclose()


async def test_cancelled_wait_closes_its_socket(autojump_clock, tmp_path):
    address = tmp_path / "hung"
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(address))
        server.listen()
        with assert_no_leaks(), trio.move_on_after(1) as scope:
            await wait_for_timers("cmap", address)
    assert scope.cancelled_caught


# --- With real nodes ---


@pytest.mark.extended
async def test_corosync_has_recorded_pause(start_cluster, transport):
    """The wait begins during the pause, and corosync has nothing to say about its connections."""
    cluster = start_cluster(Config(nodes=(Node(1), Node(2), Node(3)), transport=transport))
    node = cluster[3]
    key = "stats.schedmiss.0.timestamp"
    with node.namespace():
        async with Cmap.initialize(map="stats") as statistics:
            earlier_miss = await statistics.get_or_none(key)
            async with trio.open_nursery() as nursery:
                with node.frozen():
                    await eventually_async(lambda: (cluster[1].logged_ring() or (None, 0))[1] == 2)
                    log_size = len(node.log_text())
                    nursery.start_soon(wait_for_timers, "cmap", None)
                    await wait_all_tasks_blocked()
                    assert nursery.child_tasks
            assert await statistics.get(key) != earlier_miss
    assert "[QB " not in node.log_text()[log_size:]
