"""Helpers for commands that run under trio until they are interrupted."""

from __future__ import annotations

import math
import os
import signal
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from typing import Any, TypeVar

import trio

from ..._util.exception_groups import collapse_exception_group
from ...errors import CsError
from .reporting import fail

T = TypeVar("T")


def run(main: Callable[[], Coroutine[Any, Any, T]], *, as_json: bool) -> T:
    """Run `main` under trio. If it raises `CsError`, print the error and exit with status 1."""
    try:
        with collapse_exception_group(levels=math.inf):
            return trio.run(main)
    except CsError as error:
        fail(error, as_json=as_json)


async def until_interrupted(main: Callable[[], Awaitable[None]], *, hang_up: bool = False) -> None:
    """Run `main` until it returns or a signal cancels it. In both cases, return normally.

    SIGINT and SIGTERM always cancel `main`. SIGHUP cancels it if the process has a controlling terminal.
    Otherwise SIGHUP is ignored, because for a daemon it conventionally means "reload".

    Args:
        main: The async function to run.
        hang_up: Cancel `main` on SIGHUP even without a controlling terminal.
    """
    exit_on_sighup = hang_up or _has_controlling_terminal()
    handled = {signal.SIGINT, signal.SIGTERM}
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # respect nohup
        handled.add(signal.SIGHUP)

    async def cancel_on_signal(signals: AsyncIterator[int], scope: trio.CancelScope) -> None:
        async for number in signals:
            if number != signal.SIGHUP or exit_on_sighup:
                scope.cancel()

    with trio.open_signal_receiver(*handled) as signals:
        async with trio.open_nursery() as nursery:
            # Keep reading signals while `main` cleans up. trio would deliver an unread one afterwards.
            with trio.CancelScope() as main_scope:
                nursery.start_soon(cancel_on_signal, signals, main_scope)
                await main()
            nursery.cancel_scope.cancel()


def _has_controlling_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY))
    except OSError:
        return False
    return True
