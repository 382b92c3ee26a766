"""A cancellation never replaces an error while the library cleans up, and is not lost either."""

# The error comes from the end of an `async with` block, so `pytest.raises` must enclose the whole block.
# ruff: noqa: PT012

from __future__ import annotations

import asyncio
import contextlib
from functools import partial

import pytest
import trio

from harness.backends import all_backends, expire, in_each_loop
from harness.waiting import DEADLINE
from votequorum_ipc import (
    Cfg,
    Cmap,
    Cpg,
    InfoFlags,
    Quorum,
    Votequorum,
    blocking,
    run_while_quorate,
    watch_quorum,
)
from votequorum_ipc._runtime.backend import checkpoint, move_on_after, shielded, sleep
from votequorum_ipc.ipc import connect
from votequorum_ipc.qdevice import QuorumDevice, run_qdevice
from votequorum_ipc.testing import simulated_cluster, simulated_cluster_in_thread

pytestmark = pytest.mark.sweep

OPENERS = {
    "votequorum": Votequorum.initialize,
    "quorum": Quorum.initialize,
    "cmap": Cmap.initialize,
    "cfg": Cfg.initialize,
    "cpg": Cpg.initialize,
    "connection": partial(connect, "votequorum"),
}

BLOCKING_CLIENTS = [blocking.Votequorum, blocking.Quorum, blocking.Cmap, blocking.Cfg, blocking.Cpg]

each_client = pytest.mark.parametrize("open_client", OPENERS.values(), ids=OPENERS)


class CleanupError(Exception):
    """The program's own error."""


@contextlib.contextmanager
def cancellable():
    """Yield a function that cancels the block. Under asyncio, the cancellation arrives at the next wait."""
    with move_on_after(DEADLINE) as scope:
        yield partial(expire, scope)


def fail_cancelled(cancel):
    cancel()
    raise CleanupError


async def fail_when_cancelled(cancel):
    try:
        cancel()
        await sleep(DEADLINE)
    finally:
        raise CleanupError


def is_closed(client):
    return "<closed connection" in repr(client)


async def has_device(cluster):
    async with Votequorum.initialize(address=cluster.address()) as votequorum:
        return InfoFlags.QDEVICE_REGISTERED in (await votequorum.getinfo()).flags


# --- clients ---


@in_each_loop
@each_client
async def test_block_keeps_error(open_client, any_shm_daemon):
    with pytest.raises(CleanupError), cancellable() as cancel:
        async with open_client() as client:
            fail_cancelled(cancel)
    assert is_closed(client)


@pytest.mark.parametrize("client_class", BLOCKING_CLIENTS)
def test_blocking_close_keeps_error(client_class, module_pair):
    client = client_class.initialize(address=module_pair.address())
    with pytest.raises(KeyboardInterrupt), client:
        raise KeyboardInterrupt
    assert is_closed(client)


@in_each_loop
async def test_exit_stack_keeps_error(module_pair):
    """The first `Cpg` is cancelled while it waits for corosync, and the other clients are closed after it."""
    with pytest.raises(CleanupError), cancellable() as cancel:
        async with contextlib.AsyncExitStack() as stack:
            openers = [*OPENERS.values(), Cpg.initialize]
            clients = [
                await stack.enter_async_context(each(address=module_pair.address())) for each in openers
            ]
            fail_cancelled(cancel)
    assert all(is_closed(client) for client in clients)


@in_each_loop
@each_client
async def test_lost_connection_keeps_error(open_client):
    """Closing a lost connection waits briefly for the daemon to exit."""
    with simulated_cluster_in_thread(1) as cluster, pytest.raises(CleanupError), cancellable() as cancel:
        async with open_client(address=cluster.address()) as client:
            cluster.kill(1)
            fail_cancelled(cancel)
    assert is_closed(client)


@in_each_loop
@each_client
async def test_aclose_keeps_error(open_client, module_pair):
    client = await open_client(address=module_pair.address())
    for _ in range(2):
        with pytest.raises(CleanupError), cancellable() as cancel:
            async with contextlib.aclosing(client):
                fail_cancelled(cancel)
        assert is_closed(client)


@all_backends()
@each_client
async def test_exit_delivers_cancellation(open_client, module_pair):
    with move_on_after(DEADLINE) as scope:
        async with open_client(address=module_pair.address()) as client:
            expire(scope)
    assert scope.cancelled_caught
    assert is_closed(client)


@in_each_loop
@each_client
async def test_cancellation_follows_handled_error(open_client, module_pair):
    with move_on_after(DEADLINE) as scope:
        with pytest.raises(CleanupError):
            async with open_client(address=module_pair.address()):
                fail_cancelled(scope.cancel)
        await checkpoint()
    assert scope.cancelled_caught


@in_each_loop
@pytest.mark.parametrize("error", [KeyboardInterrupt, SystemExit])
async def test_block_keeps_exit_request(error, module_pair):
    with pytest.raises(error), cancellable() as cancel:
        async with Cpg.initialize(address=module_pair.address()):
            cancel()
            raise error


@in_each_loop
async def test_cancelled_delivery_is_reported_in_handler(module_pair):
    """An exception that the program is handling must not make a message look delivered."""
    try:
        raise CleanupError
    except CleanupError:
        with move_on_after(DEADLINE) as scope:
            async with Cpg.initialize(address=module_pair.address()) as cpg:
                await cpg.join("group")
                await cpg.mcast(b"alarm")
                scope.cancel()
    assert scope.cancelled_caught


@in_each_loop
async def test_watcher_keeps_error(module_pair):
    with pytest.raises(CleanupError), cancellable() as cancel:
        async with watch_quorum(module_pair.address()) as watcher:
            await watcher.current()
            fail_cancelled(cancel)


async def test_simulator_keeps_error():
    with pytest.raises(CleanupError), trio.CancelScope() as scope:
        async with simulated_cluster(3) as cluster:
            await cluster.connect(1)
            await fail_when_cancelled(scope.cancel)


# --- quorum devices ---


@in_each_loop
async def test_device_keeps_error(module_pair):
    with pytest.raises(CleanupError), cancellable() as cancel:
        async with QuorumDevice("device", address=module_pair.address()):
            fail_cancelled(cancel)
    assert not await has_device(module_pair)


@in_each_loop
async def test_run_qdevice_keeps_error_of_report(module_pair):
    with pytest.raises(CleanupError), cancellable() as cancel:
        await run_qdevice(
            "device",
            lambda view: True,
            address=module_pair.address(),
            report=lambda ballot: fail_cancelled(cancel),
        )
    assert not await has_device(module_pair)


@in_each_loop
async def test_failing_vote_does_not_hide_cancellation(module_pair):
    """The device turns the callback's errors into votes, but it must still stop."""

    def report(ballot):
        pytest.fail("the device is still running")

    with move_on_after(DEADLINE) as scope:
        await run_qdevice(
            "device",
            lambda view: fail_when_cancelled(scope.cancel),
            address=module_pair.address(),
            report=report,
        )
    assert scope.cancelled_caught
    assert not await has_device(module_pair)


# --- run_while_quorate ---


@in_each_loop
async def test_run_while_quorate_keeps_error(module_pair):
    with pytest.raises(CleanupError), cancellable() as cancel:
        await run_while_quorate(fail_when_cancelled, cancel, address=module_pair.address())


@in_each_loop
async def test_anyio_scope_keeps_error_of_work(module_pair, anyio):
    with pytest.raises(CleanupError), anyio.CancelScope() as scope:
        await run_while_quorate(fail_when_cancelled, scope.cancel, address=module_pair.address())


# --- asyncio delivers each cancellation only once ---


async def fail_in_device(cluster, cancel):
    """The cancellation arrives while the device is being unregistered."""
    async with QuorumDevice("device", address=cluster.address()):
        fail_cancelled(cancel)


def expire_timeout(timeout):
    timeout.reschedule(asyncio.get_running_loop().time())


def test_task_cancel_is_delivered_once(module_pair):
    async def main():
        task = asyncio.current_task()
        with pytest.raises(CleanupError):
            await fail_in_device(module_pair, partial(task.cancel, "stop"))
        with pytest.raises(asyncio.CancelledError, match="stop"):
            await asyncio.sleep(DEADLINE)
        assert not await has_device(module_pair)
        assert task.cancelling() == 1

    asyncio.run(main())


def test_timeout_does_not_outlive_its_block(module_pair):
    async def main():
        with pytest.raises(CleanupError):
            async with asyncio.timeout(None) as timeout:
                await fail_in_device(module_pair, partial(expire_timeout, timeout))
        assert timeout.expired()
        assert not await has_device(module_pair)

    asyncio.run(main())


def test_task_cancel_outlives_timeout(module_pair):
    async def main():
        def cancel_twice():
            expire_timeout(timeout)
            asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)

        with pytest.raises(CleanupError):
            async with asyncio.timeout(None) as timeout:
                await fail_in_device(module_pair, cancel_twice)
        with pytest.raises(asyncio.CancelledError):
            await checkpoint()

    asyncio.run(main())


@pytest.mark.parametrize("is_task_cancelled", [True, False])
def test_cancel_outlives_several_waits(module_pair, is_task_cancelled):
    """Each watcher waits for its trackers to be deleted, and postpones the cancellation again."""

    async def main():
        with pytest.raises(CleanupError):
            async with asyncio.timeout(None) as timeout, contextlib.AsyncExitStack() as stack:
                for _ in range(3):
                    watcher = await stack.enter_async_context(watch_quorum(module_pair.address()))
                    await watcher.current()
                expire_timeout(timeout)
                if is_task_cancelled:
                    asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
                raise CleanupError
        with pytest.raises(asyncio.CancelledError) if is_task_cancelled else contextlib.nullcontext():
            await checkpoint()

    asyncio.run(main())


def test_task_group_gets_both_errors(module_pair):
    async def sibling(event):
        await event.wait()
        raise LookupError

    async def main():
        event = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            group.create_task(sibling(event))
            group.create_task(fail_in_device(module_pair, event.set))

    with pytest.raises(ExceptionGroup) as caught:
        asyncio.run(main())
    assert {type(error) for error in caught.value.exceptions} == {LookupError, CleanupError}


@in_each_loop
async def test_shielded_function_keeps_error():
    async def stop():
        scope.cancel()
        await checkpoint()
        await checkpoint()
        raise CleanupError

    with move_on_after(DEADLINE) as scope:
        with pytest.raises(CleanupError):
            await shielded(DEADLINE, stop)
        await checkpoint()
    assert scope.cancelled_caught


# --- anyio repeats a cancellation, even under asyncio ---


@in_each_loop
@each_client
async def test_anyio_scope_keeps_error(open_client, module_pair, anyio):
    with pytest.raises(CleanupError), anyio.CancelScope() as scope:
        async with open_client(address=module_pair.address()):
            await fail_when_cancelled(scope.cancel)
    await checkpoint()


@in_each_loop
async def test_anyio_shield_holds_after_error(module_pair, anyio):
    with pytest.raises(CleanupError), anyio.CancelScope() as scope:
        try:
            await fail_in_device(module_pair, scope.cancel)
        finally:
            with anyio.CancelScope(shield=True):
                assert not await has_device(module_pair)


@in_each_loop
async def test_anyio_scope_stops_failing_vote(module_pair, anyio):
    with anyio.CancelScope() as scope:
        await run_qdevice(
            "device", lambda view: fail_when_cancelled(scope.cancel), address=module_pair.address()
        )
    assert scope.cancelled_caught
