"""knet's links, which take time to come up.

A link goes down if it carries no pongs for the ping timeout, and it is down when a daemon starts. It comes up
once more than `knet_pong_count` pings have been answered. With three nodes and the default settings, that
takes 2 to 3 seconds, depending on when the first ping is due. We assume that it is a whole interval away.

The reason for the silence makes no difference, so partitions, pauses and restarts all last that much longer.

Source: `knet_ping_interval`, `knet_ping_timeout` and `knet_pong_count` in corosync.conf(5).
"""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterable
from math import inf
from typing import NamedTuple

from .config import ClusterConfig
from .effects import MILLISECOND, Clock
from .options import file_keys
from .totem import ping_settings, totem_settings, uses_knet

_Link = frozenset[int]
"""The ids of the two nodes."""


def _links_among(nodeids: Iterable[int]) -> set[_Link]:
    return {frozenset(pair) for pair in itertools.combinations(nodeids, 2)}


class LinkTiming(NamedTuple):
    """How quickly a link reacts, in milliseconds."""

    timeout: int
    """How long a link stays up without pongs."""
    delay: int
    """How long a link takes to come up."""


def link_timing(config: ClusterConfig) -> LinkTiming:
    """Return the timing that follows from the ping timers of link 0. Only knet has such timers."""
    keys = file_keys(config)
    if not uses_knet(keys):
        return LinkTiming(timeout=0, delay=0)
    pings = ping_settings(keys, totem_settings(keys, len(config.nodes))["token"], link=0)
    return LinkTiming(timeout=pings.timeout, delay=(pings.pong_count + 1) * pings.interval)


class LinkTimers:
    """The state of the link between each two nodes. All links are up initially."""

    def __init__(self, clock: Clock, config: ClusterConfig) -> None:
        self._clock = clock
        # Maps each silent link to the time from which it is down.
        self._down_at: dict[_Link, int] = {}
        # Maps each link that is down, but carries pings again, to the time at which it comes up.
        self._up_at: dict[_Link, int] = {}
        self.configure(config)

    def configure(self, config: ClusterConfig) -> None:
        """Use the nodes of `config`, and the ping timers that corosync derives from it."""
        self._links = _links_among(config.nodeids)
        timing = link_timing(config)
        self._timeout = timing.timeout * MILLISECOND
        self._delay = timing.delay * MILLISECOND

    def reset(self, nodeid: int) -> None:
        """Take down the links of a node that is starting."""
        for link in self._links:
            if nodeid in link:
                self._down_at[link] = self._clock.now

    def update(self, segments: Iterable[Collection[int]]) -> None:
        """Start and stop the timers. Pings are only answered within each of `segments`."""
        now = self._clock.now
        answered: set[_Link] = set()
        for segment in segments:
            answered |= _links_among(segment)

        for link in self._links - answered:
            if self._up_at.pop(link, now) > now:
                self._down_at[link] = now
            else:
                self._down_at.setdefault(link, now + self._timeout)
        for link in answered:
            if self._down_at.pop(link, inf) <= now:
                self._up_at[link] = now + self._delay
        self._up_at = {link: due for link, due in self._up_at.items() if due > now}

    def next_due(self) -> float:
        """Return the time at which the next link comes up, or infinity."""
        return min(self._up_at.values(), default=inf)

    def are_up(self, nodeids: Iterable[int]) -> bool:
        """Return whether the links among these nodes all carry data."""
        links = _links_among(nodeids)
        return links.isdisjoint(self._down_at) and links.isdisjoint(self._up_at)
