"""A libqb server that runs any number of services in one nursery.

Example::

    async with open_server(transport="shm") as server:
        server.listen(MyService(), "@my-service")
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import AsyncIterator

import trio

from .._util.exception_groups import collapse_exception_group, preserve_exception_group
from ..types import TransportName
from .admission import AccessRule, Admission
from .datagram import ServerDatagram
from .listener import Listener, TransportFactory
from .service import Service
from .shm import ServerShm

TRANSPORTS: dict[TransportName, TransportFactory] = {"shm": ServerShm, "socket": ServerDatagram}


class Server:
    """A libqb server. Use `open_server` to create one. None of its methods block."""

    def __init__(self, nursery: trio.Nursery, transport: TransportName, access: AccessRule) -> None:
        self.transport = transport
        self.admission = Admission(access)
        self._nursery = nursery
        self._listeners: list[Listener] = []

    def listen(self, service: Service, address: str | os.PathLike[str] | None = None) -> Listener:
        """Start listening for clients of `service`. Clients can connect as soon as this returns.

        Args:
            service: The service that handles the clients' requests.
            address: "@name" for an abstract socket, a path, or None to use the service's name. "{service}"
                is replaced with the service's name.

        Raises:
            Busy: If the address is in use.
            NotSupported: If the platform cannot serve libqb clients.
            CsError: If the address is invalid.
        """
        listener = Listener(service, address, self.admission, TRANSPORTS[self.transport])
        self._listeners.append(listener)
        self._nursery.start_soon(listener.run)
        return listener

    def withdraw(self, listener: Listener) -> None:
        """Stop a listener and close its connections."""
        self._listeners.remove(listener)
        listener.close()

    def close(self) -> None:
        """Stop serving all services, and close their connections."""
        while self._listeners:
            self._listeners.pop().close()


@contextlib.asynccontextmanager
async def open_server(
    *, transport: TransportName = "shm", access: AccessRule | None = None
) -> AsyncIterator[Server]:
    """Run a server, initially without services, for the duration of an `async with` block.

    An exception raised in the block propagates without being wrapped in an exception group.

    Args:
        transport: The IPC transport.
        access: Who may connect. The default is root and the current user.
    """
    if access is None:
        access = AccessRule.of()
    with preserve_exception_group() as record_original, collapse_exception_group():
        async with trio.open_nursery() as nursery:
            server = Server(nursery, transport, access)
            try:
                with record_original():
                    yield server
            finally:
                server.close()
                nursery.cancel_scope.cancel()
