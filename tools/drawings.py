#!/usr/bin/env python3
"""Generate the tutorial's figures in docs/tutorial/*.svg.

Each figure is a list of steps that run on the votequorum model in `votequorum_ipc.cluster`. After each step,
the state of every node is queried and drawn, so no value is hard-coded. tests/docs/test_drawings.py checks
that the committed files are up to date.
"""

from __future__ import annotations

import math
import textwrap
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple
from xml.sax.saxutils import escape

from votequorum_ipc.cluster import (
    Cluster,
    ClusterConfig,
    DeviceConfig,
    GetInfo,
    QdevicePoll,
    QdeviceRegister,
    Response,
    ServiceKind,
    TieBreaker,
)
from votequorum_ipc.types import InfoFlags, NodeInfo

DIRECTORY: Final = Path(__file__).parent.parent / "docs" / "tutorial"

GREEN, RED, AMBER, GRAY, INK, PALE = "#2e7d32", "#c62828", "#b26a00", "#9e9e9e", "#212121", "#f5f5f5"
FONT: Final = "font-family='system-ui, sans-serif' font-size='13'"
PANEL_WIDTH: Final = 190
ROW_HEIGHT: Final = 46
CAPTION_LINES: Final = 3

Act = Callable[[Cluster], object]


class Step(NamedTuple):
    """A caption, and the action to apply to the model."""

    caption: str
    act: Act


@dataclass(frozen=True)
class NodeState:
    """The state of a node after a step, as reported by its own votequorum service."""

    nodeid: int
    info: NodeInfo | None
    """None while the node is down."""
    partition: tuple[int, ...]

    @property
    def verdict(self) -> tuple[str, str]:
        """The label and color for this state."""
        if self.info is None:
            return "down", GRAY
        if self.info.quorate:
            return "quorate", GREEN
        if InfoFlags.WAIT_FOR_ALL in self.info.flags and self.info.total_votes >= self.info.quorum:
            return "waiting for all", AMBER
        return "no quorum", RED


def getinfo(cluster: Cluster, nodeid: int) -> NodeInfo:
    """Return a node's `getinfo` result for itself."""
    conn = cluster.connect(nodeid, ServiceKind.VOTEQUORUM)
    infos = [output.value for _, output in cluster.request(conn, GetInfo(0)) if isinstance(output, Response)]
    cluster.disconnect(conn)
    assert isinstance(infos[0], NodeInfo)
    return infos[0]


def states(cluster: Cluster) -> list[NodeState]:
    """Return the state of every configured node, ordered by node ID."""
    partition_of = {nodeid: members for members in cluster.partitions() for nodeid in members}
    return [
        NodeState(
            nodeid,
            getinfo(cluster, nodeid) if nodeid in cluster.nodes else None,
            partition_of.get(nodeid, ()),
        )
        for nodeid in cluster.config.nodeids
    ]


# --- Scenarios ---


def storyboard(config: ClusterConfig, steps: Iterable[Step]) -> str:
    """Draw one panel per step, with the nodes in a column and a frame around each partition."""
    cluster = Cluster(config)
    panels = []
    for number, step in enumerate(steps, 1):
        step.act(cluster)
        panels.append((f"{number}. {step.caption}", states(cluster)))
    rows = math.ceil(len(panels) / 2)
    height = CAPTION_LINES * 17 + len(config.nodes) * ROW_HEIGHT + 24
    shapes = [
        _translate(PANEL_WIDTH * (at % 2), height * (at // 2), _panel(caption, nodes))
        for at, (caption, nodes) in enumerate(panels)
    ]
    text = "; ".join(f"{caption} {_describe(nodes)}" for caption, nodes in panels)
    return picture(2 * PANEL_WIDTH, rows * height, text, shapes)


def _describe(nodes: list[NodeState]) -> str:
    return ", ".join(f"node {node.nodeid} {node.verdict[0]}" for node in nodes)


def _panel(caption: str, nodes: list[NodeState]) -> str:
    lines = textwrap.wrap(caption, 27)
    assert len(lines) <= CAPTION_LINES, caption
    shapes = [text_at(8, 20 + 17 * at, line, INK) for at, line in enumerate(lines)]
    top = CAPTION_LINES * 17 + 12
    for first, last, node in _frames(nodes):
        _, color = node.verdict
        height = (last - first + 1) * ROW_HEIGHT - 8
        dashes = DASHES if node.info is None else ""
        style = f"rx='10' fill='{PALE}' stroke='{color}' stroke-width='1.5'{dashes}"
        shapes.append(rectangle(8, top + first * ROW_HEIGHT, PANEL_WIDTH - 16, height, style))
    for row, node in enumerate(nodes):
        shapes.append(_node(node, top + row * ROW_HEIGHT + (ROW_HEIGHT - 8) // 2))
    return "".join(shapes)


DASHES: Final = " stroke-dasharray='4 4'"


def _frames(nodes: list[NodeState]) -> Iterator[tuple[int, int, NodeState]]:
    """Yield the first row, last row and first node of each partition. Its rows must be adjacent."""
    row = 0
    while row < len(nodes):
        size = max(len(nodes[row].partition), 1)
        assert nodes[row].partition in ((), tuple(node.nodeid for node in nodes[row : row + size]))
        yield row, row + size - 1, nodes[row]
        row += size


def _node(node: NodeState, middle: int) -> str:
    label, color = node.verdict
    circle = f"<circle cx='31' cy='{middle}' r='14' fill='{color}'/>"
    centered = "text-anchor='middle' font-weight='bold'"
    name = f"<text x='31' y='{middle + 5}' fill='#fff' {centered}>{node.nodeid}</text>"
    if node.info is None:
        return circle + name + text_at(54, middle + 5, label, INK)
    votes = f"{node.info.total_votes} of {node.info.highest_expected}, needs {node.info.quorum}"
    return circle + name + text_at(54, middle - 2, label, color) + text_at(54, middle + 14, votes, INK)


# --- Cluster sizes ---


def sizes(smallest: int, largest: int) -> str:
    """Draw the votes required for quorum, and the failures tolerated, for a range of cluster sizes."""
    rows = []
    for at, nodes in enumerate(range(smallest, largest + 1)):
        cluster = Cluster(ClusterConfig.of(nodes))
        cluster.up(*cluster.config.nodeids)
        quorum, y = getinfo(cluster, 1).quorum, 34 + 30 * at
        style = f"rx='4' stroke='{GREEN}' stroke-width='1.5'"
        squares = "".join(
            rectangle(70 + 26 * vote, y, 20, 20, f"{style} fill='{GREEN if vote < quorum else 'none'}'")
            for vote in range(nodes)
        )
        rows.append(
            text_at(8, y + 15, f"{nodes} nodes", INK)
            + squares
            + text_at(266, y + 15, f"{nodes - quorum} may fail", INK)
        )
    head = text_at(8, 20, "filled: votes required for quorum", INK)
    text = "Votes required for quorum, by cluster size"
    return picture(2 * PANEL_WIDTH, 44 + 30 * len(rows), text, [head, *rows])


# --- Device timelines ---


class Span(NamedTuple):
    """An interval on a timeline, in seconds, with its color and label."""

    begin: float
    end: float
    color: str
    label: str


DEVICE: Final = "tutorial"
SAMPLE_INTERVAL: Final = 0.5
"""The interval at which the model is sampled, in seconds."""


def device_timeline(*, last_poll: float, until: float, partition_at: float | None = None) -> str:
    """Draw the polls, the device's vote and the quorum state of node 1 when its device stops polling.

    The cluster has two nodes. If `partition_at` is given, node 2 is isolated at that time, and the device
    never polls with the new ring ID.
    """
    config = ClusterConfig.of(2, device=DeviceConfig(votes=1))
    cluster = Cluster(config)
    cluster.up(1, 2)
    conn = cluster.connect(1, ServiceKind.VOTEQUORUM)
    cluster.request(conn, QdeviceRegister(DEVICE))
    polls: list[float] = []
    samples: list[tuple[float, str, str]] = []
    while cluster.now < until:
        if partition_at is not None and cluster.now == partition_at:
            cluster.partition({1}, {2})
        if cluster.now % 2 == 0 and cluster.now <= last_poll:
            cluster.request(conn, QdevicePoll(DEVICE, True, cluster.node(1).ring_id))
            polls.append(cluster.now)
        samples.append((cluster.now, *_sample(cluster)))
        cluster.advance(SAMPLE_INTERVAL)
    lanes = (
        ("vote", [(now, vote) for now, vote, _ in samples], {"counted": GREEN, "expired": RED}),
        (
            "node 1",
            [(now, state) for now, _, state in samples],
            {"quorate": GREEN, "no quorum": RED, "waiting": AMBER},
        ),
    )
    marks = {"partition": partition_at} if partition_at is not None else {}
    return _timeline(
        polls, [(name, _spans(seen, until, colors)) for name, seen, colors in lanes], until, marks
    )


def _sample(cluster: Cluster) -> tuple[str, str]:
    """Return the labels for the device's vote and for the quorum state that node 1's clients see."""
    info = getinfo(cluster, 1)
    vote = "counted" if InfoFlags.QDEVICE_CAST_VOTE in info.flags else "expired"
    if cluster.is_synchronising(1):
        return vote, "waiting"
    return vote, "quorate" if info.quorate else "no quorum"


def _spans(seen: list[tuple[float, str]], until: float, colors: dict[str, str]) -> list[Span]:
    starts = [at for at, (_, label) in enumerate(seen) if at == 0 or seen[at - 1][1] != label]
    ends = [*(seen[at][0] for at in starts[1:]), until]
    return [
        Span(seen[at][0], end, colors[seen[at][1]], seen[at][1]) for at, end in zip(starts, ends, strict=True)
    ]


def _timeline(
    polls: list[float], lanes: list[tuple[str, list[Span]]], until: float, marks: dict[str, float]
) -> str:
    left, width = 62, 2 * PANEL_WIDTH - 86

    def x(seconds: float) -> float:
        return round(left + width * seconds / until, 1)

    shapes = [text_at(8, 34, "polls", INK)]
    shapes += [f"<circle cx='{x(at)}' cy='30' r='3' fill='{INK}'/>" for at in polls]
    for row, (name, spans) in enumerate(lanes):
        y = 48 + 34 * row
        shapes.append(text_at(8, y + 17, name, INK))
        for span in spans:
            width_of_span = round(x(span.end) - x(span.begin), 1)
            style = f"rx='4' fill='{span.color}'"
            shapes.append(rectangle(x(span.begin), y, width_of_span, 24, style))
            if width_of_span > 60:
                shapes.append(text_at(x(span.begin) + 6, y + 17, span.label, "#fff"))
    bottom = 48 + 34 * len(lanes)
    for second in range(0, int(until) + 1, 10):
        shapes.append(text_at(x(second) - 8, bottom + 14, f"{second} s", INK))
    for label, at in marks.items():
        shapes.append(
            f"<line x1='{x(at)}' x2='{x(at)}' y1='18' y2='{bottom}' stroke='{INK}'{DASHES}/>"
            + text_at(x(at) + 4, 16, label, INK)
        )
    text = "; ".join(
        f"{name} {span.label} from {span.begin:g} s to {span.end:g} s"
        for name, spans in lanes
        for span in spans
    )
    return picture(2 * PANEL_WIDTH, bottom + 26, f"last poll at {polls[-1]:g} s; {text}", shapes)


# --- SVG ---


def text_at(x: float, y: float, text: str, color: str) -> str:
    return f"<text x='{x:g}' y='{y:g}' fill='{color}'>{escape(text)}</text>"


def rectangle(x: float, y: float, width: float, height: float, style: str) -> str:
    return f"<rect x='{x:g}' y='{y:g}' width='{width:g}' height='{height:g}' {style}/>"


def _translate(x: int, y: int, shapes: str) -> str:
    return f"<g transform='translate({x} {y})'>{shapes}</g>"


def picture(width: int, height: int, title: str, shapes: Iterable[str], description: str = "") -> str:
    """Return an SVG document. It has a white background, so that it is also legible in a dark theme."""
    body = "\n".join(shapes)
    background = rectangle(0, 0, width, height, "rx='8' fill='#fff'")
    size = f"width='{width}' height='{height}' viewBox='0 0 {width} {height}'"
    text = f"<title>{escape(title)}</title>\n"
    if description:
        text += f"<desc>{escape(description)}</desc>\n"
    root = f"<svg xmlns='http://www.w3.org/2000/svg' {size} role='img' {FONT}>"
    return f"{root}\n{text}{background}\n{body}\n</svg>\n"


# --- The figures ---


def _start_all(cluster: Cluster) -> object:
    return cluster.up(*cluster.config.nodeids)


PICTURES: Final[dict[str, Callable[[], str]]] = {
    "sizes": lambda: sizes(2, 7),
    "crashes": lambda: storyboard(
        ClusterConfig.of(3),
        [
            Step("All three nodes are up", _start_all),
            Step("Node 3 crashes", lambda c: c.kill(3)),
            Step("Node 2 crashes too", lambda c: c.kill(2)),
            Step("Node 2 restarts", lambda c: c.up(2)),
        ],
    ),
    "partition": lambda: storyboard(
        ClusterConfig.of(3),
        [
            Step("All nodes are connected", _start_all),
            Step("Node 1 is isolated", lambda c: c.partition({1}, {2, 3})),
            Step("All nodes are isolated", lambda c: c.partition({1}, {2}, {3})),
            Step("The network is repaired", lambda c: c.heal()),
        ],
    ),
    "two-node": lambda: storyboard(
        ClusterConfig.of(2, two_node=True),
        [
            Step("Node 1 starts alone", lambda c: c.up(1)),
            Step("Node 2 starts", lambda c: c.up(2)),
            Step("Node 2 crashes", lambda c: c.kill(2)),
            Step("Node 1 restarts while node 2 is down", lambda c: (c.kill(1), c.up(1))),
            Step("Node 2 restarts", lambda c: c.up(2)),
            Step("The link between them fails", lambda c: c.partition({1}, {2})),
        ],
    ),
    "ties": lambda: storyboard(
        ClusterConfig.of(4),
        [
            Step("Four nodes", _start_all),
            Step("An even split, without a tie breaker", lambda c: c.partition({1, 2}, {3, 4})),
        ],
    ),
    "tie-breaker": lambda: storyboard(
        ClusterConfig.of(4, auto_tie_breaker=TieBreaker.LOWEST),
        [
            Step("Four nodes, auto_tie_breaker", _start_all),
            Step(
                "An even split: the half with the lowest node ID wins", lambda c: c.partition({1, 2}, {3, 4})
            ),
        ],
    ),
    "device-silent": lambda: device_timeline(last_poll=10, until=40),
    "device-silent-cut": lambda: device_timeline(last_poll=10, until=60, partition_at=12),
}
"""Maps each file name, without its suffix, to the function that draws the figure."""


def main() -> None:
    """Write the SVG files."""
    for name, draw in PICTURES.items():
        (DIRECTORY / f"{name}.svg").write_text(draw(), encoding="utf-8")


if __name__ == "__main__":
    main()
