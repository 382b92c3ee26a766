"""Services that accept writes while their node has quorum."""

from __future__ import annotations

import contextlib
import math

import trio

from votequorum_ipc import Access, CsError, Quorum, TryAgain

from .scenario import Instance

_TIMEOUT = 2


async def _is_quorate(quorum: Quorum) -> bool:
    with trio.move_on_after(_TIMEOUT):
        return await quorum.getquorate()
    return False


async def cached_while_busy(app: Instance) -> None:
    """Poll for quorum. Bug: the previous result stays in force for as long as the daemon is busy."""
    while True:
        with contextlib.suppress(CsError):
            async with Quorum.initialize(address=app.address) as quorum:
                while True:
                    try:
                        app.is_active = await _is_quorate(quorum)
                    except TryAgain:
                        if not app.has_bug:
                            app.is_active = False
                    await trio.sleep(1)
        app.is_active = False
        await trio.sleep(1)


async def denial_is_final(app: Instance) -> None:
    """Reconnect after errors. Bug: the service gives up if access is denied once."""
    while True:
        try:
            async with Quorum.initialize(address=app.address) as quorum:
                while True:
                    app.is_active = await _is_quorate(quorum)
                    await trio.sleep(1)
        except CsError as error:
            app.is_active = False
            if app.has_bug and isinstance(error, Access):
                return
        await trio.sleep(1)


async def one_shot_timer(app: Instance) -> None:
    """Stop after a grace period without quorum. Bug: the timer can't be started again once it has fired."""
    grace_period = 2
    while True:
        stop_at = None
        with contextlib.suppress(CsError):
            async with Quorum.initialize(address=app.address) as quorum:
                while True:
                    if await _is_quorate(quorum):
                        app.is_active = True
                        if not app.has_bug or stop_at != math.inf:
                            stop_at = None
                    elif stop_at is None:
                        stop_at = trio.current_time() + grace_period
                    elif trio.current_time() >= stop_at:
                        app.is_active = False
                        stop_at = math.inf
                    await trio.sleep(1)
        app.is_active = False
        await trio.sleep(1)


async def unbounded_backoff(app: Instance) -> None:
    """Reconnect with exponential backoff. Bug: the delay has no maximum."""
    max_delay = math.inf if app.has_bug else 4
    delay = 0.5
    while True:
        with contextlib.suppress(CsError):
            async with Quorum.initialize(address=app.address) as quorum:
                delay = 0.5
                while True:
                    app.is_active = await _is_quorate(quorum)
                    await trio.sleep(1)
        app.is_active = False
        await trio.sleep(delay)
        delay = min(2 * delay, max_delay)
