"""One node's knet link statistics: state, latency and heartbeat traffic.

We don't update the counters as time passes. Instead, the node records a snapshot whenever its configuration,
its membership or a link's quality changes. When a client reads a link's counters, we compute them by
replaying these snapshots. Counters start at 0 when the node starts. Data and PMTU packets are not simulated.

Sources: `struct knet_link_status` in libknet.h, and `cs_knet_stats` in exec/stats.c of corosync 3.1.7.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final, NamedTuple

from ... import cluster
from ...cluster.config import MAX_UINT32
from ..network import LinkQuality, Qualities, SimulatedNetwork, shared_links

_PING_INTERVAL: Final = 0.75
"""Seconds between pings: a quarter of corosync's default token timeout."""

_PING_SIZE: Final = 26
"""The size of an unencrypted ping or pong, in bytes."""

_MAX_SNAPSHOTS: Final = 1000
"""If there are more snapshots than this, we bring all links up to date and discard the old snapshots."""

_LOOPBACK: Final = LinkQuality(latency=0.0, mtu=65535)


class _Snapshot(NamedTuple):
    """Everything we need to compute the state of the links from time `since` until the next snapshot."""

    since: float
    config: cluster.ClusterConfig
    members: Collection[int]
    qualities: Qualities


@dataclass
class LinkEnd:
    """One node's end of a link, as of the last `_Snapshot` that was applied to it.

    Latencies are in microseconds.
    """

    connected: bool = False
    up_count: int = 0
    down_count: int = 1
    """How many times the link has gone down. This starts at 1, because knet counts the initial down state."""
    latency: int = 0
    latency_min: int = MAX_UINT32
    latency_max: int = 0
    pings: float = 0.0
    pongs: float = 0.0
    loss: float = 0.0
    since: float = 0.0
    replayed: int = 0
    """The number of snapshots that have been replayed."""

    def replay(self, now: float, connected: bool, quality: LinkQuality) -> None:
        """Apply the link state that was recorded at time `now`.

        Before we switch to the new state, we count the heartbeats that were exchanged in the old state.
        """
        self.pings, self.pongs = self._heartbeats(now)
        if connected and not self.connected:
            self.up_count += 1
        elif self.connected and not connected:
            self.down_count += 1
        self.connected = connected
        self.loss = quality.loss
        self.since = now
        if connected:
            self.latency = round(quality.latency * 1e6)
            self.latency_min = min(self.latency_min, self.latency)
            self.latency_max = max(self.latency_max, self.latency)
        self.replayed += 1

    def counters(self, now: float) -> dict[str, int]:
        """Return the statistics at time `now`, by name."""
        pings, pongs = map(int, self._heartbeats(now))
        counters = {
            "connected": int(self.connected),
            "up_count": self.up_count,
            "down_count": self.down_count,
            "latency_ave": self.latency,
            "latency_min": self.latency_min,
            "latency_max": self.latency_max,
            "latency_samples": pongs,
        }
        # The peer's pings are lost at the same rate as ours, and each one that arrives gets a pong.
        packets = {
            "tx_ping": pings,
            "rx_pong": pongs,
            "rx_ping": pongs,
            "tx_pong": pongs,
            "tx_total": pings + pongs,
            "rx_total": 2 * pongs,
        }
        for kind, count in packets.items():
            counters[f"{kind}_packets"] = count
            counters[f"{kind}_bytes"] = count * _PING_SIZE
        return counters

    def _heartbeats(self, now: float) -> tuple[float, float]:
        """Return the number of pings sent and pongs received as of time `now`."""
        if not self.connected:
            return self.pings, self.pongs
        new_pings = (now - self.since) / _PING_INTERVAL
        return self.pings + new_pings, self.pongs + new_pings * (1 - self.loss)


class Links:
    """All links of one node. A link is identified by the peer's id and the link number."""

    def __init__(self, nodeid: int, network: SimulatedNetwork) -> None:
        self._nodeid = nodeid
        self._network = network
        self._ends: dict[tuple[int, int], LinkEnd] = {}
        self._history: list[_Snapshot] = []
        self._by_prefix: dict[str, tuple[int, int]] = {}

    def update(self, now: float, config: cluster.ClusterConfig, members: Collection[int]) -> None:
        """Take a snapshot if the configuration, the membership or the quality of a link has changed."""
        qualities = self._network.qualities
        if self._history:
            last = self._history[-1]
            if (last.config, last.members, last.qualities) == (config, members, qualities):
                return
        if len(self._history) > _MAX_SNAPSHOTS:
            self._truncate_history()
        self._history.append(_Snapshot(now, config, members, qualities))
        self._by_prefix = {}

    def _truncate_history(self) -> None:
        self._ends = {link: self._end(*link) for link in self.by_prefix().values()}
        self._history = self._history[-1:]
        for end in self._ends.values():
            end.replayed = 1

    def clear(self, now: float) -> None:
        """Reset the counters of all links."""
        ends = {}
        for link in self.by_prefix().values():
            ends[link] = LinkEnd(self.connected(*link), down_count=0, since=now)
        self._ends = ends
        self._history = [self._history[-1]._replace(since=now)]

    def by_prefix(self) -> dict[str, tuple[int, int]]:
        """Return all configured links.

        Each key is the link's prefix in the stats map, such as "stats.knet.node2.link0".
        """
        if not self._by_prefix:
            for peer in self._history[-1].config.nodeids:
                for number in self.numbers(peer):
                    self._by_prefix[f"stats.knet.node{peer}.link{number}"] = (peer, number)
        return self._by_prefix

    def numbers(self, peer: int) -> list[int]:
        """Return the numbers of the links to `peer`. As in knet, a node has one loopback link to itself."""
        return self._numbers(self._history[-1].config, peer)

    def _numbers(self, config: cluster.ClusterConfig, peer: int) -> list[int]:
        if peer == self._nodeid:
            return [0]
        if peer not in config.nodeids:
            return []
        return shared_links(config.node(self._nodeid), config.node(peer))

    def connected(self, peer: int, number: int) -> bool:
        """Return whether a link is up."""
        return self._end(peer, number).connected

    def reachable(self, peer: int) -> bool:
        """Return whether any link to a node is up."""
        return any(self.connected(peer, number) for number in self.numbers(peer))

    def mtu(self, peer: int, number: int) -> int:
        return self._quality(self._history[-1], peer, number).mtu

    def counters(self, now: float, peer: int, number: int) -> dict[str, int]:
        """Return the statistics of a link, by name. Any statistic that is missing from the result is 0."""
        values = {"enabled": 1, "mtu": self.mtu(peer, number)}
        if peer == self._nodeid:
            return values | {"connected": 1, "up_count": 1, "latency_min": MAX_UINT32}
        return values | self._end(peer, number).counters(now)

    def _quality(self, snapshot: _Snapshot, peer: int, number: int) -> LinkQuality:
        if peer == self._nodeid:
            return _LOOPBACK
        return snapshot.qualities.get((self._nodeid, peer, number), LinkQuality())

    def _end(self, peer: int, number: int) -> LinkEnd:
        """Bring this node's end of a link up to date, and return it."""
        end = self._ends.setdefault((peer, number), LinkEnd())
        for snapshot in self._history[end.replayed :]:
            quality = self._quality(snapshot, peer, number)
            is_usable = peer in snapshot.members and number in self._numbers(snapshot.config, peer)
            end.replay(snapshot.since, is_usable and quality.connected, quality)
        return end
