"""The screen's parts as text: each is a pure function of the data and a width.

Strategy: words and signs carry the meaning, and colour only repeats it. So the screen can be read without
colour.
"""

from __future__ import annotations

import textwrap
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from rich.cells import set_cell_size
from rich.text import Text

from .._util.printing import pluralize, printable
from ..node.explain import device_state, name_of, names_label, why
from ..node.links import slowest
from ..node.notices import STYLES, Notice
from ..types import (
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
from .standing import TICK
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
"""A moment of the last hours: its sign and its colour."""

_REASON_LINES: Final = 2

_LATE_SECONDS: Final = 2 * TICK + 0.5
"""From this age on, an answer's age is shown."""

Lines = list[Text]


# --- quorum ---


def heading(known: QuorumView, age: float, since: float | None, now: float, width: int) -> Text:
    """Return the first line: the state, its beginning, the node that was asked, and the time."""
    left = Text.assemble((f" {known.state.value.upper()} ", f"{STATE_STYLES[known.state]} reverse"))
    if since is not None:
        left.append(f" since {clock_text(since, now)}")
    if (status := known.status) is not None and age > _LATE_SECONDS:
        left.append(f"  (no answer for {age:.0f} s)", "bold yellow")
    elif status is not None:
        left.append(printable(f"  {name_of(status.node_id, status.names)}, ring {status.ring_id}"), "dim")
    clock = time.strftime(" %H:%M:%S", time.localtime(now))
    left.truncate(max(width - len(clock), 0), overflow="ellipsis", pad=True)
    return _cut(left.append(clock), width)


def votes_bar(status: ClusterStatus | None, width: int) -> Text:
    """Draw the votes that are present as a bar, with a mark where quorum begins."""
    info = status.info if status else None
    figures = f"{info.total_votes} of {info.node_expected_votes}, {info.quorum} needed" if info else "unknown"
    room = width - 8 - 1 - 2 - max(len(figures), 20)
    if info is None:
        return Text.assemble("Votes   ", ("?" * room, "yellow"), "  ", figures)
    needed, present, device = _bar_lengths(info, room)
    style = "green" if info.quorate else "red"
    bar = Text.assemble(
        ("█" * (present - device), style), ("▒" * device, style), ("·" * (room - present), "dim")
    )
    return Text.assemble("Votes   ", bar[:needed], ("│", "bold"), bar[needed:], "  ", figures)


def _bar_lengths(info: NodeInfo, room: int) -> tuple[int, int, int]:
    """Return the position of the mark, the length of the bar, and the device's part of it. However they are
    rounded, the bar reaches the mark only if there are enough votes."""
    scale = max(info.node_expected_votes, info.total_votes, info.quorum, 1)
    needed = -(-info.quorum * room // scale)
    present = info.total_votes * room // scale
    present = max(present, needed) if info.total_votes >= info.quorum else min(present, needed - 1)
    casts_vote = InfoFlags.QDEVICE_CAST_VOTE in info.flags
    return needed, present, min(info.qdevice_votes * room // scale, present) if casts_vote else 0


def reason(known: QuorumView, width: int) -> Lines:
    """Say why there is no quorum or no answer, or which failures quorum survives. At most two lines."""
    if known.status is None:
        text = f"Why     asking again: {why(known)}"
    elif known.state is QuorumState.QUORATE:
        text = f"Margin  {_margin(known.status)}"
    else:
        text = f"Why     {why(known)}"
    lines = textwrap.wrap(
        printable(text), width, subsequent_indent=" " * 8, max_lines=_REASON_LINES, placeholder=" ..."
    )
    return [Text(line) for line in lines]


def _margin(status: ClusterStatus) -> str:
    text = status.margin.text(status.names) if status.margin else "unknown"
    missing = names_label((node.node_id for node in status.missing), status.names)
    return f"{text}. Missing: {missing}" if missing else text


# --- nodes ---


@dataclass(frozen=True, slots=True)
class NodeRow:
    """A line of the table: a node, or the quorum device."""

    node_id: int
    name: str
    state: str
    votes: str
    device: str
    links: str
    style: str = ""


_WIDTHS: Final = {"node": 24, "state": 10, "votes": 7, "device": 16}


def node_rows(known: QuorumView, last: ClusterStatus | None, links: Sequence[Link] | None) -> list[NodeRow]:
    """Return a row for each node and for the quorum device. While quorum is unknown, the nodes are those of
    the `last` status."""
    status = known.status
    if status is None:
        nodes = last.nodes if last else ()
        return [NodeRow(node.node_id, _node_name(node), "unknown", "?", "?", "?", "yellow") for node in nodes]
    rows = [_node_row(node, status, links) for node in status.nodes]
    if status.info is not None and (status.info.qdevice_votes or status.device):
        rows.append(_device_row(status, status.info))
    return rows


def nodes_table(rows: Sequence[NodeRow], selected: int | None, width: int, height: int) -> Lines:
    """Draw the table. If there are too many rows, it has those around the selected one."""
    position = next((at for at, row in enumerate(rows) if row.node_id == selected), 0)
    room = max(height - 1, 1)
    first = min(max(position - room // 2, 0), max(len(rows) - room, 0))
    shown = rows[first : first + room]
    links = "Links"
    if len(shown) < len(rows):
        links += f"    {first + 1} to {first + len(shown)} of {len(rows)}"
    heads = NodeRow(0, "Node", "State", "Votes", "Device", links)
    table = [_cut(Text(_row_text(" ", heads), "bold"), width)]
    for row in shown:
        sign, style = (">", f"{row.style} reverse") if row.node_id == selected else (" ", row.style)
        table.append(_cut(Text(_row_text(sign, row), style.strip()), width))
    return table


def _row_text(sign: str, row: NodeRow) -> str:
    cells = zip((row.name, row.state, row.votes, row.device), _WIDTHS.values(), strict=True)
    return f"{sign} " + "".join(set_cell_size(text, size - 1) + " " for text, size in cells) + row.links


def _node_name(node: ConfiguredNode) -> str:
    name = printable(node.name or node.address)
    return f"{name} ({node.node_id})" if name else f"node {node.node_id}"


def _node_row(node: ConfiguredNode, status: ClusterStatus, links: Sequence[Link] | None) -> NodeRow:
    node_id, name = node.node_id, _node_name(node)
    reached = _links_text([link for link in links or () if link.node_id == node_id])
    if node_id == status.node_id:
        name, reached = f"{name} *", "this node"
    member = next((member for member in status.members if member.node_id == node_id), None)
    if member is None:
        return NodeRow(node_id, name, "MISSING", "-", "-", reached, "red")
    info = member.info
    if info is None:
        return NodeRow(node_id, name, "member", "?", "?", reached)
    state = "leaving" if info.node_state is NodeState.LEAVING else "member"
    device = device_state(info.flags) if InfoFlags.QDEVICE_REGISTERED in info.flags else "-"
    return NodeRow(node_id, name, state, str(info.node_votes), device, reached)


def _device_row(status: ClusterStatus, info: NodeInfo) -> NodeRow:
    state = device_state(info.flags)
    votes = str(info.qdevice_votes) if state == "votes" else f"0 of {info.qdevice_votes}"
    name = printable(f"device {info.qdevice_name}".strip())
    return NodeRow(QDEVICE_NODEID, name, state, votes, "", "", "" if state == "votes" else "red")


def _links_text(links: Sequence[Link]) -> str:
    if not links:
        return "unknown"
    up = sum(link.status.connected for link in links)
    down = f", {len(links) - up} DOWN" if up < len(links) else ""
    latency = slowest(links)
    return f"{up} up{down}" + ("" if latency is None else f", {latency:.1f} ms")


# --- the last hours ---


def hours(timeline: Timeline, now: float, seconds: float, width: int) -> Text:
    """Draw the state at each moment of the last `seconds`, with the newest at the right."""
    span = f"{seconds / 3600:.0f} h" if seconds >= 3600 else f"{seconds / 60:.0f} m"
    text = Text(f"Last {span:<5}")
    for state in timeline.cells(now - seconds, now, width - 10):
        text.append(*_CELLS[state])
    return text


LEGEND: Final = Text(" " * 10 + "█ quorate   x not quorate   ? unknown   · not watched", "dim")
"""The legend for `hours`."""


# --- the timeline ---


def timeline_pane(timeline: Timeline, offset: int, now: float, width: int, height: int) -> Lines:
    """Return the title, then the lines from `offset` on, the newest first."""
    facts = [pluralize(len(timeline.lines), "change"), "newest first"]
    if offset:
        facts.append(f"{offset} newer above")
    if timeline.dropped:
        facts.append(f"{timeline.dropped} older were dropped")
    pane = [_cut(Text.assemble(("Timeline", "bold"), f"  {', '.join(facts)}"), width)]
    for line in list(reversed(timeline.lines))[offset:]:
        if len(pane) >= height:
            break
        pane += line_text(line, now, width)
    return pane[:height]


def line_text(line: Notice, now: float, width: int) -> Iterator[Text]:
    """Yield a line of the timeline, and its cause below it."""
    style = STYLES[line.gravity]
    start = f"{clock_text(line.at, now)} {line.gravity.value} "
    for number, part in enumerate(_wrapped(line.text, width - len(start))):
        yield Text.assemble(start if not number else " " * len(start), (part, style))
    if line.cause:
        for part in _wrapped(f"because: {line.cause}", width - len(start) - 2):
            yield Text(" " * (len(start) + 2) + part)


def clock_text(at: float, now: float) -> str:
    """Return a time of day, with the date if it is not today's."""
    then, today = time.localtime(at), time.localtime(now)
    same = (then.tm_year, then.tm_yday) == (today.tm_year, today.tm_yday)
    return time.strftime("%H:%M:%S" if same else "%b %d %H:%M:%S", then)


def message(text: str, width: int) -> Lines:
    return [Text(line, "bold cyan") for line in textwrap.wrap(text, width, max_lines=3, placeholder=" ...")]


# --- lines ---


def _wrapped(text: str, width: int) -> list[str]:
    return textwrap.wrap(text, max(width, 1)) or [""]


def _cut(text: Text, width: int) -> Text:
    text.truncate(width, overflow="ellipsis")
    return text
