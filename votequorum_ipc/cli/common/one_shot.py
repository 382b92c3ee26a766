"""Helpers for commands that query corosync once and exit.

These run on the blocking backend, so they do not have to import trio.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

import click

from ..._runtime.backend import move_on_after
from ..._runtime.blocking_backend import run_blocking
from ...errors import CsError, InvalidParam, Timeout
from ...ipc import Address, sibling
from ...node._following.pending_decision import track_pending
from ...votequorum import Votequorum
from .reporting import fail


def run_without_loop[T](main: Coroutine[Any, Any, T], *, as_json: bool, timeout: float | None = None) -> T:
    """Run `main` in the calling thread and return its result.

    If `main` raises `CsError` or takes longer than `timeout` seconds, print the error and exit with status 1.
    """
    if timeout is not None:
        main = with_timeout(main, timeout)
    try:
        return run_blocking(main)
    except CsError as error:
        fail(error, as_json=as_json)


async def with_timeout[T](main: Coroutine[Any, Any, T], seconds: float) -> T:
    """Return the result of `main`, or raise a `CsError` if it takes longer than `seconds`."""
    with track_pending() as pending, move_on_after(seconds):
        return await main
    error = pending.timeout_error(seconds)
    if error is not None:
        raise error
    advice = "Check its log"
    context = click.get_current_context(silent=True)
    if context is not None and "timeout" in context.params:
        advice += ", or increase --timeout"
    raise Timeout(
        f"corosync did not respond within {seconds:g} s; it may be stopped, hung, overloaded, or waiting for "
        f"other nodes or a quorum device. {advice}"
    )


async def on_votequorum[T](address: str | None, call: Callable[[Votequorum], Awaitable[T]]) -> T:
    """Connect to votequorum and return the result of `call`.

    If `address` belongs to another service of the same daemon, we derive votequorum's address from it.
    """
    votequorum_address: Address
    try:
        votequorum_address = sibling(address, "votequorum")
    except InvalidParam:
        # The address refers to a single socket, so we assume that it is votequorum's socket.
        votequorum_address = address
    async with Votequorum.initialize(address=votequorum_address) as votequorum:
        return await call(votequorum)
