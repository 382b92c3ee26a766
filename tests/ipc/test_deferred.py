"""Tests for responses that take a minute to arrive, under each backend, with a simulated clock.

A service may respond long after it received a request, as votequorum does while the cluster synchronizes.
Such a response doesn't trigger an epoll event, so the client polls for it. The service runs in another
thread, and only acts when the test tells it to. Whenever the client has to wait, its clock jumps to the next
deadline.
"""

from __future__ import annotations

import asyncio
import fcntl
import selectors
import struct
from collections.abc import Callable, Coroutine, Iterator
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from harness.backends import task_group
from harness.waiting import eventually
from tests.ipc.server_thread import (
    DEFERRED,
    EVENT,
    IMMEDIATE,
    ServerThread,
    number_in,
    request,
    threaded_server,
)
from votequorum_ipc._runtime import blocking_backend
from votequorum_ipc._runtime.backend import checkpoint, current, current_time, move_on_after, sleep
from votequorum_ipc._runtime.polling import new_poller
from votequorum_ipc.ipc import Connection, connect
from votequorum_ipc.wire import message_id

pytestmark = pytest.mark.extended

MINUTE = 60.0
"""The delay, in seconds. corosync can take this long if the network is flapping."""

Main = Callable[[], Coroutine[Any, Any, None]]


class Clock:
    """A simulated clock that can run an action once a given time has passed."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.alarm: tuple[float, Callable[[], object]] | None = None

    def jump(self, seconds: float) -> None:
        self.now += seconds
        if self.alarm is not None and self.now >= self.alarm[0]:
            _, ring = self.alarm
            self.alarm = None
            ring()


class JumpingSelector(selectors.DefaultSelector):
    """A selector that advances the clock to the deadline instead of waiting."""

    def __init__(self, clock: Clock) -> None:
        super().__init__()
        self._clock = clock

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        ready = super().select(None if timeout is None else 0)
        if not ready and timeout:
            self._clock.jump(timeout)
        return ready


class JumpingLoop(asyncio.SelectorEventLoop):
    """An asyncio loop with a simulated clock."""

    def __init__(self) -> None:
        self._jumping = Clock()
        super().__init__(JumpingSelector(self._jumping))

    def time(self) -> float:
        return self._jumping.now


class JumpingPoll:
    """`select.poll` with a simulated clock."""

    def __init__(self, clock: Clock, *args: Any) -> None:
        self._clock = clock
        self._poll = new_poller(*args)

    def poll(self, milliseconds: float | None) -> list[tuple[int, int]]:
        ready = self._poll.poll(None if milliseconds is None else 0)
        if not ready and milliseconds:
            self._clock.jump(milliseconds / 1000)
        return ready


def run_trio(main: Main, _: pytest.MonkeyPatch, __: Clock) -> None:
    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


def run_asyncio(main: Main, _: pytest.MonkeyPatch, __: Clock) -> None:
    with asyncio.Runner(loop_factory=JumpingLoop) as runner:
        runner.run(main())


def run_blocking(main: Main, monkeypatch: pytest.MonkeyPatch, clock: Clock) -> None:
    monkeypatch.setattr(
        blocking_backend, "time", SimpleNamespace(monotonic=lambda: clock.now, sleep=clock.jump)
    )
    monkeypatch.setattr(blocking_backend.BlockingBackend, "current_time", staticmethod(lambda: clock.now))
    monkeypatch.setattr(blocking_backend, "new_poller", lambda *args: JumpingPoll(clock, *args))
    blocking_backend.run_blocking(main())


CLOCKED_RUNNERS = {"trio": run_trio, "asyncio": run_asyncio, "blocking": run_blocking}


@pytest.fixture
def server_thread() -> Iterator[ServerThread]:
    """The service. It uses shared memory, because over sockets, every response triggers an epoll event."""
    with threaded_server("shm") as server_thread:
        yield server_thread


def respond(server_thread: ServerThread) -> None:
    eventually(lambda: server_thread.service.held != [])
    server_thread.do(server_thread.service.respond)


def answered_after_a_minute(
    server_thread: ServerThread,
    backend_name: str,
    monkeypatch: pytest.MonkeyPatch,
    byte_was_seen_read: Callable[[], bool],
) -> None:
    """The response arrives a minute after the client sees that its notification byte has been read."""
    clock = Clock()

    async def ask(connection: Connection) -> None:
        before = current_time()
        assert number_in(await connection.request(request(DEFERRED, 1), deferred=True)) == 1
        assert MINUTE <= round(current_time() - before, 6) < MINUTE + 1

    async def answer_later() -> None:
        while not byte_was_seen_read():
            await checkpoint()  # lets no time pass
        await sleep(MINUTE)
        respond(server_thread)

    async def main() -> None:
        async with await connect("held", address=server_thread.address) as connection:
            if current().name == "blocking":
                clock.alarm = (clock.now + MINUTE, lambda: respond(server_thread))
                await ask(connection)
            else:
                async with task_group() as group:
                    group.start(ask, connection)
                    group.start(answer_later)
            assert number_in(await connection.request(request(IMMEDIATE, 2))) == 2

    CLOCKED_RUNNERS[backend_name](main, monkeypatch, clock)


@pytest.mark.parametrize("backend_name", CLOCKED_RUNNERS)
def test_response_after_one_minute_is_received(
    server_thread: ServerThread, backend_name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    answered_after_a_minute(server_thread, backend_name, monkeypatch, lambda: True)


@pytest.mark.parametrize("backend_name", CLOCKED_RUNNERS)
def test_slow_response_is_still_received_after_kernel_race(
    server_thread: ServerThread, backend_name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel may still count a notification byte that the service has already read."""
    counts: list[int] = []

    def freeing(*args: Any) -> bytes:
        counts.extend(struct.unpack("=i", fcntl.ioctl(*args)))
        return struct.pack("=i", max(counts[-1], 1))

    monkeypatch.setattr("votequorum_ipc.ipc.transport.fcntl", SimpleNamespace(ioctl=freeing))
    # The real count is 1 if the kernel really is still freeing the byte.
    answered_after_a_minute(server_thread, backend_name, monkeypatch, lambda: 0 in counts or 1 in counts)


@pytest.mark.parametrize("backend_name", CLOCKED_RUNNERS)
def test_connection_is_usable_after_timeout(
    server_thread: ServerThread, backend_name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        async with await connect("held", address=server_thread.address) as connection:
            with move_on_after(MINUTE) as scope:
                await connection.request(request(DEFERRED, 1), deferred=True)
            assert scope.cancelled_caught
            respond(server_thread)
            assert number_in(await connection.request(request(IMMEDIATE, 2))) == 2

    CLOCKED_RUNNERS[backend_name](main, monkeypatch, Clock())


@pytest.mark.parametrize("backend_name", ["trio", "asyncio"])
def test_slow_response_does_not_delay_events(
    server_thread: ServerThread, backend_name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Later calls do wait for the deferred response."""
    order: list[str] = []

    async def defer(connection: Connection) -> None:
        await connection.request(request(DEFERRED, 1), deferred=True)
        order.append("deferred")

    async def ask(connection: Connection, number: int) -> None:
        await sleep(number)
        assert number_in(await connection.request(request(IMMEDIATE, number))) == number
        order.append("call")

    async def take_event(connection: Connection) -> None:
        assert message_id(await connection.next_event()) == EVENT
        order.append("event")

    async def announce_then_answer() -> None:
        await sleep(MINUTE / 2)
        server_thread.do(server_thread.service.notify_all)
        await sleep(MINUTE / 2)
        eventually(lambda: server_thread.service.held != [])
        # Afterwards the event loop decides which task runs first.
        assert (server_thread.service.received, order) == ([(DEFERRED, 1)], ["event"])
        respond(server_thread)

    async def main() -> None:
        async with await connect("held", address=server_thread.address) as connection, task_group() as group:
            group.start(defer, connection)
            group.start(take_event, connection)
            group.start(announce_then_answer)
            for number in range(1, 9):
                group.start(ask, connection, number)

    CLOCKED_RUNNERS[backend_name](main, monkeypatch, Clock())
    assert sorted(order) == ["call"] * 8 + ["deferred", "event"]
    assert server_thread.service.received == [(DEFERRED, 1), *((IMMEDIATE, number) for number in range(1, 9))]
