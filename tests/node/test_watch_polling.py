"""Tests callers that wait for the next view with a short timeout, or with none at all."""

import asyncio
import inspect
import math
import re
from unittest import mock

import anyio
import pytest
import trio

from harness.backends import all_backends
from harness.waiting import DEADLINE
from tests.ipc.programs import in_child
from tests.simulation.history import slow_daemons
from tests.simulation.world import SlowConnection
from tests.support import assert_no_leaks
from votequorum_ipc import (
    BadHandle,
    BeingDecided,
    Cmap,
    Connected,
    Library,
    MembershipChanged,
    QuorumChanged,
    QuorumWatcher,
    Timeout,
    TryAgain,
    Votequorum,
    watch_quorum,
)
from votequorum_ipc._runtime import backend
from votequorum_ipc.daemon.services.cmap import CmapService
from votequorum_ipc.daemon.services.quorum import QuorumService
from votequorum_ipc.ipc import wait_for_any
from votequorum_ipc.node._following.subscriptions import Subscriptions
from votequorum_ipc.node.follow import Follower
from votequorum_ipc.testing import simulated_cluster

pytestmark = pytest.mark.sweep

short_timeouts = pytest.mark.parametrize("timeout", [0, 0.01, 0.9, 2])
INTERVAL = 0.25


class Poller:
    """A main loop that has other work to do between its calls."""

    def __init__(self, watcher, timeout, interval=INTERVAL):
        self.watcher = watcher
        self.timeout = timeout
        self.interval = interval
        self.longest_call = 0

    async def next_view(self, within):
        """Return the next view, or None if there is none within this many seconds."""
        deadline = backend.current_time() + within
        while (started_at := backend.current_time()) <= deadline:
            with backend.move_on_after(self.timeout):
                return await anext(self.watcher)
            self.longest_call = max(self.longest_call, backend.current_time() - started_at)
            await backend.sleep(self.interval)
        return None


@pytest.fixture
async def watcher(cluster):
    async with watch_quorum(cluster.address(1)) as watcher:
        assert (await anext(watcher)).quorate
        yield watcher


# --- With a mock clock ---


async def test_crash_is_reported_after_a_cancelled_query(autojump_clock, cluster, watcher, monkeypatch):
    """A call is cancelled while it closes the dead connection. corosync must not count as merely slow."""
    close = Follower.aclose

    async def close_and_be_cancelled(follower):
        await close(follower)
        scope.cancel()
        await trio.sleep_forever()

    cluster.kill(1)
    with monkeypatch.context() as patch, trio.CancelScope() as scope:
        patch.setattr(watcher._poller._follower, "_close", close_and_be_cancelled)
        await watcher.current()
    assert scope.cancelled_caught
    await trio.sleep(0.1)
    view = await Poller(watcher, 0, interval=0.1).next_view(within=0.25)
    assert view is not None
    assert isinstance(view.error, Library)


@pytest.mark.parametrize(("timeout", "interval"), [(0, 5), (1, 0), (1.4, 0)])
async def test_hang_after_restart_is_not_delayed(autojump_clock, cluster, watcher, timeout, interval):
    """The first call finds the connection closed. Reconnecting must not restart the timeout of its query."""
    cluster.kill(1)
    cluster.up(1)
    cluster.pause(1)
    started_at = trio.current_time()
    view = await Poller(watcher, timeout, interval).next_view(within=60)
    assert isinstance(view.error, Timeout)
    assert trio.current_time() - started_at <= 1.5 + 2 * interval + 0.25


async def test_timeout_names_the_duration_that_applied(autojump_clock):
    """The query begins with the timeout for a short token timeout, and then has to reconnect."""
    async with simulated_cluster(2, token=500) as cluster, watch_quorum(cluster.address(1)) as watcher:
        await watcher.current()
        cluster.kill(1)
        cluster.up(1)
        cluster.pause(1)
        for _ in range(2):
            started_at = trio.current_time()
            view = await watcher.current()
            named = float(re.search(r"within (\S+) s", view.reason)[1])
            assert named == pytest.approx(trio.current_time() - started_at, abs=0.05)


async def test_restart_after_hung_connect_is_no_alarm(autojump_clock, cluster, monkeypatch):
    """The connections that the first query has left open are dead by the time of the second."""
    async with watch_quorum(cluster.address(1)) as watcher:
        with monkeypatch.context() as patch:
            patch.setattr(CmapService, "is_paused_for", lambda self, client: True)
            assert isinstance((await watcher.current()).error, Timeout)
        cluster.kill(1)
        cluster.up(1)
        await trio.sleep(10)
        assert (await watcher.current()).quorate


async def test_retried_query_does_not_return_an_old_view(autojump_clock, cluster, monkeypatch):
    """The cancelled call saves a NOT_QUORATE view. Quorum then returns, but corosync is briefly busy."""

    async def busy_once(*args):
        monkeypatch.undo()
        raise TryAgain

    cluster.kill(2, 3)
    async with watch_quorum(cluster.address(1)) as watcher:
        with trio.move_on_after(0):
            await anext(watcher)
        cluster.up(2)
        monkeypatch.setattr(Follower, "poll", busy_once)
        assert (await anext(watcher)).quorate


@short_timeouts
async def test_polling_watcher_detects_hung_daemon(autojump_clock, cluster, watcher, timeout):
    poller = Poller(watcher, timeout)
    cluster.pause(1)
    view = await poller.next_view(within=2.5 + 3 * INTERVAL)
    assert isinstance(view.error, Timeout)
    assert await poller.next_view(within=10) is None
    assert poller.longest_call <= timeout + 0.051

    cluster.resume(1)
    while not view.quorate:
        view = await poller.next_view(within=3)


@short_timeouts
async def test_poller_sees_partition(autojump_clock, cluster, watcher, timeout):
    poller = Poller(watcher, timeout)
    assert await poller.next_view(within=1) is None
    cluster.partition({1}, {2, 3})
    view = await poller.next_view(within=1.1 * INTERVAL)
    assert QuorumChanged(False) in view.changes


@short_timeouts
async def test_poller_detects_totem_token_loss(autojump_clock, cluster, watcher, timeout):
    cluster.set_statistic(1, "stats.srp.time_since_token_last_received", 9000)
    view = await Poller(watcher, timeout).next_view(within=1 + 3 * INTERVAL)
    assert isinstance(view.error, BeingDecided)


@short_timeouts
async def test_polling_watcher_detects_busy_daemon(autojump_clock, cluster, watcher, timeout):
    cluster.set_busy(1)
    view = await Poller(watcher, timeout).next_view(within=2.5 + 3 * INTERVAL)
    assert isinstance(view.error, Timeout)


@short_timeouts
async def test_watcher_connects_once_corosync_resumes(autojump_clock, cluster, timeout):
    cluster.pause(1)
    async with watch_quorum(cluster.address(1)) as watcher:
        poller = Poller(watcher, timeout)
        assert isinstance((await poller.next_view(within=1.5 + 3 * INTERVAL)).error, Timeout)
        cluster.resume(1)
        assert (await poller.next_view(within=3)).changes == (Connected(),)


@pytest.mark.parametrize("interval", [0.3, 5])
async def test_watcher_yields_nothing_if_nothing_changes(autojump_clock, watcher, interval):
    assert await Poller(watcher, 0, interval).next_view(within=10) is None


async def test_slow_daemon_is_not_reported_as_hung(autojump_clock, cluster, watcher, monkeypatch):
    getinfo_all = Votequorum.getinfo_all

    async def slow(*args, **options):
        await trio.sleep(0.3)
        return await getinfo_all(*args, **options)

    monkeypatch.setattr(Votequorum, "getinfo_all", slow)
    cluster.kill(3)
    view = await Poller(watcher, 0).next_view(within=5)
    assert (view.quorate, len(view.members)) == (True, 2)


@pytest.mark.parametrize("delay", [0.4, 0.2, 0.8])
@pytest.mark.parametrize("timeout", [0.1, 0, 0.5])
async def test_slow_daemon_does_not_prolong_quorum(autojump_clock, timeout, delay):
    """Every request gets a response, but no query fits into the caller's timeout."""
    with slow_daemons(0.001, seed=0):
        async with simulated_cluster(3) as cluster, watch_quorum(cluster.address(1)) as watcher:
            assert (await anext(watcher)).quorate
            SlowConnection.request_delay = delay
            cluster.partition({1}, {2, 3})
            view = await Poller(watcher, timeout).next_view(within=2 * 1.5 + 3 * INTERVAL)
    assert view is not None
    assert not view.quorate


@pytest.mark.parametrize("runs_for", [1.1, 1.2, 1.3, 1.4])
async def test_slow_daemon_does_not_delay_shutdown(autojump_clock, runs_for):
    """The loop is cancelled in the middle of a query."""
    with slow_daemons(0.001, seed=0):
        async with simulated_cluster(3) as cluster, watch_quorum(cluster.address(1)) as watcher:
            assert (await anext(watcher)).quorate
            SlowConnection.request_delay = 0.2
            with trio.move_on_after(runs_for) as scope:
                await anext(watcher)
            assert trio.current_time() - scope.deadline < 0.25


@pytest.mark.parametrize("patience", [30, None])
async def test_polling_watcher_connects_to_slow_daemon(autojump_clock, patience):
    """Each response shows that corosync is alive, so the grace period grows until connecting fits into it."""
    with slow_daemons(0.05, seed=0):
        async with (
            simulated_cluster(1) as cluster,
            watch_quorum(cluster.address(1), patience=patience) as watcher,
        ):
            assert (await Poller(watcher, 0).next_view(within=20)).quorate


async def test_cancelled_anext_leaves_no_stale_view(autojump_clock, cluster, watcher):
    cluster.partition({1}, {2, 3})
    with trio.move_on_after(0):
        await anext(watcher)
    cluster.heal()
    assert (await anext(watcher)).quorate


async def test_cached_state_is_not_trusted_if_corosync_hangs(autojump_clock, cluster, watcher):
    """The cancelled call leaves a QUORATE view, but corosync hangs before the next call."""
    cluster.kill(3)
    for _ in range(2):
        with trio.move_on_after(0):
            await anext(watcher)
    cluster.pause(1)
    await trio.sleep(10)
    assert (await anext(watcher)).quorate is None
    cluster.resume(1)
    while (view := await anext(watcher)).quorate is None:
        pass
    assert any(isinstance(change, MembershipChanged) and change.left == (3,) for change in view.changes)


async def test_frozen_daemon_is_detected_with_short_timeouts(autojump_clock, cluster, watcher):
    """Each call to `current` is cancelled before the watcher's own timeout expires."""
    cluster.pause(1)
    views = []
    for _ in range(4):
        with trio.move_on_after(0.4):
            views.append(await watcher.current())
    assert [type(view.error) for view in views] == [Timeout]


@pytest.mark.parametrize("timeout", [0, 0.2, math.inf])
async def test_daemon_hang_is_reported_if_watcher_is_shared(autojump_clock, cluster, watcher, timeout):
    """The iterator must not need a query of its own, which would have to time out as well."""

    async def keep_querying():
        while True:
            await watcher.current()

    cluster.pause(1)
    started_at = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_querying)
        view = await Poller(watcher, timeout).next_view(within=2)
        nursery.cancel_scope.cancel()
    assert isinstance(view.error, Timeout)
    assert trio.current_time() - started_at <= 2


@pytest.mark.parametrize("idle", [1.45, 60])
async def test_watcher_recovers_from_cancelled_connect(autojump_clock, cluster, monkeypatch, idle):
    """corosync can't respond to a handshake that we have closed, so the next one gets the whole timeout."""
    initialize = Subscriptions._initialize_quorum

    async def slow_initialize(*args):
        await trio.sleep(0.3)
        return await initialize(*args)

    monkeypatch.setattr(Subscriptions, "_initialize_quorum", slow_initialize)
    async with watch_quorum(cluster.address(1)) as watcher:
        with trio.move_on_after(0.01):
            await watcher.current()
        await trio.sleep(idle)
        assert (await watcher.current()).quorate


@pytest.mark.parametrize("patience", [1.5, 30])
async def test_hang_while_connecting_is_detected(autojump_clock, cluster, monkeypatch, patience):
    """The connections that opened before the hang are no sign that corosync still responds."""
    initialize = Cmap.initialize

    def pause_and_initialize(**options):
        cluster.pause(1)
        return initialize(**options)

    monkeypatch.setattr(Cmap, "initialize", pause_and_initialize)
    async with watch_quorum(cluster.address(1), patience=patience) as watcher:
        poller = Poller(watcher, 0)
        assert isinstance((await poller.next_view(within=patience + 4 * INTERVAL)).error, Timeout)
        assert poller.longest_call <= 1.5 + 0.2


async def test_polling_detects_hang_during_watcher_setup(autojump_clock, cluster, monkeypatch):
    """Every attempt makes some progress, so the grace period grows until it equals the timeout."""
    monkeypatch.setattr(CmapService, "is_paused_for", lambda self, client: True)
    async with watch_quorum(cluster.address(1)) as watcher:
        assert isinstance((await Poller(watcher, 0).next_view(within=10)).error, Timeout)


async def test_membership_sync_is_not_reported_as_hang(autojump_clock, watcher, monkeypatch):
    """If some nodes can't reach each other, only votequorum responds, and no notification says why."""
    monkeypatch.setattr(QuorumService, "is_paused_for", lambda self, client: True)
    for _ in range(3):
        assert isinstance((await watcher.current()).error, BeingDecided)


async def test_cancellation_does_not_cause_reconnect(autojump_clock, cluster, monkeypatch):
    """Connections that were opened before the cancellation are reused by the next call."""
    initialize_quorum = mock.create_autospec(Subscriptions._initialize_quorum)
    initialize_quorum.side_effect = Subscriptions._initialize_quorum
    monkeypatch.setattr(Subscriptions, "_initialize_quorum", initialize_quorum)
    async with watch_quorum(cluster.address(1)) as watcher:
        with mock.patch.object(Subscriptions, "_connect_cmap", hang), trio.move_on_after(0.5):
            await watcher.current()
        assert (await watcher.current()).quorate
    assert initialize_quorum.call_count == 1


async def hang(*args):
    await trio.sleep(math.inf)


async def test_close_during_connect_leaks_nothing(shm_daemon):
    async def cancel(_):
        scope.cancel()
        await trio.lowlevel.checkpoint()

    with assert_no_leaks():
        async with watch_quorum(patience=DEADLINE) as watcher:
            with mock.patch.object(Subscriptions, "_connect_cmap", cancel), trio.CancelScope() as scope:
                await watcher.current()


# --- With the real clock ---


@all_backends()
async def test_nonblocking_caller_sees_quorum_loss(threaded_cluster):
    async with watch_quorum(threaded_cluster.address(1), patience=DEADLINE) as watcher:
        poller = Poller(watcher, 0, interval=0.01)
        assert (await poller.next_view(within=DEADLINE)).quorate
        threaded_cluster.partition({1}, {2, 3})
        assert (await poller.next_view(within=DEADLINE)).quorate is False


def test_asyncio_poll_in_forked_child(shm_daemon):
    async def poll(timeout):
        async with asyncio.timeout(timeout):
            return await anext(watcher)

    def child():
        with pytest.raises(BadHandle, match="parent process"):
            asyncio.run(poll(0))

    watcher = watch_quorum()
    try:
        assert asyncio.run(poll(DEADLINE)).quorate
        in_child(child)
    finally:
        asyncio.run(watcher.aclose())


async def test_trio_poll_in_other_thread(watcher):
    async def poll():
        with pytest.raises(BadHandle, match="another thread"), trio.move_on_after(0):
            await anext(watcher)

    await trio.to_thread.run_sync(trio.run, poll)
    assert (await watcher.current()).quorate


@pytest.mark.parametrize(
    "wrap", [lambda call: asyncio.wait_for(call, DEADLINE), asyncio.shield], ids=["wait_for", "shield"]
)
def test_wrapped_call_reports_changes_once(threaded_cluster, wrap):
    """`shield` runs the call in a temporary task."""

    async def main():
        async with watch_quorum(threaded_cluster.address(1), patience=DEADLINE) as watcher:
            await anext(watcher)
            threaded_cluster.kill(3)
            first = await wrap(watcher.current())
            threaded_cluster.kill(2)
            return first.changes + (await anext(watcher)).changes

    changes = asyncio.run(main())
    assert [change.left for change in changes if isinstance(change, MembershipChanged)] == [(3,), (2,)]


# --- Mocks and views ---


@pytest.mark.parametrize("name", ["__anext__", "current"])
async def test_watcher_can_be_mocked_with_autospec(name):
    assert inspect.iscoroutinefunction(getattr(QuorumWatcher, name))
    with mock.patch.object(QuorumWatcher, name, return_value="view"):
        assert await getattr(watch_quorum(), name)() == "view"
    method = getattr(mock.create_autospec(QuorumWatcher, instance=True), name)
    method.return_value = "view"
    assert await method() == "view"


def test_watch_quorum_requires_async_with(unused_address):
    with pytest.raises(TypeError, match="use `async with`"), watch_quorum(unused_address):
        pass


async def test_watcher_explains_why_quorum_is_missing(autojump_clock, cluster, watcher):
    view = await watcher.current()
    assert (view.quorate, view.reason) == (True, None)
    cluster.partition({1}, {2, 3})
    view = await watcher.current()
    assert view.quorate is False
    assert view.reason.startswith("1 of 3 votes is present; 2 are needed")
    cluster.kill(1)
    view = await watcher.current()
    assert (view.quorate, view.reason) == (None, str(view.error))


# --- Cancellation under asyncio ---


@pytest.mark.parametrize("turns", [2, 6, 12, 24, 48, 400])
def test_anext_can_follow_unawaited_cancel(threaded_cluster, turns):
    """A loop around `asyncio.wait` cancels the loser, and doesn't wait for it. It may be connecting."""

    async def main():
        async with watch_quorum(threaded_cluster.address(1), patience=DEADLINE) as watcher:
            calls = []
            for _ in range(4):
                calls.append(asyncio.ensure_future(anext(watcher)))
                for _ in range(turns):
                    await asyncio.sleep(0)
                calls[-1].cancel()
            return await asyncio.gather(*calls, return_exceptions=True)

    assert not [result for result in asyncio.run(main()) if isinstance(result, Exception)]


def test_cancelled_wait_ends_in_one_turn(threaded_cluster):
    async def main():
        async with Votequorum.initialize(address=threaded_cluster.address(1)) as votequorum:
            wait = asyncio.create_task(wait_for_any([votequorum.connection]))
            await asyncio.sleep(0)
            wait.cancel()
            await asyncio.sleep(0)
            assert wait.cancelled()

    asyncio.run(main())


@pytest.mark.parametrize("seconds", [0, math.inf], ids=["timeout", "interrupt"])
def test_anyio_scope_catches_cancelled_wait(threaded_cluster, seconds):
    """The scope is cancelled in each turn of the event loop during which the wait is ending anyway."""

    async def wait(connection, scope, interrupt):
        with scope:
            await wait_for_any([connection], seconds, interrupt)
            await anyio.sleep_forever()

    async def main():
        async with Votequorum.initialize(address=threaded_cluster.address(1)) as votequorum:
            for turns in range(10):
                scope = anyio.CancelScope()
                interrupt = asyncio.Event()
                task = asyncio.create_task(wait(votequorum.connection, scope, interrupt))
                await asyncio.sleep(0)
                if seconds:
                    interrupt.set()
                for _ in range(turns):
                    await asyncio.sleep(0)
                scope.cancel()
                await asyncio.wait([task])
                assert scope.cancelled_caught, f"CancelledError escaped after {turns} turns"

    asyncio.run(main())


def test_own_timeout_keeps_callers_cancellation():
    """anyio recognizes its `CancelledError` by the message, and lets any other one escape."""

    async def main():
        asyncio.get_running_loop().call_soon(asyncio.current_task().cancel, "from the caller")
        with backend.move_on_after(math.inf) as scope:
            scope.cancel()
            await asyncio.sleep(0)

    with pytest.raises(asyncio.CancelledError, match="from the caller"):
        asyncio.run(main())
