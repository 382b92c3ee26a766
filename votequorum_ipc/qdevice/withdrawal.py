"""The end of a device: withdraw everything that corosync holds for it, and report what remains.

Strategy: two things outlive a device: the setting that its partition wins, and its vote. Each is withdrawn in
its own step with its own time limit, so a step that is refused or not answered does not affect the next. A
step that fails does not raise, because another exception may be propagating. It is logged as a warning, and
appears in `QuorumDevice.left_behind`. Sources: votequorum_qdevice_unregister(3),
votequorum_qdevice_master_wins(3), and exec/votequorum.c for what refuses them.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from typing import Final

from .._util.printing import printable
from ..errors import CsError, Library, NotExist, QueueFull
from ..ipc.backend import move_on_after
from ..ipc.handshake import nothing_listens
from ..retry import retry
from ..votequorum import Votequorum

STEP_SECONDS: Final = 1.0
"""Seconds that one step may take, even if the device is cancelled meanwhile."""

_MASTER_WINS_STAYS: Final = (
    "this node stays set to let the partition with a device's vote win, whichever device comes next"
)
_VOTE_STAYS: Final = "corosync counts its vote until quorum.device.timeout has passed"

_log = logging.getLogger(__name__)


async def withdraw(
    votequorum: Votequorum, name: str, *, master_wins: bool, connect: Callable[[], Awaitable[Votequorum]]
) -> tuple[str, ...]:
    """Withdraw everything that corosync holds for a device; return a sentence for each thing that remains.

    `connect` makes a new handle if this one is lost. Each step takes at most `STEP_SECONDS`. Call this
    shielded from cancellation.
    """
    failures = {}
    if master_wins:  # before the vote: without a device votequorum refuses to change the setting
        failures[_MASTER_WINS_STAYS] = await _take_back(
            lambda handle: handle.qdevice_master_wins(name, False), votequorum, connect
        )
    failures[_VOTE_STAYS] = await _take_back(
        lambda handle: handle.qdevice_unregister(name), votequorum, connect
    )
    left = tuple(f"{what}: {why}" for what, why in failures.items() if why)
    for sentence in left:
        _log.warning("quorum device %s has ended, but %s", printable(name), printable(sentence))
    return left


async def _take_back(
    step: Callable[[Votequorum], Awaitable[None]],
    votequorum: Votequorum,
    connect: Callable[[], Awaitable[Votequorum]],
) -> str:
    """Carry out a step. Returns why that failed; an empty text if nothing is left of it."""
    with move_on_after(STEP_SECONDS):
        try:
            try:
                await retry(step, votequorum)
            except (Library, QueueFull):  # the connection is lost, but the daemon may still be alive
                async with await retry(connect) as another:
                    await retry(step, another)
        except CsError as error:
            # The device was unregistered, or the daemon is a new one or gone.
            return "" if isinstance(error, NotExist) or nothing_listens(error) else str(error)
        return ""
    return f"no answer for {STEP_SECONDS:g} s"
