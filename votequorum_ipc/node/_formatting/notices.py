"""Describes cluster changes for `votequorum-ipc monitor`, its `--exec` hook and its live screen.

Each change becomes one `Notice`, which holds both the human-readable text and the JSON values. corosync
reports what changed but not why. When quorum is gained or lost, we assume that the cause is the closest
membership, vote or device change in `QuorumView.changes`. If there is no such change, we don't report a
cause.
"""

from __future__ import annotations

import enum
import itertools
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Final

from ..._util.printing import pluralize, printable, utc_text
from ...errors import CsError
from ...types import (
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
from ..explain import device_state, flag_words, name_of, names_label, why_not_quorate
from ..links import link_changes
from .json_values import error_json, flag_names, known_quorate, ring_json, status_json, votes_json

if TYPE_CHECKING:
    from ..overview import Overview

Names = Mapping[int, str]


class Severity(enum.Enum):
    """Whether a change is good or bad. The value is the marker printed in front of the change."""

    GOOD = "+"
    BAD = "!"
    UNKNOWN = "?"
    NOTE = "-"


STYLES: Final = {Severity.GOOD: "green", Severity.BAD: "red", Severity.UNKNOWN: "yellow", Severity.NOTE: ""}
"""The rich style for each severity."""


@dataclass(frozen=True, slots=True)
class Notice:
    """A description of a single change, or of the node's full state if it was previously unknown."""

    event: str
    """The kind of event, such as "membership". It appears under the `event` key in JSON output."""
    text: str
    """The human-readable description."""
    severity: Severity = Severity.NOTE
    values: Mapping[str, Any] = field(default_factory=dict)
    """The fields of the JSON output, apart from `time` and `event`."""
    cause: str = ""
    """Why quorum was gained or lost, or an empty string if we don't know."""
    overview: Overview | None = None
    """The node's overview if this notice reports the full state, otherwise None."""
    at: float = field(default_factory=time.time)
    """When the change was detected, in seconds since the Epoch."""
    merged: tuple[Notice, ...] = ()
    """The individual notices, if this one summarizes several."""

    def line(self) -> dict[str, Any]:
        """Return the object that `monitor --json` prints."""
        return {"time": utc_text(self.at), "event": self.event, **self.values}


def notice(event: str, text: str, severity: Severity = Severity.NOTE, /, **values: Any) -> Notice:
    """Create a notice. Control characters in `text` are escaped, so it's safe to include untrusted names."""
    return Notice(event, printable(text), severity, values)


class NoticeTracker:
    """Turns successive views and link states into notices."""

    def __init__(self) -> None:
        self.names: dict[int, str] = {}
        """Node names by node id, including nodes that have left."""
        self.state: QuorumState | None = None
        """The most recently reported state; None before the first view."""
        self._links: Sequence[Link] = ()

    def of_view(self, view: QuorumView) -> Iterator[Notice]:
        """Yield a notice for each item in `view.changes`, except for `Connected`.

        The quorum state can also change in ways that those items don't show. If it has, yield one more notice
        that describes the new state.
        """
        previous_state = self.state
        self.state = view.state
        if view.reported is not None:
            self.names |= view.reported.names
        if view.dropped:
            text = f"{pluralize(view.dropped, 'change')} dropped: too many were queued"
            yield notice("dropped", text, Severity.UNKNOWN, changes=view.dropped)
        for position, change in enumerate(view.changes):
            if not isinstance(change, Connected):
                cause = cause_of(position, view, self.names)
                yield replace(change_notice(change, self.names), cause=printable(cause))
        if _needs_state_notice(view, previous_state):
            yield _state_notice(view)

    def of_links(self, links: Sequence[Link], *, merge: bool = False) -> Iterator[Notice]:
        """Yield a notice for each link that changed since the previous call.

        Args:
            links: The current links, including their statistics.
            merge: If several links to one node have changed in the same way, report them in a single notice.
        """
        changes = link_changes(self._links, links)
        self._links = links
        for _, group in itertools.groupby(changes, _link_change_key):
            similar = list(group)
            notices = tuple(link_notice(change, self.names) for change in similar)
            if merge and len(similar) > 1:
                text = printable(_links_text(similar, self.names))
                yield replace(notices[0], text=text, merged=notices)
            else:
                yield from notices


def change_notice(change: Change, names: Names) -> Notice:
    """Describe a change, using node names where they are known."""
    match change:
        case Connected():
            return notice("connected", "connected to the daemon")
        case Lost(error):
            return _unknown_notice(error, "lost")
        case MembershipChanged():
            return _membership_notice(change, names)
        case QuorumChanged(quorate):
            return _quorum_notice(quorate)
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
            device = f"quorum device {name}".rstrip()
            text = f"{device} of {name_of(node_id, names)} {device_state(flags)}"
            severity = Severity.GOOD if InfoFlags.QDEVICE_CAST_VOTE in flags else Severity.BAD
            return notice("qdevice", text, severity, node_id=node_id, name=name, flags=flag_names(flags))


def _quorum_notice(quorate: bool) -> Notice:
    if quorate:
        return notice("quorum", "quorum gained", Severity.GOOD, quorate=True)
    return notice("quorum", "quorum lost, activity blocked", Severity.BAD, quorate=False)


def _membership_notice(change: MembershipChanged, names: Names) -> Notice:
    clauses = _left_and_joined(change, names)
    clauses.append(f"members: {names_label(change.members, names)} (ring {change.ring_id})")
    return notice(
        "membership",
        "; ".join(clauses),
        Severity.BAD if change.left else Severity.GOOD,
        ring_id=ring_json(change.ring_id),
        members=change.members,
        joined=change.joined,
        left=change.left,
    )


def _left_and_joined(change: MembershipChanged, names: Names) -> list[str]:
    clauses = []
    if change.left:
        clauses.append(f"{names_label(change.left, names)} left")
    if change.joined:
        clauses.append(f"{names_label(change.joined, names)} joined")
    return clauses


def _votes_text(info: NodeInfo) -> str:
    text = f"votes: {info.total_votes} of {info.node_expected_votes} expected, quorum {info.quorum}"
    flags = flag_words(info.flags & ~(DEVICE_FLAGS | InfoFlags.QUORATE))
    if flags:
        text += f"; flags: {flags}"
    return text


def link_notice(change: LinkChanged, names: Names) -> Notice:
    """Describe a change in a link's state."""
    healthy = change.connected and not change.times_down
    return notice(
        "link",
        _links_text([change], names),
        Severity.GOOD if healthy else Severity.BAD,
        node_id=change.node_id,
        name=names.get(change.node_id) or None,
        link=change.number,
        connected=change.connected,
        times_down=change.times_down,
    )


def _link_change_key(change: LinkChanged) -> tuple[int, bool, int]:
    return change.node_id, change.connected, change.times_down


def _links_text(changes: Sequence[LinkChanged], names: Names) -> str:
    """Describe one or more changes that differ only in the link number."""
    first = changes[0]
    node = name_of(first.node_id, names)
    if len(changes) == 1:
        subject = f"link {first.number} to {node}"
        verb = "is"
    else:
        numbers = ", ".join(str(change.number) for change in changes)
        subject = f"links {numbers} to {node}"
        verb = "are"

    if not first.connected:
        return f"{subject} {verb} down"
    if not first.times_down:
        return f"{subject} {verb} connected"
    times = "once" if first.times_down == 1 else f"{first.times_down} times"
    return f"{subject} went down {times} and {verb} connected again"


def _needs_state_notice(view: QuorumView, previous: QuorumState | None) -> bool:
    """Return whether the state needs its own notice, because it cannot be inferred from the changes."""
    if view.state is QuorumState.UNKNOWN:
        if view.changes and isinstance(view.changes[-1], Lost):
            return False
        return previous is not QuorumState.UNKNOWN
    if previous is None or previous is QuorumState.UNKNOWN:
        return True
    if any(isinstance(change, Lost | Connected) for change in view.changes):
        return True
    if any(isinstance(change, QuorumChanged) for change in view.changes):
        return False
    return view.state is not previous


def _state_notice(view: QuorumView) -> Notice:
    status = view.status
    if status is None:
        return _unknown_notice(view.error)
    quorate = known_quorate(status)
    if quorate is None:
        text, severity = "quorum unknown", Severity.UNKNOWN
    elif quorate:
        text, severity = "quorate", Severity.GOOD
    else:
        text, severity = "not quorate", Severity.BAD
    info = status.info
    if info is not None:
        text += f": {info.total_votes} of {info.node_expected_votes} votes, {info.quorum} needed"
    cause = printable(why_not_quorate(status))
    return replace(notice("status", text, severity, **status_json(status)), cause=cause)


def _unknown_notice(error: CsError | None, event: str = "unknown") -> Notice:
    details = None if error is None else error_json(error)
    return notice(event, f"quorum unknown: {error}", Severity.UNKNOWN, error=details)


_TRIGGERS: Final = (MembershipChanged, DeviceChanged, ExpectedVotesChanged, NodeVotesChanged)
"""The changes that can cause a gain or loss of quorum."""


def cause_of(position: int, view: QuorumView, names: Names) -> str:
    """Return the cause of `view.changes[position]`, or an empty string if it is unknown."""
    change = view.changes[position]
    if not isinstance(change, QuorumChanged):
        return ""
    trigger = _find_trigger(position, view.changes)
    if trigger is None:
        trigger_text = ""
    elif isinstance(trigger, MembershipChanged):
        trigger_text = "; ".join(_left_and_joined(trigger, names))
    else:
        trigger_text = change_notice(trigger, names).text
    if change.quorate or view.status is None or view.status.quorate:
        return trigger_text

    # `why_not_quorate` already mentions missing nodes and the state of the device, so there's no need to
    # repeat those. It doesn't mention that votes were reconfigured, so we add that here.
    reason = why_not_quorate(view.status)
    if isinstance(trigger, ExpectedVotesChanged | NodeVotesChanged):
        return f"{trigger_text}; {reason}"
    return reason


def _find_trigger(position: int, changes: Sequence[Change]) -> Change | None:
    """Find the most likely cause of the quorum change at `position`.

    We search backward from `position`, then forward, and return the first change that can affect quorum.
    """
    for neighbors in (reversed(changes[:position]), changes[position + 1 :]):
        for neighbor in neighbors:
            if isinstance(neighbor, _TRIGGERS):
                return neighbor
            if isinstance(neighbor, QuorumChanged | Lost):
                break
    return None
