"""Human-readable tables for `status`, `monitor` and `links`.

We print the same labels in the same order as corosync-quorumtool, so that existing scripts keep working.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from rich.console import Console, JustifyMethod, RenderableType
from rich.table import Table
from rich.text import Text

from ..._util.printing import pluralize, printable
from ...node._formatting.json_values import known_quorate
from ...node.explain import (
    connectivity_remarks,
    device_words,
    flag_words,
    missing_label,
    name_of,
    unread,
    why_not_quorate,
)
from ...node.overview import Overview
from ...types import QDEVICE_NODEID, ClusterStatus, Device, Link, Member, NodeInfo, QuorumType

_PIPE_WIDTH: Final = 1000
"""Console width when stdout is not a terminal. It is large so that lines are not wrapped."""

_UNKNOWN: Final = "?"

Row = tuple[str, str | Text]
GroupMembers = Mapping[str, Iterable[Mapping[str, int]]]


def status_text(overview: Overview, groups: GroupMembers | None = None) -> str:
    """Return the text that the `status` command prints.

    The format follows `corosync-quorumtool -s`, with extra sections for links and totem statistics.

    Args:
        overview: The state to show. `overview.reported` must not be None.
        groups: The members of each cpg group, or None to omit that section.
    """
    status = overview.reported
    assert status is not None
    quorum_rows = list(_quorum_rows(status))
    for message in unread(overview.errors):
        quorum_rows.append(("Incomplete:", Text(printable(message), "yellow")))
    sections = {"Quorum information": _label_table(quorum_rows)}
    if status.info is not None:
        sections["Votequorum information"] = _label_table(_votequorum_rows(status.info))
    sections["Membership information"] = _member_table(status)
    if overview.links:
        sections["Link information"] = link_table(status, overview.links)
    totem_rows = list(_totem_rows(status, overview))
    if totem_rows:
        sections["Totem information"] = _label_table(totem_rows)
    if groups is not None:
        sections["Group information"] = _group_table(groups, status.names)

    parts: list[RenderableType] = []
    for title, table in sections.items():
        parts += [Text(title, "bold"), "-" * len(title), table, ""]
    return rendered(parts)


def rendered(parts: Iterable[RenderableType]) -> str:
    """Render tables and text for stdout, without trailing whitespace."""
    width = None if sys.stdout.isatty() else _PIPE_WIDTH
    console = Console(width=width, highlight=False, markup=False, emoji=False)
    with console.capture() as captured:
        for part in parts:
            console.print(part, soft_wrap=not isinstance(part, Table))
    lines = captured.get().rstrip().splitlines()
    return "\n".join(line.rstrip() for line in lines)


def plain_table(columns: Mapping[str, JustifyMethod], gap: int = 2, width: int | None = None) -> Table:
    """Create an empty table without borders.

    Args:
        columns: The heading and alignment of each column.
        gap: The number of spaces between columns.
        width: The minimum width of right-aligned columns.
    """
    table = Table(box=None, pad_edge=False, padding=(0, gap, 0, 0))
    for heading, justify in columns.items():
        min_width = width if justify == "right" else None
        table.add_column(heading, justify=justify, overflow="fold", min_width=min_width)
    return table


def _label_table(rows: Iterable[Row]) -> Table:
    table = Table(box=None, pad_edge=False, padding=(0, 1, 0, 0), show_header=False)
    table.add_column(min_width=17, no_wrap=True)
    table.add_column(overflow="fold")
    for label, value in rows:
        table.add_row(label, value)
    return table


def _quorum_rows(status: ClusterStatus) -> Iterator[Row]:
    yield "Date:", time.ctime()
    if status.quorum_type is QuorumType.FREE:
        yield "Quorum provider:", "Not configured"
    else:
        yield "Quorum provider:", printable(status.provider or "unknown")
    yield "Nodes:", str(len(status.members))
    yield "Node ID:", str(status.node_id)
    yield "Ring ID:", str(status.ring_id)
    yield "Quorate:", _quorate_text(status)
    reason = why_not_quorate(status)
    if reason:
        yield "Reason:", printable(reason)
    # If there is no quorum, the "Reason:" row already lists the missing nodes.
    if status.quorate and status.missing:
        missing_ids = [node.node_id for node in status.missing]
        yield "Missing:", printable(missing_label(missing_ids, status))
    if status.margin is not None and status.margin.quorate:
        yield "Margin:", printable(status.margin.text(status.names))


def _quorate_text(status: ClusterStatus) -> Text:
    quorate = known_quorate(status)
    if quorate is None:
        return Text("Unknown", "bold yellow")
    if quorate:
        return Text("Yes", "bold green")
    return Text("No", "bold red")


def _votequorum_rows(info: NodeInfo) -> Iterator[Row]:
    quorum = Text(str(info.quorum))
    if not info.quorate:
        quorum.append(" Activity blocked", "bold red")
    yield "Expected votes:", str(info.node_expected_votes)
    yield "Highest expected:", str(info.highest_expected)
    yield "Total votes:", str(info.total_votes)
    yield "Quorum:", quorum
    yield "Flags:", flag_words(info.flags)


def _member_table(status: ClusterStatus) -> Table:
    columns: dict[str, JustifyMethod] = {"Nodeid": "right"}
    if status.info:
        columns["Votes"] = "right"
    if status.device:
        columns["Qdevice"] = "right"
    columns["Name"] = "left"

    table = plain_table(columns, gap=1, width=10)
    for member in status.members:
        cells = _member_cells(member)
        style = "bold" if member.local else None
        table.add_row(*(cells[heading] for heading in columns), style=style)
    if status.device:
        table.add_row(*_device_cells(status.device))
    return table


def _member_cells(member: Member) -> dict[str, str]:
    name = printable(member.name or member.address)
    if member.local:
        name += " (local)"
    cells = {"Nodeid": str(member.node_id), "Votes": _UNKNOWN, "Qdevice": _UNKNOWN, "Name": name}
    if member.info:
        cells["Votes"] = str(member.info.node_votes)
        cells["Qdevice"] = device_words(member.info.flags)
    return cells


def _device_cells(device: Device) -> list[str]:
    name = printable(device.name)
    if device.casts_vote:
        return [str(QDEVICE_NODEID), str(device.votes), "", name]
    # The device isn't voting. Put its votes next to its name, so that the Votes column adds up to the total.
    return [str(QDEVICE_NODEID), "0", "", f"{name} (votes {device.votes})"]


def _group_table(groups: GroupMembers, names: Mapping[int, str]) -> Table:
    table = plain_table({"Group": "left", "PID": "right", "Node": "left"})
    for group, members in groups.items():
        for member in members:
            node = name_of(member["node_id"], names)
            table.add_row(printable(group), str(member["pid"]), printable(node))
    return table


def _totem_rows(status: ClusterStatus, overview: Overview) -> Iterator[Row]:
    """Yield the rows of the "Totem information" section.

    The section shows totem's counters. If the link status is inconsistent with the membership, we add a
    remark saying so.
    """
    statistics = overview.statistics
    if statistics is not None:
        if statistics.totem is not None:
            yield "Token losses:", str(statistics.totem.token_losses)
            yield "Retransmits:", str(statistics.totem.mcast_retx)
        misses = statistics.scheduling_misses
        if misses:
            longest = max(miss.delay for miss in misses)
            text = f"{pluralize(len(misses), 'time')} recently, for up to {longest:.0f} ms"
            yield "Not scheduled:", Text(text, "yellow")
    for remark in connectivity_remarks(status, overview.links or ()):
        yield "Remark:", Text(printable(remark), "yellow")


LINK_COLUMNS: Final[dict[str, JustifyMethod]] = {
    "Node": "left",
    "Member": "left",
    "Link": "right",
    "Connected": "left",
    "Latency": "right",
    "MTU": "right",
    "Down": "right",
    "Lost": "right",
    "Local": "left",
    "Remote": "left",
}


def link_table(status: ClusterStatus, links: Iterable[Link]) -> Table:
    table = plain_table(LINK_COLUMNS)
    members = {member.node_id for member in status.members}
    names = status.names
    for link in links:
        table.add_row(
            printable(name_of(link.node_id, names)),
            "yes" if link.node_id in members else "no",
            str(link.number),
            Text("yes", "green") if link.status.connected else Text("no", "bold red"),
            *link_figures(link),
            printable(link.status.src_ipaddr),
            printable(link.status.dst_ipaddr),
        )
    return table


def link_figures(link: Link) -> tuple[str, str, str, str]:
    """Return the Latency, MTU, Down and Lost cells of a link. Unknown values are shown as "?"."""
    statistics = link.statistics
    mtu = str(link.status.mtu or _UNKNOWN)
    if statistics is None:
        return _UNKNOWN, mtu, _UNKNOWN, _UNKNOWN
    latency = _UNKNOWN
    if link.status.connected and statistics.latency_ave:
        latency = f"{statistics.latency_ave / 1000:.1f} ms"
    return latency, mtu, str(statistics.down_count), str(statistics.lost_pings)
