"""Socket addresses of libqb services, shared by the client and the server.

Callers give an address as a string with an optional "{service}" placeholder. `locate` converts it to a socket
address, and `sibling` derives the address of another service on the same daemon.

libqb binds each service to an abstract socket with the service's name, padded with NULs to the full length of
`sun_path`; the padding is part of the name. If the file `FORCE_FILESYSTEM_SOCKETS` exists, libqb uses
filesystem sockets instead. The socket directory is chosen when libqb is built: `/var/run` by default, `/tmp`
on Debian 12. See libqb's lib/ipc_setup.c and lib/ipc_socket.c.
"""

# ruff: noqa: PTH116 - importing pathlib would slow down the start of every client

from __future__ import annotations

import os
import socket
import stat
from typing import Final, cast

from .errors import InvalidParam

KNOWN_SERVICES: Final = ("votequorum", "quorum", "cmap", "cfg", "cpg")
"""The supported corosync services. `sibling` matches suffixes in this order, so "votequorum" must precede
"quorum"."""

Address = str | os.PathLike[str] | socket.socket | None
"""Where to find a service.

Pass None for the local corosync, "@name" for an abstract socket, a filesystem path, or a connected stream
socket. In a string, "{service}" is replaced with the name of the service.
"""

SUN_PATH_LENGTH: Final = 108
"""sizeof(sockaddr_un.sun_path) on Linux."""

FORCE_FILESYSTEM_SOCKETS: Final = "/etc/libqb/force-filesystem-sockets"
SOCKET_DIRECTORIES: Final = ("/var/run", "/tmp")

stand_in: str | None = None
"""Overrides the default address. Set by `votequorum_ipc.testing.in_place_of_corosync`."""


class InheritedStandIn:
    """Copies `stand_in` to the process that unpickles it.

    This is not in `testing`, because that process would have to import trio and the simulator.
    """

    def __reduce__(self) -> tuple[object, ...]:
        return _inherit_stand_in, (stand_in,)


def _inherit_stand_in(address: str | None) -> InheritedStandIn:
    global stand_in
    stand_in = address
    return InheritedStandIn()


def abstract(name: str) -> bytes:
    """Return the address of an abstract socket as libqb builds it: a NUL and the name, padded to 108 bytes.

    Raises:
        InvalidParam: The name is empty, is too long, or contains a NUL.
    """
    raw = os.fsencode(name)
    if not raw or len(raw) >= SUN_PATH_LENGTH or b"\0" in raw:
        raise InvalidParam(
            f"abstract socket name must be 1 to {SUN_PATH_LENGTH - 1} bytes long and must not contain NUL, "
            f"got {name!r}"
        )
    return (b"\0" + raw).ljust(SUN_PATH_LENGTH, b"\0")


def locate(service: str, address: str | os.PathLike[str] | None) -> tuple[bytes | str, str]:
    """Resolve the address of a service.

    Returns:
        The argument for `bind` or `connect`, and a description of the socket for error messages.

    Raises:
        InvalidParam: The address is invalid.
    """
    if address is None:
        address = _default_address(service)
    text = os.fspath(address).replace("{service}", service)
    if text.startswith("@"):
        return abstract(text[1:]), f"the abstract socket {text[1:]!r}"
    if not text or "\0" in text or len(os.fsencode(text)) >= SUN_PATH_LENGTH:
        raise InvalidParam(
            f"socket path must be 1 to {SUN_PATH_LENGTH - 1} bytes long and must not contain NUL, "
            f"got {text!r}"
        )
    return text, f"the socket {text}"


def sibling(address: Address, service: str) -> str | None:
    """Return the address of another service on the same daemon.

    An address that contains "{service}" works for every service and is returned unchanged. If the address
    ends with a service name, as in "@sim-votequorum", that name is replaced.

    Raises:
        InvalidParam: The address has neither form, or is a connected socket.
    """
    if address is None:
        return None
    if isinstance(address, socket.socket):
        raise InvalidParam(f"cannot derive the address of {service!r} from a connected socket")
    text = os.fspath(address)
    if "{service}" in text:
        return text
    for known in KNOWN_SERVICES:
        if text.endswith(known):
            return text.removesuffix(known) + service
    raise InvalidParam(
        f"cannot derive the address of {service!r} from {text!r}; use a {{service}} placeholder"
    )


def client_address(address: Address, service: str) -> Address:
    """Return `address`, or its sibling for `service` if it names a votequorum socket.

    Neither the handshake nor a request names its service, so votequorum would take cmap's `get` for
    `setvotes`. We leave other suffixes alone, because a socket such as "@my-quorum" may serve anything.
    """
    if isinstance(address, str | os.PathLike) and os.fspath(address).endswith("votequorum"):
        return sibling(address, service)
    return address


def _default_address(service: str) -> str:
    if stand_in:
        return cast(str, client_address(stand_in, service))
    if not _mode(FORCE_FILESYSTEM_SOCKETS):
        return f"@{service}"
    for directory in SOCKET_DIRECTORIES:
        path = f"{directory}/{service}"
        if stat.S_ISSOCK(_mode(path)):
            return path
    return f"{SOCKET_DIRECTORIES[0]}/{service}"


def _mode(path: str) -> int:
    """Return the `st_mode` of a path, or 0 if it does not exist or is inaccessible."""
    try:
        return os.stat(path).st_mode
    except OSError:
        return 0
