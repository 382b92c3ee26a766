"""Tests for each backend: deadlines, shielding, threads, and waiting on several connections."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import trio

from harness.backends import RUNNERS, TASKS, all_backends, settled, task_group
from harness.waiting import DEADLINE, eventually
from tests.ipc.server_thread import IMMEDIATE, ServerThread, number_in, request
from votequorum_ipc import BadHandle, Library, Votequorum
from votequorum_ipc._runtime import backend, blocking_backend
from votequorum_ipc._runtime.backend import current_time, move_on_after, shielded, sleep
from votequorum_ipc._runtime.tasks import run_with_background_task
from votequorum_ipc.ipc import Connection, connect, wait_for_any

pytestmark = pytest.mark.sweep

FOREVER = 10**6


@all_backends(uvloop=True)
async def test_nested_timeout_cancels_only_its_own_scope() -> None:
    start = current_time()
    with move_on_after(FOREVER) as outer, move_on_after(0.01) as inner:
        await sleep(FOREVER)
    assert (outer.cancelled_caught, inner.cancelled_caught) == (False, True)
    # We only check that some time has passed, because a loop's clock may be coarse (1 ms for uvloop).
    assert current_time() - start > 0.005
    with move_on_after(0.01) as outer:
        with move_on_after(FOREVER) as inner:
            await sleep(FOREVER)
        pytest.fail("the inner scope caught the outer scope's cancellation")
    assert (outer.cancelled_caught, inner.cancelled_caught) == (True, False)
    with move_on_after(FOREVER) as scope:
        await backend.checkpoint()
    assert not scope.cancelled_caught
    await sleep(0.001)


@all_backends()
async def test_waiting_for_an_event_times_out() -> None:
    event = backend.current().event()
    with move_on_after(0.01) as scope:
        await event.wait()
    assert scope.cancelled_caught


@all_backends(uvloop=True)
async def test_outer_timeout_is_not_lost_if_both_expire() -> None:
    for _ in range(20):
        with move_on_after(0.001) as outer:
            with move_on_after(0.001):
                await sleep(FOREVER)
            await sleep(FOREVER)
        assert outer.cancelled_caught
    await sleep(0.001)


@all_backends(uvloop=True)
async def test_zero_timeout_expires_at_first_await() -> None:
    reached = []
    with move_on_after(0) as scope:
        reached.append("the block")
        await sleep(FOREVER)
    assert scope.cancelled_caught
    assert reached == ["the block"]


@all_backends(uvloop=True)
async def test_shielded_call_ignores_outer_timeout() -> None:
    """A timeout inside the shielded function still expires."""
    done = []

    async def last_steps(name: str) -> None:
        await sleep(0.05)
        with move_on_after(0.001) as inside:
            await sleep(FOREVER)
        assert inside.cancelled_caught
        await backend.checkpoint()
        done.append(name)

    with move_on_after(0.01) as outer:
        await shielded(FOREVER, last_steps, "to its end")
        await sleep(FOREVER)
    assert outer.cancelled_caught
    assert done == ["to its end"]
    await sleep(0.001)


@all_backends(uvloop=True)
async def test_error_in_shielded_call_is_propagated() -> None:
    async def fail() -> None:
        await sleep(0.001)
        raise LookupError("mine")

    with pytest.raises(LookupError, match="mine"):
        await shielded(FOREVER, fail)


def test_asyncio_shutdown_waits_for_shielded_call() -> None:
    done = []
    is_ending = asyncio.Event()

    async def last_steps() -> None:
        await is_ending.wait()
        await sleep(0.01)
        done.append("to its end")

    async def main() -> asyncio.Task[None]:
        task = asyncio.create_task(shielded(FOREVER, last_steps))
        await settled()
        is_ending.set()
        return task

    assert asyncio.run(main()).cancelled()
    assert done == ["to its end"]


@pytest.mark.parametrize("backend_name", ["asyncio", "uvloop"])
def test_external_cancel_is_not_swallowed(backend_name: str) -> None:
    passed = []
    was_cancelled = asyncio.Event()

    async def wait(shield: bool) -> None:
        with move_on_after(FOREVER):
            with move_on_after(FOREVER):
                await (shielded(FOREVER, last_steps) if shield else sleep(FOREVER))
            passed.append("after")

    async def last_steps() -> None:
        await was_cancelled.wait()
        await sleep(0.01)
        passed.append("inside")

    async def shielded_too_long() -> None:
        async with asyncio.timeout(0.01):
            await shielded(0.05, sleep, FOREVER)

    async def main() -> None:
        for shield in (False, True):
            was_cancelled.clear()
            task = asyncio.create_task(wait(shield))
            await settled()
            task.cancel()
            was_cancelled.set()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert task.cancelled()
        assert passed == ["inside"]
        with pytest.raises(TimeoutError):
            await shielded_too_long()
        await asyncio.sleep(0)

    RUNNERS[backend_name](main)


@pytest.mark.parametrize("backend_name", ["asyncio", "uvloop"])
def test_timeout_does_not_swallow_external_cancel(backend_name: str) -> None:
    """A cancellation is not swallowed by a timeout that expires in the same loop iteration."""

    async def wait() -> None:
        asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
        with move_on_after(0):
            await sleep(FOREVER)

    async def main() -> None:
        with pytest.raises(asyncio.CancelledError):
            await asyncio.create_task(wait())

    RUNNERS[backend_name](main)


@all_backends(uvloop=True)
async def test_timeout_may_exceed_kernel_maximum(server_thread: ServerThread) -> None:
    async with await connect("held", address=server_thread.address) as connection:
        server_thread.soon(lambda: server_thread.service.clients[0].notify(bytes(24)))
        with move_on_after(100 * 86400):
            assert await connection.next_event() == bytes(24)


@all_backends(uvloop=True)
async def test_waiting_for_an_event_does_not_consume_it(server_thread: ServerThread) -> None:
    connections = [await connect("held", address=server_thread.address) for _ in range(3)]
    first, second, third = connections
    assert not await wait_for_any(connections, 0.01)
    server_thread.soon(lambda: server_thread.service.clients[1].notify(bytes(24)))
    assert await wait_for_any(connections, DEADLINE)
    assert [each.queued_events() for each in connections] == [0, 1, 0]
    assert await wait_for_any(connections)
    assert await second.next_event() == bytes(24)
    assert not await wait_for_any(connections, 0)
    server_thread.soon(lambda: server_thread.service.clients[2].close())
    assert await wait_for_any(connections, DEADLINE)
    with pytest.raises(Library):
        await third.next_event()
    assert await wait_for_any(connections, 0.1)
    with ThreadPoolExecutor() as pool, pytest.raises(BadHandle, match="another thread"):
        pool.submit(blocking_backend.run_blocking, wait_for_any([first])).result()
    for each in connections:
        await each.aclose()
    assert await wait_for_any([first])


@all_backends(without={"blocking": TASKS}, uvloop=True)
async def test_requests_work_while_a_task_awaits_events(server_thread: ServerThread) -> None:
    """One task waits in `wait_for_any` while other tasks send requests on the same connections."""
    events: list[int] = []
    async with (
        await connect("held", address=server_thread.address) as first,
        await connect("held", address=server_thread.address) as second,
    ):

        async def watch() -> None:
            while len(events) < 60:
                await wait_for_any([first, second])
                for each in (first, second):
                    while (event := each.next_event_nowait()) is not None:
                        events.append(number_in(event))

        async def ask(connection: Connection) -> None:
            for number in range(100):
                answer = await connection.request(request(IMMEDIATE, number), response_size=32)
                assert number_in(answer) == number

        async with task_group() as group:
            group.start(watch)
            for connection in (first, second):
                for _ in range(3):
                    group.start(ask, connection)
            for _ in range(30):
                server_thread.soon(server_thread.service.notify_all)
                await settled()
    assert events == [0] * 60


@all_backends(without={"blocking": TASKS}, uvloop=True)
async def test_cancelled_wait_for_events_leaks_nothing(
    server_thread: ServerThread,
) -> None:
    async with (
        await connect("held", address=server_thread.address) as first,
        await connect("held", address=server_thread.address) as second,
    ):
        for _ in range(20):
            async with task_group() as group:
                group.start(wait_for_any, [first, second])
                await settled()
                group.cancel()
        assert not first._exchange._event_waiters
        assert first._waiting.io_task is None
        server_thread.do(server_thread.service.notify_all)
        assert await wait_for_any([second], DEADLINE)


@all_backends(without={"blocking": TASKS}, uvloop=True)
async def test_cancelling_child_task_twice_is_harmless() -> None:
    """The cancellation must not reach the parent task."""

    async def cancel_again() -> None:
        try:
            await sleep(FOREVER)
        finally:
            cancel()
            await shielded(FOREVER, sleep, 0.001)

    async with backend.current().tasks() as (start, cancel):
        start(cancel_again)
        await settled()
        cancel()
    await sleep(0.001)


@all_backends(without={"blocking": TASKS}, uvloop=True)
async def test_cancel_after_completion_keeps_result() -> None:
    """The background task cancels too late, so the result is still returned."""

    async def work() -> str:
        await sleep(0.001)
        return "done"

    async def companion(cancel: Callable[[], object]) -> None:
        try:
            await sleep(FOREVER)
        finally:
            cancel()
            await shielded(FOREVER, sleep, 0.001)

    assert await run_with_background_task(work, companion) == "done"
    await sleep(0.001)


# --- wrong use ---


def run_without_loop(coroutine: Coroutine[Any, Any, Any]) -> None:
    """Run a coroutine as far as possible without any loop."""
    try:
        coroutine.send(None)
    finally:
        coroutine.close()


def test_missing_event_loop_raises_runtime_error() -> None:
    """The error lists the available backends."""
    with pytest.raises(RuntimeError, match=r"trio\.run.. or asyncio\.run.*votequorum_ipc\.blocking"):
        run_without_loop(Votequorum.initialize(address="@nobody"))


THREE = ["trio", "asyncio", "blocking"]


@pytest.mark.parametrize(
    ("made", "used"), [(made, used) for made in THREE for used in [*THREE, "nothing"] if made != used]
)
def test_using_connection_in_other_backend_raises(server_thread: ServerThread, made: str, used: str) -> None:
    connections: list[Connection] = []

    async def make() -> None:
        connections.append(await connect("held", address=server_thread.address))

    async def use() -> None:
        with pytest.raises(BadHandle, match=f"was opened under {made}"):
            await connections[0].request(request(IMMEDIATE))
        with pytest.raises(BadHandle, match=f"was opened under {made}"):
            await connections[0].next_event()

    RUNNERS[made](make)
    by_hand_or = RUNNERS.get(used)
    if by_hand_or is None:
        with pytest.raises(StopIteration):  # `use` has returned
            run_without_loop(use())
    else:
        by_hand_or(use)

    async def close() -> None:
        await connections[0].request(request(IMMEDIATE))
        await connections[0].aclose()

    RUNNERS[made](close)


@pytest.mark.parametrize("backend_name", ["trio", "asyncio", "uvloop", "blocking"])
def test_connection_is_usable_in_new_event_loop(server_thread: ServerThread, backend_name: str) -> None:
    connections: list[Connection] = []

    async def make() -> None:
        connections.append(await connect("held", address=server_thread.address))
        with move_on_after(0.001):
            await connections[0].next_event()

    async def go_on() -> None:
        server_thread.do(server_thread.service.notify_all)
        assert number_in(await connections[0].next_event()) == 0

    RUNNERS[backend_name](make)
    for _ in range(3):
        RUNNERS[backend_name](go_on)

    async def close() -> None:
        await connections[0].aclose()

    RUNNERS[backend_name](close)


def test_guest_mode_uses_trio_backend(server_thread: ServerThread) -> None:
    names: list[str] = []

    async def guest() -> None:
        names.append(backend.current().name)
        async with await connect("held", address=server_thread.address) as connection:
            await connection.request(request(IMMEDIATE))
            with trio.move_on_after(0.01):
                await connection.next_event()

    async def host() -> None:
        done = asyncio.get_running_loop().create_future()
        trio.lowlevel.start_guest_run(
            guest,
            run_sync_soon_threadsafe=asyncio.get_running_loop().call_soon_threadsafe,
            done_callback=done.set_result,
            host_uses_signal_set_wakeup_fd=True,
        )
        (await done).unwrap()
        names.append(backend.current().name)

    asyncio.run(host())
    assert names == ["trio", "asyncio"]


def test_blocking_backend_runs_inside_asyncio(server_thread: ServerThread) -> None:
    async def inner() -> str:
        async with await connect("held", address=server_thread.address) as connection:
            await connection.request(request(IMMEDIATE))
        return backend.current().name

    async def outer() -> None:
        assert blocking_backend.run_blocking(inner()) == "blocking"
        assert backend.current().name == "asyncio"

    asyncio.run(outer())


def test_asyncio_call_without_an_event_loop_raises() -> None:
    async def wrong() -> None:
        await asyncio.sleep(0)

    with pytest.raises(RuntimeError, match="requires an event loop"):
        blocking_backend.run_blocking(wrong())


def test_timeout_interrupts_a_loop_of_requests(server_thread: ServerThread) -> None:
    """The timeout expires even if the server responds to every request immediately."""

    async def main() -> None:
        async with await connect("held", address=server_thread.address) as connection:
            with move_on_after(0.02) as scope:
                while True:
                    await connection.request(request(IMMEDIATE))
            assert scope.cancelled_caught
            assert (await connection.request(request(IMMEDIATE, 5)))[-8:-4] == b"\5\0\0\0"

    blocking_backend.run_blocking(main())
    eventually(lambda: server_thread.do(lambda: server_thread.service.clients) == [])
