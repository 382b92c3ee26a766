"""`votequorum-ipc holder NAME`: print the node that holds a lock."""

from __future__ import annotations

import contextlib
import math
from typing import Final

import click

from .._running.group import LockGroup
from .._running.rules import HEARTBEAT, Contender, Terms
from .._util.kernel import boottime
from ..errors import InvalidParam, NotExist
from .common import options, print_result, printable, run_without_loop, timeout_option

EXIT_OTHER_NODE: Final = 2

_LISTEN_TIME: Final = 3 * HEARTBEAT
"""Seconds to wait for the holder's next message."""


@click.command("holder")
@click.argument("name")
@timeout_option
@options
@click.pass_context
def command(context: click.Context, name: str, timeout: float, as_json: bool, address: str | None) -> None:
    """Show which node holds a lock.

    The holder is the node on which `run --lock NAME` is running its command.

    Exit status: 0 if this node holds the lock, 1 if nobody holds it or this node is not quorate, 2 if another
    node holds it.
    """
    try:
        group = LockGroup(name, address)
    except InvalidParam as error:
        raise click.UsageError(printable(str(error))) from None
    node_id = run_without_loop(_find_holder(group), as_json=as_json, timeout=timeout)
    node_name = group.names.get(node_id, "")
    is_local = node_id == group.local_node_id
    fields = {"lock": name, "node_id": node_id, "name": node_name, "local": is_local}
    print_result(printable(node_name) or str(node_id), fields, as_json=as_json)
    if not is_local:
        context.exit(EXIT_OTHER_NODE)


async def _find_holder(group: LockGroup) -> int:
    """Join the group without claiming the lock, and return the lock holder's node id.

    Raises:
        NotExist: If this node is not quorate, or no node claims to hold the lock.
    """
    listener = Contender("", Terms(0, 0), boottime())
    # We only want to listen. Passing `final=True` ensures that the contender never claims the lock.
    listener.on_work_stopped(boottime(), final=True)
    deadline = math.inf
    async with contextlib.aclosing(group):
        await group.connect(track_reloads=False)
        while listener.holder is None:
            if listener.quorate is False:
                raise NotExist("the lock holder is unknown, because this node has no quorum")
            if listener.quorate:
                deadline = min(deadline, boottime() + _LISTEN_TIME)
            if boottime() >= deadline:
                raise NotExist("no node claims to hold the lock")
            await group.wait(HEARTBEAT)
            group.dispatch(listener)
        return listener.holder
