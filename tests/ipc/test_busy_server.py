"""A response is noticed even if the server stays in its request handler, as Pacemaker does."""

from __future__ import annotations

import math
import secrets
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio
import trio.testing

from harness.backends import TASKS, all_backends, fail_after, settled, task_group
from harness.waiting import DEADLINE, eventually
from tests.ipc.server_thread import IMMEDIATE, DeferringService, number_in, request, serving_in_thread
from votequorum_ipc import Votequorum
from votequorum_ipc._runtime.blocking_backend import RunLock, run_blocking
from votequorum_ipc.daemon import ServerConnection
from votequorum_ipc.ipc import Connection, connect
from votequorum_ipc.testing import simulated_cluster


class BusyService(DeferringService):
    """Responds once `connection` is asleep, and then stays in the handler until `may_return` is set."""

    connection: Connection

    def __init__(self) -> None:
        super().__init__()
        self.address = f"@held-{secrets.token_hex(8)}"
        self.may_return = threading.Event()

    def process(self, client: ServerConnection, message: bytes) -> None:
        eventually(lambda: self.connection._waiting._io_task_is_asleep)
        super().process(client, message)
        self.may_return.wait()

    async def connect(self) -> Connection:
        self.connection = await connect(self.name, address=self.address)
        return self.connection


@pytest.fixture
def service() -> Iterator[BusyService]:
    service = BusyService()
    with serving_in_thread(service, service.address):
        yield service
        service.may_return.set()


@all_backends(uvloop=True)
async def test_response_before_handler_returns(service: BusyService) -> None:
    async with await service.connect() as connection:
        with fail_after(DEADLINE):
            assert number_in(await connection.request(request(IMMEDIATE, 7))) == 7


@pytest.mark.parametrize("is_batch", [False, True])
@all_backends(without={"blocking": TASKS}, uvloop=True)
async def test_response_while_task_awaits_events(service: BusyService, is_batch: bool) -> None:
    """The task that does the I/O went to sleep before there was a response to poll for."""
    async with await service.connect() as connection, task_group() as group:
        group.start(connection.next_event)
        await settled()
        with fail_after(DEADLINE):
            if is_batch:
                [response] = await connection.request_all([request(IMMEDIATE, 7)])
            else:
                response = await connection.request(request(IMMEDIATE, 7))
        assert number_in(response) == 7
        group.cancel()


def test_response_while_thread_awaits_events(service: BusyService) -> None:
    lock = RunLock()
    connection = run_blocking(service.connect(), DEADLINE, lock)
    with ThreadPoolExecutor(1) as pool:
        try:
            waiter = pool.submit(run_blocking, connection.wait_for_news(), None, lock)
            eventually(lambda: connection._waiting._io_task_is_asleep)
            response = run_blocking(connection.request(request(IMMEDIATE, 7)), DEADLINE, lock)
        finally:
            run_blocking(connection.aclose(), None, lock)
        waiter.result()
    assert number_in(response) == 7


async def test_polling_stops_after_response(service: BusyService) -> None:
    async with await service.connect() as connection, trio.open_nursery() as nursery:
        nursery.start_soon(connection.next_event)
        await trio.testing.wait_all_tasks_blocked()
        with trio.fail_after(DEADLINE):
            await connection.request(request(IMMEDIATE))
        await trio.testing.wait_all_tasks_blocked()
        assert trio.lowlevel.current_statistics().seconds_to_next_deadline == math.inf
        nursery.cancel_scope.cancel()


async def test_no_polling_in_virtual_time(mock_clock: trio.testing.MockClock) -> None:
    """Otherwise, a test that skips a long hang would have to stop at every poll."""
    async with (
        simulated_cluster(1) as cluster,
        Votequorum.initialize(address=cluster.address(1)) as handle,
        trio.open_nursery() as nursery,
    ):
        cluster.pause(1)
        nursery.start_soon(handle.getinfo)
        await trio.testing.wait_all_tasks_blocked()
        assert trio.lowlevel.current_statistics().seconds_to_next_deadline == math.inf
        nursery.cancel_scope.cancel()
