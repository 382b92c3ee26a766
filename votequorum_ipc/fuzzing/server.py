"""A server that follows a script from `strategies.server_scripts`.

It reuses the embedded daemon's handshake and transports, and differs from a correct server only where the
script says so. The default response to a request reports success and has zeros in all other fields. Each
connection follows the script from the start.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import errno
import itertools
import math
import os
import select
import shutil
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from ..addresses import KNOWN_SERVICES, locate
from ..daemon.handshake import accepted, receive_request
from ..daemon.server import TRANSPORTS
from ..daemon.service import status
from ..daemon.transport import ServerTransport
from ..errors import CsError
from ..ring.sockets import HANG_UP, send_all
from ..strategies import ControlLie, RingLie, ServerScript, handshakes
from ..strategies.handshakes import Act, Action, Damage, Reply, Say, SendEvent
from ..strategies.services import Service, Services, resolve_services
from ..strategies.steps import WAYS
from ..wire import Kind, Layout, ServiceMessages, message_id, service_messages
from ..wire.layout import CS_OK
from ..wire.setup import CONNECTION_RESPONSE, REFUSAL
from .processes import is_busy
from .raw import SharedFiles

IDLE_TIMEOUT: Final = 0.1
"""`hostile_server` disconnects a client that has been idle for this many seconds."""

_MAX_IDLE_CHECKS: Final = 30
"""How many times `IDLE_TIMEOUT` may expire before we disconnect a client, even if the client is busy.

If the timeout expires while the client process is running or waiting for a CPU, we wait again. Without these
extra waits, tests could fail on a heavily loaded machine.
"""

_FLOOD_SIZE: Final = 400

_BARE_RESPONSE: Final = REFUSAL.encode(error=CS_OK)
"""A successful response that consists of only a header, with id 0."""

_server_numbers = itertools.count(1)


@dataclass
class RunningServer:
    """A server started by `running_server`."""

    address: str
    connections: int = 0
    """The number of connections accepted so far."""


@contextlib.contextmanager
def hostile_server(
    script: ServerScript, address: str | None = None, *, services: Services | None = None
) -> Iterator[str]:
    """Run a scripted server in a background thread for the duration of a `with` block.

    If a client process is idle for 0.1 seconds, the server disconnects it. To the client, this looks as if
    corosync had shut down. A client that is waiting for a response or an event must notice the disconnect.

    Args:
        script: A case from `strategies.server_scripts`.
        address: The address to listen on. Any "{service}" in it is replaced with the service name. The
            default is a unique abstract socket. For clients that cannot be given an address, use
            "@{service}".
        services: Names of corosync's services, or `wire.ServiceMessages` objects. Defaults to
            `script.services`.

    Yields:
        The address.

    Raises:
        OSError: If corosync or another server is already listening at the address.
    """
    with running_server(script, address, services) as server:
        yield server.address


@contextlib.contextmanager
def running_server(
    script: ServerScript, address: str | None = None, services: Services | None = None
) -> Iterator[RunningServer]:
    """Like `hostile_server`, but also count the connections."""
    server = RunningServer(address or f"@hostile-{os.getpid()}-{next(_server_numbers)}-{{service}}")
    declarations = resolve_services(services or script.services or KNOWN_SERVICES)
    with contextlib.ExitStack() as stack:
        listeners = {}
        for service in declarations:
            listeners[service] = stack.enter_context(_listen(service.name, server.address))
        stop_sender, stop_receiver = socket.socketpair()
        stack.enter_context(stop_receiver)
        thread = stack.enter_context(concurrent.futures.ThreadPoolExecutor(1, "hostile-server"))
        finished = thread.submit(trio.run, _serve, server, script, listeners, stop_receiver)
        stack.callback(finished.result)
        stack.callback(stop_sender.close)
        yield server


@contextlib.contextmanager
def _listen(service: str, address: str) -> Iterator[socket.socket]:
    target, description = locate(service, address)
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener:
        try:
            listener.bind(target)
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                error.add_note(
                    f"{description} is in use; if corosync is running, run the tests in a new network "
                    "namespace: unshare --user --map-root-user --net pytest"
                )
            raise
        try:
            listener.listen()
            yield listener
        finally:
            if isinstance(target, str):
                Path(target).unlink(missing_ok=True)


async def _serve(
    server: RunningServer,
    script: ServerScript,
    listeners: dict[ServiceMessages, socket.socket],
    stop: socket.socket,
) -> None:
    """Serve all clients until the other end of the `stop` socket is closed."""

    async def accept(service: ServiceMessages, listener: socket.socket) -> None:
        while True:
            await trio.lowlevel.wait_readable(listener)
            client, _ = listener.accept()
            server.connections += 1
            nursery.start_soon(ScriptedServer(script, service, client, IDLE_TIMEOUT).serve)

    async with trio.open_nursery() as nursery:
        for service, listener in listeners.items():
            nursery.start_soon(accept, service, listener)
        await trio.lowlevel.wait_readable(stop)
        nursery.cancel_scope.cancel()


def _response_layout(service: ServiceMessages, request: Layout) -> Layout | None:
    """Return the layout of the response that a request expects, or None if there is no match.

    We prefer a response with the same name as the request. Failing that, we use the service's generic
    response, which is named "status", or a response with the same id as the request.
    """
    responses = [layout for layout in service.layouts if layout.kind is Kind.RESPONSE]
    by_name = {layout.name: layout for layout in responses}
    by_id = {layout.id: layout for layout in responses}
    return by_name.get(request.name) or by_name.get("status") or by_id.get(request.id)


def _default_response(service: ServiceMessages, layout: Layout | None) -> bytes:
    if layout is None:
        return _BARE_RESPONSE
    return status(layout, service.fuzz_hints.default_errors.get(layout, CS_OK))


class ScriptedServer:
    """Serves one connection according to a script.

    Args:
        script: The script to follow.
        service: The service that the client has connected to.
        sock: The accepted socket. `serve` closes it.
        idle_timeout: Seconds to wait for each request.
    """

    def __init__(
        self, script: ServerScript, service: Service, sock: socket.socket, idle_timeout: float = math.inf
    ) -> None:
        self._script = script
        self._service = service_messages(service)
        self._socket = sock
        self._idle_timeout = idle_timeout
        self._actions: list[Action] = list(script.actions)
        self._delayed: list[bytes] = []
        self._requests = {each.id: each for each in self._service.layouts if each.kind is Kind.REQUEST}
        self._transport: ServerTransport

    async def serve(self) -> None:
        """Serve the client until either end disconnects."""
        with self._socket, contextlib.suppress(CsError, OSError), contextlib.ExitStack() as stack:
            self._socket.setblocking(False)
            client, size = await receive_request(self._socket)
            create_transport = TRANSPORTS[self._script.transport]
            self._transport = create_transport(self._socket, self._service.name, client, size)
            stack.callback(self._transport.close)
            epoll = stack.enter_context(select.epoll())
            self._transport.register(epoll)

            response = CONNECTION_RESPONSE.decode(accepted(self._transport))
            self._files = SharedFiles(response)
            directory = Path(response.request).parent
            stack.callback(shutil.rmtree, directory, ignore_errors=True)
            fields = response._asdict()
            for way, kind in zip(WAYS, self._script.paths, strict=True):
                fields[way] = _substitute_path(kind, fields[way], f"{directory}/{way}")
            await self._send_connection_response(CONNECTION_RESPONSE.encode(**fields))

            while True:
                if not self._transport.settle(self._handle_requests()):
                    await self._wait(epoll, client.pid)

    async def _send_connection_response(self, data: bytes) -> None:
        if self._script.response is not None:
            data = bytes(self._script.response)
        cut = self._script.cut
        if cut is None:
            # libqb clients expect the whole response in one read.
            await send_all(self._socket, data, trio.lowlevel.wait_writable)
            return
        for part in (data[: cut // 2], data[cut // 2 : cut]):
            await send_all(self._socket, part, trio.lowlevel.wait_writable)
            await trio.lowlevel.checkpoint()
        raise BrokenPipeError

    async def _wait(self, epoll: select.epoll, client_pid: int) -> None:
        """Wait for activity on the connection. Raise OSError if the client is idle or has disconnected."""
        for _ in range(_MAX_IDLE_CHECKS):
            with trio.move_on_after(self._idle_timeout) as scope:
                await trio.lowlevel.wait_readable(epoll)
            # Check the client's state before polling. If we polled first, the client could send a request and
            # block between the two checks, and we would wrongly conclude that it's idle.
            is_idle = scope.cancelled_caught and not is_busy(client_pid)
            events = dict(epoll.poll(0))
            if events.get(self._socket.fileno(), 0) & HANG_UP:
                raise BrokenPipeError
            if events or not scope.cancelled_caught:
                return
            if is_idle:
                break
        raise TimeoutError

    def _handle_requests(self) -> int:
        """Handle all queued requests, and return how many there were."""
        count = 0
        # Reading fails if the script has corrupted the request ring.
        with contextlib.suppress(CsError):
            while (request := self._transport.receive()) is not None:
                count += 1
                self._handle(request)
        return count

    def _handle(self, data: bytes) -> None:
        request = self._requests.get(message_id(data))
        expected = None
        if request is None:
            correct = [_BARE_RESPONSE]
        elif not request.is_answered:
            correct = []
        else:
            expected = _response_layout(self._service, request)
            correct = [_default_response(self._service, expected)]

        action = self._next_action(expected)
        with contextlib.suppress(CsError):
            self._apply_side_effect(action)
        responses = self._delayed + _responses(action, correct)
        self._delayed = correct if action is Act.LATE else []
        for response in responses:
            with contextlib.suppress(CsError):
                self._transport.respond(response)

        if action is Act.CLOSE or action is Act.ANSWER_AND_CLOSE:
            raise BrokenPipeError
        if action is Act.ANSWER_LAST:
            # If the client doesn't notice `stop_receiving` and sends another request, disconnect it.
            self._actions = [Act.CLOSE]

    def _next_action(self, expected: Layout | None) -> Action:
        for index, action in enumerate(self._actions):
            if not isinstance(action, Reply) or action.message.layout is expected:
                return self._actions.pop(index)
        return Act.ANSWER

    def _apply_side_effect(self, action: Action) -> None:
        match action:
            case SendEvent():
                self._transport.notify(bytes(action.message))
            case Damage(way, corruption):
                self._corrupt(way, corruption)
            case Act.FLOOD:
                self._flood()
            case Act.FLOW_CONTROL:
                self._transport.set_flow_control(2)
            case Act.ANSWER_LAST:
                self._transport.stop_receiving()

    def _flood(self) -> None:
        events = [layout for layout in self._service.layouts if layout.kind is Kind.EVENT]
        if not events:
            return
        event = status(min(events, key=lambda layout: layout.least_size), CS_OK)
        for _ in range(_FLOOD_SIZE):
            if not self._transport.notify(event):
                break

    def _corrupt(self, way: str, corruption: RingLie | ControlLie) -> None:
        if isinstance(corruption, ControlLie):
            self._files.overwrite(corruption.way, corruption.field, corruption.value)
        elif corruption.part == "length":
            self._files.resize(way, str(corruption.where), corruption.value)
        else:
            self._files.overwrite(way, corruption.where, corruption.value)


def _responses(action: Action, correct: list[bytes]) -> list[bytes]:
    """Return the messages to send in place of the correct response."""
    match action:
        case Say() | Reply():
            return [bytes(action.message)]
        case Act.LATE | Act.NEVER | Act.CLOSE:
            return []
        case Act.TWICE:
            return correct + correct
        case Act.SWAP:
            return [_BARE_RESPONSE]
    return correct


def _substitute_path(kind: handshakes.Path, original: str, substitute: str) -> str:
    """Create the file that `kind` describes, and return the path to send in place of `original`."""
    header = Path(f"{substitute}-header")
    original_header = Path(f"{original}-header")
    match kind:
        case handshakes.Path.GOOD:
            return original
        case handshakes.Path.OUTSIDE:
            return "/proc/self/fuzz"
        case handshakes.Path.DIRECTORY:
            header.mkdir()
        case handshakes.Path.LINK:
            header.symlink_to(original_header)
        case handshakes.Path.PIPE:
            os.mkfifo(header)
        case handshakes.Path.SHORT:
            header.write_bytes(bytes(100))
        case handshakes.Path.LONG:
            content = original_header.read_bytes() if original_header.exists() else b""
            header.write_bytes(content + bytes(8192))
    return substitute
