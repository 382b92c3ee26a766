"""Decides whether a view is recent enough to be displayed as the current state.

We check only the age of the view. That way, it doesn't matter whether the daemon is frozen, the watcher is
stuck or this process was suspended.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from ....errors import Timeout, TryAgain
from ....types import QuorumState, QuorumView

POLL_INTERVAL: Final = 1.0
"""The number of seconds between queries while nothing is changing."""

INITIAL_VIEW: Final = QuorumView(
    QuorumState.UNKNOWN, 0.0, None, (), 0, TryAgain("no response from corosync yet")
)
"""The view that is displayed until the first response arrives."""


def displayed_view(view: QuorumView | None, now: float, max_age: float) -> QuorumView:
    """Return `view`, or a copy with the state UNKNOWN if it is more than `max_age` seconds old.

    `now` must be on the same clock as `QuorumView.asked_at`.
    """
    if view is None:
        return INITIAL_VIEW
    age = now - view.asked_at
    if view.status is None or age <= max_age:
        return view
    error = Timeout(f"no response for {age:.0f} s; last state: {view.state.value}")
    return replace(view, state=QuorumState.UNKNOWN, status=None, error=error)
