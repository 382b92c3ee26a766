"""How a change becomes a line of `votequorum-ipc monitor`, of its full screen, and of what its command gets.

Strategy: each change is one `Notice`, with values for programs and words for people, so neither can lack one.
corosync reports what changed, not why. So the cause of a gain or loss of quorum is the nearest change of
members, votes or device that was reported with it. If there is none, no cause is given.
"""

from __future__ import annotations

import enum
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from .._util.printing import printable, utc_text
from ..errors import CsError
from ..types import (
    DEVICE_FLAGS,
    Change,
    Connected,
    DeviceChanged,
    ExpectedVotesChanged,
    InfoFlags,
    Link,
    LinkChanged,
    Lost,
    MembershipChanged,
    NameChanged,
    NodeInfo,
    NodeVotesChanged,
    QuorumChanged,
    QuorumState,
    QuorumView,
    VotesChanged,
)
from .explain import device_state, flag_words, name_of, names_label, why_not_quorate
from .json_values import error_json, flag_names, known_quorate, ring_json, status_json, votes_json
from .links import link_changes
from .overview import Overview

Names = Mapping[int, str]


class Gravity(enum.Enum):
    """Whether a change is good news; the value is the sign in front of its line."""

    GOOD = "+"
    BAD = "!"
    UNKNOWN = "?"
    NOTE = "-"


STYLES: Final = {Gravity.GOOD: "green", Gravity.BAD: "red", Gravity.UNKNOWN: "yellow", Gravity.NOTE: ""}
"""The colours, in rich's words."""


@dataclass(frozen=True, slots=True)
class Notice:
    """A change, or the state when it is known again."""

    event: str
    text: str
    """The line for people."""
    gravity: Gravity = Gravity.NOTE
    values: Mapping[str, Any] = field(default_factory=dict)
    """What programs get besides the event."""
    cause: str = ""
    """Why quorum was gained or lost; empty if unknown."""
    overview: Overview | None = None
    """The whole state, if the notice is about that."""
    at: float = field(default_factory=time.time)
    """When it was noticed, in seconds since the Epoch."""

    def line(self) -> dict[str, Any]:
        """The JSON for programs."""
        return {"time": utc_text(self.at), "event": self.event, **self.values}


def notice(event: str, text: str, gravity: Gravity = Gravity.NOTE, /, **values: Any) -> Notice:
    """Make a notice; its text may contain names from anywhere."""
    return Notice(event, printable(text), gravity, values)


class News:
    """What has changed since the last answer."""

    def __init__(self) -> None:
        self.names: dict[int, str] = {}
        """Names of nodes, including those that have left."""
        self.state: QuorumState | None = None
        """The last state that was reported; None at the start."""
        self._links: Sequence[Link] = ()

    def of_view(self, view: QuorumView) -> Iterator[Notice]:
        """What a view reports, and its state if no change shows that."""
        before, self.state = self.state, view.state
        if view.reported:
            self.names |= view.reported.names
        if view.dropped:
            text = f"{view.dropped} changes came too fast to be kept"
            yield notice("dropped", text, Gravity.UNKNOWN, changes=view.dropped)
        for position, change in enumerate(view.changes):
            if not isinstance(change, Connected):
                cause = cause_of(position, view, self.names)
                yield replace(change_notice(change, self.names), cause=printable(cause))
        if _state_is_news(view, before):
            yield _state_notice(view)

    def of_links(self, links: Sequence[Link]) -> Iterator[Notice]:
        """The links that have changed. `links` must have their statistics."""
        before, self._links = self._links, links
        for change in link_changes(before, links):
            yield _link_notice(change, self.names)


def change_notice(change: Change, names: Names) -> Notice:
    """A change; `names` are those that are known."""
    match change:
        case Connected():
            return notice("connected", "connected to the daemon")
        case Lost(error):
            return _unknown_notice(error, "lost")
        case MembershipChanged(ring_id, members, joined, left):
            text = f"{_moves(change, names)}members: {names_label(members, names)} (ring {ring_id})"
            gravity = Gravity.BAD if left else Gravity.GOOD
            values = {"ring_id": ring_json(ring_id), "members": members, "joined": joined, "left": left}
            return notice("membership", text, gravity, **values)
        case QuorumChanged(quorate):
            text = "quorum gained" if quorate else "quorum lost, activity blocked"
            return notice("quorum", text, Gravity.GOOD if quorate else Gravity.BAD, quorate=quorate)
        case ExpectedVotesChanged(votes):
            return notice("expected_votes", f"expected votes: {votes}", expected_votes=votes)
        case VotesChanged(info):
            return notice("votes", _votes_text(info), **votes_json(info))
        case NodeVotesChanged(node_id, votes):
            text = f"votes of {name_of(node_id, names)}: {votes}"
            return notice("node_votes", text, node_id=node_id, votes=votes)
        case NameChanged(node_id, name):
            text = f"name of node {node_id}: {name or '(none)'}"
            return notice("name", text, node_id=node_id, name=name or None)
        case DeviceChanged(node_id, name, flags):
            text = f"{f'quorum device {name}'.rstrip()} of {name_of(node_id, names)} {device_state(flags)}"
            gravity = Gravity.GOOD if InfoFlags.QDEVICE_CAST_VOTE in flags else Gravity.BAD
            return notice("qdevice", text, gravity, node_id=node_id, name=name, flags=flag_names(flags))


def _moves(change: MembershipChanged, names: Names) -> str:
    moves = (("left", change.left), ("joined", change.joined))
    return "".join(f"{names_label(nodes, names)} {verb}; " for verb, nodes in moves if nodes)


def _votes_text(info: NodeInfo) -> str:
    text = f"votes: {info.total_votes} of {info.node_expected_votes} expected, quorum {info.quorum}"
    flags = flag_words(info.flags & ~(DEVICE_FLAGS | InfoFlags.QUORATE))
    return f"{text}; flags: {flags}" if flags else text


def _link_notice(change: LinkChanged, names: Names) -> Notice:
    text, gravity = f"link {change.number} to {name_of(change.node_id, names)}", Gravity.BAD
    if not change.connected:
        text += " is down"
    elif change.times_down:
        times = "once" if change.times_down == 1 else f"{change.times_down} times"
        text += f" went down {times} and is connected again"
    else:
        text, gravity = f"{text} is connected", Gravity.GOOD
    values = {"node_id": change.node_id, "name": names.get(change.node_id) or None, "link": change.number}
    return notice("link", text, gravity, **values, connected=change.connected, times_down=change.times_down)


def _state_is_news(view: QuorumView, before: QuorumState | None) -> bool:
    """Whether a view's state needs its own notice, because none of its changes shows it."""
    if view.state is QuorumState.UNKNOWN:
        told = isinstance(view.changes[-1], Lost) if view.changes else False
        return before is not QuorumState.UNKNOWN and not told
    was_lost = any(isinstance(change, Lost | Connected) for change in view.changes)
    told = any(isinstance(change, QuorumChanged) for change in view.changes)
    return was_lost or before in (None, QuorumState.UNKNOWN) or (view.state != before and not told)


def _state_notice(view: QuorumView) -> Notice:
    status = view.status
    if status is None:
        return _unknown_notice(view.error)
    quorate = known_quorate(status)
    text = {True: "quorate", False: "not quorate", None: "quorum unknown"}[quorate]
    gravity = {True: Gravity.GOOD, False: Gravity.BAD, None: Gravity.UNKNOWN}[quorate]
    if info := status.info:
        text += f": {info.total_votes} of {info.node_expected_votes} votes, {info.quorum} needed"
    cause = printable(why_not_quorate(status))
    return replace(notice("status", text, gravity, **status_json(status)), cause=cause)


def _unknown_notice(error: CsError | None, event: str = "unknown") -> Notice:
    return notice(event, f"quorum unknown: {error}", Gravity.UNKNOWN, error=error and error_json(error))


# --- causes ---

_TRIGGERS: Final = (MembershipChanged, DeviceChanged, ExpectedVotesChanged, NodeVotesChanged)
"""What can change quorum."""


def cause_of(position: int, view: QuorumView, names: Names) -> str:
    """The cause of the change at this position of the view's changes; empty if unknown."""
    change = view.changes[position]
    if not isinstance(change, QuorumChanged):
        return ""
    trigger = _trigger(position, view.changes)
    words = ""
    if isinstance(trigger, MembershipChanged):
        words = _moves(trigger, names).removesuffix("; ")
    elif trigger is not None:
        words = change_notice(trigger, names).text
    if change.quorate or view.status is None or view.status.quorate:
        return words
    why = why_not_quorate(view.status)
    # This already says who is missing, and what the device does.
    return f"{words}; {why}" if isinstance(trigger, ExpectedVotesChanged | NodeVotesChanged) else why


def _trigger(position: int, changes: Sequence[Change]) -> Change | None:
    """The nearest change that can have changed quorum: one before this position, or else after it."""
    for others in (changes[:position][::-1], changes[position + 1 :]):
        for other in others:
            if isinstance(other, _TRIGGERS):
                return other
            if isinstance(other, QuorumChanged | Lost):
                break
    return None
