"""Renders the panes of the live screen. Each pane is a pure function of its data and size.

We never rely on color alone to convey information, so the screen is also readable on a monochrome terminal.
"""

from __future__ import annotations

import itertools
import math
import re
import textwrap
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from rich.cells import cell_len, set_cell_size
from rich.text import Text

from ...._util.printing import pluralize, printable
from ....node._formatting.notices import STYLES, Notice
from ....node.explain import device_state, name_of, names_label, why
from ....node.links import slowest
from ....types import (
    QDEVICE_NODEID,
    ClusterStatus,
    ConfiguredNode,
    InfoFlags,
    Link,
    NodeInfo,
    NodeState,
    QuorumState,
    QuorumView,
)
from .freshness import POLL_INTERVAL
from .timeline import Timeline

STATE_STYLES: Final = {
    QuorumState.QUORATE: "bold green",
    QuorumState.NOT_QUORATE: "bold red",
    QuorumState.UNKNOWN: "bold yellow",
}
_CELLS: Final = {
    QuorumState.QUORATE: ("█", "green"),
    QuorumState.NOT_QUORATE: ("x", "red"),
    QuorumState.UNKNOWN: ("?", "yellow"),
    None: ("·", "dim"),
}
"""The symbol and style of each state in the history bar."""

LEGEND: Final = Text(" " * 10 + "█ quorate   x not quorate   ? unknown   · not watched", "dim")
"""The legend for `history_bar`."""

_MAX_REASON_LINES: Final = 2

_LATE_AFTER: Final = 2 * POLL_INTERVAL + 0.5
"""If the view is older than this many seconds, the heading shows its age."""

_MIN_COUNTS_WIDTH: Final = 20
"""We reserve this many columns for the vote counts, so that the bar isn't resized when the counts change."""

_MIN_COLUMN_WIDTHS: Final = (23, 9, 6, 15)
"""The widths of the node table's columns: name, state, votes and device. They grow to fit their cells."""

_MIN_NAME_WIDTH: Final = 16
_LINKS_WIDTH: Final = 21
"""We shorten the names, down to `_MIN_NAME_WIDTH`, to leave this much space for the links."""

Lines = list[Text]


# --- Quorum ---


def heading(view: QuorumView, age: float, since: float | None, now: float, width: int) -> Text:
    """Render the top line: the quorum state and its start time, the local node, and the current time."""
    line = Text.assemble((f" {view.state.value.upper()} ", f"{STATE_STYLES[view.state]} reverse"))
    if since is not None:
        line.append(f" since {clock_text(since, now)}")
    status = view.status
    if status is not None and age > _LATE_AFTER:
        line.append(f"  (no response for {age:.0f} s)", "bold yellow")
    elif status is not None:
        line.append(printable(f"  {name_of(status.node_id, status.names)}, ring {status.ring_id}"), "dim")
    clock = time.strftime(" %H:%M:%S", time.localtime(now))
    line.truncate(max(width - len(clock), 0), overflow="ellipsis", pad=True)
    line.append(clock)
    return _truncate(line, width)


def votes_bar(status: ClusterStatus | None, width: int) -> Text:
    """Render the current votes as a bar, with a mark at the quorum threshold."""
    label = "Votes   "
    mark = "│"
    gap = "  "
    available = width - len(label) - len(mark) - len(gap)
    if status is None or status.info is None:
        return Text.assemble(label, ("?" * (available - _MIN_COUNTS_WIDTH), "yellow"), gap, "unknown")

    info = status.info
    counts = f"{info.total_votes} of {info.node_expected_votes}, {info.quorum} needed"
    length = available - max(len(counts), _MIN_COUNTS_WIDTH)
    threshold, filled, device = _bar_lengths(info, length)
    style = "green" if info.quorate else "red"
    bar = Text()
    bar.append("█" * (filled - device), style)
    bar.append("▒" * device, style)
    bar.append("·" * (length - filled), "dim")
    return Text.assemble(label, bar[:threshold], (mark, "bold"), bar[threshold:], gap, counts)


def _bar_lengths(info: NodeInfo, length: int) -> tuple[int, int, int]:
    """Return the position of the quorum mark, the number of filled cells, and the number of device cells.

    The device cells are the filled cells that represent the quorum device's votes. Regardless of rounding,
    the bar reaches the quorum mark if and only if there are enough votes.
    """
    scale = max(info.node_expected_votes, info.total_votes, info.quorum, 1)
    threshold = math.ceil(info.quorum * length / scale)
    filled = info.total_votes * length // scale
    enough_votes = info.total_votes >= info.quorum
    filled = max(filled, threshold) if enough_votes else min(filled, threshold - 1)
    device = 0
    if InfoFlags.QDEVICE_CAST_VOTE in info.flags:
        device = min(info.qdevice_votes * length // scale, filled)
    return threshold, filled, device


def reason(view: QuorumView, width: int) -> Lines:
    """Show how many failures the partition can survive, or explain why quorum was lost or is unknown."""
    if view.status is None:
        text = f"Why     retrying: {why(view)}"
    elif view.state is QuorumState.QUORATE:
        text = f"Margin  {_margin_text(view.status)}"
    else:
        text = f"Why     {why(view)}"
    lines = textwrap.wrap(
        printable(text), width, subsequent_indent=" " * 8, max_lines=_MAX_REASON_LINES, placeholder=" ..."
    )
    return [Text(line) for line in lines]


def _margin_text(status: ClusterStatus) -> str:
    text = "unknown"
    if status.margin is not None:
        text = status.margin.text(status.names)
    missing = [node.node_id for node in status.missing]
    if missing:
        text += f". Missing: {names_label(missing, status.names)}"
    return text


# --- Nodes ---


@dataclass(frozen=True, slots=True)
class NodeRow:
    """A row of the node table, for a node or for the quorum device."""

    node_id: int
    name: str
    state: str
    votes: str
    device: str
    links: str
    style: str = ""


def node_rows(view: QuorumView, last: ClusterStatus | None, links: Sequence[Link] | None) -> list[NodeRow]:
    """Return a row for each node and for the quorum device.

    While quorum is unknown, the nodes are taken from the `last` known status.
    """
    status = view.status
    if status is None:
        nodes = last.nodes if last else ()
        return [NodeRow(node.node_id, _node_name(node), "unknown", "?", "?", "?", "yellow") for node in nodes]
    rows = [_node_row(node, status, links or ()) for node in status.nodes]
    if status.info is not None and (status.info.qdevice_votes or status.device):
        rows.append(_device_row(status.info))
    return rows


def nodes_table(rows: Sequence[NodeRow], selected: int | None, width: int, height: int) -> Lines:
    """Render the node table. If the rows do not fit, show those around the selected node."""
    node_ids = [row.node_id for row in rows]
    position = node_ids.index(selected) if selected in node_ids else 0
    capacity = max(height - 1, 1)
    first = clamp(position - capacity // 2, len(rows) - capacity)
    visible = rows[first : first + capacity]

    links_title = "Links"
    if len(visible) < len(rows):
        links_title += f"    {first + 1} to {first + len(visible)} of {len(rows)}"
    header = NodeRow(0, "Node", "State", "Votes", "Device", links_title)
    widths = _column_widths(rows, width)
    table = [Text(_row_text(" ", header, widths), "bold")]
    for row in visible:
        if row.node_id == selected:
            table.append(Text(_row_text(">", row, widths), f"{row.style} reverse".strip()))
        else:
            table.append(Text(_row_text(" ", row, widths), row.style))
    return [_truncate(line, width) for line in table]


def _column_widths(rows: Sequence[NodeRow], width: int) -> list[int]:
    widths = list(_MIN_COLUMN_WIDTHS)
    for row in rows:
        for column, text in enumerate((row.name, row.state, row.votes, row.device)):
            widths[column] = max(widths[column], cell_len(text))
    separators = len("> ") + len(widths)
    available = width - separators - sum(widths[1:]) - _LINKS_WIDTH
    widths[0] = min(widths[0], max(available, _MIN_NAME_WIDTH))
    return widths


def _row_text(marker: str, row: NodeRow, widths: Sequence[int]) -> str:
    cells = [marker]
    name = _shorten(row.name, widths[0])
    for text, width in zip((name, row.state, row.votes, row.device), widths, strict=True):
        cells.append(set_cell_size(text, width))
    cells.append(row.links)
    return " ".join(cells)


def _shorten(name: str, width: int) -> str:
    """Shorten a name such as "alpha.example.com (1) *", but keep the node id and what follows it."""
    if cell_len(name) <= width:
        return name
    suffix = "…"
    if node_id := re.search(r" \(\d+\)( \*)?$", name):
        suffix += node_id[0]
    return set_cell_size(name, max(width - cell_len(suffix), 0)) + suffix


def _node_name(node: ConfiguredNode) -> str:
    name = printable(node.name or node.address)
    if not name:
        return f"node {node.node_id}"
    return f"{name} ({node.node_id})"


def _node_row(node: ConfiguredNode, status: ClusterStatus, links: Sequence[Link]) -> NodeRow:
    node_id = node.node_id
    name = _node_name(node)
    if node_id == status.node_id:
        name += " *"
        links_text = "this node"
    else:
        links_text = _links_text([link for link in links if link.node_id == node_id])

    infos = {member.node_id: member.info for member in status.members}
    if node_id not in infos:
        return NodeRow(node_id, name, "MISSING", "-", "-", links_text, "red")
    info = infos[node_id]
    if info is None:
        return NodeRow(node_id, name, "member", "?", "?", links_text)
    state = "leaving" if info.node_state is NodeState.LEAVING else "member"
    device = device_state(info.flags) if InfoFlags.QDEVICE_REGISTERED in info.flags else "-"
    return NodeRow(node_id, name, state, str(info.node_votes), device, links_text)


def _device_row(info: NodeInfo) -> NodeRow:
    name = printable(f"device {info.qdevice_name}".strip())
    state = device_state(info.flags)
    if state == "votes":
        return NodeRow(QDEVICE_NODEID, name, state, str(info.qdevice_votes), "", "")
    return NodeRow(QDEVICE_NODEID, name, state, f"0 of {info.qdevice_votes}", "", "", "red")


def _links_text(links: Sequence[Link]) -> str:
    if not links:
        return "unknown"
    connected = sum(link.status.connected for link in links)
    parts = [f"{connected} up"]
    if connected < len(links):
        parts.append(f"{len(links) - connected} DOWN")
    latency = slowest(links)
    if latency is not None:
        parts.append(f"{latency:.1f} ms")
    return ", ".join(parts)


# --- History ---


def history_bar(timeline: Timeline, now: float, span: float, width: int) -> Text:
    """Render the quorum state over the last `span` seconds, with the most recent state on the right."""
    duration = f"{span / 3600:.0f} h" if span >= 3600 else f"{span / 60:.0f} m"
    text = Text(f"Last {duration:<5}")
    for state in timeline.cells(now - span, now, width - len(text)):
        symbol, style = _CELLS[state]
        text.append(symbol, style)
    return text


def timeline_pane(timeline: Timeline, offset: int, now: float, width: int, height: int) -> Lines:
    """Render the title and the changes, newest first, skipping the `offset` most recent ones."""
    details = [pluralize(len(timeline.lines), "change"), "newest first"]
    if offset:
        details.append(f"{offset} newer above")
    if timeline.dropped:
        details.append(f"{timeline.dropped} older dropped")
    title = Text.assemble(("Timeline", "bold"), "  ", ", ".join(details))
    pane = [_truncate(title, width)]
    for notice in itertools.islice(reversed(timeline.lines), offset, None):
        if len(pane) >= height:
            break
        pane += notice_lines(notice, now, width)
    return pane[:height]


def notice_lines(notice: Notice, now: float, width: int) -> Iterator[Text]:
    """Render one entry of the timeline, followed by its cause."""
    prefix = f"{clock_text(notice.at, now)} {notice.severity.value} "
    indent = " " * len(prefix)
    for part in _wrap(notice.text, width - len(indent)):
        yield Text.assemble(prefix, (part, STYLES[notice.severity]))
        prefix = indent
    if notice.cause:
        indent += "  "
        for part in _wrap(f"because: {notice.cause}", width - len(indent)):
            yield Text(indent + part)


def clock_text(at: float, now: float) -> str:
    """Format a timestamp as local time, including the date if it is not today."""
    then = time.localtime(at)
    today = time.localtime(now)
    if (then.tm_year, then.tm_yday) == (today.tm_year, today.tm_yday):
        return time.strftime("%H:%M:%S", then)
    return time.strftime("%b %d %H:%M:%S", then)


def message(text: str, width: int) -> Lines:
    """Render a status message in at most three lines."""
    lines = textwrap.wrap(text, width, max_lines=3, placeholder=" ...")
    return [Text(line, "bold cyan") for line in lines]


# --- Helpers ---


def clamp(index: int, maximum: int) -> int:
    """Clamp `index` to the range from 0 to `maximum`. If `maximum` is negative, return 0."""
    return max(min(index, maximum), 0)


def _wrap(text: str, width: int) -> list[str]:
    return textwrap.wrap(text, max(width, 1)) or [""]


def _truncate(text: Text, width: int) -> Text:
    text.truncate(width, overflow="ellipsis")
    return text
