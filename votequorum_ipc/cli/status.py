"""`votequorum-ipc status`: the equivalent of `corosync-quorumtool -s`."""

from __future__ import annotations

import contextlib
import math
import socket
import threading
import time
from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import Final

import click

from .._runtime.backend import move_on_after
from ..cpg import Cpg
from ..errors import Access, NameNotFound, Security, Timeout
from ..ipc import sibling
from ..node._formatting.json_values import known_quorate, overview_json
from ..node.explain import why_undecided
from ..node.overview import DECISION_SECONDS, Overview, read_once
from ..node.watch import watch_quorum
from ..types import ClusterStatus, ConfiguredNode, Member
from .common import (
    DEFAULT_TIMEOUT,
    FAILED,
    options,
    print_error,
    print_json_result,
    run_without_loop,
    seconds_option,
)

QUORATE: Final = 0
NOT_QUORATE: Final = 2
"""The exit status if the node is not quorate. This matches corosync-quorumtool."""

_LINK_SHARE: Final = 0.2
"""The fraction of the timeout that the link query may use, so that it can't delay the rest of the output."""

_DECISION_SHARE: Final = 0.5
"""The fraction of the timeout that we may spend waiting for a pending quorum decision."""

_RESOLVE_TIMEOUT: Final = 1.0
"""Total timeout for reverse DNS lookups, in seconds."""


@click.command("status")
@click.option("--groups", "with_groups", is_flag=True, help="Also list the cpg groups and their members.")
@click.option(
    "--wait-for",
    "awaited",
    metavar="NODE",
    multiple=True,
    help="Wait until NODE (an id or a name) is a member before showing the status. There is no time limit "
    "unless --timeout is given. May be repeated.",
)
@seconds_option(
    "--timeout",
    None,
    "Fail if corosync does not respond within SECONDS. "
    f"The default is {DEFAULT_TIMEOUT:g}, or longer if a quorum device has not voted yet.",
    "-t",
)
@options
@click.pass_context
def command(
    context: click.Context,
    with_groups: bool,
    awaited: tuple[str, ...],
    timeout: float | None,
    as_json: bool,
    address: str | None,
) -> None:
    """Show quorum state, votes and members.

    Exit status: 0 if quorate, 2 if not quorate, 1 if the state is unknown.
    """
    if awaited:
        run_without_loop(_wait_for_members(address, awaited, timeout or math.inf), as_json=as_json)
    status, overview = _read_status(address, timeout, as_json=as_json)
    overview = replace(overview, reported=with_resolved_names(status))
    groups = None
    if with_groups:
        groups = run_without_loop(_read_groups(address), as_json=as_json, timeout=timeout or DEFAULT_TIMEOUT)
    if as_json:
        values = overview_json(overview)
        if groups is not None:
            values["groups"] = groups
        print_json_result(values)
    else:
        from .common.tables import status_text  # imported here because it loads rich

        click.echo(status_text(overview, groups))
    context.exit(exit_code(status))


def exit_code(status: ClusterStatus) -> int:
    quorate = known_quorate(status)
    if quorate is None:
        return FAILED
    if quorate:
        return QUORATE
    return NOT_QUORATE


def _read_status(
    address: str | None, timeout: float | None, *, as_json: bool
) -> tuple[ClusterStatus, Overview]:
    """Query corosync. If a quorum device hasn't voted yet, wait for its vote and query again."""

    def query(seconds: float, decided_within: float, link_seconds: float) -> tuple[ClusterStatus, Overview]:
        reading = read_once(address, link_seconds=link_seconds, decided_within=decided_within)
        overview = run_without_loop(reading, as_json=as_json, timeout=seconds)
        assert overview.reported is not None
        return overview.reported, overview

    deadline = time.monotonic() + (timeout or math.inf)
    seconds = timeout or DEFAULT_TIMEOUT
    status, overview = query(seconds, min(DECISION_SECONDS, _DECISION_SHARE * seconds), _LINK_SHARE * seconds)
    if overview.device_seconds:
        remaining = round(min(deadline - time.monotonic(), overview.device_seconds + DEFAULT_TIMEOUT), 1)
        if remaining > DECISION_SECONDS:
            # Keep some time for reading the status after the wait.
            reserve = min(DEFAULT_TIMEOUT, (1 - _DECISION_SHARE) * remaining)
            wait = round(remaining - reserve, 1)
            print_error(f"{why_undecided(status)}; waiting up to {wait:g} s", "status")
            return query(remaining, wait, 2 * _LINK_SHARE * reserve)
    return status, overview


async def _read_groups(address: str | None) -> dict[str, list[dict[str, int]]]:
    """Return the members of each cpg group, in the format of the JSON output."""
    async with Cpg.initialize(address=sibling(address, "cpg")) as cpg:
        groups = await cpg.members()
    result = {}
    for name, members in groups.items():
        result[name] = [{"node_id": node_id, "pid": pid} for node_id, pid in members]
    return result


async def _wait_for_members(address: str | None, nodes: Collection[str], timeout: float) -> None:
    """Wait until all `nodes`, given as ids or names, are members.

    Raises:
        Timeout: If a node is still missing after `timeout` seconds.
        NameNotFound: If a node is not in the node list.
        Access: If corosync denies access to this user.
        Security: If the server runs as an untrusted user.
    """
    missing = set(nodes)
    with move_on_after(timeout):
        async with watch_quorum(address, require_provider=False) as watcher:
            async for view in watcher:
                if isinstance(view.error, Access | Security):
                    raise view.error
                missing = set(nodes) - _ids_and_names(view.members)
                if not missing:
                    return
                unknown = missing - _ids_and_names(view.configured)
                if view.configured and unknown:
                    raise NameNotFound(f"not in the node list: {', '.join(sorted(unknown))}")
    raise Timeout(
        f"timed out after {timeout:g} s waiting for these nodes to join: {', '.join(sorted(missing))}"
    )


def _ids_and_names(nodes: Iterable[Member | ConfiguredNode]) -> set[str]:
    identifiers = set()
    for node in nodes:
        identifiers.add(str(node.node_id))
        if name := node.name or node.address:
            identifiers.add(name)
    return identifiers


def with_resolved_names(status: ClusterStatus) -> ClusterStatus:
    """Fill in missing member names by reverse DNS lookup, as corosync-quorumtool does."""
    addresses = {member.address for member in status.members if member.address and not member.name}
    host_names = _reverse_lookup(addresses)
    members = []
    for member in status.members:
        name = member.name or host_names.get(member.address, "")
        members.append(replace(member, name=name))
    return replace(status, members=tuple(members))


def _reverse_lookup(addresses: Iterable[str]) -> dict[str, str]:
    """Return the host name of each address that resolves within `_RESOLVE_TIMEOUT`.

    `getnameinfo` cannot be interrupted, so each lookup runs in its own daemon thread, and slow lookups are
    abandoned.
    """
    host_names: dict[str, str] = {}

    def resolve(address: str) -> None:
        with contextlib.suppress(OSError, UnicodeError):
            host_names[address], _ = socket.getnameinfo((address, 0), 0)

    deadline = time.monotonic() + _RESOLVE_TIMEOUT
    threads = []
    for address in addresses:
        thread = threading.Thread(target=resolve, args=(address,), daemon=True)
        try:
            thread.start()
        except RuntimeError:
            break  # We have hit the thread limit, so the remaining members will be shown by address.
        threads.append(thread)
    for thread in threads:
        thread.join(max(deadline - time.monotonic(), 0))
    return host_names.copy()
