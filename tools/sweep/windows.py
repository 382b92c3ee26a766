"""Recognizes the old votes that no client can prevent; see "Old votes" in docs/reference/api/qdevice.md.

Each rule needs evidence from the node that counts the old yes. Without that evidence, the library is to
blame. It is also to blame if a device that was able to correct the vote, or that stopped cleanly, left it.
"""

from __future__ import annotations

import enum
import itertools

from harness.logs import SYNCHRONIZED

from .timeline import Event, Timeline
from .timing import DEVICE

_ROTATION = 0.1
"""An upper bound on the time for a few rotations of a token that nobody holds, in seconds."""
_CORRECTION_TIME = 1.0
"""How long a running device may take to correct an old vote."""


class Window(enum.StrEnum):
    RELOAD = "corosync resent the vote after a reload"
    PROBE = "the network failed during the probe"
    MOVING_CABLE = "the network probably failed during the probe (decided while the cable moved)"
    SYNCHRONIZATION = "the network failed in a synchronization's last rotation"
    PREDECESSOR = "a predecessor's yes expired just as its successor voted"


def find_window(timeline: Timeline, node: int, start: float, end: float) -> Window | None:
    """Return the window through which a node got the old yes that it counted from `start` to `end`."""
    ring = timeline.last("corosync", node, "A new membership", until=start)
    if ring is None or _could_have_corrected(timeline, node, start, end):
        return None
    previous = timeline.last("corosync", node, SYNCHRONIZED, until=ring.at - 0.001)
    if previous is None:
        return None
    # The yes was queued in the last ring that was complete, after one of these faults had stopped its token.
    since = previous.at - _ROTATION
    separations = list(timeline.separations(timeline.members(node, until=previous.at) or set(), ring.at))
    for outage in timeline.find("fault", None, "cut|plugged|corosync SIGSTOP", since=since, until=ring.at):
        if any(parted_at < outage.at <= reunited_at for parted_at, reunited_at in separations):
            continue  # An earlier fault had already stopped the token, which a probe would have shown.
        if _was_reloading(timeline, node, outage.at, previous.at, ring.at):
            return Window.RELOAD
        if window := _window_of_new_yes(timeline, node, outage, synchronized_at=previous.at):
            return window
        if _replaced_expired_yes(timeline, node, outage.at, ring.at):
            return Window.PREDECESSOR
    return None


def _could_have_corrected(timeline: Timeline, node: int, start: float, end: float) -> bool:
    if end - start <= _CORRECTION_TIME:
        return False
    fault = timeline.last("fault", node, "device ", until=end - _CORRECTION_TIME)
    if fault is None or fault.text not in ("device SIGKILL", "device SIGSTOP"):
        return True
    return fault.at - start > _CORRECTION_TIME


def _was_reloading(timeline: Timeline, node: int, outage_at: float, since: float, until: float) -> bool:
    """Check for a reload on a node in an interval, which some node hadn't finished before the outage."""
    if not timeline.find("corosync", node, "Config reload", since=since, until=until):
        return False
    steps = "Config reload|Configuring link"
    return bool(timeline.find("corosync", None, steps, since=outage_at - _ROTATION, until=until))


def _window_of_new_yes(timeline: Timeline, node: int, outage: Event, synchronized_at: float) -> Window | None:
    """Check for a change to yes that coincides with the outage."""
    latest = _latest_effect(timeline, outage)
    ballots = timeline.find("device", node, "vote (True|False)|started")
    for before, ballot in itertools.pairwise(ballots):
        coincides = outage.at - _ROTATION <= ballot.at <= latest + _ROTATION
        decision = timeline.last("device", node, "decided", until=ballot.at)
        if _is_yes(before) or not _is_yes(ballot) or not coincides or decision is None:
            continue
        if decision.at <= outage.at:
            return Window.PROBE
        if decision.at <= synchronized_at <= outage.at + _ROTATION:
            return Window.SYNCHRONIZATION
        if decision.at <= latest:
            return Window.MOVING_CABLE
    return None


def _latest_effect(timeline: Timeline, outage: Event) -> float:
    """Return the time by which an outage had certainly begun. On a busy machine, a cable moves slowly."""
    moves = timeline.find("fault", outage.node, "moved", since=outage.at)
    if moves and outage.text in ("cut", "plugged"):
        return moves[0].at
    return outage.at


def _replaced_expired_yes(timeline: Timeline, node: int, since: float, until: float) -> bool:
    """Check for a first yes in an interval, which coincides with the expiry of its predecessor's."""
    events = timeline.find("device", node, "vote|started|exited")
    for inherited, started, first in zip(events, events[1:], events[2:], strict=False):
        if _is_yes(inherited) and started.text == "started" and _is_yes(first) and since <= first.at <= until:
            return abs(inherited.at + DEVICE.timeout - first.at) <= _ROTATION
    return False


def _is_yes(event: Event) -> bool:
    return event.text.startswith("vote True")
