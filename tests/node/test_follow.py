"""Checks that a `Follower` only returns consistent statuses. Rare races are triggered deliberately."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, NoReturn
from unittest import mock

import pytest
import trio
import trio.testing

from harness.cluster import Cluster
from harness.config import Config, Node
from harness.cref import CS_OK, CVotequorum
from harness.daemon import Daemon
from harness.waiting import DEADLINE, eventually
from tests.conftest import StartDaemon
from tests.qdevice.support import ALIVE
from votequorum_ipc import (
    BadHandle,
    BeingDecided,
    Cfg,
    Change,
    Cmap,
    CsError,
    ExpectedVotesChanged,
    InfoFlags,
    InvalidParam,
    Library,
    MembershipChanged,
    NodeInfo,
    NodelistNotification,
    NodeVotesChanged,
    Quorum,
    QuorumChanged,
    QuorumState,
    RingId,
    TryAgain,
    Votequorum,
    VotesChanged,
    cluster_status,
    watch_quorum,
)
from votequorum_ipc._runtime.backend import steady_time
from votequorum_ipc.daemon import ServerConnection
from votequorum_ipc.node import follow
from votequorum_ipc.node._config.failover_times import FailoverTimes
from votequorum_ipc.node._following import ring_check, subscriptions
from votequorum_ipc.node._following.notifications import Announced
from votequorum_ipc.node._following.results import Retry
from votequorum_ipc.node.follow import Follower, open_follower
from votequorum_ipc.testing import simulated_cluster
from votequorum_ipc.wire import message_id
from votequorum_ipc.wire.cmap import NOTIFY_CALLBACK

FIVE_VOTES = Config(nodes=(Node(1, votes=5),))
"""A node that stays quorate with up to 9 expected votes."""


def set_expected(votequorum: CVotequorum, votes: int) -> None:
    """Change expected votes, and block until corosync has announced it."""
    assert votequorum.setexpected(votes) == CS_OK
    wanted = ("expectedvotes", 0, votes)
    eventually(lambda: votequorum.dispatch() == CS_OK and wanted in votequorum.events)


def after_answers(monkeypatch: pytest.MonkeyPatch, *steps: Callable[[], Any]) -> None:
    """Delay each votequorum response until the next of `steps` has run."""
    getinfo_all, remaining = Votequorum.getinfo_all, list(steps)

    async def overtaken(*args: Any, context: int | None = None) -> Any:
        answers = await getinfo_all(*args, context=context)
        if remaining and context is not None:
            remaining.pop(0)()
        return answers

    monkeypatch.setattr(Votequorum, "getinfo_all", overtaken)


async def read_until(follower: Follower, wanted: Callable[[], bool]) -> None:
    with trio.fail_after(DEADLINE):
        while not wanted():
            await follower.wait()
            await follower.read()


async def test_status_is_reread_if_votes_change_mid_query(
    start_daemon: StartDaemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    changes: list[Change] = []
    with start_daemon(FIVE_VOTES).namespace(), CVotequorum() as votequorum:
        assert votequorum.trackstart() == CS_OK
        async with open_follower(None, record=changes.append) as follower:
            await follower.read()
            after_answers(monkeypatch, *(partial(set_expected, votequorum, votes) for votes in (7, 8)))
            set_expected(votequorum, 6)
            status = await follower.read()
    assert status.info
    assert status.info.node_expected_votes == 8
    assert changes == [*map(ExpectedVotesChanged, (6, 7, 8)), VotesChanged(status.info)]


async def test_follower_reports_no_changes_at_startup(
    start_daemon: StartDaemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A notification that arrives during the first query is not reported as a change."""
    changes: list[Change] = []
    with start_daemon(FIVE_VOTES).namespace(), CVotequorum() as votequorum:
        assert votequorum.trackstart() == CS_OK
        after_answers(monkeypatch, partial(set_expected, votequorum, 6))
        async with open_follower(None, record=changes.append) as follower:
            status = await follower.read()
    assert status.info
    assert (status.info.node_expected_votes, changes) == (6, [])


async def test_membership_is_tracked_without_quorum_service(
    cluster3: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without the quorum service, both lists are derived from the previous members."""

    def unknown(*_: object) -> NoReturn:
        raise InvalidParam("the address leads to only one service")

    monkeypatch.setattr(subscriptions, "sibling", unknown)
    changes: list[Change] = []

    def memberships() -> list[MembershipChanged]:
        return [change for change in changes if isinstance(change, MembershipChanged)]

    with cluster3[3].namespace():
        async with open_follower(None, record=changes.append) as follower:
            before = await follower.read()
            assert (before.provider, [member.name for member in before.members]) == (None, ["", "", ""])
            cluster3.isolate(3)
            await read_until(follower, lambda: QuorumChanged(False) in changes)
            cluster3.heal()
            await read_until(follower, lambda: len(memberships()[-1].members) == 3)
            await read_until(follower, lambda: QuorumChanged(True) in changes)
    members = {member.node_id for member in before.members}
    for change in memberships():
        # Applying each change to the previous member list must give the next member list.
        members = members - {*change.left} | {*change.joined}
        assert {*change.members} == members
    assert memberships()[0].left == (1, 2)


async def test_quorum_is_reported_if_cmap_fails(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    handles: list[Cmap] = []

    async def fail(cmap: Cmap, *_: object) -> None:
        handles.append(cmap)
        raise TryAgain

    monkeypatch.setattr(subscriptions, "read_nodelist", fail)
    async with open_follower(None) as follower:
        with pytest.raises(BadHandle):
            handles[0].fileno()  # The handle is closed, because no task would read its events.
        status = await follower.read()
    assert (status.quorate, status.members[0].name) == (True, "")


async def test_failure_tolerance_is_unknown_after_reload(
    start_daemon: StartDaemon,
) -> None:
    """votequorum keeps the list that it read at startup, while cmap shows the reloaded one."""
    options = {"auto_tie_breaker": 1, "auto_tie_breaker_node": "1 2"}
    half = Config(nodes=(Node(1), Node(2, address="127.0.0.2")), quorum=options)
    with start_daemon(half).namespace():
        assert (await cluster_status()).margin is not None
        async with Cfg.initialize() as cfg:
            await cfg.reload_config()
        assert (await cluster_status()).margin is None


async def test_token_timeout_is_reread_after_config_reload(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config(totem={"token": 5000}))
    with daemon.namespace():
        async with open_follower(None) as follower:
            assert follower.failover.lost == 11
            file = daemon.directory / "corosync.conf"
            file.write_text(file.read_text().replace("token: 5000", "token: 1000"))
            async with Cfg.initialize() as cfg:
                await cfg.reload_config()
            await read_until(follower, lambda: follower.failover.lost == 2.2)


async def test_watcher_recovers_from_bad_cmap_event(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    notify = ServerConnection.notify

    def cut(client: ServerConnection, message: bytes) -> None:
        notify(client, message[:-1] if message_id(message) == NOTIFY_CALLBACK.id else message)

    async with (
        simulated_cluster(2) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        await anext(watcher)
        monkeypatch.setattr(ServerConnection, "notify", cut)
        first, second = cluster.config.nodes
        cluster.reload(replace(cluster.config, nodes=(replace(first, name="renamed"), second)))
        view = await anext(watcher)
    assert (view.state, view.members[0].name) == (QuorumState.QUORATE, "renamed")


async def test_quorum_is_unknown_while_token_is_lost(
    autojump_clock: trio.testing.MockClock,
) -> None:
    """corosync updates the token age with a delay, so a new ring is enough to show that the token is back."""
    async with simulated_cluster(2) as cluster, open_follower(cluster.address(1)) as follower:
        assert (await follower.read()).quorate
        cluster.set_statistic(1, "stats.srp.time_since_token_last_received", 9000)
        lost = await follower.read(0.1)
        assert (lost.quorate, lost.being_decided) == (False, True)
        cluster.reform(1)
        assert (await follower.read(DEADLINE)).quorate


@pytest.mark.parametrize("options", [{}, {"provider": ""}], ids=["votequorum", "no provider"])
async def test_lost_token_raises_being_decided(autojump_clock: trio.testing.MockClock, options: Any) -> None:
    async with simulated_cluster(2, **options) as cluster:
        cluster.set_statistic(1, "stats.srp.time_since_token_last_received", 9000)
        with pytest.raises(BeingDecided, match="decision has been pending"):
            await cluster_status(cluster.address(1))


async def test_new_membership_is_not_mistaken_for_token_loss(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """corosync updates the token age late, so a high value is ignored just after a ring forms."""
    passed = 0.0
    monkeypatch.setattr(ring_check, "steady_time", lambda: steady_time() + passed)
    monkeypatch.setattr(Follower, "failover", FailoverTimes(token=0.1, consensus=0.1, device=0, decision=0))
    async with simulated_cluster(2) as cluster, open_follower(cluster.address(1)) as follower:
        cluster.set_statistic(1, "stats.srp.time_since_token_last_received", 6000)
        assert (await follower.read(0.1)).being_decided
        cluster.reform(1)
        for seconds, is_too_old in ((0.0, False), (1.5, False), (9.0, True)):
            passed = seconds
            assert (await follower.read(0.1)).being_decided == is_too_old


async def test_status_omits_node_that_leaves_mid_query(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A response is discarded if the membership changes before the query completes."""
    getquorate, steps = Quorum.getquorate, [lambda: cluster.kill(2)]

    async def overtaken(quorum: Quorum) -> bool:
        quorate = await getquorate(quorum)
        while steps:
            steps.pop()()
            await trio.testing.wait_all_tasks_blocked()
        return quorate

    async with simulated_cluster(2, provider="") as cluster, open_follower(cluster.address(1)) as follower:
        monkeypatch.setattr(Quorum, "getquorate", overtaken)
        assert [member.node_id for member in (await follower.read()).members] == [1]


async def test_discarded_first_query_is_not_baseline(monkeypatch: pytest.MonkeyPatch) -> None:
    """Node 3 leaves before the first status is returned, so its votes must be reported when it rejoins."""
    run_check = ring_check.RingCheck.run
    steps = [lambda: cluster.kill(3)]

    async def overtaken(*args: Any) -> bool:
        if steps:
            steps.pop()()
            await trio.testing.wait_all_tasks_blocked()
        return await run_check(*args)

    monkeypatch.setattr(ring_check.RingCheck, "run", overtaken)
    changes: list[Change] = []
    async with (
        simulated_cluster(3) as cluster,
        open_follower(cluster.address(1), record=changes.append) as follower,
    ):
        assert [member.node_id for member in (await follower.read()).members] == [1, 2]
        cluster.up(3)
        assert [member.node_id for member in (await follower.read()).members] == [1, 2, 3]
    assert NodeVotesChanged(3, 1) in changes


async def test_cluster_status_propagates_connection_errors(
    shm_daemon: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The follower does not fall back to using only votequorum."""

    async def hangs_up(**_: object) -> NoReturn:
        raise Library("the connection broke")

    monkeypatch.setattr(Quorum, "initialize", hangs_up)
    with pytest.raises(Library, match="broke"):
        await cluster_status()


# --- inconsistent responses, with the simulator ---


def falsify(monkeypatch: pytest.MonkeyPatch, change: Callable[[NodeInfo, int], NodeInfo]) -> None:
    """Pass each `getinfo` response and its index through `change`, to fake a change in mid-query."""
    getinfo_all = Votequorum.getinfo_all

    async def changed(*args: Any, **options: Any) -> list[NodeInfo]:
        answers = await getinfo_all(*args, **options)
        assert not any(isinstance(answer, CsError) for answer in answers)
        return [change(answer, number) for number, answer in enumerate(answers)]  # type: ignore[arg-type]

    monkeypatch.setattr(Votequorum, "getinfo_all", changed)


@pytest.fixture
def no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(follow, "RETRY_DELAY", 0)


DISAGREEING: dict[str, Callable[[NodeInfo, int], NodeInfo]] = {
    "no two answers agree": lambda info, number: info._replace(total_votes=number),
    # This happens to a device flag if an older message about this node is delivered after a poll.
    "a node changes between two like answers": lambda info, number: (
        info._replace(flags=info.flags | ALIVE) if number == 1 else info
    ),
    "a quorate flag contradicts the quorum service": lambda info, _: info._replace(flags=InfoFlags(0)),
}
"""Ways to corrupt the responses to one query. Each function takes a response and its index."""


@pytest.mark.usefixtures("no_pauses")
async def test_status_query_has_a_limited_number_of_retries(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Node 3 gains one vote every time that the follower queries the members."""
    collections = 0

    def change(info: NodeInfo, number: int) -> NodeInfo:
        nonlocal collections
        collections += number == 0
        return info._replace(node_votes=collections) if info.node_id == 3 else info

    falsify(monkeypatch, change)
    async with simulated_cluster(3) as cluster:
        with pytest.raises(TryAgain, match="inconsistent"):
            await cluster_status(cluster.address(1))
    assert collections == 2 * follow._MAX_ATTEMPTS


@pytest.mark.usefixtures("no_pauses")
@pytest.mark.parametrize("how", DISAGREEING)
async def test_inconsistent_cluster_status_raises_try_again(
    monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    falsify(monkeypatch, DISAGREEING[how])
    async with simulated_cluster(2) as cluster:
        with pytest.raises(TryAgain, match="inconsistent"):
            await cluster_status(cluster.address(1))


@pytest.mark.usefixtures("no_pauses")
async def test_status_is_rejected_if_votes_contradict_quorum(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """This happens after a device withdraws its vote, until corosync updates the quorum state."""
    flags = InfoFlags.QUORATE
    falsify(monkeypatch, lambda info, _: info._replace(total_votes=1, quorum=2, flags=flags))
    async with simulated_cluster(2) as cluster:
        with pytest.raises(TryAgain, match="inconsistent"):
            await cluster_status(cluster.address(1))
        for more in (InfoFlags.AUTO_TIE_BREAKER, InfoFlags.QDEVICE_MASTER_WINS):
            flags = InfoFlags.QUORATE | more
            assert (await cluster_status(cluster.address(1))).quorate


async def test_member_info_is_none_if_getinfo_fails(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    getinfo_all = Votequorum.getinfo_all

    async def unknown(votequorum: Votequorum, nodeids: list[int], **options: Any) -> Any:
        """Replace node 2 in the query with a node that doesn't exist."""
        return await getinfo_all(votequorum, [99 if node == 2 else node for node in nodeids], **options)

    monkeypatch.setattr(Votequorum, "getinfo_all", unknown)
    async with simulated_cluster(3) as cluster:
        status = await cluster_status(cluster.address(1))
    assert status.quorate
    assert [member.info is None for member in status.members] == [False, True, False]


async def test_query_raises_library_error_if_daemon_dies(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with simulated_cluster(3) as cluster:
        after_answers(monkeypatch, lambda: cluster.kill(1))
        with pytest.raises(CsError) as caught:
            await cluster_status(cluster.address(1))
    assert isinstance(caught.value, Library)


async def test_status_is_current_if_cluster_splits_mid_query(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with simulated_cluster(3) as cluster:
        after_answers(monkeypatch, lambda: cluster.partition({1}, {2, 3}))
        status = await cluster_status(cluster.address(1))
    assert not status.quorate
    assert [member.node_id for member in status.members] == [1]


@pytest.mark.parametrize(("delay", "max_age"), [(2, 1), (4, 60)], ids=["max_age", "token timeout"])
async def test_late_status_is_rejected(autojump_clock, cluster, monkeypatch, delay, max_age):
    """The token timeout is 3.65 s."""

    async def slow_check(ring_id, failover):
        await trio.sleep(delay)
        return ring_check.RingHealth(is_intact=True, has_statistics=True)

    async with open_follower(cluster.address(1)) as follower:
        await follower.read()
        monkeypatch.setattr(follower.ring_check, "run", slow_check)
        assert await follower.poll(deferred_after=60, max_age=max_age) is Retry.LATE


async def test_without_statistics_whole_query_counts(mock_clock, cluster, monkeypatch):
    """Nothing else would reveal a pause during the query."""
    async with open_follower(cluster.address(1)) as follower:
        monkeypatch.setattr(follower.services.statistics, "call", mock.AsyncMock(side_effect=Library))
        after_answers(monkeypatch, partial(mock_clock.jump, 2))
        assert await follower.poll(deferred_after=60, max_age=1) is Retry.LATE
        assert not follower.knows_pauses


async def test_pending_status_has_no_margin(autojump_clock, cluster):
    cluster.set_statistic(1, "stats.srp.time_since_token_last_received", 9000)
    async with open_follower(cluster.address(1)) as follower:
        assert (await follower.read(0)).margin is None


async def test_each_pending_decision_is_timed_anew(autojump_clock, cluster):
    durations = []
    async with open_follower(cluster.address(1)) as follower:
        for token_age in (9000, 9000, 0, 9000):
            cluster.set_statistic(1, "stats.srp.time_since_token_last_received", token_age)
            durations.append((await follower.read(0)).undecided_for)
            await trio.sleep(5)
    assert durations == [0, 5, 0, 0]


async def test_quorum_service_must_agree(mock_clock, cluster, monkeypatch):
    monkeypatch.setattr(Quorum, "getquorate", mock.AsyncMock(return_value=False))
    async with open_follower(cluster.address(1)) as follower:
        assert await follower.poll(deferred_after=60) is Retry.INCONSISTENT


@pytest.mark.parametrize(
    "changed", [{"ring_id": RingId(1, 400)}, {"members": (1, 2)}], ids=["ring", "members"]
)
async def test_resent_membership_must_agree(mock_clock, cluster, monkeypatch, changed):
    next_event = Votequorum.next_event_nowait

    def next_changed_event(votequorum):
        event = next_event(votequorum)
        return replace(event, **changed) if isinstance(event, NodelistNotification) else event

    async with open_follower(cluster.address(1)) as follower:
        await follower.read()
        monkeypatch.setattr(Votequorum, "next_event_nowait", next_changed_event)
        assert await follower.poll(deferred_after=60) is Retry.INCONSISTENT


@pytest.mark.parametrize(
    ("reason", "message"), [(Retry.LATE, "too late"), (Retry.INCONSISTENT, "inconsistent")]
)
async def test_read_explains_last_retry(autojump_clock, cluster, monkeypatch, reason, message):
    monkeypatch.setattr(Follower, "poll", mock.AsyncMock(return_value=reason))
    with pytest.raises(TryAgain, match=message):
        await cluster_status(cluster.address(1))


async def test_interrupted_drain_requires_reconnect(mock_clock, cluster):
    async with open_follower(cluster.address(1)) as follower:
        with mock.patch.object(Announced, "apply", side_effect=SystemExit), pytest.raises(SystemExit):
            follower.drain()
        with pytest.raises(Library, match="interrupted the processing"):
            follower.drain()
