#!/usr/bin/env python3
"""Generate the sequence diagrams in protocol_specs/*.svg.

A diagram is a list of steps. Each step is drawn below the previous one, and also contributes to the SVG's
text description. The diagrams are as narrow as the tutorial's figures, so that they stay legible on a phone.
tests/docs/test_drawings.py checks that the committed files are up to date.
"""

from __future__ import annotations

import math
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum
from pathlib import Path
from typing import Final, NamedTuple

from drawings import DASHES, GRAY, INK, PALE, PANEL_WIDTH, picture, rectangle, text_at

DIRECTORY: Final = Path(__file__).parent.parent / "protocol_specs"

WIDTH: Final = 2 * PANEL_WIDTH
MARGIN: Final = 8
LINE_HEIGHT: Final = 16
"""The line height, in pixels."""
CHAR_WIDTH: Final = 6.8
"""The estimated width of a character. It errs on the high side, because the viewer's font is unknown."""
HEAD_HEIGHT: Final = 44
"""The height of the participants' boxes."""
NOTE: Final = "#fff3c4"
HALO: Final = "stroke='#fff' stroke-width='4' stroke-linejoin='round' paint-order='stroke'"
"""A white outline that keeps text legible where it crosses a lifeline."""


class Kind(Enum):
    """The arrow types. Each value is (legend label, line style, whether the arrowhead is filled)."""

    REQUEST = ("request", "stroke-width='1.5'", True)
    RESPONSE = ("response", f"stroke-width='1.5'{DASHES}", True)
    EVENT = ("event", f"stroke-width='1.5'{DASHES}", False)
    CLUSTER = ("cluster message", "stroke-width='3'", True)
    CALL = ("message or system call", "stroke-width='1.5'", True)
    ATTACHED = ("attached by the kernel", f"stroke-width='1.5'{DASHES}", True)


class Message(NamedTuple):
    """An arrow from sender to receiver. It is drawn as a loop if they are the same."""

    sender: str
    receiver: str
    text: str
    kind: Kind


class Note(NamedTuple):
    """A note that spans the lifelines of the given participants."""

    over: tuple[str, ...]
    text: str


class Condition(NamedTuple):
    """Steps that are taken only if a condition holds."""

    text: str
    steps: tuple[Message | Note, ...]


Step = Message | Note | Condition


class Diagram(NamedTuple):
    """A sequence diagram. `positions` maps each participant to the x coordinate of its lifeline."""

    title: str
    positions: Mapping[str, int]
    steps: Sequence[Step]


Drawn = tuple[str, int]
"""SVG markup, and the y coordinate of its bottom edge."""


def draw(diagram: Diagram) -> str:
    """Render a diagram as an SVG document."""
    shapes, bottom = _steps(diagram.steps, diagram.positions, HEAD_HEIGHT + 2 * MARGIN)
    heads = [_head(name, x, bottom) for name, x in diagram.positions.items()]
    legend, height = _legend(_kinds(diagram.steps), bottom + 12)
    description = "; ".join(_describe(diagram.steps))
    return picture(WIDTH, height, diagram.title, [*heads, *shapes, legend], description)


def _steps(steps: Iterable[Step], positions: Mapping[str, int], y: int) -> tuple[list[str], int]:
    shapes = []
    for step in steps:
        match step:
            case Message():
                shape, y = _message(step, positions, y)
            case Note():
                shape, y = _note(step, positions, y)
            case Condition():
                shape, y = _condition(step, positions, y)
        shapes.append(shape)
    return shapes, y


def _wrapped(text: str, width: float) -> list[str]:
    return textwrap.wrap(text, int(width / CHAR_WIDTH), break_long_words=False, break_on_hyphens=False)


def _lines(x: float, y: float, lines: Iterable[str], style: str) -> str:
    """Draw lines of text, starting at `y`."""
    return "".join(
        text_at(x, y + LINE_HEIGHT * (at + 1) - 4, line, INK).replace("<text ", f"<text {style} ")
        for at, line in enumerate(lines)
    )


def _head(name: str, x: int, bottom: int) -> str:
    """Draw a participant's box and lifeline."""
    line = f"<line x1='{x}' x2='{x}' y1='{MARGIN + HEAD_HEIGHT}' y2='{bottom}' stroke='{GRAY}'/>"
    lines = _wrapped(name, 84)
    box = rectangle(x - 38, MARGIN, 76, HEAD_HEIGHT, f"rx='6' fill='{PALE}' stroke='{INK}'")
    top = MARGIN + (HEAD_HEIGHT - LINE_HEIGHT * len(lines)) / 2
    return line + box + _lines(x, top, lines, "text-anchor='middle' font-weight='bold'")


def _message(message: Message, positions: Mapping[str, int], y: int) -> Drawn:
    begin, end = positions[message.sender], positions[message.receiver]
    if begin == end:
        return _self_message(message, begin, y)
    lines = _wrapped(message.text, abs(end - begin) - 8)
    text = _lines((begin + end) / 2, y + 4, lines, f"text-anchor='middle' {HALO}")
    y += 4 + LINE_HEIGHT * len(lines) + 5
    return text + _arrow(begin, end, y, message.kind), y + 8


def _self_message(message: Message, x: int, y: int) -> Drawn:
    """Draw a message to the sender itself, on the side that has more space for the label."""
    side = 1 if x < WIDTH / 2 else -1
    lines = _wrapped(message.text, 220)
    anchor = "start" if side == 1 else "end"
    text = _lines(x + side * 32, y + 6, lines, f"text-anchor='{anchor}' {HALO}")
    far, low = x + side * 24, y + 6 + LINE_HEIGHT * max(len(lines), 1) + 2
    _, style, _ = message.kind.value
    path = f"<path d='M{x} {y + 8}H{far}V{low}' fill='none' stroke='{INK}' {style}/>"
    return text + path + _arrow(far, x, low, message.kind), low + 8


def _arrow(begin: int, end: int, y: int, kind: Kind) -> str:
    _, style, filled = kind.value
    back = end - 9 if end > begin else end + 9
    stop = back if filled else end
    fill = INK if filled else "none"
    line = f"<line x1='{begin}' x2='{stop}' y1='{y}' y2='{y}' stroke='{INK}' {style}/>"
    points = f"{back},{y - 5} {end},{y} {back},{y + 5}"
    return line + f"<polyline points='{points}' fill='{fill}' stroke='{INK}' stroke-width='1.5'/>"


def _note(note: Note, positions: Mapping[str, int], y: int) -> Drawn:
    xs = [positions[name] for name in note.over]
    left, right = max(min(xs) - 84, MARGIN), min(max(xs) + 84, WIDTH - MARGIN)
    lines = _wrapped(note.text, right - left - 12)
    height = LINE_HEIGHT * len(lines) + 8
    box = rectangle(left, y + 6, right - left, height, f"rx='3' fill='{NOTE}' stroke='{GRAY}'")
    text = _lines((left + right) / 2, y + 9, lines, "text-anchor='middle'")
    return box + text, y + 6 + height + 6


def _condition(condition: Condition, positions: Mapping[str, int], y: int) -> Drawn:
    """Draw a frame around the steps, with the condition in its top left corner."""
    lines = _wrapped(condition.text, WIDTH - 4 * MARGIN)
    text = _lines(2 * MARGIN, y + 10, lines, f"font-style='italic' {HALO}")
    shapes, bottom = _steps(condition.steps, positions, y + 10 + LINE_HEIGHT * len(lines))
    style = f"rx='6' fill='none' stroke='{GRAY}'{DASHES}"
    frame = rectangle(MARGIN, y + 6, WIDTH - 2 * MARGIN, bottom - y - 2, style)
    return frame + text + "".join(shapes), bottom + 10


def _flat(steps: Iterable[Step]) -> Iterator[Message | Note]:
    for step in steps:
        if isinstance(step, Condition):
            yield from step.steps
        else:
            yield step


def _kinds(steps: Iterable[Step]) -> list[Kind]:
    used = {step.kind for step in _flat(steps) if isinstance(step, Message)}
    return [kind for kind in Kind if kind in used]


def _legend(kinds: Sequence[Kind], y: int) -> Drawn:
    """Draw the legend in two columns."""
    shapes = []
    for at, kind in enumerate(kinds):
        x, middle = MARGIN + at % 2 * (WIDTH // 2 - 30), y + 10 + at // 2 * 22
        shapes.append(_arrow(x, x + 36, middle, kind) + text_at(x + 44, middle + 4, kind.value[0], INK))
    return "".join(shapes), y + 22 * math.ceil(len(kinds) / 2) + 4


def _describe(steps: Iterable[Step]) -> Iterator[str]:
    for step in steps:
        match step:
            case Message(sender, receiver, text, _) if sender == receiver:
                yield f"{sender}: {text}"
            case Message(sender, receiver, text, kind):
                yield f"{sender} to {receiver}, {kind.value[0]}: {text}"
            case Note(_, text):
                yield f"meanwhile: {text}"
            case Condition(text, inner):
                yield f"{text}: ({'; '.join(_describe(inner))})"


# --- The diagrams ---

CLIENT, COROSYNC, KERNEL, OTHERS = "client", "corosync", "kernel", "the other nodes"


def _request(text: str) -> Message:
    return Message(CLIENT, COROSYNC, text, Kind.REQUEST)


def _response(text: str) -> Message:
    return Message(COROSYNC, CLIENT, text, Kind.RESPONSE)


def _event(text: str) -> Message:
    return Message(COROSYNC, CLIENT, text, Kind.EVENT)


VOTEQUORUM: Final = Diagram(
    "Notifications to a votequorum client during a membership change",
    {CLIENT: 48, COROSYNC: 230, OTHERS: 332},
    [
        _request("trackstart(context, CHANGES)"),
        _event("nodelist_notification"),
        _event("quorum_notification"),
        _response("status: CS_OK"),
        Note((COROSYNC, OTHERS), "a link fails and a new ring forms"),
        _event("nodelist_notification, with the new ring ID"),
        Condition(
            "if a device is registered and alive",
            (_request("qdevice_poll(new ring ID)"), _response("status: CS_OK")),
        ),
        Message(COROSYNC, OTHERS, "votes and flags of this node", Kind.CLUSTER),
        Note((COROSYNC, OTHERS), "synchronization is complete"),
        _event("quorum_notification"),
    ],
)

QUORUM: Final = Diagram(
    "Notifications to a quorum client (model 1) during a membership change",
    {CLIENT: 48, COROSYNC: 296},
    [
        _request("model_gettype(1)"),
        _response("model_gettype: 1"),
        _request("trackstart(CHANGES)"),
        _event("v1_nodelist_notification, no node joined or left"),
        _event("v1_quorum_notification"),
        _response("trackstart: CS_OK"),
        Note((COROSYNC,), "a node fails and the others synchronize"),
        _event("v1_nodelist_notification, with the members and the nodes that left"),
        _event("v1_quorum_notification"),
    ],
)

HANDSHAKE: Final = Diagram(
    "The connection handshake",
    {CLIENT: 48, KERNEL: 190, COROSYNC: 332},
    [
        Message(CLIENT, COROSYNC, "connect()", Kind.CALL),
        Message(CLIENT, CLIENT, "setsockopt SO_PASSCRED", Kind.CALL),
        Message(CLIENT, COROSYNC, "connection request, 24 bytes", Kind.CALL),
        Message(KERNEL, COROSYNC, "SCM_CREDENTIALS: the client's pid, uid, gid", Kind.ATTACHED),
        Message(COROSYNC, COROSYNC, "check access; create rings or sockets", Kind.CALL),
        Message(COROSYNC, CLIENT, "connection response, 12328 bytes", Kind.CALL),
        Message(KERNEL, CLIENT, "SCM_CREDENTIALS: the server's pid, uid, gid", Kind.ATTACHED),
        Message(CLIENT, CLIENT, "open the rings or sockets named in the response", Kind.CALL),
        Note(
            (CLIENT, COROSYNC),
            "the stream socket stays open: notifications (shared memory), and liveness (both)",
        ),
    ],
)

DIAGRAMS: Final = {"votequorum": VOTEQUORUM, "quorum": QUORUM, "handshake": HANDSHAKE}
"""Maps each file name, without its suffix, to its diagram."""


def main() -> None:
    """Write the SVG files."""
    for name, diagram in DIAGRAMS.items():
        (DIRECTORY / f"{name}.svg").write_text(draw(diagram), encoding="utf-8")


if __name__ == "__main__":
    main()
