"""Tests `watch_quorum`. Each view must either have the current state and all changes, or be UNKNOWN."""

from __future__ import annotations

import contextlib
import math
import threading
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any, Literal, NoReturn

import pytest
import trio
import trio.testing

from harness.cluster import Cluster
from harness.config import Config, Device, Node
from harness.cref import CS_OK, CQuorum, CVotequorum
from harness.daemon import Daemon
from harness.waiting import DEADLINE, eventually, eventually_async
from tests.conftest import StartCluster, StartDaemon
from tests.node.support import NOT_QUORATE, QUORATE, UNKNOWN
from tests.qdevice.support import start_device, yes
from tests.support import assert_no_leaks, open_resources
from votequorum_ipc import (
    Access,
    BadHandle,
    BeingDecided,
    Busy,
    Change,
    Cmap,
    Connected,
    CsError,
    DeviceChanged,
    ExpectedVotesChanged,
    InfoFlags,
    InvalidParam,
    Library,
    Lost,
    MembershipChanged,
    MessageError,
    NameChanged,
    NodeState,
    NodeVotesChanged,
    NotExist,
    NotSupported,
    QueueFull,
    Quorum,
    QuorumChanged,
    QuorumState,
    QuorumType,
    QuorumView,
    QuorumWatcher,
    RingId,
    Timeout,
    TryAgain,
    Votequorum,
    VotesChanged,
    cluster_status,
    watch_quorum,
)
from votequorum_ipc.ipc import Connection, exchange
from votequorum_ipc.node import follow, services, watch
from votequorum_ipc.node._watching import poller, timeouts
from votequorum_ipc.node.follow import Follower
from votequorum_ipc.testing import DeviceConfig, simulated_cluster

FIVE_VOTES = (Node(1, votes=5),)
"""A node that stays quorate with up to 9 expected votes."""


async def until(watcher: QuorumWatcher, wanted: Callable[[QuorumView], bool]) -> list[QuorumView]:
    """Collect views until one satisfies `wanted`."""
    views: list[QuorumView] = []
    with trio.fail_after(DEADLINE):
        async for view in watcher:
            views.append(view)
            if wanted(view):
                return views
    raise AssertionError("unreachable")


def is_unknown(view: QuorumView) -> bool:
    return view.state is UNKNOWN


def has_members(*members: int) -> Callable[[QuorumView], bool]:
    return lambda view: tuple(sorted(member.node_id for member in view.members)) == members


def changes_of(views: list[QuorumView]) -> list[Change]:
    assert not any(view.dropped for view in views)
    return [change for view in views for change in view.changes]


def test_only_quorate_state_is_truthy() -> None:
    assert [bool(state) for state in QuorumState] == [True, False, False]


@pytest.mark.parametrize("state", QuorumState)
def test_view_has_no_truth_value(state: QuorumState) -> None:
    with pytest.raises(TypeError, match=r"view\.quorate"):
        bool(QuorumView(state, 0.0, None, (), 0, None))


# --- with a real daemon ---


@pytest.mark.parametrize("transport", ["shm", "socket"])
async def test_state_is_unknown_while_daemon_restarts(
    start_daemon: StartDaemon, transport: Literal["shm", "socket"]
) -> None:
    daemon = start_daemon(Config(nodes=FIVE_VOTES, transport=transport))
    with assert_no_leaks(), daemon.namespace():
        async with watch_quorum(patience=DEADLINE) as watcher:
            first = await anext(watcher)
            assert (first.state, first.expected_votes, first.changes) == (QUORATE, 5, (Connected(),))
            (member,) = first.members
            assert (member.node_id, member.name, member.address, member.local) == (
                1,
                "node1",
                "127.0.0.1",
                True,
            )
            assert first.info == member.info
            assert member.info
            assert (member.info.node_votes, member.info.node_state) == (5, NodeState.MEMBER)
            for _ in range(2):
                daemon.kill()
                lost = await anext(watcher)
                assert (lost.state, lost.status, lost.ring_id, lost.members) == (UNKNOWN, None, None, ())
                assert isinstance(lost.error, Library)
                assert lost.changes == (Lost(lost.error),)
                assert first.since < lost.since <= trio.current_time()
                daemon.start()
                # corosync accepts clients before it has formed its membership.
                *_, again = await until(watcher, lambda view: bool(view.state))
                assert again.since > lost.since
                await daemon.until_ready()
                with CVotequorum() as votequorum:
                    assert votequorum.setexpected(6) == CS_OK
                *_, changed = await until(watcher, lambda view: view.expected_votes == 6)
                assert (changed.changes[0], changed.state) == (ExpectedVotesChanged(6), QUORATE)


@pytest.mark.parametrize("transport", ["shm", "socket"])
async def test_close_removes_files_of_dead_daemon(
    start_daemon: StartDaemon, transport: Literal["shm", "socket"]
) -> None:
    """This includes the connection to the statistics, which is idle while corosync is down."""
    daemon = start_daemon(Config(nodes=FIVE_VOTES, transport=transport))
    with daemon.namespace():
        async with watch_quorum(patience=DEADLINE) as watcher:
            await until(watcher, lambda view: bool(view.state))
            # The watcher has closed a connection on which it read corosync's version.
            await eventually_async(lambda: len(daemon.connections()) == 4)
            daemon.kill()
            await until(watcher, lambda view: view.state is UNKNOWN)
            assert len(daemon.connections()) <= 1
    assert daemon.connections() == []


async def test_queued_changes_are_kept_if_daemon_dies(
    start_daemon: StartDaemon,
) -> None:
    """The changes come before `Lost`, in the same view."""
    daemon = start_daemon(Config(nodes=FIVE_VOTES))
    with daemon.namespace():
        async with watch_quorum(patience=DEADLINE) as watcher:
            await anext(watcher)
            with CVotequorum() as votequorum:
                assert votequorum.trackstart() == CS_OK
                for votes in (6, 7, 8):
                    assert votequorum.setexpected(votes) == CS_OK
                    wanted = ("expectedvotes", 0, votes)
                    eventually(lambda: votequorum.dispatch() == CS_OK and wanted in votequorum.events)  # noqa: B023
                daemon.kill()
            view = await anext(watcher)
    *reported, lost = view.changes
    assert reported == [*map(ExpectedVotesChanged, (6, 7, 8))]
    assert (view.state, type(lost)) == (UNKNOWN, Lost)


@pytest.mark.extended
async def test_changes_match_libquorum(cluster3: Cluster) -> None:
    """Each change is reported exactly once, in order."""
    node = cluster3[3]
    with node.namespace(), CQuorum() as reference:
        async with watch_quorum(patience=DEADLINE) as watcher:
            assert has_members(1, 2, 3)(await anext(watcher))
            reference.events.clear()
            assert reference.trackstart(4) == CS_OK  # changes only
            views: list[QuorumView] = []
            for _ in range(2):
                cluster3.isolate(3)
                views += await until(watcher, lambda view: view.state is NOT_QUORATE)
                cluster3.heal()
                views += await until(watcher, lambda view: bool(view.state))
            await cluster3.until_agreed()
            views.append(await watcher.current())
            assert has_members(1, 2, 3)(views[-1])
            assert reference.dispatch() == CS_OK
    changes = changes_of(views)
    memberships = [
        ("nodelist", tuple(change.ring_id), change.members, change.joined, change.left)
        for change in changes
        if isinstance(change, MembershipChanged)
    ]
    assert [as_tuple(event) for event in reference.events if event[0] == "nodelist"] == memberships
    quorate = [bool(event[2]) for event in reference.events if event[0] == "quorum"]
    turns = [now for before, now in zip([True, *quorate], quorate, strict=False) if now != before]
    assert [change.quorate for change in changes if isinstance(change, QuorumChanged)] == turns
    for earlier, later in pairwise(views):
        assert (later.since == earlier.since) == (later.state is earlier.state)


def as_tuple(event: tuple[object, ...]) -> tuple[object, ...]:
    return tuple(tuple(part) if isinstance(part, list | tuple) else part for part in event)


async def test_state_is_unknown_until_daemon_starts(
    start_daemon: StartDaemon,
) -> None:
    daemon = start_daemon(Config())
    daemon.kill()
    with assert_no_leaks(), daemon.namespace():
        async with watch_quorum(patience=DEADLINE) as watcher:
            view = await anext(watcher)
            assert view.state is UNKNOWN
            assert "not running here" in str(view.error)
            # Each query makes one attempt, and the daemon's continued absence is not a change.
            assert (await watcher.current()).changes == ()
            with trio.move_on_after(0.5):
                pytest.fail(f"unexpected view: {await anext(watcher)}")
            daemon.start()
            *_, found = await until(watcher, lambda view: bool(view.state))
            assert found.error is None


@pytest.fixture
def running_clock() -> trio.testing.MockClock:
    return trio.testing.MockClock(rate=1)


@contextlib.contextmanager
def hanging(daemon: Daemon, clock: trio.testing.MockClock) -> Iterator[None]:
    """Freeze the daemon, and speed up the clock. A long timeout thus expires only inside this block."""
    with daemon.frozen():
        clock.rate = 10 * DEADLINE
        yield
        clock.rate = 1


async def test_state_is_unknown_while_daemon_hangs(
    start_daemon: StartDaemon, running_clock: trio.testing.MockClock
) -> None:
    daemon = start_daemon(Config(nodes=FIVE_VOTES))
    with daemon.namespace(), CVotequorum() as votequorum:
        async with watch_quorum(patience=DEADLINE) as watcher:
            await until(watcher, lambda view: view.state is QUORATE)
            with hanging(daemon, running_clock):
                hung = await anext(watcher)
                assert (hung.state, hung.changes, type(hung.error)) == (UNKNOWN, (), Timeout)
                assert (await watcher.current()).state is UNKNOWN
            *_, view = await until(watcher, lambda view: not is_unknown(view))
            assert (view.state, view.error) == (QUORATE, None)
            # corosync may form a new membership after a pause, but the connection is the same.
            assert not any(isinstance(change, Connected | Lost) for change in view.changes)
            assert votequorum.setexpected(6) == CS_OK
            *_, view = await until(watcher, lambda view: view.expected_votes == 6)
            assert ExpectedVotesChanged(6) in view.changes


async def test_isolated_node_is_not_quorate_after_pause(
    start_cluster: StartCluster,
) -> None:
    cluster = start_cluster(Config(nodes=(Node(1), Node(2), Node(3))))

    def others_went_on() -> bool:
        status = cluster[1].status()
        return status is not None and status.members == (1, 2)

    with cluster[3].namespace():
        async with watch_quorum() as watcher:
            # On a busy machine, the first query can exceed the default timeout.
            await until(watcher, lambda view: view.state is QUORATE)
            cluster.partition([1, 2], [3])
            with cluster[3].frozen():
                await until(watcher, is_unknown)
                await eventually_async(others_went_on)
            views = await until(watcher, lambda view: not is_unknown(view))
            assert views[-1].state is NOT_QUORATE


async def test_quorum_is_rechecked_after_system_suspend(
    autojump_clock: trio.testing.MockClock,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=3) as watcher,
    ):
        assert (await watcher.current()).state is QUORATE
        cluster.reform(1)  # the watcher has not heard of this ring
        cluster.set_statistic(1, "stats.srp.orf_token_rx", 1)  # no token arrives
        monkeypatch.setattr(poller, "suspended", lambda: 1e9)
        assert isinstance((await watcher.current()).error, BeingDecided)
        assert isinstance((await watcher.current()).error, BeingDecided)
        cluster.reform(1)
        assert (await watcher.current()).state is QUORATE


async def test_state_is_unknown_if_connect_hangs(
    start_daemon: StartDaemon, running_clock: trio.testing.MockClock
) -> None:
    daemon = start_daemon(Config())
    with assert_no_leaks(), daemon.namespace():
        async with watch_quorum(patience=DEADLINE) as watcher:
            with hanging(daemon, running_clock):
                view = await anext(watcher)
                assert (view.state, type(view.error)) == (UNKNOWN, Timeout)
            views = await until(watcher, lambda view: not is_unknown(view))
            assert (views[-1].state, changes_of(views)) == (QUORATE, [Connected()])


async def test_state_is_unknown_without_quorum_provider(
    start_daemon: StartDaemon,
) -> None:
    """Such a daemon reports that it is quorate, which only `require_provider=False` accepts."""
    daemon = start_daemon(Config(nodes=(Node(1), Node(2), Node(3)), provider=None))
    with daemon.namespace():
        assert (await cluster_status(require_provider=False)).quorate
        async with watch_quorum(patience=DEADLINE) as watcher:
            view = await anext(watcher)
            assert (view.state, view.status, type(view.error)) == (UNKNOWN, None, NotExist)
            assert "provider: corosync_votequorum" in str(view.error)
        async with watch_quorum(patience=DEADLINE, require_provider=False) as watcher:
            view = await anext(watcher)
            assert view.status
            assert (view.state, view.status.quorum_type) == (QUORATE, QuorumType.FREE)
            assert (view.status.node_id, view.status.members[0].local) == (1, True)
        with pytest.raises(Library, match="corosync is running, but its votequorum service is not"):
            await Votequorum.initialize()


async def test_watcher_notices_renamed_node(
    start_daemon: StartDaemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The watcher learns the new name without sending another cmap request."""
    daemon = start_daemon(Config())
    with daemon.namespace():
        async with watch_quorum(patience=DEADLINE) as watcher:
            assert [member.name for member in (await anext(watcher)).members] == ["node1"]

            async def fail(*_: object, **__: object) -> None:
                raise AssertionError("the watcher queried cmap again")

            monkeypatch.setattr(Cmap, "_call", fail)
            file = daemon.directory / "corosync.conf"
            file.write_text(file.read_text().replace("name: node1", "name: renamed"))
            result = daemon.run(["corosync-cfgtool", "-R"])
            assert result.returncode == 0, result.stderr
            *_, view = await until(watcher, lambda view: NameChanged(1, "renamed") in view.changes)
            assert [member.name for member in view.members] == ["renamed"]


@pytest.mark.extended
async def test_state_is_consistent_while_qdevice_is_flapping(
    start_daemon: StartDaemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In a two-node cluster with one node down, the device's vote decides quorum."""
    # Retry inconsistent queries almost immediately, so that more of them overlap with a vote.
    monkeypatch.setattr(follow, "RETRY_DELAY", 0.001)
    monkeypatch.setattr(follow, "_MAX_ATTEMPTS", 10_000)
    nodes = (Node(1), Node(2, address="192.0.2.2"))
    daemon = start_daemon(Config(nodes=nodes, device=Device(timeout=100_000)))
    seen: set[bool] = set()
    with daemon.namespace():
        async with Votequorum.initialize() as votequorum, trio.open_nursery() as nursery:
            await votequorum.qdevice_register("flips")
            await votequorum.trackstart()
            ring_id = (await cluster_status()).ring_id

            async def flip() -> None:
                while True:
                    for vote in (True, False):
                        await votequorum.qdevice_poll("flips", vote, ring_id)
                        await trio.sleep(0.002)

            async def ask() -> None:
                asked = 0
                while asked < 10 or len(seen) < 2:
                    asked += 1
                    status = await cluster_status()
                    assert status.info
                    assert status.info.quorate == status.quorate
                    assert status.members[0].info == status.info
                    # The converse doesn't hold, because corosync counts a vote before it updates the quorum
                    # state.
                    assert status.info.total_votes >= status.info.quorum or not status.quorate
                    seen.add(status.quorate)

            async def watch() -> None:
                async with watch_quorum(patience=DEADLINE) as watcher:
                    for _ in range(20):
                        view = await watcher.current()
                        assert view.info
                        assert view.info.quorate == bool(view.state)
                        assert view.info.total_votes >= view.info.quorum or not view.state
                        seen.add(bool(view.state))

            nursery.start_soon(flip)
            async with trio.open_nursery() as askers:
                for asker in (ask, ask, watch, watch):
                    askers.start_soon(asker)
            nursery.cancel_scope.cancel()
    assert seen == {True, False}


async def test_only_partition_with_qdevice_vote_is_quorate(
    start_cluster: StartCluster,
) -> None:
    pair = start_cluster(Config(nodes=(Node(1), Node(2)), device=Device(model="votequorum-ipc", votes=1)))
    voting = InfoFlags.QDEVICE_CAST_VOTE

    def votes(view: QuorumView) -> bool:
        return bool(view.info and view.info.flags & voting)

    async with (
        trio.open_nursery() as nursery,
        watch_quorum(patience=DEADLINE) as one,
        watch_quorum(patience=DEADLINE) as two,
    ):
        for node, watcher in ((pair[1], one), (pair[2], two)):
            with node.namespace():
                assert (await anext(watcher)).state is QUORATE
        await start_device(nursery, pair[1], yes)
        await until_current(one, votes)
        pair.partition([1], [2])
        for watcher, member, state in ((two, 2, NOT_QUORATE), (one, 1, QUORATE)):
            *_, cut = await until(watcher, has_members(member))
            assert cut.state is state
            assert votes(cut) == (member == 1)
        pair.heal()
        for watcher in (one, two):
            *_, healed = await until(watcher, has_members(1, 2))
            assert healed.state is QUORATE
        nursery.cancel_scope.cancel()


async def until_current(watcher: QuorumWatcher, wanted: Callable[[QuorumView], bool]) -> None:
    """Poll until a view satisfies `wanted`. Use this for changes that corosync sends no notification for."""
    with trio.fail_after(DEADLINE):
        while not wanted(await watcher.current()):
            await trio.sleep(0.01)


async def test_close_leaks_nothing(shm_daemon: Daemon) -> None:
    with assert_no_leaks():
        for _ in range(3):
            async with watch_quorum(patience=DEADLINE) as watcher:
                await anext(watcher)
            with pytest.raises(BadHandle):
                await anext(watcher)
            with pytest.raises(BadHandle):
                await watcher.current()
        with trio.move_on_after(0.001):
            async with watch_quorum(patience=DEADLINE) as watcher:
                await trio.sleep_forever()
    await eventually_async(lambda: not open_resources().files)


async def test_no_background_tasks_or_threads(shm_daemon: Daemon) -> None:
    # Idle threads that earlier tests have left in trio's cache may exit at any time.
    old_threads = set(threading.enumerate())

    def running() -> tuple[int, set[threading.Thread]]:
        return trio.lowlevel.current_statistics().tasks_living, set(threading.enumerate()) - old_threads

    before = running()
    async with watch_quorum(patience=DEADLINE) as watcher:
        await anext(watcher)
        assert running() == before
        await watcher.current()
        assert running() == before


async def test_watcher_uses_few_connections_and_requests(
    shm_daemon: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A watcher holds four connections. A query costs one request per member, plus seven."""
    # Don't repeat slow requests on a new connection.
    monkeypatch.setattr(follow, "ATTEMPT_TIMEOUTS", (math.inf,))
    monkeypatch.setitem(services.Reconnecting.__init__.__kwdefaults__, "limits", ())
    before = open_resources()
    async with watch_quorum(patience=DEADLINE) as watcher, Votequorum.initialize() as other:
        await other.getinfo()
        idle = open_resources().descriptors - before.descriptors
        await anext(watcher)
        held = open_resources().descriptors - before.descriptors - idle
        # Each shared memory connection holds 8 file descriptors, including those of its mappings.
        assert held <= 32
        await eventually_async(lambda: len(shm_daemon.connections()) == 4 + 1)  # including `other`
        requests = 0
        prepared = Connection._new_call

        def counted(connection: Connection, *args: Any) -> Any:
            nonlocal requests
            requests += connection is not other.connection
            return prepared(connection, *args)

        monkeypatch.setattr(Connection, "_new_call", counted)
        await other.setvotes(1, 5)
        await until(watcher, lambda view: view.expected_votes == 5)
        assert requests
        assert requests % (1 + 7) == 0
        requests = 0
        await watcher.current()
        assert requests == 1 + 7


# --- with the simulator ---


async def test_membership_change_needs_few_requests(autojump_clock, monkeypatch: pytest.MonkeyPatch) -> None:
    """A membership change costs one request per member, plus nine."""
    prepared, requests = Connection._new_call, 0

    def counted(connection: Connection, *args: Any) -> Any:
        nonlocal requests
        requests += 1
        return prepared(connection, *args)

    async with (
        simulated_cluster(16) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)
        monkeypatch.setattr(Connection, "_new_call", counted)
        cluster.reform(1)
        view = await anext(watcher)
        assert (len(view.members), requests) == (16, 16 + 9)
    assert [type(change) for change in view.changes] == [MembershipChanged]


async def test_expected_votes_change_needs_few_requests(
    autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The watcher sends one request for each of the 16 nodes, and seven more."""
    prepared, requests = Connection._new_call, 0

    def counted(connection: Connection, *args: Any) -> Any:
        nonlocal requests
        requests += connection is not operator.connection
        return prepared(connection, *args)

    async with (
        simulated_cluster(16) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
        Votequorum.initialize(address=cluster.address(2)) as operator,
    ):
        await anext(watcher)
        monkeypatch.setattr(Connection, "_new_call", counted)
        await operator.setexpected(17)
        views = await until(watcher, lambda view: view.expected_votes == 17)
        assert requests == 16 + 7
    assert [ExpectedVotesChanged(17) in view.changes for view in views] == [True]


async def test_slow_consumer_receives_all_changes() -> None:
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)
        for _ in range(3):
            cluster.partition({1}, {2, 3})
            cluster.heal()
        cluster.partition({1}, {2, 3})
        view = await anext(watcher)
        assert view.state is NOT_QUORATE
        turns = [change.quorate for change in view.changes if isinstance(change, QuorumChanged)]
        assert turns == [False, True, False, True, False, True, False]
        left = [change.left for change in view.changes if isinstance(change, MembershipChanged)]
        assert left == [(2, 3), ()] * 3 + [(2, 3)]
        cluster.kill(1)
        assert (await watcher.current()).state is UNKNOWN


async def test_vote_change_is_seen_without_an_event() -> None:
    async with (
        simulated_cluster(3, expected_votes=4) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        assert (await anext(watcher)).state is QUORATE
        other = await cluster.connect(2)
        await other.setvotes(2, 2)
        view = await watcher.current()
        assert view.info
        assert view.changes == (NodeVotesChanged(2, 2), VotesChanged(view.info))
        assert (view.info.node_votes, view.info.total_votes) == (1, 4)


async def test_device_changes_are_reported() -> None:
    device = DeviceConfig(votes=1)
    async with (
        simulated_cluster(2, device=device) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        first = await anext(watcher)
        assert first.changes == (Connected(),)
        other = await cluster.connect(2)
        registered = InfoFlags.QDEVICE_REGISTERED
        voting = registered | InfoFlags.QDEVICE_ALIVE | InfoFlags.QDEVICE_CAST_VOTE
        told: list[Change] = []
        await other.qdevice_register("D")
        told += (await watcher.current()).changes
        await other.qdevice_poll("D", True, first.ring_id or RingId(0, 0))
        told += (await watcher.current()).changes
        await other.qdevice_unregister("D")
        told += (await watcher.current()).changes
        devices = [(change.node_id, change.flags) for change in told if isinstance(change, DeviceChanged)]
        assert devices == [(2, registered), (2, voting), (2, InfoFlags(0))]
        assert len(told) == len(devices)


async def test_rejoin_is_not_reported_as_vote_change() -> None:
    """`NodeVotesChanged` is only reported the first time that a node joins."""
    async with simulated_cluster(4) as cluster:
        cluster.kill(4)
        async with watch_quorum(cluster.address(1), patience=DEADLINE) as watcher:
            await anext(watcher)
            kinds = []
            for change in (cluster.up, cluster.kill, cluster.up):
                change(4)
                kinds.append([type(change) for change in (await anext(watcher)).changes])
    assert kinds == [
        [MembershipChanged, NodeVotesChanged, VotesChanged],
        [MembershipChanged, VotesChanged],
        [MembershipChanged, VotesChanged],
    ]


async def test_each_call_to_current_makes_a_new_query() -> None:
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        first = await watcher.current()
        second = await watcher.current()
        assert (first.changes, second.changes) == ((Connected(),), ())
        assert first.asked_at < second.asked_at
        assert second == await watcher.current()


async def test_nothing_is_yielded_without_a_change(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    read, reads = Follower.poll, 0

    async def counted(follower: Follower, *args: Any) -> Any:
        nonlocal reads
        reads += 1
        return await read(follower, *args)

    monkeypatch.setattr(Follower, "poll", counted)
    monkeypatch.setattr(timeouts, "POLL_INTERVAL", 0.05)
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)
        with trio.move_on_after(DEADLINE):
            async with trio.open_nursery() as nursery:

                async def fail_with_a_view() -> None:
                    pytest.fail(f"unexpected view: {await anext(watcher)}")

                nursery.start_soon(fail_with_a_view)
                await eventually_async(lambda: reads > 4)
                nursery.cancel_scope.cancel()
        assert reads > 4


async def test_new_ring_id_is_reported_as_a_change() -> None:
    """A new ring yields a view even if the votes have not changed."""
    nodes = simulated_cluster(2)
    async with nodes as cluster, watch_quorum(cluster.address(1), patience=DEADLINE) as watcher:
        *_, first = await until(watcher, lambda view: view.info is not None)
        votequorum = await cluster.connect(1)
        await votequorum.setvotes(2, 1)  # the same value as before
        cluster.reform(1)
        *_, last = await until(watcher, lambda view: view.info is not None and view.ring_id != first.ring_id)
        assert last.info == first.info


async def test_slow_reader_misses_no_membership_change() -> None:
    """A single view holds all the changes that were queued."""
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)
        for _ in range(150):
            cluster.kill(3)
            cluster.up(3)
        view = await watcher.current()
        assert (view.state, view.error) == (QUORATE, None)
        assert len([change for change in view.changes if isinstance(change, MembershipChanged)]) == 300


async def test_watcher_reconnects_if_too_many_events_queue_up(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(follow, "_MAX_BACKLOG", 20)
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)
        for _ in range(100):
            cluster.kill(3)
            cluster.up(3)
        view = await watcher.current()
        *_, lost, found = view.changes
        assert isinstance(lost, Lost)
        assert (view.state, type(lost.error), found) == (QUORATE, QueueFull, Connected())


async def test_excess_changes_are_dropped_and_counted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(watch, "CHANGE_LIMIT", 5)
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)
        for _ in range(10):
            cluster.reform(1)
        cluster.partition({1}, {2, 3})
        view = await anext(watcher)
        assert view.state is NOT_QUORATE
        assert len(view.changes) == 5
        memberships = [change for change in view.changes if isinstance(change, MembershipChanged)]
        assert memberships[-1].members == (1,)
        # There were ten membership changes, then one more that also changed quorum and the votes.
        assert view.dropped == 10 + 3 - 5
        assert (await watcher.current()).dropped == 0


async def test_watcher_reconnects_after_queue_overflow(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(exchange, "MAX_UNREAD_EVENT_BYTES", 3000)
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)
        for _ in range(100):
            cluster.reform(1)
        view = await anext(watcher)
        *reported, lost, found = view.changes
        assert isinstance(lost, Lost)
        assert (view.state, type(lost.error), found) == (QUORATE, QueueFull, Connected())
        assert all(isinstance(change, MembershipChanged) for change in reported)
        assert reported


@pytest.mark.parametrize("error", [MessageError("nonsense"), Library("gone")])
async def test_failed_query_is_retried(monkeypatch: pytest.MonkeyPatch, error: CsError) -> None:
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)

        async def fail(*_: object, **__: object) -> None:
            raise error

        with monkeypatch.context() as patch:
            patch.setattr(Votequorum, "getinfo_all", fail)
            lost = await watcher.current()
        assert (lost.state, lost.error, lost.changes) == (UNKNOWN, error, (Lost(error),))
        view = await anext(watcher)
        assert (view.state, view.changes) == (QUORATE, (Connected(),))


async def test_watcher_reports_why_reconnect_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*_: object) -> NoReturn:
        raise Access("refused")

    async with (
        simulated_cluster(1) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)
        cluster.kill(1)
        assert isinstance((await anext(watcher)).error, Library)
        monkeypatch.setattr(Follower, "connect", refuse)
        view = await anext(watcher)
        assert (view.state, type(view.error)) == (UNKNOWN, Access)


async def test_busy_daemon_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    getquorate, refusals = Quorum.getquorate, iter(range(2))

    async def busy(quorum: Quorum) -> bool:
        if next(refusals, None) is not None:
            raise TryAgain
        return await getquorate(quorum)

    monkeypatch.setattr(Quorum, "getquorate", busy)
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        assert [(await anext(watcher)).state, next(refusals, None)] == [QUORATE, None]


@pytest.mark.parametrize("handle", ["quorum", "votequorum", "_cmap"])
async def test_losing_one_connection_causes_reconnect(handle: str) -> None:
    """A single view reports both `Lost` and `Connected`."""
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        first = await anext(watcher)
        subscriptions = watcher._poller._follower.current._subscriptions
        getattr(subscriptions, handle).connection._transport.setup_socket.shutdown(2)
        view = await anext(watcher)
        lost, found = view.changes
        assert isinstance(lost, Lost)
        assert (view.state, type(lost.error), found) == (QUORATE, Library, Connected())
        assert view.since > first.since


async def test_quorum_changes_are_not_lost_on_cancellation() -> None:
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        before = (await anext(watcher)).members
        assert len(before) == 3
        steps, cancelled = 0, True
        while cancelled:
            cluster.partition({1}, {2, 3})
            cluster.heal()
            view, cancelled = await ask_and_be_cancelled_after(watcher, steps)
            if view is None:
                view = await anext(watcher)
            turns = [change.quorate for change in view.changes if isinstance(change, QuorumChanged)]
            left = [change.left for change in view.changes if isinstance(change, MembershipChanged)]
            assert (turns, left, view.dropped) == ([False, True], [(2, 3), ()], 0)
            steps += 1
    assert steps >= 2


async def ask_and_be_cancelled_after(watcher: QuorumWatcher, steps: int) -> tuple[QuorumView | None, bool]:
    view = None
    async with trio.open_nursery() as nursery:
        with trio.CancelScope() as scope:

            async def cancel() -> None:
                for _ in range(steps):
                    await trio.lowlevel.checkpoint()
                scope.cancel()

            nursery.start_soon(cancel)
            view = await anext(watcher)
            nursery.cancel_scope.cancel()
    return view, scope.cancelled_caught


async def test_concurrent_iteration_raises_busy() -> None:
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(anext, watcher)
            await trio.testing.wait_all_tasks_blocked()
            with pytest.raises(Busy, match="already iterating"):
                await anext(watcher)
            nursery.cancel_scope.cancel()
        assert (await watcher.current()).state is QUORATE


async def test_waiting_task_gets_bad_handle_on_close() -> None:
    caught: list[CsError] = []

    async def ask(watcher: QuorumWatcher) -> None:
        with pytest.raises(BadHandle) as info:
            await anext(watcher)
        caught.append(info.value)

    async with (
        simulated_cluster(3) as cluster,
        trio.open_nursery() as nursery,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)
        nursery.start_soon(ask, watcher)
        await trio.testing.wait_all_tasks_blocked()
    assert len(caught) == 1


async def test_user_exception_propagates_unchanged() -> None:
    """It must not be wrapped in an exception group."""

    async def fail(error: Exception, address: str) -> None:
        async with watch_quorum(address) as watcher:
            async for _ in watcher:
                raise error

    async with simulated_cluster(1) as cluster:
        with pytest.raises(LookupError, match="of the program"):
            await fail(LookupError("of the program"), cluster.address(1))
        with pytest.raises(ExceptionGroup, match="of the program too"):
            await fail(ExceptionGroup("of the program too", [ValueError()]), cluster.address(1))


@pytest.mark.parametrize(
    "arguments", [{"address": ""}, {"patience": 0}, {"patience": -1.0}, {"patience": float("nan")}]
)
async def test_invalid_arguments_raise_on_enter(arguments: dict[str, Any], unused_address: str) -> None:
    with pytest.raises(InvalidParam):
        async with watch_quorum(**{"address": unused_address} | arguments):
            pytest.fail("watch_quorum accepted invalid arguments")


@pytest.mark.parametrize("transport", ["shm", "socket"])
async def test_repeated_partitions_and_restarts_are_seen(transport: Literal["shm", "socket"]) -> None:
    async with (
        simulated_cluster(3, transport=transport) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)
        for _ in range(3):
            cluster.partition({1}, {2, 3})
            cut = await anext(watcher)
            assert (cut.state, has_members(1)(cut)) == (NOT_QUORATE, True)
            cluster.kill(1)
            lost = await anext(watcher)
            assert lost.state is UNKNOWN
            cluster.heal()
            cluster.up(1)
            found = await anext(watcher)
            assert (found.state, has_members(1, 2, 3)(found)) == (QUORATE, True)
            assert found.since > lost.since > cut.since


@pytest.mark.parametrize("refusal", [NotSupported, InvalidParam], ids=["corosync 2.4", "corosync 3.0"])
async def test_watcher_supports_old_corosync_versions(
    autojump_clock, monkeypatch: pytest.MonkeyPatch, refusal: type[CsError]
) -> None:
    """Old versions have neither quorum model 1 nor the statistics map."""
    initialize_quorum, initialize_cmap = Quorum.initialize, Cmap.initialize
    models, maps = [], []

    def old_quorum(*, model: int = 1, **options: Any) -> Any:
        models.append(model)
        if model == 1:
            raise refusal("requires corosync 3.1.0")
        return initialize_quorum(model=model, **options)

    def old_cmap(**options: Any) -> Any:
        maps.append(options.get("map"))
        if options.get("map") == "stats":
            raise NotSupported("requires corosync 3.0.0")
        return initialize_cmap(**options)

    monkeypatch.setattr(Quorum, "initialize", old_quorum)
    monkeypatch.setattr(Cmap, "initialize", old_cmap)
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        assert (await watcher.current()).state is QUORATE
        cluster.partition({1}, {2, 3})
        view = await watcher.current()
    assert view.state is NOT_QUORATE
    assert view.changes[:2] == (MembershipChanged(view.ring_id, (1,), (), (2, 3)), QuorumChanged(False))
    assert (models, maps) == ([1, 0], [None, "stats"])
