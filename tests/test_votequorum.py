"""Tests for `Votequorum`, against corosync and against the simulator."""

import asyncio
import contextlib
import inspect
import select

import pytest

import votequorum_ipc
from harness.backends import TASKS, all_backends, settled, task_group
from harness.waiting import DEADLINE, eventually
from tests.ipc.server_thread import response, threaded_server
from tests.support import assert_no_leaks, error_code_of
from votequorum_ipc import (
    BadHandle,
    CsErrorCode,
    DispatchFlags,
    InvalidParam,
    MessageError,
    NodelistNotification,
    QuorumNotification,
    RingId,
    Timeout,
    TryAgain,
    Votequorum,
    blocking,
    types,
)
from votequorum_ipc._runtime.backend import move_on_after
from votequorum_ipc.testing import simulated_cluster_in_thread


def is_readable(handle):
    return bool(select.select([handle], [], [], 0)[0])


def track(vq):
    """Start tracking, and wait until the first two events have arrived."""
    vq.trackstart()
    eventually(lambda: vq._handle.connection.queued_events() == 2)


# --- closing ---


@all_backends()
async def test_aclose_is_idempotent(any_daemon):
    with assert_no_leaks():
        async with contextlib.aclosing(await Votequorum.initialize()) as vq:
            await vq.aclose()
    for call in (vq.getinfo, vq.next_event, vq.dispatch, vq.finalize):
        with pytest.raises(BadHandle):
            await call()


def test_blocking_close_is_idempotent(any_daemon):
    with assert_no_leaks(), contextlib.closing(blocking.Votequorum.initialize()) as vq:
        vq.close()
    for call in (vq.getinfo, vq.next_event, vq.dispatch, vq.fileno, vq.finalize):
        with pytest.raises(BadHandle):
            call()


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


@pytest.mark.parametrize("method", ["finalize", "close"])
def test_close_succeeds_with_zero_timeout(any_shm_daemon, method):
    """Closing waits for nothing, so it doesn't time out."""
    vq = blocking.Votequorum.initialize()
    getattr(vq, method)(timeout=0)
    assert "closed" in repr(vq)
    vq.close(timeout=0)


def test_finalize_does_not_wait_for_hung_daemon(any_daemon):
    """A hung daemon and a pending registration don't delay `finalize`."""
    vq = blocking.Votequorum.initialize()
    with any_daemon.frozen():
        with pytest.raises(Timeout):
            vq.qdevice_register("device", timeout=0.02)
        vq.finalize(timeout=DEADLINE)
    eventually(lambda: blocking.Votequorum.initialize().close() or not any_daemon.connections())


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
            with pytest.raises(InvalidParam, match=r"1 to 254 bytes|NUL character"):
                await call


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


async def test_unrecognized_event_id_raises_message_error():
    with threaded_server("shm") as server:
        async with Votequorum.initialize(address=server.address) as vq:
            server.do(lambda: server.service.clients[0].notify(response(1000)))
            with pytest.raises(MessageError, match="1000 is not an event of this service"):
                await vq.next_event()


def test_fd_is_readable_while_an_event_is_pending(any_daemon, blocking_clock):
    """The event that `dispatch` had no time for keeps the file descriptor readable."""

    def outlast_timeout(_):
        blocking_clock.jump(2 * DEADLINE)

    with blocking.Votequorum.initialize(nodelist_notify=outlast_timeout) as vq:
        track(vq)
        with pytest.raises(Timeout, match="dispatch"):
            vq.dispatch(DispatchFlags.ALL, timeout=DEADLINE)
        assert is_readable(vq)
        assert isinstance(vq.next_event_nowait(), QuorumNotification)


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


def test_stopiteration_from_callback_is_propagated(any_shm_daemon):
    with blocking.Votequorum.initialize(quorum_notify=lambda _: next(iter(()))) as vq:
        track(vq)
        with pytest.raises(StopIteration):
            vq.dispatch(DispatchFlags.ALL)


def test_callback_may_return_an_asyncio_task(any_shm_daemon):
    """A program that dispatches from its event loop may hand each event to a task."""

    async def main():
        events = asyncio.Queue()
        with blocking.Votequorum.initialize(
            quorum_notify=lambda event: asyncio.create_task(events.put(event))
        ) as vq:
            track(vq)
            vq.dispatch(DispatchFlags.ALL)
        return await events.get()

    assert isinstance(asyncio.run(main()), QuorumNotification)


def test_blocking_client_runs_async_callback(any_shm_daemon):
    async def callback(event):
        events.append(event)

    events = []
    with blocking.Votequorum.initialize(quorum_notify=callback) as vq:
        track(vq)
        vq.dispatch(DispatchFlags.ALL)
    assert len(events) == 1


# --- messages and conventions ---


def test_timeout_error_describes_the_failed_call():
    with simulated_cluster_in_thread(nodes=1) as cluster:
        address = cluster.address(1)
        with blocking.Votequorum.initialize(address=address) as vq:
            cluster.pause(1)
            usable = "; the handle is still usable"
            for call, message in [
                (vq.getinfo, f"corosync did not respond to getinfo within 0.01 s{usable}"),
                (vq.next_event, f"next_event received nothing from corosync within 0.01 s{usable}"),
                (
                    lambda timeout: blocking.cluster_status(address, timeout=timeout),
                    "corosync did not respond within 0.01 s; it is hung, stopped, or still deciding quorum",
                ),
                (
                    lambda timeout: blocking.Quorum.initialize(address=address, timeout=timeout),
                    "corosync did not respond to initialize within 0.01 s",
                ),
            ]:
                with pytest.raises(Timeout) as raised:
                    call(timeout=0.01)
                assert str(raised.value) == message
        with pytest.raises((Timeout, BadHandle)) as raised:
            vq.getinfo(timeout=0)
        assert "usable" not in str(raised.value)


async def test_async_client_requires_async_with(any_shm_daemon):
    """The message suggests the blocking client or `async with`."""
    with pytest.raises(TypeError, match=r"votequorum_ipc\.blocking"), Votequorum.initialize():
        pass
    async with Votequorum.initialize() as vq:
        with pytest.raises(TypeError, match="async with"), vq:
            pass


def test_blocking_retry_repeats_call_on_try_again(any_shm_daemon):
    refusals = [TryAgain("busy")] * 2

    def getinfo(nodeid):
        if refusals:
            raise refusals.pop()
        return vq.getinfo(nodeid)

    with blocking.Votequorum.initialize() as vq:
        with pytest.raises(TryAgain, match="busy"):
            blocking.retry(getinfo, 1, timeout=0)
        assert blocking.retry(getinfo, 1).node_id == 1
        refusals.append(TryAgain("busy again"))
        assert blocking.retry(getinfo, 1, timeout=None).node_id == 1
        assert not refusals


def test_types_with_nodeid_have_node_id_alias():
    classes = [cls for _, cls in inspect.getmembers(types, inspect.isclass) if hasattr(cls, "nodeid")]
    assert types.RingId in classes
    assert [cls for cls in classes if not hasattr(cls, "node_id")] == []
    assert types.RingId(7, 4).node_id == 7


# --- getinfo ---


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
