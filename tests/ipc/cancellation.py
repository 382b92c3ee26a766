"""The calls that we cancel at each checkpoint, under trio and asyncio, and the checks to run afterwards."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from harness.waiting import eventually_async
from tests.support import open_resources
from votequorum_ipc import DispatchFlags, Quorum, Votequorum

Call = Callable[[], Awaitable[Any]]

MAX_CHECKPOINTS = 8
"""The maximum number of times that any of these calls is suspended, not counting shielded waits."""

CALLS: dict[str, Callable[[Votequorum], Awaitable[Any]]] = {
    "getinfo": lambda handle: handle.getinfo(),
    "trackstart": lambda handle: handle.trackstart(),
    "qdevice_register": lambda handle: handle.qdevice_register("device"),
}
"""A read-only call, a call that triggers events, and a call whose response corosync may defer. Every other
call waits in the same way as one of these.
"""

EVENT_READERS: dict[str, Callable[[Votequorum], Call]] = {
    "next_event": lambda handle: handle.next_event,
    "events": lambda handle: handle.events().__anext__,
    **{flags.name: lambda handle, flags=flags: lambda: handle.dispatch(flags) for flags in DispatchFlags},
}
"""The different ways to receive an event."""


class CancelSweep(Protocol):
    """Cancels a call at each checkpoint in turn, and returns those where the cancellation took effect."""

    async def __call__(self, call: Call, after: Call) -> list[int]: ...


async def check_cancelled_connect(cancel_at_each_checkpoint: CancelSweep) -> list[int]:
    """Connect and disconnect, cancelling at each checkpoint. Return the result of the sweep."""

    async def connect() -> None:
        async with Quorum.initialize():  # it also makes a call
            pass

    async def nothing() -> None:
        after = open_resources()
        assert (after.descriptors, after.mappings) == (before.descriptors, before.mappings)

    before = open_resources()
    effective = await cancel_at_each_checkpoint(connect, nothing)
    await eventually_async(lambda: not open_resources().files, otherwise="the daemon has removed its files")
    return effective
