"""The `Event` of the asyncio and blocking backends.

`asyncio.Event` would raise in `set` if a waiter's loop has been closed, and `threading.Event` would keep the
`RunLock` while it waits.
"""

from __future__ import annotations

from typing import Any

from .backend_protocol import Backend


class SuspendingEvent:
    """A one-shot event for the tasks of one loop, or for the threads that share a `RunLock`."""

    def __init__(self, backend: Backend) -> None:
        self.waiters: dict[object, Any] = {}
        """The backend's resume token for each waiter."""
        self._backend = backend
        self._is_set = False

    def set(self) -> None:
        self._is_set = True
        for token in list(self.waiters.values()):
            self._backend.resume(token)
        self.waiters.clear()

    def is_set(self) -> bool:
        return self._is_set

    async def wait(self) -> None:
        while not self._is_set:
            await self._backend.suspend(object(), self.waiters)
