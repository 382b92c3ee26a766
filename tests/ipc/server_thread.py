"""A service for testing the client. It runs in its own thread, so that it works with any backend."""

from __future__ import annotations

import contextlib
import queue
import secrets
import struct
import threading
from collections.abc import Callable, Iterator
from typing import Any

import trio

from votequorum_ipc.daemon import ServerConnection, Service, TransportName, open_server
from votequorum_ipc.wire import message_id

IMMEDIATE, DEFERRED, EVENT, SILENT = 1, 2, 3, 4


def request(id_: int, number: int = 0) -> bytes:
    """A request that contains a number."""
    return struct.pack("=i4xi4xi4x", id_, 24, number)


def response(id_: int, number: int = 0) -> bytes:
    """A response or event that contains a number; its error is OK."""
    return struct.pack("=i4xi4xi4xi4x", id_, 32, 1, number)


def number_in(message: bytes) -> int:
    """The number in a request, a response or an event."""
    return int(struct.unpack("=i4x", message[-8:])[0])


class DeferringService(Service):
    """A service that responds to `IMMEDIATE` immediately, to `DEFERRED` on demand, and never to `SILENT`.

    Each response contains the number from its request.
    """

    name = "held"

    def __init__(self) -> None:
        self.clients: list[ServerConnection] = []
        self.held: list[tuple[ServerConnection, int]] = []
        self.received: list[tuple[int, int]] = []

    def connected(self, client: ServerConnection) -> None:
        """Record a new client."""
        self.clients.append(client)

    def disconnected(self, client: ServerConnection) -> None:
        """Forget a client."""
        self.clients.remove(client)

    def process(self, client: ServerConnection, message: bytes) -> None:
        """Respond to the request, or hold it for later."""
        id_, number = message_id(message), number_in(message)
        self.received.append((id_, number))
        if id_ == DEFERRED:
            self.held.append((client, number))
        elif id_ == IMMEDIATE:
            client.respond(response(IMMEDIATE, number))

    def respond(self) -> None:
        """Respond to the oldest pending `DEFERRED` request."""
        client, number = self.held.pop(0)
        client.respond(response(DEFERRED, number))

    def notify_all(self, count: int = 1) -> None:
        """Send this many events to every client, numbered from 0."""
        for number in range(count):
            for client in self.clients:
                client.notify(response(EVENT, number))


class ServerThread:
    """The service, its address, and a way to call functions in its thread."""

    def __init__(self, service: DeferringService, address: str, token: trio.lowlevel.TrioToken) -> None:
        self.service = service
        self.address = address
        self._token = token

    def do(self, function: Callable[..., Any], *args: Any) -> Any:
        """Call a function in the service's thread, and return its result."""
        results: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._token.run_sync_soon(lambda: results.put(function(*args)))
        return results.get()

    def soon(self, function: Callable[[], Any]) -> None:
        """Call a function in the service's thread without waiting."""
        self._token.run_sync_soon(function)


@contextlib.contextmanager
def serving_in_thread(
    service: Service, address: str, transport: TransportName = "shm"
) -> Iterator[trio.lowlevel.TrioToken]:
    """A service in another thread; yields the token for calling functions there."""
    box: dict[str, Any] = {}
    ready = threading.Event()

    async def main() -> None:
        async with open_server(transport=transport) as server:
            server.listen(service, address)
            box.update(token=trio.lowlevel.current_trio_token(), stop=trio.Event())
            ready.set()
            await box["stop"].wait()

    thread = threading.Thread(target=trio.run, args=(main,))
    thread.start()
    ready.wait()
    try:
        yield box["token"]
    finally:
        box["token"].run_sync_soon(box["stop"].set)
        thread.join()


@contextlib.contextmanager
def threaded_server(transport: TransportName) -> Iterator[ServerThread]:
    """`DeferringService` in another thread."""
    service, address = DeferringService(), f"@held-{secrets.token_hex(8)}"
    with serving_in_thread(service, address, transport) as token:
        yield ServerThread(service, address, token)
