"""Cancel each call under asyncio at each of its awaits, both while it waits and just after it is woken.

asyncio throws a cancellation once, into whatever the task awaits. Unlike trio, it does so even if the task
has already been woken. Either way, the connection must stay usable, and no other task may hang.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Awaitable, Generator
from functools import partial
from typing import Any

import pytest

from harness.backends import AsyncFixture, all_backends, settled
from harness.daemon import Daemon
from harness.waiting import DEADLINE, eventually, eventually_async
from tests.conftest import AnyDaemon
from tests.ipc.cancellation import (
    CALLS,
    EVENT_READERS,
    MAX_CHECKPOINTS,
    Call,
    check_cancelled_connect,
)
from tests.ipc.server_thread import DEFERRED, IMMEDIATE, ServerThread, number_in, request
from tests.support import assert_no_leaks, open_resources
from votequorum_ipc import CsError, DispatchFlags, ExpectedVotesNotification, NotExist, TrackFlags, Votequorum
from votequorum_ipc._runtime.backend import shielded
from votequorum_ipc.ipc import Connection, connect

pytestmark = pytest.mark.sweep

ASYNCIO_ONLY = {
    "trio": "tests/ipc/test_cancel_trio.py does it",
    "blocking": "only a timeout can cancel a call, which tests/blocking/test_handle.py does",
}


class CancelAt:
    """Awaits a call, and cancels the current task the nth time it is suspended. 0 means before it starts."""

    def __init__(self, pause: int, call: Call, *, woken: bool) -> None:
        self._left = pause
        self._call = call
        self._woken = woken
        """If true, cancel after the task has been woken but before it runs, instead of before it waits."""

    def __await__(self) -> Generator[Any, Any, Any]:
        task = asyncio.current_task()
        assert task is not None
        if not self._left:
            task.cancel()
        steps = self._call().__await__()
        try:
            future = next(steps)
            while True:
                self._left -= 1
                if self._left == 0:
                    self._cancel_in(task, future)
                try:
                    given = yield future
                except BaseException as error:
                    future = steps.throw(error)
                else:
                    future = steps.send(given)
        except StopIteration as end:
            return end.value

    def _cancel_in(self, task: asyncio.Task[Any], future: asyncio.Future[Any] | None) -> None:
        if not self._woken:
            task.cancel()
        elif future is None:
            asyncio.get_running_loop().call_soon(task.cancel)
        else:
            # This runs before the task's own callback, which schedules it.
            future.add_done_callback(lambda _: task.cancel())


async def cancelled_at(pause: int, call: Call, *, woken: bool) -> bool:
    """Make a call, cancel it at the given await, and return whether it was cancelled. Ignore `CsError`."""

    async def main() -> None:
        with contextlib.suppress(CsError):
            await CancelAt(pause, call, woken=woken)
        # A cancellation that came too late for the call is raised here.
        task = asyncio.current_task()
        assert task is not None
        if task.cancelling():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(0)

    task = asyncio.create_task(main())
    try:
        await asyncio.wait([task])
    finally:
        task.cancel()  # `asyncio.wait` doesn't pass a cancellation on.
        await asyncio.wait([task])
    if not task.cancelled():
        task.result()
    return task.cancelled()


async def cancel_at_each_checkpoint(call: Call, after: Call, *, woken: bool) -> list[int]:
    """Cancel the call at each await in turn, and return those where the cancellation took effect."""
    effective = []
    for pause in range(1 if woken else 0, MAX_CHECKPOINTS + 4):
        if await cancelled_at(pause, call, woken=woken):
            effective.append(pause)
        await after()
    return effective


@pytest.fixture
def handle(any_daemon: AnyDaemon) -> AsyncFixture:
    """A handle that leaves nothing behind."""

    @contextlib.asynccontextmanager
    async def opened() -> AsyncIterator[Votequorum]:
        with assert_no_leaks():
            async with Votequorum.initialize() as handle:
                yield handle
        await eventually_async(
            lambda: not open_resources().files, otherwise="the daemon has removed its files"
        )

    return AsyncFixture(opened)


@pytest.mark.parametrize("woken", [False, True])
@pytest.mark.parametrize("name", CALLS)
@all_backends(without=ASYNCIO_ONLY)
async def test_cancelled_call_keeps_connection_usable(handle: Votequorum, name: str, woken: bool) -> None:
    async def good() -> None:
        assert (await handle.getinfo(1)).node_id == 1
        with pytest.raises(NotExist, match="node 99"):
            await handle.getinfo(99)

    assert await cancel_at_each_checkpoint(lambda: CALLS[name](handle), good, woken=woken)


@pytest.mark.parametrize("name", CALLS)
@all_backends(without=ASYNCIO_ONLY)
async def test_call_to_frozen_daemon_is_cancellable(
    handle: Votequorum, any_daemon: AnyDaemon, name: str
) -> None:
    for pause in range(5):
        with any_daemon.frozen():
            task = asyncio.create_task(cancelled_at(pause, lambda: CALLS[name](handle), woken=False))
            await settled()
            if pause <= 1:  # The call may block before it reaches a later checkpoint.
                assert task.result()
            task.cancel()
            await asyncio.wait([task])
        assert (await handle.getinfo(1)).node_id == 1


@pytest.mark.parametrize("woken", [False, True])
@all_backends(without=ASYNCIO_ONLY)
async def test_cancelled_connect_leaks_nothing(any_daemon: AnyDaemon, woken: bool) -> None:
    assert await check_cancelled_connect(partial(cancel_at_each_checkpoint, woken=woken))


@pytest.mark.extended
@pytest.mark.parametrize("woken", [False, True])
@pytest.mark.parametrize("name", EVENT_READERS)
@pytest.mark.parametrize("here", [0, 2])
@all_backends(without=ASYNCIO_ONLY)
async def test_cancelled_read_loses_no_events(shm_daemon: Daemon, name: str, here: int, woken: bool) -> None:
    """`here` events arrive before we start reading, and the rest arrive while we read."""
    taken: list[int] = []
    sent: list[int] = []

    def note(event: ExpectedVotesNotification) -> None:
        taken.append(event.expected_votes)

    async with (
        Votequorum.initialize(expectedvotes_notify=note) as handle,
        Votequorum.initialize() as other,
    ):
        await other.setvotes(1, 100)
        async with asyncio.timeout(DEADLINE):
            while (await other.getinfo()).node_expected_votes != 100:
                pass  # the event for this change must not arrive after trackstart
        await handle.trackstart(flags=TrackFlags.CHANGES_ONLY)

        async def send(count: int) -> None:
            for _ in range(count):
                sent.append(102 + len(sent) % 50)
                await other.setexpected(sent[-1])

        async def take() -> None:
            event = await EVENT_READERS[name](handle)()
            if event is not None:
                taken.append(event.expected_votes)

        for pause in range(6):
            await send(here)
            task = asyncio.create_task(cancelled_at(pause, take, woken=woken))
            await settled()
            await send(2)
            await settled()
            task.cancel()
            await asyncio.wait([task])
        async with asyncio.timeout(DEADLINE):
            while len(taken) < len(sent):
                await handle.dispatch(DispatchFlags.ONE)
        assert taken == sent
        assert (await handle.getinfo()).node_id == 1


# --- tasks that wait beside a cancelled task ---


async def held(server_thread: ServerThread, connection: Connection, number: int) -> asyncio.Task[bytes]:
    """Start a task that waits for a response that the service is holding back."""
    task = asyncio.create_task(connection.request(request(DEFERRED, number), response_size=32))
    await settled()
    eventually(lambda: any(each[1] == number for each in server_thread.service.held))
    return task


@all_backends(without=ASYNCIO_ONLY, uvloop=True)
async def test_cancelled_task_does_not_stall_other_tasks(
    server_thread: ServerThread,
) -> None:
    """The task that was woken to take over the I/O is cancelled before it runs."""
    async with await connect("held", address=server_thread.address) as connection:
        first = await held(server_thread, connection, 1)
        chosen = await held(server_thread, connection, 2)
        event = asyncio.create_task(connection.next_event())
        await settled()
        # The first task stops doing the I/O and wakes the second, which is cancelled before it runs.
        first.add_done_callback(lambda _: chosen.cancel())
        server_thread.do(server_thread.service.respond)
        assert number_in(await first) == 1
        await settled()
        assert chosen.cancelled()
        server_thread.do(server_thread.service.notify_all)
        async with asyncio.timeout(DEADLINE):
            assert number_in(await event) == 0
        server_thread.do(server_thread.service.respond)
        assert number_in(await connection.request(request(IMMEDIATE, 3))) == 3


class Crowd:
    """Tasks that share a connection. Some are cancelled constantly, which must not affect the others."""

    def __init__(self, connection: Connection) -> None:
        self.answers = self.events = self.cancelled = 0
        self.wrong: list[object] = []
        self.over = False
        self._connection = connection
        self._chance = random.Random(23)

    def _request(self, number: int) -> Awaitable[bytes]:
        return self._connection.request(request(IMMEDIATE, number), response_size=32)

    async def ask(self, first: int) -> None:
        """Make 60 requests, each with its own number."""
        for number in range(first, first + 60):
            answer = number_in(await self._request(number))
            if answer != number:
                self.wrong.append((number, answer))
            self.answers += 1

    async def be_cancelled(self) -> None:
        """Make requests and wait for events, each cancelled after a few turns of the loop."""
        while not self.over:
            wants_event = self._chance.random() < 0.3
            task = asyncio.ensure_future(self._connection.next_event() if wants_event else self._request(-1))
            for _ in range(self._chance.randrange(6)):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            self.cancelled += task.cancelled()
            self.events += wants_event and not task.cancelled()

    async def give_up(self) -> None:
        """Make requests with timeouts that are too short."""
        while not self.over:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._chance.uniform(0, 0.002)):
                    while True:
                        await self._request(-2)
            self.cancelled += 1


@all_backends(without=ASYNCIO_ONLY, uvloop=True)
async def test_cancelling_does_not_affect_other_tasks(
    server_thread: ServerThread,
) -> None:
    async with await connect("held", address=server_thread.address) as connection:
        crowd = Crowd(connection)
        async with asyncio.timeout(DEADLINE), asyncio.TaskGroup() as others:
            for _ in range(5):
                others.create_task(crowd.be_cancelled())
                others.create_task(crowd.give_up())
            async with asyncio.TaskGroup() as group:
                for first in range(0, 600, 60):
                    group.create_task(crowd.ask(first))
                for _ in range(20):
                    server_thread.soon(server_thread.service.notify_all)
                    await asyncio.sleep(0.001)
            crowd.over = True
        async with asyncio.timeout(DEADLINE):
            while crowd.events < 20:
                await connection.next_event()
                crowd.events += 1
        assert (crowd.answers, crowd.events, crowd.wrong) == (600, 20, [])
        assert crowd.cancelled > 100
        assert number_in(await connection.request(request(IMMEDIATE, 7))) == 7
        assert connection._waiting.io_task is None
        assert not connection._waiting.suspended


@all_backends(without=ASYNCIO_ONLY, uvloop=True)
async def test_request_succeeds_after_task_group_error(server_thread: ServerThread) -> None:
    async def fail() -> None:
        await asyncio.sleep(0)
        raise LookupError

    async def group_that_fails(connection: Connection) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(5):
                group.create_task(connection.request(request(IMMEDIATE, -1)))
                group.create_task(connection.next_event())
            group.create_task(fail())

    async with await connect("held", address=server_thread.address) as connection:
        for number in range(20):
            with pytest.raises(ExceptionGroup) as caught:
                await group_that_fails(connection)
            assert [type(error) for error in caught.value.exceptions] == [LookupError]
            assert number_in(await connection.request(request(IMMEDIATE, number))) == number


@all_backends(without=ASYNCIO_ONLY)
async def test_cancelled_request_is_reverted_even_if_answered(
    server_thread: ServerThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another task is waiting for an event and performs the I/O."""
    async with await connect("held", address=server_thread.address) as connection:
        io_task = asyncio.create_task(connection.next_event())
        await settled()
        made = asyncio.create_task(
            connection.request(request(DEFERRED), undo=lambda _: request(IMMEDIATE, 77))
        )
        await settled()
        wake = connection._exchange._wake

        def wake_and_cancel(waiter: Any) -> None:
            wake(waiter)
            if waiter is not connection._waiting.io_task:
                made.cancel()

        monkeypatch.setattr(connection._exchange, "_wake", wake_and_cancel)
        await eventually_async(lambda: server_thread.service.held != [])
        server_thread.do(server_thread.service.respond)
        await asyncio.wait([made])
        assert made.cancelled()
        await eventually_async(lambda: (IMMEDIATE, 77) in server_thread.service.received)
        io_task.cancel()


@pytest.mark.parametrize("cancel_all", [True, False], ids=["shutdown handler", "end of asyncio.run"])
def test_shielded_call_completes_despite_cancellation(cancel_all):
    """A timeout inside the shielded function still expires."""
    steps = []

    async def work(started):
        started.set()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(0.01):
                await asyncio.Event().wait()
        steps.append("finished")

    async def main():
        started = asyncio.Event()
        task = asyncio.create_task(shielded(DEADLINE, work, started))
        await started.wait()
        if cancel_all:
            for each in asyncio.all_tasks() - {asyncio.current_task()}:
                each.cancel()
            await asyncio.wait([task])
        return task

    assert asyncio.run(main()).cancelled()
    assert steps == ["finished"]
