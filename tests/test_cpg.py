"""Tests for `Cpg`, against corosync and the simulator, and with members that use corosync's C library."""

from __future__ import annotations

import array
import contextlib
import itertools
import os
import random
from collections.abc import AsyncIterator

import pytest
import trio

from harness.backends import TASKS, all_backends, expire, fail_after, settled, task_group
from harness.config import Config, Device
from harness.daemon import Daemon
from harness.waiting import DEADLINE, eventually
from tests.conftest import AnyDaemon
from tests.cpg_members import ECHO, ME, WHOLE, member, running
from tests.daemon.events import delivered
from tests.daemon.routes import record_requests
from votequorum_ipc import (
    Cmap,
    Cpg,
    CpgAddress,
    CpgConfchg,
    CpgMessage,
    CpgReason,
    CpgTotemConfchg,
    DispatchFlags,
    Exist,
    Interrupt,
    InvalidParam,
    Library,
    MessageError,
    NodelistNotification,
    NotExist,
    RingId,
    Security,
    Timeout,
    TooBig,
    Votequorum,
)
from votequorum_ipc._runtime.backend import move_on_after, sleep
from votequorum_ipc.cpg import MAX_MESSAGE_SIZE
from votequorum_ipc.daemon.services.cpg import CpgService
from votequorum_ipc.ipc import MAX_UNREAD_EVENT_BYTES, Connection, connect
from votequorum_ipc.wire import cpg as wire
from votequorum_ipc.wire import message_id

ON_NODE_2 = CpgAddress(2, os.getpid())
ON_NODE_3 = CpgAddress(3, os.getpid())


@contextlib.asynccontextmanager
async def member_on(cluster, node, group="group", **options):
    """Yield a handle on a simulated node that has joined the group."""
    with fail_after(DEADLINE):
        async with Cpg.initialize(address=cluster.address(node), **options) as cpg:
            await cpg.join(group)
            yield cpg


# --- connecting and closing ---


async def test_server_uids_rejects_other_user(cluster):
    with pytest.raises(Security, match="not in server_uids"):
        await Cpg.initialize(address=cluster.address(2), server_uids=[os.geteuid() + 1])


async def test_deliver_callback(cluster):
    events = []
    async with member_on(cluster, 2, deliver=events.append) as cpg:
        async with member_on(cluster, 3) as sender:
            await sender.mcast(b"hello")
        await cpg.dispatch(DispatchFlags.ALL)
    assert events == [CpgMessage(group="group", sender=ON_NODE_3, message=b"hello")]


async def test_confchg_callback(cluster):
    events = []
    async with member_on(cluster, 2, confchg=events.append) as cpg, member_on(cluster, 3):
        cluster.kill(3)
        await cpg.dispatch(DispatchFlags.ALL)
    assert events == [
        CpgConfchg("group", (ON_NODE_2,), joined={ON_NODE_2: CpgReason.JOIN}, left={}),
        CpgConfchg("group", (ON_NODE_2, ON_NODE_3), joined={ON_NODE_3: CpgReason.JOIN}, left={}),
        CpgConfchg("group", (ON_NODE_2,), joined={}, left={ON_NODE_3: CpgReason.NODEDOWN}),
    ]


async def test_totem_confchg_callback(cluster):
    events = []
    async with member_on(cluster, 3, totem_confchg=events.append) as cpg:
        cluster.kill(1)
        await cpg.dispatch(DispatchFlags.ALL)
    assert events == [CpgTotemConfchg(cluster.model.node(3).ring_id, (2, 3))]


async def test_initial_totem_conf_follows_join(cluster):
    async with member_on(cluster, 2, deliver_initial_totem_conf=True) as cpg:
        confchg, totem_confchg = delivered(cpg)
    assert confchg.members == (ON_NODE_2,)
    assert totem_confchg.members == (1, 2, 3)


async def test_finalize_delivers_and_leaves(cluster, monkeypatch):
    requests = record_requests(monkeypatch, CpgService, wire.FINALIZE)
    async with member_on(cluster, 2) as cpg, member_on(cluster, 3) as sender:
        delivered(cpg)
        await sender.mcast(b"last")
        await sender.finalize()
        assert len(requests) == 1
        assert (await cpg.next_event()).message == b"last"
        assert (await cpg.next_event()).left == {ON_NODE_3: CpgReason.PROCDOWN}


# --- groups ---


async def test_join(cluster):
    async with Cpg.initialize(address=cluster.address(2)) as cpg:
        assert cpg.member is None
        await cpg.join("example")
        assert cpg.member == ON_NODE_2
        assert delivered(cpg) == [CpgConfchg("example", (ON_NODE_2,), {ON_NODE_2: CpgReason.JOIN}, {})]


async def test_leave(cluster):
    async with member_on(cluster, 2) as cpg, member_on(cluster, 3) as other:
        delivered(cpg)
        await other.leave()
        assert delivered(cpg) == [CpgConfchg("group", (ON_NODE_2,), {}, {ON_NODE_3: CpgReason.LEAVE})]


async def test_calls_after_leave_are_rejected(cluster):
    async with member_on(cluster, 2) as cpg:
        await cpg.leave()
        with pytest.raises(NotExist, match="not in a group"):
            await cpg.mcast(b"late")
        with pytest.raises(NotExist, match="not in a group"):
            await cpg.leave()


async def test_membership_get(cluster):
    async with member_on(cluster, 1, "other") as cpg, member_on(cluster, 2), member_on(cluster, 3):
        assert await cpg.membership_get("group") == (ON_NODE_2, ON_NODE_3)
        assert await cpg.membership_get("missing") == ()


async def test_local_get(cluster):
    async with Cpg.initialize(address=cluster.address(3)) as cpg:
        assert await cpg.local_get() == 3


async def test_groups_lists_each_name_once(cluster):
    async with member_on(cluster, 1, "other") as cpg, member_on(cluster, 2), member_on(cluster, 3):
        assert sorted(await cpg.groups()) == ["group", "other"]


async def test_members_of_all_groups(cluster):
    async with member_on(cluster, 1, "other") as cpg, member_on(cluster, 2), member_on(cluster, 3):
        assert await cpg.members() == {"other": (cpg.member,), "group": (ON_NODE_2, ON_NODE_3)}


async def test_groups_deletes_its_iterator(cluster, monkeypatch):
    requests = record_requests(monkeypatch, CpgService, wire.ITERATION_NEXT, wire.ITERATION_FINALIZE)
    async with Cpg.initialize(address=cluster.address(2)) as cpg:
        assert await cpg.groups() == []
        assert await cpg.groups() == []
    first_step, first_deletion, second_step, second_deletion = (
        request.iteration_handle for request in requests
    )
    assert (first_deletion, second_deletion) == (first_step, second_step)


# --- sending ---


@pytest.mark.parametrize("size", [0, 5, WHOLE, WHOLE + 1, 2 * WHOLE + 1])
async def test_mcast_reaches_every_member(cluster, size):
    """A message of more than `WHOLE` bytes is sent in fragments."""
    message = random.Random(size).randbytes(size)
    async with member_on(cluster, 2) as receiver, member_on(cluster, 3) as sender:
        delivered(receiver)
        delivered(sender)
        await sender.mcast(message)
        assert await receiver.next_event() == CpgMessage("group", ON_NODE_3, message)
        assert await sender.next_event() == CpgMessage("group", ON_NODE_3, message)


async def test_mcast_requests_agreed_order(cluster, monkeypatch):
    messages = record_requests(monkeypatch, CpgService, wire.MCAST)
    fragments = record_requests(monkeypatch, CpgService, wire.PARTIAL_MCAST)
    async with member_on(cluster, 2) as cpg:
        await cpg.mcast(b"whole")
        await cpg.mcast(bytes(WHOLE + 1))
    assert (messages[0].guarantee, fragments[0].guarantee) == (wire.AGREED, wire.AGREED)


# --- corner cases, and corosync's own clients ---


OTHER = CpgAddress(1, 4242)
"""A made-up process. This works because corosync trusts the pid in the request."""


@contextlib.asynccontextmanager
async def other_member(group: str = "group") -> AsyncIterator[Connection]:
    """A connection that has joined as `OTHER`, for messages that no client sends."""
    async with await connect("cpg", max_msg_size=wire.MAX_MSG_SIZE) as connection:
        join = wire.JOIN.encode(group_name=group, pid=OTHER.pid, flags=0)
        wire.JOIN_RESPONSE.decode(await connection.request(join))
        yield connection


async def send_fragment(connection: Connection, type_: int, message: bytes, msglen: int) -> None:
    """Send one fragment."""
    request = wire.PARTIAL_MCAST.encode(guarantee=wire.AGREED, msglen=msglen, type=type_, message=message)
    wire.PARTIAL_MCAST_RESPONSE.decode(await connection.request(request))


@all_backends()
async def test_client_can_join_send_and_leave(daemon: Daemon) -> None:
    """The client receives an event for its own join, for each message, and for its leave."""
    with fail_after(DEADLINE):
        async with Cpg.initialize(deliver_initial_totem_conf=True) as cpg:
            assert await cpg.local_get() == 1
            await cpg.join("group")
            assert await cpg.next_event() == CpgConfchg("group", (ME,), {ME: CpgReason.JOIN}, {})
            status = daemon.status()
            assert status is not None
            assert await cpg.next_event() == CpgTotemConfchg(RingId(*status.ring_id), (1,))
            await cpg.mcast(b"\0 any bytes \xff")
            await cpg.mcast(b"")
            assert await cpg.next_event() == CpgMessage("group", ME, b"\0 any bytes \xff")
            assert await cpg.next_event() == CpgMessage("group", ME, b"")
            await cpg.leave()
            assert await cpg.next_event() == CpgConfchg("group", (), {}, {ME: CpgReason.LEAVE})


@all_backends()
async def test_groups_match_cpgtool(daemon: Daemon) -> None:
    names = ["ends with NUL\0", "\udcff not UTF-8", "x" * 128]
    async with contextlib.AsyncExitStack() as stack:
        for name in names:
            await stack.enter_async_context(member(name))
        async with other_member(names[0]), Cpg.initialize() as cpg:
            while len(await cpg.membership_get(names[0])) < 2:
                pass
            assert await cpg.membership_get(names[0]) == tuple(sorted([ME, OTHER]))
            assert await cpg.membership_get("ends with NUL") == ()
            assert sorted(await cpg.groups()) == sorted(names)
            assert await cpg.members() == {
                names[0]: tuple(sorted([ME, OTHER])), names[1]: (ME,), names[2]: (ME,)
            }  # fmt: skip
            printed = daemon.run(["corosync-cpgtool", "-n"], check=True).stdout.splitlines()
            assert printed == [
                name.encode(errors="surrogateescape")
                .decode("latin-1")
                .translate({0: r"\x00", 0xFF: r"\xFFFFFFFF"})
                for name in await cpg.groups()
            ]


@all_backends()
async def test_many_cpg_groups_can_be_listed(any_shm_daemon: AnyDaemon) -> None:
    """Each group is listed exactly once."""
    names = {f"group {number}" for number in range(40)}
    async with contextlib.AsyncExitStack() as stack:
        for name in names:
            connection = await stack.enter_async_context(await connect("cpg"))
            await connection.request(wire.JOIN.encode(group_name=name, pid=OTHER.pid, flags=0))
        async with Cpg.initialize() as cpg:
            while len(await cpg.groups()) < len(names):
                pass
            assert sorted(await cpg.groups()) == sorted(names)


@all_backends()
async def test_misuse_raises_specific_errors(any_daemon: AnyDaemon) -> None:
    async with Cpg.initialize() as cpg:
        for call in (cpg.mcast(b"x"), cpg.leave()):
            with pytest.raises(NotExist):
                await call
        for name in ("", "x" * 129):
            with pytest.raises(InvalidParam):
                await cpg.join(name)
        async with member():
            with pytest.raises(Exist, match="only one handle per group"):
                await cpg.join("group")
        async with member("another") as joined:
            with pytest.raises(TooBig):
                await joined.mcast(bytes(MAX_MESSAGE_SIZE + 1))
            await joined.leave()
            with pytest.raises(Exist, match="once"):
                await joined.join("another")


@pytest.mark.extended
@all_backends()
async def test_mcast_round_trip_with_libcpg(daemon: Daemon) -> None:
    async with member() as cpg:
        with running(daemon, ECHO):
            joined = await cpg.next_event()
            assert isinstance(joined, CpgConfchg)
            (c,) = joined.joined
            for size in (2, WHOLE, WHOLE + 1, 2 * WHOLE):
                message = b"!" + random.Random(size).randbytes(size - 2) + b"?"
                await cpg.mcast(message)
                assert await cpg.next_event() == CpgMessage("group", ME, message)
                assert await cpg.next_event() == CpgMessage("group", c, message[::-1])
        assert await cpg.next_event() == CpgConfchg("group", (ME,), {}, {c: CpgReason.PROCDOWN})


@all_backends()
async def test_fragments_are_dropped_if_sender_leaves(any_daemon: AnyDaemon) -> None:
    async with member() as cpg:
        async with other_member() as other:
            assert isinstance(await cpg.next_event(), CpgConfchg)
            await send_fragment(other, wire.PARTIAL_FIRST, b"first", 10)
        assert await cpg.next_event() == CpgConfchg("group", (ME,), {}, {OTHER: CpgReason.PROCDOWN})
        async with other_member() as other:
            assert isinstance(await cpg.next_event(), CpgConfchg)
            await send_fragment(other, wire.PARTIAL_LAST, b"last!", 10)
            for type_, part in ((wire.PARTIAL_FIRST, b"wh"), (wire.PARTIAL_LAST, b"ole")):
                await send_fragment(other, type_, part, 5)
            assert await cpg.next_event() == CpgMessage("group", OTHER, b"whole")


@pytest.mark.extended
@all_backends(without={"blocking": TASKS})
async def test_large_message_survives_membership_changes(any_daemon: AnyDaemon) -> None:
    """A membership change interrupts a fragmented message, which must then be sent again."""
    message = random.Random(0).randbytes(5 * WHOLE)
    joins = 0
    async with member() as cpg, task_group() as group:
        for _ in range(3):
            group.start(cpg.mcast, message)
        messages = []
        # Each join interrupts the message that is being sent, so unlimited joins could starve the sender.
        while len(messages) < 3 and joins < 8:
            async with other_member():
                event = await cpg.next_event()
                joins += 1
            while not isinstance(event, CpgConfchg) or OTHER not in event.left:
                if isinstance(event, CpgMessage):
                    messages.append(event.message == message)
                event = await cpg.next_event()
        while len(messages) < 3:
            event = await cpg.next_event()
            assert isinstance(event, CpgMessage)
            messages.append(event.message == message)
    assert messages == [True] * 3


async def test_large_mcast_is_resent_if_member_joins(any_daemon, monkeypatch):
    """The member joins after the first fragment has been sent."""
    message = random.Random(0).randbytes(WHOLE + 1000)
    refused = []
    async with contextlib.AsyncExitStack() as stack:
        cpg = await stack.enter_async_context(member())
        call, others = cpg._call, []

        async def join_after_first_fragment(*args):
            try:
                result = await call(*args)
            except Interrupt as error:
                refused.append(error)
                raise
            if not others:
                others.append(await stack.enter_async_context(other_member()))
                await others[0].next_event()  # The join has taken effect.
            return result

        with monkeypatch.context() as patch:
            patch.setattr(cpg, "_call", join_after_first_fragment)
            await cpg.mcast(message)
        assert len(refused) == 1
        assert OTHER in (await cpg.next_event()).joined
        assert (await cpg.next_event()).message == message


@all_backends()
async def test_mcast_waits_for_frozen_daemon(daemon: Daemon) -> None:
    sent = 1
    async with member() as cpg:
        with daemon.frozen():
            await cpg.mcast(bytes(4) * 8192)
            with move_on_after(0.2):
                while True:
                    await cpg.mcast(sent.to_bytes(4) * 8192)
                    sent += 1
        for number in range(sent):
            event = await cpg.next_event()
            assert isinstance(event, CpgMessage)
            assert event.message == number.to_bytes(4) * 8192


@all_backends()
async def test_slow_reader_loses_no_messages(any_daemon: AnyDaemon) -> None:
    message = bytes(WHOLE)
    count = MAX_UNREAD_EVENT_BYTES // WHOLE * 2
    async with member() as cpg:
        for _ in range(count):
            await cpg.mcast(message)
        eventually(lambda: cpg.connection.queued_events() > MAX_UNREAD_EVENT_BYTES // WHOLE)
        assert cpg.connection.queued_events() < count
        for _ in range(count):
            assert await cpg.next_event() == CpgMessage("group", ME, message)


SENDER = """
from votequorum_ipc.blocking import Cpg
with Cpg.initialize() as cpg:
    cpg.join("group")
    cpg.next_event()
    input()
    cpg.mcast(b"last")
    print("sent", flush=True)
"""


@pytest.mark.extended
@all_backends()
async def test_mcast_before_close_is_delivered(
    daemon: Daemon,
) -> None:
    """The message arrives even if the daemon is stalled when the sender starts to close."""
    async with member() as cpg:
        with running(daemon, SENDER) as process:
            assert isinstance(await cpg.next_event(), CpgConfchg)
            assert process.stdin
            assert process.stdout
            with daemon.frozen():
                process.stdin.write(b"\n")
                process.stdin.flush()
                assert process.stdout.readline() == b"sent\n"
            event = await cpg.next_event()
            assert isinstance(event, CpgMessage)
            assert event.message == b"last"


@pytest.mark.parametrize("items", [4, WHOLE // 4 + 1])
async def test_typed_array_is_sent_as_raw_bytes(any_shm_daemon, items):
    words = array.array("I", range(items))
    async with member() as cpg:
        await cpg.mcast(words)
        assert await cpg.next_event() == CpgMessage("group", ME, words.tobytes())
        with pytest.raises(TooBig, match=f"got {MAX_MESSAGE_SIZE + 4}"):
            await cpg.mcast(memoryview(bytes(MAX_MESSAGE_SIZE + 4)).cast("I"))
        with pytest.raises(InvalidParam, match="bytes-like object, got str"):
            await cpg.mcast("text")


# --- a message is delivered, or its sender gets an error ---


async def test_mcast_waits_for_cluster_sync(start_daemon):
    with start_daemon(Config(device=Device())).namespace():
        async with member() as cpg, Votequorum.initialize() as vq, Cmap.initialize() as cmap:
            await vq.qdevice_register("disk")
            await vq.trackstart()
            await vq.qdevice_poll("disk", True, (await vq.next_event()).ring_id)
            await cmap.set("runtime.force_gather", "yes")
            async for nodelist in vq:
                if isinstance(nodelist, NodelistNotification):
                    break  # Synchronization now waits for the device.
            with move_on_after(0.1) as scope:
                await cpg.mcast(b"too early")
            assert scope.cancelled_caught
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cpg.mcast, b"in time")
                await vq.qdevice_poll("disk", True, nodelist.ring_id)
            async for event in cpg:
                if isinstance(event, CpgMessage):
                    break
            assert event.message == b"in time"


@all_backends()
async def test_close_reports_unconfirmed_messages(socket_daemon, monkeypatch):
    """Leaving the block raises `Timeout` if the daemon has not read the last messages."""
    monkeypatch.setattr("votequorum_ipc.cpg._CLOSE_TIMEOUT", 0.01)
    monkeypatch.setattr("votequorum_ipc.cpg._MARKER_DELAY", 0)  # It expires before any event has been read.
    with contextlib.ExitStack() as stack, pytest.raises(Timeout, match="2 messages may still be"):  # noqa: PT012
        async with Cpg.initialize() as cpg:
            await cpg.join("group")
            await cpg.mcast(b"delivered, but not read")
            eventually(lambda: cpg.connection.queued_events() == 2)
            stack.enter_context(socket_daemon.frozen())
            await cpg.mcast(b"one")
            await cpg.mcast(b"two")


async def test_message_loss_is_reported_once_after_crash(start_daemon):
    node = start_daemon(Config())
    with node.namespace():
        unaware, aware, failing = [await Cpg.initialize() for _ in range(3)]
    for number, cpg in enumerate((unaware, aware, failing)):
        await cpg.join(f"group{number}")
    with node.frozen():
        for cpg in (unaware, aware, failing):
            await cpg.mcast(b"lost")
        node.kill()

    with pytest.raises(Library, match="the last message may have been lost"):
        await unaware.finalize()

    with pytest.raises(Library):
        await aware.local_get()
    await aware.finalize()

    with pytest.raises(ZeroDivisionError):
        async with failing:
            raise ZeroDivisionError


async def test_mcast_rejected_during_leave(any_shm_daemon):
    async with member() as cpg, trio.open_nursery() as nursery:
        with any_shm_daemon.frozen():
            nursery.start_soon(cpg.leave)
            await settled()
            with pytest.raises(NotExist):
                await cpg.mcast(b"corosync would drop this")


# --- joining ---


async def test_second_concurrent_join_fails(shm_daemon):
    async with Cpg.initialize() as cpg:
        async with trio.open_nursery() as nursery:
            with shm_daemon.frozen():
                nursery.start_soon(cpg.join, "first")
                await settled()
                with fail_after(DEADLINE), pytest.raises(Exist):
                    await cpg.join("second")
        assert (await cpg.next_event()).group == "first"
        await cpg.leave()


@all_backends()
async def test_processes_with_same_pid_can_both_join(any_daemon: AnyDaemon):
    """Processes in two containers can have the same pid, but must be distinct members."""
    async with await connect("cpg") as elsewhere, Cpg.initialize() as cpg:
        join = wire.JOIN.encode(group_name="group", pid=ME.pid, flags=0)
        wire.JOIN_RESPONSE.decode(await elsewhere.request(join))
        await cpg.join("group")
        while cpg.member not in (await cpg.next_event()).joined:
            pass
        assert cpg.member != ME
        await cpg.leave()


@contextlib.contextmanager
def cancelled_before_response(cpg):
    """Let a join or leave be cancelled after the daemon has executed it, but before we see the response."""
    call = cpg._call

    async def without_answer(codec, *arguments, **options):
        answer = await call(codec, *arguments, **options)
        if codec.request.name in ("join", "leave"):
            expire(scope)
            await sleep(DEADLINE)
        return answer

    with pytest.MonkeyPatch.context() as patch, move_on_after(DEADLINE) as scope:
        patch.setattr(cpg, "_call", without_answer)
        yield
    assert scope.cancelled_caught


@all_backends()
async def test_cancelled_join_and_leave_are_retryable(any_daemon: AnyDaemon):
    async with Cpg.initialize() as cpg:
        with cancelled_before_response(cpg):
            await cpg.join("group")
        await cpg.join("group")
        await cpg.mcast(b"joined")
        with cancelled_before_response(cpg):
            await cpg.leave()
        await cpg.leave()
        with pytest.raises(NotExist):
            await cpg.leave()


@contextlib.contextmanager
def cancelled_join(cpg, number):
    """Cancel `join` as soon as it has sent its nth join request."""
    start, numbers = cpg.connection._waiting.start, itertools.count(1)

    def start_then_cancel(call):
        start(call)
        if message_id(call.message) == wire.JOIN.id and next(numbers) == number:
            raise TimeoutError

    with pytest.MonkeyPatch.context() as patch, contextlib.suppress(TimeoutError):
        patch.setattr(cpg.connection._waiting, "start", start_then_cancel)
        yield


@pytest.mark.parametrize("cancelled", [[1], [2], [1, 1], [1, 2], [2, 1], [2, 2]], ids=str)
@pytest.mark.parametrize("is_pid_taken", [False, True])
async def test_repeated_join_adds_one_member(any_shm_daemon: AnyDaemon, is_pid_taken, cancelled):
    """corosync's response to a repeated join is the same as for a pid that another container uses."""
    group = os.urandom(4).hex()
    with fail_after(DEADLINE):
        async with await connect("cpg") as elsewhere, Cpg.initialize() as cpg:
            if is_pid_taken:
                await elsewhere.request(wire.JOIN.encode(group_name=group, pid=ME.pid, flags=0))
            for number in [*cancelled, None]:
                if cpg.member is None:
                    with cancelled_join(cpg, number):
                        await cpg.join(group)
            assert (cpg.member != ME) == is_pid_taken
            await cpg.mcast(b"joined")
            async for event in cpg:
                if isinstance(event, CpgMessage):
                    break
            assert event.sender == cpg.member
            assert set(await cpg.membership_get(group)) == {ME, cpg.member}


async def test_client_can_join_after_a_failed_leave(any_shm_daemon: AnyDaemon):
    """The first join is cancelled before its request is sent, so there is no group to leave."""
    async with Cpg.initialize() as cpg:
        with pytest.MonkeyPatch.context() as patch, trio.CancelScope() as scope:

            async def cancel(group):
                scope.cancel()
                await trio.lowlevel.checkpoint()

            patch.setattr(cpg, "_send_join", cancel)
            await cpg.join("group")
        with pytest.raises(NotExist):
            await cpg.leave()
        await cpg.join("group")
        await cpg.mcast(b"joined")
        assert isinstance(await cpg.next_event(), CpgConfchg)
        assert await cpg.next_event() == CpgMessage("group", ME, b"joined")


@all_backends()
async def test_joining_after_leaving_raises(any_daemon: AnyDaemon):
    async with member() as cpg:
        await cpg.leave()
        with pytest.raises(Exist):
            await cpg.join("another")


@all_backends()
async def test_close_does_not_wait_for_hung_daemon(any_daemon: AnyDaemon, monkeypatch):
    monkeypatch.setattr("votequorum_ipc.cpg._CLOSE_TIMEOUT", 0.01)
    with fail_after(DEADLINE), contextlib.ExitStack() as stack:
        async with Cpg.initialize():
            stack.enter_context(any_daemon.frozen())


@all_backends()
async def test_fragment_memory_is_bounded(any_daemon: AnyDaemon, monkeypatch):
    monkeypatch.setattr("votequorum_ipc.cpg.MAX_UNFINISHED_SIZE", 10_000)
    fields = {"group_name": "group", "nodeid": 1, "msglen": 2000, "type": wire.PARTIAL_FIRST}
    async with Cpg.initialize() as cpg:
        for pid in range(5):
            cpg._decode_event(wire.PARTIAL_DELIVER_CALLBACK.encode(pid=pid, message=bytes(900), **fields))
        with pytest.raises(MessageError, match="partially received messages exceed"):
            cpg._decode_event(wire.PARTIAL_DELIVER_CALLBACK.encode(pid=5, message=bytes(900), **fields))


def fragment(kind: int, data: bytes, total: int) -> bytes:
    """The event for one fragment of a message from `OTHER` that has `total` bytes."""
    return wire.PARTIAL_DELIVER_CALLBACK.encode(
        group_name="group", nodeid=OTHER.nodeid, pid=OTHER.pid, msglen=total, type=kind, message=data
    )


async def test_message_without_first_fragment_is_skipped(any_shm_daemon: AnyDaemon):
    """A process that joins while a fragmented message is being sent receives only the end of it."""
    async with Cpg.initialize() as cpg:
        assert cpg._decode_event(fragment(wire.PARTIAL_LAST, b"cd", total=4)) is None
        assert cpg._decode_event(fragment(wire.PARTIAL_FIRST, b"ef", total=4)) is None
        whole = cpg._decode_event(fragment(wire.PARTIAL_LAST, b"gh", total=4))
        assert whole == CpgMessage("group", OTHER, b"efgh")


@pytest.mark.parametrize("last", [b"c", b"cde"], ids=["too short", "too long"])
async def test_fragments_with_wrong_total_size_raise(any_shm_daemon: AnyDaemon, last):
    async with Cpg.initialize() as cpg:
        cpg._decode_event(fragment(wire.PARTIAL_FIRST, b"ab", total=4))
        with pytest.raises(MessageError, match=f"expected 4 bytes .*, got {2 + len(last)}"):
            cpg._decode_event(fragment(wire.PARTIAL_LAST, last, total=4))
        # The bad message is dropped, so a further fragment cannot complete it.
        assert cpg._decode_event(fragment(wire.PARTIAL_LAST, b"d", total=4)) is None
