"""`votequorum-ipc holder NAME`: names the node that runs the command of a lock."""

from __future__ import annotations

import contextlib
import math
from typing import Final

import click

from .._util.kernel import boottime
from ..errors import InvalidParam, NotExist
from ..running.group import LockGroup
from ..running.rules import HEARTBEAT, Contender, Terms
from .common import done, options, printable, run_without_loop, timeout_option

ELSEWHERE: Final = 2
"""The exit code if another node holds the lock."""

_HEARD_WITHIN: Final = 3 * HEARTBEAT
"""Within that many seconds a holder is heard."""


@click.command("holder")
@click.argument("name")
@timeout_option
@options
@click.pass_context
def command(context: click.Context, name: str, timeout: float, as_json: bool, address: str | None) -> None:
    """Name the node where `run --lock NAME` runs its command.

    Exit codes: 0 this node, 2 another one, 1 nobody can tell: no node says so, or this one has no quorum.
    """
    try:
        group = LockGroup(name, address)
    except InvalidParam as error:
        raise click.UsageError(printable(str(error))) from None
    main = _lock_holder(group)
    node_id, node_name, local = run_without_loop(main, as_json=as_json, timeout=timeout)
    shape = {"lock": name, "node_id": node_id, "name": node_name, "local": local}
    done(printable(node_name) or str(node_id), shape, as_json=as_json)
    context.exit(0 if local else ELSEWHERE)


async def _lock_holder(group: LockGroup) -> tuple[int, str, bool]:
    """Return the id and name of the node that says it holds the lock, and whether it is this one.

    Raises `NotExist` if this node has no quorum, or if no node says so.
    """
    listener = Contender("", Terms(0, 0), boottime())
    listener.ended(boottime(), for_good=True)  # it never claims
    end = math.inf
    async with contextlib.aclosing(group):
        await group.connect()
        while listener.holder is None:
            if listener.quorate is False:
                raise NotExist("this node has no quorum, so it cannot tell")
            if listener.quorate:
                end = min(end, boottime() + _HEARD_WITHIN)
            if boottime() >= end:
                raise NotExist("no node says that it holds the lock")
            await group.wait(HEARTBEAT)
            group.tell(listener)
        return listener.holder, *group.node(listener.holder)
