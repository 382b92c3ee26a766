"""Helpers for commands that run under trio until they are interrupted."""

from __future__ import annotations

import contextlib
import math
import os
import signal
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Coroutine, Iterator
from typing import Any

import trio

from ..._util.exception_groups import collapse_exception_group
from ...errors import CsError
from .reporting import fail


def run[T](main: Callable[[], Coroutine[Any, Any, T]], *, as_json: bool) -> T:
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

    with receive_signals(handled) as signals:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cancel_on_signal, signals, nursery.cancel_scope)
            await main()
            nursery.cancel_scope.cancel()


@contextlib.contextmanager
def receive_signals(handled: Collection[signal.Signals]) -> Iterator[AsyncIterator[int]]:
    """Yield an iterator over the signals that arrive. After the block, ignore them until the process exits.

    `trio.open_signal_receiver` would restore the default action and deliver any unread signals. A second
    SIGTERM could then kill the command before it reports an error, and systemd counts that as a clean stop.
    """
    token = trio.lowlevel.current_trio_token()
    send_channel, receive_channel = trio.open_memory_channel[int](math.inf)

    def on_signal(signum: int, _frame: object) -> None:
        token.run_sync_soon(send_channel.send_nowait, signum, idempotent=True)

    for signum in handled:
        signal.signal(signum, on_signal)
    try:
        yield receive_channel
    finally:
        # A handler that does nothing isn't enough, because Python removes its handlers during shutdown.
        for signum in handled:
            signal.signal(signum, signal.SIG_IGN)


def _has_controlling_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY))
    except OSError:
        return False
    return True
