"""Authenticates the server, using the credentials that the kernel reports.

Any user can listen on an abstract socket name while corosync is down, so the name proves nothing. The kernel
attaches the sender's credentials to the handshake response (SCM_CREDENTIALS), and only root can forge them.
With `address=None`, the server must run either as root (as corosync does) or as the caller's own user (as a
test double does). Any other server is rejected before its response is parsed. If the caller passes an
explicit address, we trust that choice, and only check the server against `server_uids`.

Checking the sender is not enough. An attacker could accept our connection, then run a setuid program such as
sudo with its output redirected to the socket. Whatever that program wrote would appear to come from root. We
therefore require that the user who called listen() (SO_PEERCRED) is trusted too. For this second check, we
accept root even if it isn't in `server_uids`, because a server may start listening as root and then drop its
privileges.

In a user namespace, the kernel reports every unmapped user as the overflow uid (65534). A server with that
uid could be running as root on the host, or as any other user. The kernel reports the same uid for a message
that has no credentials. So we only trust a server with that uid if `server_uids` contains 65534.
"""

# ruff: noqa: PTH123 - importing pathlib would slow down the start of every client

from __future__ import annotations

import os
import pwd
from collections.abc import Collection
from typing import Final

from .._runtime.forking import delays_fork
from ..errors import Security, is_system_error
from ..ring.sockets import Credentials

_DEFAULT_OVERFLOW_UID: Final = 65534
_IDENTITY_UID_MAP: Final = ["0", "0", "4294967295"]
"""The uid_map of the initial user namespace, which maps every user to itself."""


def unknown_server() -> Credentials:
    """Return the placeholder credentials that the kernel reports when a message carries none."""
    return Credentials(0, _overflow_uid(), _overflow_uid())


def check_server(
    server: Credentials,
    where: str,
    server_uids: Collection[int] | None,
    *,
    is_default_address: bool,
    is_listener: bool = False,
    is_corosync: bool = True,
) -> None:
    """Raise `Security` unless the server is trusted.

    Args:
        server: The credentials to check.
        where: A human-readable form of the address, for the error message.
        server_uids: The trusted users, or None for the default.
        is_default_address: Whether the caller passed `address=None`.
        is_listener: True if `server` is the process that called listen(), or False if it is the process that
            sent the handshake response.
        is_corosync: Whether the service is one of corosync's. This only affects the error message.
    """
    if is_listener and server.uid == 0:
        return
    if server_uids is not None:
        if server.uid not in server_uids:
            allowed = ", ".join(map(str, sorted(server_uids))) or "none"
            raise Security(f"{_describe(server, where)}, which is not in server_uids: {allowed}")
        return
    if is_default_address and not is_root_or_us(server.uid):
        advice = _corosync_advice(server) if is_corosync else _general_advice(server)
        raise Security(f"{_describe(server, where)}. {advice}")


def is_root_or_us(uid: int) -> bool:
    """Return whether this uid is one that we trust by default."""
    # Use the effective uid: a setuid program must not trust the user who started it.
    return uid == 0 or (uid == os.geteuid() and not is_unmapped(uid))


def is_unmapped(uid: int) -> bool:
    """Return whether this uid could represent a user who is not mapped into this user namespace."""
    return uid == _overflow_uid() and not _maps_all_users()


def _describe(server: Credentials, where: str) -> str:
    process = f"pid {server.pid}" if server.pid else "in another pid namespace"
    if is_unmapped(server.uid):
        return (
            f"the server on {where} ({process}) runs as an unknown user: the kernel reports uid {server.uid} "
            "for any user who is not mapped into this user namespace"
        )
    return f"the server on {where} ({process}) runs as uid {server.uid}{_user_name_suffix(server.uid)}"


def _general_advice(server: Credentials) -> str:
    # Unlike corosync, many servers have their own user. For example, Pacemaker runs as hacluster.
    if is_unmapped(server.uid):
        return (
            "If you trust every user who can listen in this network namespace, connect with "
            f"server_uids={{{server.uid}}}. Otherwise, run this program outside the user namespace"
        )
    return (
        f"By default, only servers that run as root or as this program's user (uid {os.geteuid()}) are "
        f"trusted. If this service is meant to run as uid {server.uid}, pass server_uids={{{server.uid}}}"
    )


def _corosync_advice(server: Credentials) -> str:
    if is_unmapped(server.uid):
        return (
            "If you are sure that only the host's corosync can listen in this network namespace, "
            f"connect with server_uids={{{server.uid}}}, or use the address '@{{service}}'. Otherwise, run "
            "this program outside the user namespace"
        )
    identify = f"Identify this server with 'ps -p {server.pid}'" if server.pid else "Identify this server"
    return (
        f"Only servers that run as root or as this program's user (uid {os.geteuid()}) are trusted to be "
        f"corosync. {identify} and stop it. To connect to it anyway, pass its address explicitly, "
        f"or pass server_uids={{{server.uid}}}"
    )


def _user_name_suffix(uid: int) -> str:
    try:
        return f" ({pwd.getpwuid(uid).pw_name})"
    except KeyError:
        return ""


def _overflow_uid() -> int:
    try:
        return int(proc_text("/proc/sys/kernel/overflowuid"))
    except OSError as error:
        if not is_system_error(error):
            raise
        return _DEFAULT_OVERFLOW_UID
    except ValueError:
        return _DEFAULT_OVERFLOW_UID


def _maps_all_users() -> bool:
    try:
        return proc_text("/proc/self/uid_map").split() == _IDENTITY_UID_MAP
    except OSError as error:
        if not is_system_error(error):
            raise
        return False


@delays_fork
def proc_text(path: str) -> str:
    """Return the contents of a file in /proc, or raise `OSError` if the file can't be read."""
    with open(path, encoding="utf-8", errors="replace") as file:
        return file.read()
