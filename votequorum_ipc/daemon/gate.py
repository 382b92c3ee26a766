"""A switch that suspends the tasks of a listener, to simulate a hung process."""

from __future__ import annotations

import trio


class Gate:
    """Like `trio.Event`, but it can be reset. An open gate corresponds to a set event. Gates start open."""

    def __init__(self) -> None:
        self.is_open = True
        self._waiters = trio.lowlevel.ParkingLot()

    def open(self) -> None:
        self.is_open = True
        self._waiters.unpark_all()

    def close(self) -> None:
        self.is_open = False

    async def wait(self) -> None:
        """Wait until the gate is open. This is not a checkpoint if it is open already."""
        while not self.is_open:
            await self._waiters.park()
