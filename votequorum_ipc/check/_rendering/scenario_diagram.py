"""Lay out the diagram for one step of a scenario. The page template renders it as SVG.

We draw each node as a circle, and each partition as a frame around its nodes. The frames are placed from left
to right, and wrap onto a new row when necessary.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import ceil
from typing import Final

from ..._util.printing import pluralize
from ..partitions import Side
from ..scenario import StoryStep

# All lengths are in pixels.
_MAX_WIDTH: Final = 440
_CELL_SIZE: Final = 40
_PADDING: Final = 4
_GAP: Final = 10
_CAPTION_HEIGHT: Final = 20
_CHARACTER_WIDTH: Final = 7.5

_MAX_COLUMNS: Final = 8

_MAX_NODES: Final = 32
"""We draw at most this many nodes in one `Frame`. If we leave nodes out, the caption shows the full count."""


@dataclass(frozen=True)
class Node:
    """A node's center, relative to its frame. `status` is "quorate", "inquorate" or "down"."""

    nodeid: int
    status: str
    x: float
    y: float


@dataclass
class Frame:
    """A box that is drawn around the members of a partition, or around all the nodes that are down.

    `status` is "quorate", "inquorate" or "down".
    """

    caption: str
    status: str
    nodes: list[Node]
    width: int
    height: int
    x: int = 0
    y: int = 0


@dataclass
class Diagram:
    width: int = 0
    height: int = 0
    frames: list[Frame] = field(default_factory=list)


def layout_step(step: StoryStep) -> Diagram:
    """Arrange the partitions of a step, followed by the nodes that are down."""
    frames = [_partition_frame(side) for side in step.sides]
    if step.down:
        frames.append(_frame("down", "down", dict.fromkeys(step.down, "down")))

    diagram = Diagram(frames=frames)
    x = 0
    y = 0
    for frame in frames:
        if x > 0 and x + frame.width > _MAX_WIDTH:
            x = 0
            y = diagram.height + _GAP
        frame.x = x
        frame.y = y
        diagram.width = max(diagram.width, x + frame.width)
        diagram.height = max(diagram.height, y + frame.height)
        x += frame.width + _GAP
    return diagram


def _partition_frame(side: Side) -> Frame:
    statuses = dict.fromkeys(side.members, "inquorate") | dict.fromkeys(side.quorate, "quorate")
    if side.quorate == side.members:
        caption = "quorate"
    elif side.quorate:
        caption = "partly quorate"
    else:
        caption = "no quorum"
    if side.voted_for:
        caption += ", device vote"
    return _frame(caption, "quorate" if side.quorate else "inquorate", statuses)


def _frame(caption: str, status: str, node_statuses: dict[int, str]) -> Frame:
    shown = list(node_statuses)[:_MAX_NODES]
    if len(shown) < len(node_statuses):
        caption += f" ({pluralize(len(node_statuses), 'node')}, {len(shown)} shown)"
    # Generated node ids have up to ten digits, and need wider cells.
    cell_width = max(_CELL_SIZE, ceil(len(str(max(shown))) * _CHARACTER_WIDTH) + 2 * _PADDING)
    columns = min(len(shown), _MAX_COLUMNS, _MAX_WIDTH // cell_width)
    rows = ceil(len(shown) / columns)
    width = max(columns * cell_width, ceil(len(caption) * _CHARACTER_WIDTH)) + 2 * _PADDING
    left = (width - columns * cell_width) / 2

    nodes = []
    for index, nodeid in enumerate(shown):
        row, column = divmod(index, columns)
        x = left + (column + 0.5) * cell_width
        y = _PADDING + (row + 0.5) * _CELL_SIZE
        nodes.append(Node(nodeid, node_statuses[nodeid], x, y))
    return Frame(caption, status, nodes, width, height=_PADDING + rows * _CELL_SIZE + _CAPTION_HEIGHT)
