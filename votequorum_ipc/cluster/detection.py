"""Failure detection: how long the nodes take to notice that their ring is broken.

A ring breaks when a member crashes, hangs or becomes unreachable. The other members notice only when the
token timeout expires. They then wait until the consensus timeout expires, in case the missing member returns,
before they form a new ring. Until then they keep reporting the old membership and the old quorum state.

If the ring is repaired before the token timeout expires, nobody notices. If it is repaired while the nodes
are waiting for the consensus timeout, they immediately form a new ring with the same members.

Sources: `token` and `consensus` in corosync.conf(5), and exec/totemsrp.c of corosync 3.1.7.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf

from .config import ClusterConfig
from .effects import MILLISECOND, Clock
from .options import file_keys
from .totem import totem_settings, uses_knet


class FailureDetector:
    """The token and consensus timers of all nodes. All durations are zero until `configure` is called."""

    def __init__(self, clock: Clock) -> None:
        self.link_delay = 0
        """How long the links of a node that has just started take to come up."""
        self._clock = clock
        self._token_timeout = 0
        self._consensus_timeout = 0
        # Only nodes in a broken ring have an entry.
        self._token_deadlines: dict[int, int] = {}

    def configure(self, config: ClusterConfig) -> None:
        """Use the timeouts that corosync derives from `config`."""
        keys = file_keys(config)
        settings = totem_settings(keys, len(config.nodes))
        self._token_timeout = settings["token"] * MILLISECOND
        self._consensus_timeout = settings["consensus"] * MILLISECOND
        if uses_knet(keys):
            # By default, knet waits for two pongs, so a link needs at least one ping interval.
            self.link_delay = self._token_timeout // 4

    @property
    def waiting(self) -> Iterable[int]:
        """The ids of the nodes that are waiting for a broken ring to be repaired or replaced."""
        return self._token_deadlines.keys()

    def start(self, nodeid: int) -> None:
        """Start a node's token timer, unless it is already running."""
        self._token_deadlines.setdefault(nodeid, self._clock.now + self._token_timeout)

    def cancel(self, nodeid: int) -> None:
        """Stop a node's timers."""
        self._token_deadlines.pop(nodeid, None)

    def resume(self, nodeid: int, paused_at: int) -> None:
        """Adjust a node's timers after it has been paused.

        A node can't react to a token timeout while it's paused. If the timeout expired during the pause, we
        start the consensus timer from the moment the node resumes.
        """
        deadline = self._token_deadlines.get(nodeid)
        if deadline is not None and paused_at < deadline < self._clock.now:
            self._token_deadlines[nodeid] = self._clock.now

    def has_lost_token(self, nodeid: int) -> bool:
        """Return whether a node's token timeout has expired."""
        return self._token_deadlines.get(nodeid, inf) <= self._clock.now

    def deadline(self, nodeid: int) -> float:
        """Return the time at which a node gives up on its ring, or infinity if the ring is intact."""
        return self._token_deadlines.get(nodeid, inf) + self._consensus_timeout
