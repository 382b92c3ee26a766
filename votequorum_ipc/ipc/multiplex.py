"""Helpers for waiting on several connections at the same time."""

from __future__ import annotations

from collections.abc import Sequence

from .._runtime.backend import current
from .._runtime.backend_protocol import INFINITY, Event
from .connection import Connection
from .lifetime import wait_for_server_exit


async def wait_for_any(
    connections: Sequence[Connection], seconds: float = INFINITY, interrupt: Event | None = None
) -> bool:
    """Wait until one of the connections has an event or is disconnected.

    This doesn't consume any events, so check each connection afterwards. No background tasks or threads
    outlive the call.

    Args:
        connections: The connections to wait for.
        seconds: The timeout.
        interrupt: A `trio.Event`, or its equivalent for the backend that you are using. Set it to make this
            function return early.

    Returns:
        Whether `Connection.has_news` is true for any of the connections.

    Raises:
        BadHandle: A connection belongs to another thread.
    """
    backend = current()
    for connection in connections:
        connection.check_thread()
    if any(connection.has_news() for connection in connections):
        await backend.checkpoint()
        return True
    with backend.move_on_after(seconds):
        await backend.await_protected(backend.wait_for_any, connections, interrupt)
    return any(connection.has_news() for connection in connections)


async def let_servers_end(connections: Sequence[Connection]) -> None:
    """If any of the connections was lost, wait up to 30 ms for its daemon to exit.

    `Connection.aclose` does the same for a single connection. Call this before closing several connections to
    one daemon, so that the delay only occurs once. The wait is shielded from cancellation.
    """
    await wait_for_server_exit([connection._lifetime for connection in connections])
