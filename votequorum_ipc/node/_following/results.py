"""The results of one attempt to read a daemon's status."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Final

from ...types import ClusterStatus

RETRY_DELAY: Final = 0.02
"""How long to wait after a `Retry`, in seconds."""


@dataclass(frozen=True, slots=True)
class Decided:
    """A status whose quorum decision can be trusted."""

    status: ClusterStatus
    confirmed_at: float
    """A time after which corosync has confirmed the status."""


@dataclass(frozen=True, slots=True)
class Undecided:
    """A status that has `being_decided` set."""

    status: ClusterStatus
    max_wait: float
    """The longest useful wait for the decision, in seconds."""
    is_superseded: bool
    """Whether notifications arrived while we were reading the status."""


class Retry(enum.Enum):
    """Why the responses can't be used. The values are error messages, for a caller that gives up."""

    INCONSISTENT = (
        "the daemon's responses are inconsistent, probably because the cluster is changing; try again. "
        "If this lasts, check corosync's log"
    )
    LATE = (
        "corosync responds, but this program reads the responses too late to trust them; "
        "its event loop is blocked, or the machine is overloaded"
    )


PollResult = Decided | Undecided | Retry
