"""`votequorum-ipc links`: show the knet links from this node to the other nodes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import click

from ..errors import NotSupported, error_from_code
from ..node._formatting.json_values import link_json
from ..node.explain import connectivity_remarks, is_failure, unread, why_undecided
from ..node.overview import observe_once
from ..types import ClusterStatus, Link
from .common import options, print_json_result, printable, run_without_loop, timeout_option

LINK_DOWN: Final = 2
"""Exit status if at least one link is not connected."""


@click.command("links")
@timeout_option
@options
@click.pass_context
def command(context: click.Context, timeout: float, as_json: bool, address: str | None) -> None:
    """Show the state of this node's knet links.

    Exit status: 0 if all links are connected, 2 if a link is down, 1 if the state is unknown.
    """
    status, links, remarks = run_without_loop(_read_links(address, timeout), as_json=as_json)
    all_connected = all(link.status.connected for link in links)
    if as_json:
        print_json_result(
            {
                "node_id": status.node_id,
                "connected": all_connected,
                "links": [link_json(link, status) for link in links],
                "remarks": remarks,
            }
        )
    elif links:
        from .common.tables import link_table, rendered  # imported here because it loads rich

        click.echo(rendered([link_table(status, links)]))
        for remark in remarks:
            click.echo(printable(remark))
    else:
        click.echo("No other node is configured, so there are no links.")
    if not all_connected:
        context.exit(LINK_DOWN)


async def _read_links(address: str | None, timeout: float) -> tuple[ClusterStatus, Sequence[Link], list[str]]:
    """Query corosync once, and return the cluster status, this node's links, and remarks about them.

    Raises:
        CsError: If the state of the links is unknown.
    """
    overview = await observe_once(address, timeout)
    status = overview.reported
    links = overview.links
    if status is None or links is None:
        if "quorum" in overview.errors:
            raise overview.errors["quorum"]
        error = overview.errors["cfg"]
        if is_failure(error):
            raise error_from_code(error.code, "; ".join(unread(overview.errors)))
        raise error
    if not links and len(status.configured) > 1:
        raise NotSupported("corosync reports no links")
    return status, links, [*_remarks(status, links), *unread(overview.errors)]


def _remarks(status: ClusterStatus, links: Sequence[Link]) -> list[str]:
    remarks = []
    undecided = why_undecided(status)
    if undecided:
        remarks.append(undecided)
    remarks.extend(connectivity_remarks(status, links))
    return remarks
