"""Finds the server process that `trace` attaches to."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Final, NamedTuple

from ..._addresses import KNOWN_SERVICES, Address, sibling
from ...errors import Access, InvalidParam, NotSupported
from ...ipc import Connection, connect

_ANY_USER: Final = range(2**32)
"""Other servers often run as their own user. We send them no requests, so we don't need to trust them."""


class TracedServer(NamedTuple):
    pid: int
    is_corosync: bool
    aliases: dict[str, str]
    """The service for each socket name. libqb names the ring files after the socket."""


async def find_server(address: str | None, services: Sequence[str]) -> TracedServer:
    """Return the server of `services`, or corosync if there are none.

    Raises:
        CsError: If there is no single server whose clients can be traced.
    """
    services = services or ["quorum"]
    known = [service for service in services if service in KNOWN_SERVICES]
    others = [service for service in services if service not in KNOWN_SERVICES]
    pids = set()
    aliases = {}
    if known:
        async with connect(known[0], address=sibling(address, known[0])) as connection:
            pids.add(_server_pid(connection, is_corosync=True))
        for service in KNOWN_SERVICES:
            aliases[_socket_name(sibling(address, service), service)] = service
    for service in others:
        async with connect(service, address=address, server_uids=_ANY_USER) as connection:
            pids.add(_server_pid(connection, is_corosync=False))
        aliases[_socket_name(address, service)] = service
    if len(pids) > 1:
        raise InvalidParam(f"{', '.join(services)} belong to different processes; run one trace for each")
    return TracedServer(pids.pop(), bool(known), aliases)


def _socket_name(address: Address, service: str) -> str:
    if not isinstance(address, str):
        return service
    return address.replace("{service}", service).removeprefix("@").rpartition("/")[2]


def _server_pid(connection: Connection, *, is_corosync: bool) -> int:
    if connection.transport == "socket":
        setting = " (qb_ipc_type in corosync.conf)" if is_corosync else ""
        decode = " 2>&1 | votequorum-ipc decode" if is_corosync else ""
        raise NotSupported(
            f"cannot trace the socket transport{setting}; trace a single program with: "
            f"strace -xx -s 1048576 -p PID{decode}"
        )
    if os.geteuid() not in (0, connection.server_uid):
        raise Access("tracing other programs requires root")
    if not connection.server_pid:
        name = "corosync" if is_corosync else "the server"
        raise NotSupported(f"{name} is not visible in this pid namespace; run trace on the host")
    return connection.server_pid
