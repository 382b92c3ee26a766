"""Tests sharing one watcher between many tasks or threads."""

import asyncio
import concurrent.futures
import subprocess
import sys
import threading

import pytest

from harness.backends import fail_after, settled, task_group, with_tasks
from harness.config import Config, Node
from harness.waiting import DEADLINE, eventually
from tests.support import assert_no_leaks
from votequorum_ipc import (
    Busy,
    DeviceChanged,
    ExpectedVotesChanged,
    QuorumState,
    Votequorum,
    blocking,
    watch_quorum,
)
from votequorum_ipc._runtime import backend
from votequorum_ipc.node import watch
from votequorum_ipc.node.follow import Follower
from votequorum_ipc.testing import simulated_cluster_in_thread


@pytest.fixture
def cluster():
    """Nine nodes, which stay quorate with up to 17 expected votes."""
    with simulated_cluster_in_thread(9) as cluster:
        yield cluster


@pytest.fixture
def no_polling(monkeypatch):
    """Make sure that only a notification or another caller can wake the iterating task."""
    wait = Follower.wait

    async def wait_forever(self, seconds, interrupt=None):
        is_retry = seconds <= 0.1
        await wait(self, seconds if is_retry else 10 * DEADLINE, interrupt)

    monkeypatch.setattr(Follower, "wait", wait_forever)


class HeldQueries:
    """Counts queries, and holds each one back between reading the status and returning it."""

    def __init__(self, monkeypatch):
        self.count = 0
        self.reached = backend.current().event()
        self.release = backend.current().event()
        read = Follower.poll

        async def held(follower, *args):
            self.count += 1
            status = await read(follower, *args)
            self.reached.set()
            await self.release.wait()
            return status

        monkeypatch.setattr(Follower, "poll", held)


async def set_expected(cluster, votes):
    async with Votequorum.initialize(address=cluster.address(1)) as votequorum:
        await votequorum.setexpected(votes)


async def append_current(watcher, views):
    views.append(await watcher.current())


def expected_votes_in(views):
    changes = [change for view in views for change in view.changes]
    return [change.expected_votes for change in changes if isinstance(change, ExpectedVotesChanged)]


@with_tasks
async def test_concurrent_calls_share_one_query(cluster, monkeypatch):
    """A caller does not share a query that started before its call."""
    early, late = [], []
    async with watch_quorum(cluster.address(1), patience=DEADLINE) as watcher:
        queries = HeldQueries(monkeypatch)
        async with task_group() as group:
            for _ in range(50):
                group.start(append_current, watcher, early)
            await queries.reached.wait()
            await set_expected(cluster, 10)
            for _ in range(50):
                group.start(append_current, watcher, late)
            await settled()
            queries.release.set()
    assert [view.expected_votes for view in early] == [9] * 50
    assert [view.expected_votes for view in late] == [10] * 50
    assert queries.count == 2


@with_tasks
async def test_cancellation_affects_only_one_caller(cluster, monkeypatch):
    cancelled, views = [], []
    async with watch_quorum(cluster.address(1), patience=DEADLINE) as watcher:
        queries = HeldQueries(monkeypatch)
        with fail_after(DEADLINE):
            async with task_group() as others:
                async with task_group() as first:
                    first.start(append_current, watcher, cancelled)
                    await queries.reached.wait()
                    for _ in range(5):
                        others.start(append_current, watcher, views)
                    await settled()
                    first.cancel()
                queries.release.set()
    assert cancelled == []
    assert [view.state for view in views] == [QuorumState.QUORATE] * 5


@with_tasks
async def test_iterator_gets_each_change_once(cluster):
    """Calls to `current`, from any task, neither hide nor repeat a change."""
    async with watch_quorum(cluster.address(1), patience=DEADLINE) as watcher:
        own = [await anext(watcher)]
        others = []
        for votes in (10, 11):
            await set_expected(cluster, votes)
            async with task_group() as group:
                group.start(append_current, watcher, others)
        own.append(await anext(watcher))
        await set_expected(cluster, 12)
        own.append(await watcher.current())
        await set_expected(cluster, 13)
        own.append(await anext(watcher))
    assert expected_votes_in(others) == [10, 11]
    assert [expected_votes_in([view]) for view in own] == [[], [10, 11], [12], [13]]


@with_tasks
async def test_watcher_iteration_starts_with_current_state(cluster):
    """The iterator still yields an initial view after another task has called `current`."""
    async with watch_quorum(cluster.address(1), patience=DEADLINE) as watcher:
        async with task_group() as group:
            group.start(watcher.current)
        with fail_after(DEADLINE):
            assert (await anext(watcher)).state is QuorumState.QUORATE


@with_tasks
async def test_change_wakes_task_waiting_on_shared_watcher(threaded_pair, no_polling):
    """A device change that `current` finds wakes a waiting iterator, even without polling."""
    views = []

    async def iterate():
        views.append(await anext(watcher))

    async with watch_quorum(threaded_pair.address(1), patience=DEADLINE) as watcher:
        await anext(watcher)
        with fail_after(DEADLINE):
            async with task_group() as group:
                group.start(iterate)
                await settled()
                threaded_pair.qdevice(1, False)
                await watcher.current()
    assert any(isinstance(change, DeviceChanged) for change in views[0].changes)


@with_tasks
async def test_iterator_backlog_is_bounded(cluster, monkeypatch):
    monkeypatch.setattr(watch, "CHANGE_LIMIT", 4)
    others = []
    async with watch_quorum(cluster.address(1), patience=DEADLINE) as watcher:
        await anext(watcher)
        for votes in range(10, 15):
            await set_expected(cluster, votes)
            async with task_group() as group:
                group.start(append_current, watcher, others)
        view = await anext(watcher)
    changes = [change for other in others for change in other.changes]
    assert (list(view.changes), view.dropped) == (changes[-4:], len(changes) - 4)


def test_asyncio_watcher_yields_each_change_once(cluster):
    """Each `anext` call is wrapped in `asyncio.wait_for`."""

    async def main():
        async with watch_quorum(cluster.address(1), patience=DEADLINE) as watcher:
            views = [await asyncio.wait_for(anext(watcher), DEADLINE)]
            await set_expected(cluster, 10)
            views.append(await watcher.current())
            await set_expected(cluster, 11)
            views.append(await asyncio.wait_for(anext(watcher), DEADLINE))
        return views

    assert expected_votes_in(asyncio.run(main())) == [10, 11]


def test_using_watcher_from_second_event_loop_raises(cluster):
    async def main():
        async with watch_quorum(cluster.address(1), patience=DEADLINE) as watcher:
            await anext(watcher)
            waiting = asyncio.create_task(anext(watcher))
            await settled()
            with pytest.raises(Busy, match="another event loop"):
                await asyncio.to_thread(asyncio.run, watcher.current())
            waiting.cancel()
            await asyncio.wait([waiting])

    asyncio.run(main())


def test_threads_can_share_watcher(start_daemon, no_polling):
    """Polling threads never see a stale state, and the iterating thread gets every change."""
    daemon = start_daemon(Config(nodes=(Node(1, votes=100),)))
    values = list(range(101, 131))
    written = 100

    def poll():
        while written < values[-1]:
            minimum = written
            assert watcher.current(timeout=DEADLINE).expected_votes >= minimum

    def iterate():
        views = [watcher.next_view(timeout=DEADLINE)]
        started.set()
        # corosync reports new expected votes in getinfo before it sends the notification.
        while ExpectedVotesChanged(values[-1]) not in views[-1].changes:
            views.append(watcher.next_view(timeout=DEADLINE))
        return views

    started = threading.Event()
    with (
        assert_no_leaks(),
        daemon.namespace(),
        blocking.watch_quorum(patience=DEADLINE) as watcher,
        blocking.Votequorum.initialize() as votequorum,
        concurrent.futures.ThreadPoolExecutor(9) as pool,
    ):
        iterating = pool.submit(iterate)
        assert started.wait(DEADLINE)
        polling = [pool.submit(poll) for _ in range(8)]
        try:
            for votes in values:
                votequorum.setexpected(votes)
                eventually(lambda votes=votes: votequorum.getinfo().node_expected_votes == votes)
                written = votes
        finally:
            written = values[-1]
        for future in polling:
            future.result()
        views = iterating.result()
        assert expected_votes_in(views) == values
        assert views[-1].expected_votes == values[-1]


GEVENT_PROGRAM = """
import gevent.monkey; gevent.monkey.patch_all()
import sys, gevent
from votequorum_ipc import blocking

with blocking.watch_quorum(sys.argv[1], patience=60) as watcher:
    next(watcher)
    iterating = gevent.spawn(next, watcher)
    callers = [gevent.spawn(watcher.current) for _ in range(20)]
    print({caller.get().state.name for caller in callers})
    with blocking.Votequorum.initialize(address=sys.argv[1]) as votequorum:
        votequorum.setexpected(10)
    print(iterating.get().expected_votes)
"""


@pytest.mark.extended
def test_greenlets_share_watcher(cluster):
    pytest.importorskip("gevent")
    command = [sys.executable, "-c", GEVENT_PROGRAM, cluster.address(1)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert (done.stdout, done.stderr) == ("{'QUORATE'}\n10\n", "")
