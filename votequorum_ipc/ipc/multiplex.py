"""Several connections at once: waiting for any of them, and closing them together."""

from __future__ import annotations

from collections.abc import Sequence

from . import lifetime
from .backend import INFINITY, current
from .connection import Connection


async def wait_for_any(connections: Sequence[Connection], seconds: float = INFINITY) -> bool:
    """Wait until one of these connections has an event or has ended; False if none does within `seconds`.

    Takes no event: ask each connection afterwards. Uses no descriptors and leaves nothing running. Raises
    `BadHandle` if one of them belongs to another thread.
    """
    backend = current()
    for connection in connections:
        connection.check_thread()
    if any(connection.has_news() for connection in connections):
        await backend.checkpoint()
        return True
    with backend.move_on_after(seconds):
        await backend.wait_for_any(connections)
    return any(connection.has_news() for connection in connections)


async def let_servers_end(connections: Sequence[Connection]) -> None:
    """Wait until the daemons of lost connections are gone, for at most 30 ms, so that `aclose` need not wait.

    For closing several connections to one daemon: they wait together. Shielded from cancellation.
    """
    await lifetime.give_time_to_end([connection._lifetime for connection in connections])
