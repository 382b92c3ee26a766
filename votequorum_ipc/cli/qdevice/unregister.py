"""`votequorum-ipc qdevice unregister`: unregister this node's quorum device.

This works no matter which program registered the device.
"""

from __future__ import annotations

import click

from ...errors import InvalidParam, NotExist
from ...types import InfoFlags
from ...votequorum import Votequorum, _LostName
from ..common import on_votequorum, options, print_result, printable, run_without_loop, timeout_option


@click.command("unregister")
@click.option("--name", help="Unregister the device only if it has this name.")
@timeout_option
@options
def command(name: str | None, timeout: float, as_json: bool, address: str | None) -> None:
    """Unregister this node's quorum device and withdraw its vote.

    This node loses quorum if it depends on that vote, as it may while another node is down. Use this if a
    device's program exited without unregistering. If the program is still running, its next poll will fail.
    """

    async def unregister(votequorum: Votequorum) -> str:
        registered = await _registered_name(votequorum)
        if name is not None and name != registered:
            raise InvalidParam(
                f"the quorum device on this node is named {registered!r}, not {name!r}; "
                "omit --name to unregister it anyway"
            )
        await votequorum.qdevice_unregister(registered or _LostName())
        return registered

    removed = run_without_loop(on_votequorum(address, unregister), as_json=as_json, timeout=timeout)
    print_result(
        f"Unregistered: {printable(removed or '(lost)')}", {"unregistered": removed}, as_json=as_json
    )


async def _registered_name(votequorum: Votequorum) -> str:
    info = await votequorum.getinfo()
    if InfoFlags.QDEVICE_REGISTERED not in info.flags:
        raise NotExist(
            "no quorum device is registered on this node; 'votequorum-ipc status' shows which nodes have one"
        )
    return info.qdevice_name
