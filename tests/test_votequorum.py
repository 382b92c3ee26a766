"""Tests for `Votequorum`, against corosync and against the simulator."""

import contextlib
import inspect
import os

import pytest

import votequorum_ipc
from harness.backends import TASKS, all_backends, fail_after, settled, task_group
from harness.waiting import DEADLINE
from tests.daemon.events import delivered
from tests.daemon.routes import record_requests, respond_with
from tests.support import assert_no_leaks, both_transports, error_code_of
from votequorum_ipc import (
    BadHandle,
    CsErrorCode,
    DispatchFlags,
    Exist,
    ExpectedVotesNotification,
    InfoFlags,
    InvalidParam,
    MessageError,
    NameNotFound,
    NodeInfo,
    NodelistNotification,
    NodeState,
    NotExist,
    QdeviceExtraInfoNotification,
    QuorumNotification,
    RingId,
    Security,
    TrackFlags,
    Votequorum,
    types,
)
from votequorum_ipc._runtime.backend import move_on_after
from votequorum_ipc.daemon.services.votequorum import VotequorumService
from votequorum_ipc.testing import (
    ClusterConfig,
    DeviceConfig,
    Latency,
    NodeConfig,
    simulated_cluster,
)
from votequorum_ipc.wire import votequorum as wire

SUCCESS = wire.STATUS_RESPONSE.encode()


# --- connecting ---


async def test_initialize_connects_to_address(cluster):
    async with Votequorum.initialize(address=cluster.address(2)) as vq:
        assert (await vq.getinfo()).node_id == 2


async def test_server_uids_rejects_other_user(cluster):
    with pytest.raises(Security, match="not in server_uids"):
        await Votequorum.initialize(address=cluster.address(2), server_uids=[os.geteuid() + 1])


async def test_quorum_callback(cluster):
    events = []
    vq = await cluster.connect(2, quorum_notify=events.append)
    await vq.trackstart(7, TrackFlags.CHANGES_ONLY)
    cluster.kill(1)
    cluster.kill(3)
    await vq.dispatch(DispatchFlags.ALL)
    assert [(event.context, event.quorate) for event in events] == [(7, True), (7, False)]
    assert dict(events[0].nodes) == {1: NodeState.DEAD, 2: NodeState.MEMBER, 3: NodeState.MEMBER}


async def test_nodelist_callback(cluster):
    events = []
    vq = await cluster.connect(3, nodelist_notify=events.append)
    await vq.trackstart(7, TrackFlags.CHANGES_ONLY)
    cluster.kill(1)
    await vq.dispatch(DispatchFlags.ALL)
    assert events == [NodelistNotification(7, cluster.model.node(3).ring_id, (2, 3))]


async def test_expected_votes_callback(cluster):
    events = []
    vq = await cluster.connect(2, expectedvotes_notify=events.append)
    await vq.trackstart(7)
    await vq.setexpected(5)
    await vq.dispatch(DispatchFlags.ALL)
    assert events == [ExpectedVotesNotification(context=7, expected_votes=5)]


async def test_extra_info_callback(cluster, monkeypatch):
    event = wire.QDEVICE_EXTRA_INFO_NOTIFICATION.encode(context=7, nodeid=3, extra_info=b"info")
    respond_with(monkeypatch, VotequorumService, wire.TRACKSTART, SUCCESS, events=[event])
    events = []
    vq = await cluster.connect(2, extra_info_notify=events.append)
    await vq.trackstart(7)
    await vq.dispatch(DispatchFlags.ALL)
    assert events == [QdeviceExtraInfoNotification(context=7, nodeid=3, extra_info=b"info")]


# --- votes ---


@both_transports
async def test_getinfo_returns_votes_and_node_state(cluster):
    vq = await cluster.connect(1)
    info = await vq.getinfo()
    assert (info.node_id, info.node_state, info.node_votes) == (1, NodeState.MEMBER, 1)
    assert (info.total_votes, info.quorum, info.highest_expected) == (3, 2, 3)
    assert info.flags == InfoFlags.QUORATE
    cluster.kill(3)
    assert (await vq.getinfo(3)).node_state is NodeState.DEAD
    with pytest.raises(NotExist):
        await vq.getinfo(9)


async def test_getinfo_of_other_node():
    config = ClusterConfig(nodes=(NodeConfig(1, votes=4), NodeConfig(2, votes=3), NodeConfig(3, votes=5)))
    async with simulated_cluster(config=config) as cluster:
        cluster.kill(1)
        vq = await cluster.connect(2)
        info = await vq.getinfo(3)
    assert (info.node_id, info.node_state, info.node_votes) == (3, NodeState.MEMBER, 5)
    assert (info.total_votes, info.quorum, info.highest_expected) == (8, 7, 12)


async def test_nodeid_is_only_an_alias(cluster):
    vq = await cluster.connect(2)
    info = await vq.getinfo(3)
    assert info.nodeid == 3
    assert "nodeid" not in votequorum_ipc.as_dict(info)


async def test_getinfo_without_quorum(cluster):
    cluster.kill(1, 3)
    vq = await cluster.connect(2)
    assert not (await vq.getinfo()).quorate


async def test_getinfo_keeps_fields_apart(cluster, monkeypatch):
    """In a settled cluster, some fields are always equal."""
    getinfo_response = wire.GETINFO_RESPONSE.encode(
        nodeid=3,
        state=NodeState.DEAD,
        votes=4,
        expected_votes=10,
        highest_expected=11,
        total_votes=9,
        quorum=6,
        flags=InfoFlags.WAIT_FOR_ALL | InfoFlags.QDEVICE_REGISTERED,
        qdevice_votes=5,
        qdevice_name="disk",
    )
    respond_with(monkeypatch, VotequorumService, wire.GETINFO, getinfo_response)
    vq = await cluster.connect(2)
    assert await vq.getinfo(3) == NodeInfo(
        node_id=3,
        node_state=NodeState.DEAD,
        node_votes=4,
        node_expected_votes=10,
        highest_expected=11,
        total_votes=9,
        quorum=6,
        flags=InfoFlags.WAIT_FOR_ALL | InfoFlags.QDEVICE_REGISTERED,
        qdevice_votes=5,
        qdevice_name="disk",
    )


async def test_unknown_node_state_is_kept(cluster, monkeypatch):
    """A later corosync may add states."""
    fields = dict.fromkeys(wire.GETINFO_RESPONSE.fields, 0) | {"error": CsErrorCode.OK, "qdevice_name": ""}
    getinfo_response = wire.GETINFO_RESPONSE.encode(**fields | {"state": 9})
    event = wire.QUORUM_NOTIFICATION.encode(quorate=1, context=0, node_list=[(3, 9)])
    respond_with(monkeypatch, VotequorumService, wire.GETINFO, getinfo_response, events=[event])
    vq = await cluster.connect(2)
    assert (await vq.getinfo()).node_state == 9
    assert dict(vq.next_event_nowait().nodes) == {3: 9}


async def test_getinfo_all_returns_errors_in_place(cluster):
    vq = await cluster.connect(2)
    third, unknown, first = await vq.getinfo_all([3, 9, 1])
    assert (third.node_id, first.node_id) == (3, 1)
    assert isinstance(unknown, NotExist)
    assert delivered(vq) == []


@pytest.mark.parametrize("context", [0, 7])
async def test_getinfo_all_with_context_sends_state(cluster, context):
    vq = await cluster.connect(2)
    infos = await vq.getinfo_all([3, 1], context=context)
    assert [info.node_id for info in infos] == [3, 1]
    assert [event.context for event in delivered(vq)] == [context, context]
    cluster.kill(3)
    assert delivered(vq) == []


@pytest.mark.filterwarnings("error")
async def test_iteration_after_getinfo_all(cluster):
    vq = await cluster.connect(2)
    await vq.getinfo_all([3], context=7)
    assert (await anext(vq.events())).context == 7


async def test_getinfo_all_tracks_after_first_node(cluster, monkeypatch):
    requests = record_requests(monkeypatch, VotequorumService, wire.GETINFO, wire.TRACKSTART)
    vq = await cluster.connect(2)
    await vq.getinfo_all([3, 1], context=7)
    first, track, second = requests
    assert (first.nodeid, track.context, second.nodeid) == (3, 7, 1)


async def test_setexpected_changes_quorum(cluster):
    vq = await cluster.connect(2)
    await vq.setexpected(5)
    info = await vq.getinfo()
    assert (info.highest_expected, info.quorum) == (5, 3)


async def test_setvotes_changes_one_node(cluster):
    vq = await cluster.connect(2)
    await vq.setvotes(3, 2)
    assert [info.node_votes for info in await vq.getinfo_all([1, 2, 3])] == [1, 1, 2]


async def test_setvotes_0_needs_a_device(cluster):
    vq = await cluster.connect(2)
    before = await vq.getinfo()
    with pytest.raises(InvalidParam, match="pass its id, 2"):
        await vq.setvotes(0, 2)
    assert await vq.getinfo() == before


async def test_setvotes_0_changes_the_device():
    async with simulated_cluster(3, device=DeviceConfig(votes=1)) as cluster:
        vq = await cluster.connect(2)
        await vq.setvotes(0, 2)
        assert (await vq.getinfo()).qdevice_votes == 2


@both_transports
async def test_vote_changes_are_visible_on_other_nodes(cluster):
    one, two = await cluster.connect(1), await cluster.connect(2)
    await two.trackstart(flags=TrackFlags.CHANGES_ONLY, context=5)
    await one.setvotes(2, 4)
    assert (await two.getinfo()).node_votes == 4
    await one.setexpected(7)
    assert (await two.getinfo()).highest_expected == 7
    assert [event.expected_votes for event in delivered(two)] == [6, 7]
    with pytest.raises(NameNotFound):
        await one.setvotes(9, 1)
    with pytest.raises(InvalidParam):
        await one.setexpected(1)


# --- tracking ---


async def test_trackstart_sends_state_and_changes(cluster):
    vq = await cluster.connect(2)
    await vq.trackstart()
    with fail_after(DEADLINE):
        nodelist = await anext(vq.events())
        quorum = await anext(vq.events())
    assert (nodelist.context, nodelist.members) == (0, (1, 2, 3))
    assert quorum.quorate is True
    cluster.kill(1, 3)
    nodelist, quorum = delivered(vq)
    assert nodelist.members == (2,)
    assert quorum.quorate is False


@pytest.mark.parametrize(
    ("flags", "memberships"),
    [(TrackFlags.CURRENT, [(1, 2, 3)]), (TrackFlags.CHANGES_ONLY, [(1, 2)])],
    ids=["current", "changes_only"],
)
async def test_trackstart_flags_select_events(cluster, flags, memberships):
    vq = await cluster.connect(2)
    await vq.trackstart(flags=flags)
    cluster.kill(3)
    nodelists = [event for event in delivered(vq) if isinstance(event, NodelistNotification)]
    assert [event.members for event in nodelists] == memberships


async def test_trackstart_rejects_flags_as_context(cluster):
    vq = await cluster.connect(2)
    with pytest.raises(InvalidParam, match="the first argument is the context"):
        await vq.trackstart(TrackFlags.CURRENT)
    with pytest.raises(InvalidParam, match=r"flags=TrackFlags.CURRENT \| TrackFlags.CHANGES\)"):
        await vq.trackstart(TrackFlags.CURRENT | TrackFlags.CHANGES)


@both_transports
async def test_events_arrive_only_while_tracking(cluster):
    vq = await cluster.connect(1)
    with pytest.raises(NotExist):
        await vq.trackstop()
    await vq.trackstart(context=7)
    nodelist, quorum = delivered(vq)
    assert (nodelist.context, nodelist.members) == (7, (1, 2, 3))
    assert (quorum.context, quorum.quorate) == (7, True)
    with pytest.raises(Exist):
        await vq.trackstart()
    assert len(delivered(vq)) == 2
    await vq.trackstop()
    cluster.kill(3)
    assert delivered(vq) == []


# --- quorum devices ---


@pytest.fixture
async def registered(pair):
    """A handle on node 2, where the device "disk" is registered."""
    vq = await pair.connect(2)
    await vq.qdevice_register("disk")
    return vq


async def current_ring_id(vq):
    await vq.trackstart(flags=TrackFlags.CURRENT)
    nodelist, _ = delivered(vq)
    return nodelist.ring_id


async def test_qdevice_register(pair):
    vq = await pair.connect(2)
    await vq.qdevice_register("disk")
    info = await vq.getinfo()
    assert info.qdevice_name == "disk"
    assert InfoFlags.QDEVICE_REGISTERED in info.flags


async def test_call_during_register_gets_own_response():
    """The daemon would respond to `getinfo` while the registration is still on its way around the ring."""

    async def getinfo():
        assert (await vq.getinfo()).qdevice_name == "disk"

    async with simulated_cluster(2, device=DeviceConfig(votes=1), latency=Latency(0.05, 0.1)) as cluster:
        vq = await cluster.connect(2)
        with fail_after(DEADLINE):
            async with task_group() as group:
                group.start(vq.qdevice_register, "disk")
                await settled()
                group.start(getinfo)
                await settled()
                cluster.settle()


async def test_qdevice_unregister(registered):
    await registered.qdevice_unregister("disk")
    assert InfoFlags.QDEVICE_REGISTERED not in (await registered.getinfo()).flags


async def test_qdevice_update_renames_device(registered):
    await registered.qdevice_update("disk", "arbiter")
    assert (await registered.getinfo()).qdevice_name == "arbiter"


@pytest.mark.parametrize(("cast_vote", "total_votes"), [(True, 3), (False, 2), (0xFFFFFFFF, 3)])
async def test_qdevice_poll_casts_vote(registered, cast_vote, total_votes):
    await registered.qdevice_poll("disk", cast_vote, await current_ring_id(registered))
    info = await registered.getinfo()
    assert InfoFlags.QDEVICE_ALIVE in info.flags
    assert info.total_votes == total_votes


async def test_qdevice_poll_rejects_old_ring_id(pair, registered):
    old_ring_id = await current_ring_id(registered)
    pair.kill(1)
    with pytest.raises(MessageError, match=f"{old_ring_id} is not the current ring id"):
        await registered.qdevice_poll("disk", True, old_ring_id)


async def test_qdevice_master_wins(registered):
    await registered.qdevice_master_wins("disk", True)
    assert InfoFlags.QDEVICE_MASTER_WINS in (await registered.getinfo()).flags
    await registered.qdevice_master_wins("disk", False)
    assert InfoFlags.QDEVICE_MASTER_WINS not in (await registered.getinfo()).flags


async def test_qdevice_calls_reject_other_name(registered):
    ring_id = await current_ring_id(registered)
    for call in (
        lambda: registered.qdevice_unregister("other"),
        lambda: registered.qdevice_update("other", "arbiter"),
        lambda: registered.qdevice_poll("other", True, ring_id),
        lambda: registered.qdevice_master_wins("other", True),
    ):
        with pytest.raises(InvalidParam, match="the registered device is not named 'other'"):
            await call()


@pytest.mark.parametrize("data", [b"info", bytes(4096)], ids=["short", "longest"])
async def test_qdevice_set_extra_info(cluster, monkeypatch, data):
    requests = respond_with(monkeypatch, VotequorumService, wire.QDEVICE_SET_EXTRA_INFO, SUCCESS)
    vq = await cluster.connect(2)
    await vq.qdevice_set_extra_info(data)
    assert [request.extra_info for request in requests] == [data]


@pytest.mark.parametrize("data", [b"info", bytes(4096)], ids=["short", "longest"])
async def test_qdevice_get_extra_info(cluster, monkeypatch, data):
    extra_info = wire.QDEVICE_GET_EXTRA_INFO_RESPONSE.encode(extra_info=data)
    requests = respond_with(monkeypatch, VotequorumService, wire.QDEVICE_GET_EXTRA_INFO, extra_info)
    vq = await cluster.connect(2)
    assert await vq.qdevice_get_extra_info(3) == data
    assert [request.nodeid for request in requests] == [3]


@both_transports
async def test_qdevice_extra_info_is_unsupported(cluster):
    """The simulated corosync predates these calls, and treats them like any unknown message."""
    vq = await cluster.connect(1)
    with pytest.raises(InvalidParam):
        await vq.qdevice_set_extra_info(b"x")
    with pytest.raises(InvalidParam):
        await vq.qdevice_get_extra_info(1)
    assert (await vq.getinfo()).node_id == 1


# --- closing ---


@all_backends()
async def test_aclose_is_idempotent(any_daemon):
    with assert_no_leaks():
        async with contextlib.aclosing(await Votequorum.initialize()) as vq:
            await vq.aclose()
    for call in (vq.getinfo, vq.next_event, vq.dispatch, vq.finalize):
        with pytest.raises(BadHandle):
            await call()


@pytest.mark.parametrize("name", ["Votequorum", "Quorum", "Cmap", "Cfg", "Cpg"])
@all_backends(without={"blocking": TASKS})
async def test_concurrent_aclose_calls_leak_nothing(any_daemon, name):
    with assert_no_leaks():
        handle = await getattr(votequorum_ipc, name).initialize()
        async with task_group() as group:
            for _ in range(3):
                group.start(handle.aclose)
            await handle.__aexit__(None, None, None)
    assert "closed" in repr(handle)


@all_backends(without={"blocking": TASKS})
async def test_finalize_aborts_pending_extra_info_calls(any_daemon):
    """The first call for extra info connects to cmap, and the other calls wait for that one."""

    async def call():
        with pytest.raises(BadHandle):
            await vq.qdevice_get_extra_info(1)

    with assert_no_leaks(), move_on_after(DEADLINE) as scope:
        vq = await Votequorum.initialize()
        with any_daemon.frozen():
            async with task_group() as group:
                for _ in range(3):
                    group.start(call)
                await settled()
                await vq.finalize()
    assert not scope.cancelled_caught


@all_backends()
async def test_finalized_handle_raises_bad_handle(any_daemon) -> None:
    votequorum = await Votequorum.initialize()
    await votequorum.finalize()
    for call in (
        votequorum.getinfo(),
        votequorum.setexpected(1),
        votequorum.trackstart(),
        votequorum.next_event(),
        anext(votequorum.events()),
        votequorum.qdevice_register("device"),
        votequorum.finalize(),
    ):
        assert await error_code_of(call) == CsErrorCode.BAD_HANDLE
    with pytest.raises(BadHandle):
        votequorum.fileno()


# --- arguments ---


@pytest.mark.parametrize("name", ["", "n" * 255, "ä" * 128, "with\0nul"])
@all_backends()
async def test_invalid_device_name_is_not_sent(
    any_shm_daemon, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with Votequorum.initialize() as vq:

        async def send_nothing(*_: object, **__: object) -> bytes:
            raise AssertionError("a request was sent")

        monkeypatch.setattr(vq.connection, "request", send_nothing)
        for call in (
            vq.qdevice_register(name),
            vq.qdevice_unregister(name),
            vq.qdevice_update(name, "good"),
            vq.qdevice_update("good", name),
            vq.qdevice_poll(name, True, RingId(1, 1)),
            vq.qdevice_master_wins(name, True),
        ):
            with pytest.raises(
                InvalidParam, match=r"device name must (be 1 to 254 bytes|not contain a NUL character)"
            ):
                await call


@both_transports
async def test_device_name_may_be_invalid_utf8(pair):
    name = b"\xff\xfe".decode("utf-8", "surrogateescape")
    vq = await pair.connect(1)
    await vq.qdevice_register(name)
    assert (await vq.getinfo()).qdevice_name == name


@pytest.mark.parametrize("name", ["n", "n" * 254], ids=["shortest", "longest"])
async def test_device_name_may_have_1_to_254_bytes(pair, name):
    vq = await pair.connect(2)
    await vq.qdevice_register(name)
    assert (await vq.getinfo()).qdevice_name == name


async def test_device_name_must_be_a_string(pair):
    vq = await pair.connect(2)
    with pytest.raises(InvalidParam, match="device name must be a str, got b'disk'"):
        await vq.qdevice_register(b"disk")


async def test_extra_info_size_is_measured_in_bytes(any_shm_daemon):
    async with Votequorum.initialize() as vq:
        with pytest.raises(InvalidParam, match="at most 4096 bytes, got 4100"):
            await vq.qdevice_set_extra_info(memoryview(bytes(4100)).cast("I"))


@pytest.mark.parametrize("number", [-1, 1 << 32])
@all_backends()
async def test_out_of_range_argument_is_rejected(any_shm_daemon, number: int) -> None:
    async with Votequorum.initialize() as vq:
        with pytest.raises(InvalidParam, match=rf"nodeid.*{number}"):
            await vq.getinfo(number)
        with pytest.raises(InvalidParam, match=rf"expected_votes.*{number}"):
            await vq.setexpected(number)
        assert (await vq.getinfo()).node_id == 1


@pytest.mark.parametrize("vote", [-1, 1 << 32])
async def test_out_of_range_vote_is_rejected(any_shm_daemon, vote):
    async with Votequorum.initialize() as vq:
        with pytest.raises(InvalidParam, match=f"cast_vote must be a uint32, got {vote}"):
            await vq.qdevice_poll("device", vote, RingId(1, 1))


@pytest.mark.parametrize("ring_id", [None, 7, NodelistNotification(0, RingId(1, 1), (1,))])
async def test_wrong_type_of_ring_id_is_explained(any_shm_daemon, ring_id):
    async with Votequorum.initialize() as vq:
        with pytest.raises(InvalidParam, match=r"ring_id must be a RingId.* latest NodelistNotification"):
            await vq.qdevice_poll("device", True, ring_id)


# --- events ---


@all_backends()
async def test_subclass_can_intercept_dispatched_events(any_daemon):
    """`dispatch` gets its events from `next_event` or `next_event_nowait`, even if overridden."""

    class Logging(Votequorum):
        async def next_event(self):
            logged.append(await super().next_event())
            return logged[-1]

        def next_event_nowait(self):
            if (event := super().next_event_nowait()) is not None:
                logged.append(event)
            return event

    logged, delivered = [], []
    callbacks = {"nodelist_notify": delivered.append, "quorum_notify": delivered.append}
    async with Logging.initialize(**callbacks) as vq:
        await vq.trackstart()
        await vq.dispatch(DispatchFlags.ONE)
        await vq.dispatch(DispatchFlags.ONE)
    assert [type(event) for event in logged] == [NodelistNotification, QuorumNotification]
    assert logged == delivered


# --- messages and conventions ---


async def test_async_client_requires_async_with(any_shm_daemon):
    """The message suggests the blocking client or `async with`."""
    with pytest.raises(TypeError, match=r"votequorum_ipc\.blocking"), Votequorum.initialize():
        pass
    async with Votequorum.initialize() as vq:
        with pytest.raises(TypeError, match="async with"), vq:
            pass


def test_types_with_nodeid_have_node_id_alias():
    classes = [cls for _, cls in inspect.getmembers(types, inspect.isclass) if hasattr(cls, "nodeid")]
    assert types.RingId in classes
    assert [cls for cls in classes if not hasattr(cls, "node_id")] == []
    assert types.RingId(7, 4).node_id == 7


# --- the cache of getinfo requests ---


@pytest.mark.parametrize("nodeid", [1.0, [1], "1", None, -1, 1 << 32])
@all_backends()
async def test_getinfo_rejects_invalid_node_id(any_shm_daemon, nodeid):
    """The requests for valid ids are cached, and 1.0 equals both 1 and True."""
    async with Votequorum.initialize() as vq:
        assert await vq.getinfo(1) == await vq.getinfo(True)
        with pytest.raises(InvalidParam, match="nodeid"):
            await vq.getinfo(nodeid)
        with pytest.raises(InvalidParam, match="nodeid"):
            await vq.getinfo_all([1, nodeid])
