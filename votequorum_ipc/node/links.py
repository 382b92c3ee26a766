"""Reads this node's links and their statistics, and detects link changes.

We get the links from cfg, and their statistics from cmap. corosync sends no notifications for links, so we
compare successive results. If a link went down and recovered between two polls, we notice because its down
count has increased. We treat a link as connected only if it can carry data. This is stricter than knet's own
flag, which only shows that heartbeats get through.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, TypeVar

from ..cfg import Cfg
from ..cmap import Cmap, Value
from ..errors import CsError, FailedOperation, NotExist
from ..types import (
    ConfiguredNode,
    Link,
    LinkChanged,
    LinkStatistics,
    LinkStatus,
    SchedulingMiss,
    TotemStatistics,
)
from .services import Services

_MAX_SCHEDULING_MISSES: Final = 10
"""corosync only remembers this many recent scheduling misses."""
_MISS_PREFIXES: Final = [f"stats.schedmiss.{number}." for number in range(_MAX_SCHEDULING_MISSES)]
SCHEDULING_MISS_KEYS: Final = [prefix + name for prefix in _MISS_PREFIXES for name in SchedulingMiss._fields]


@dataclass(frozen=True, slots=True)
class Statistics:
    """The daemon's statistics, excluding the per-link statistics."""

    totem: TotemStatistics | None
    """The totem statistics, or None if the daemon doesn't provide them."""
    scheduling_misses: tuple[SchedulingMiss, ...]
    """The most recent scheduling misses, newest first."""


_HASH_SIZES: Final = {"md5": 16, "sha1": 20, "sha256": 32, "sha384": 48, "sha512": 64}
"""The per-packet overhead of each `totem.crypto_hash` algorithm, in bytes."""

_SAFE_MTU: Final = 482
"""An MTU that is large enough to carry data, regardless of the crypto settings."""


async def minimum_mtu(configuration: Cmap) -> int:
    """Return the smallest MTU at which knet can send data.

    The calculation matches `calc_min_mtu` in libknet/onwire.c, in knet versions 1.16 through 1.31.
    """
    crypto = await configuration.get_all(["totem.crypto_cipher", "totem.crypto_hash"])
    mtu = _SAFE_MTU - _HASH_SIZES.get(str(crypto.get("totem.crypto_hash")), 0)
    if crypto.get("totem.crypto_cipher", "none") == "none":
        return mtu
    header_size = 26
    salt_size = 16
    block_size = 16
    encrypted_size = mtu + header_size - salt_size
    return encrypted_size - encrypted_size % block_size - 1 - header_size


least_mtu = minimum_mtu  # former name


async def read_links(services: Services, nodes: Sequence[ConfiguredNode]) -> tuple[Link, ...]:
    """Return the links to all other nodes, without statistics.

    corosync only reports links if the transport is knet.

    Raises:
        CsError: If none of the links can be read.
    """
    links = await services.cfg.call(lambda cfg: _query_links(cfg, nodes))
    if not any(0 < link.status.mtu < _SAFE_MTU for link in links):
        return links
    minimum = await services.configuration.call(minimum_mtu)
    return tuple(_check_mtu(link, minimum) for link in links)


async def _query_links(cfg: Cfg, nodes: Sequence[ConfiguredNode]) -> tuple[Link, ...]:
    if not nodes:
        raise NotExist("cannot read the links: the node list is unknown")
    local_id = await cfg.local_get()
    remote_ids = [node.node_id for node in nodes if node.node_id != local_id]
    links = []
    failure = None
    for status in await cfg.node_status_get_all(remote_ids):
        if isinstance(status, FailedOperation):
            # The node is no longer in the daemon's configuration.
            failure = status
            continue
        if isinstance(status, CsError):
            raise status
        for number, link in enumerate(status.link_status):
            if link.enabled:
                links.append(Link(status.nodeid, number, _normalize(link, status.reachable), None))
    if failure is not None and not links:
        raise failure
    return tuple(links)


def _check_mtu(link: Link, minimum: int) -> Link:
    """Mark a link as disconnected if its MTU is known and below the minimum."""
    if 0 < link.status.mtu < minimum:
        return replace(link, status=link.status._replace(connected=False), too_small=True)
    return link


def _normalize(link: LinkStatus, reachable: bool) -> LinkStatus:
    """Normalize a link's addresses, and mark it as disconnected if the node is unreachable."""
    # Strip IPv6 scope ids, because interface indexes can change at every boot.
    local = link.src_ipaddr.partition("%")[0]
    remote = link.dst_ipaddr.partition("%")[0]
    if not remote:
        # With udp and udpu, corosync puts the remote address in the field for the local one.
        remote = local
        local = ""
    return link._replace(connected=link.connected and reachable, src_ipaddr=local, dst_ipaddr=remote)


def slowest(links: Iterable[Link]) -> float | None:
    """Return the average latency of the slowest connected link in milliseconds, or None if unknown."""
    latencies = []
    for link in links:
        if link.status.connected and link.statistics is not None and link.statistics.latency_ave:
            latencies.append(link.statistics.latency_ave / 1000)
    return max(latencies, default=None)


async def read_statistics(stats: Cmap, links: Sequence[Link]) -> tuple[Statistics, tuple[Link, ...]]:
    """Return the daemon's statistics, and copies of `links` with their statistics filled in."""
    link_prefixes = [f"stats.knet.node{link.node_id}.link{link.number}." for link in links]
    keys = []
    for prefix in link_prefixes:
        keys += _record_keys(prefix, LinkStatistics)
    keys += _record_keys("stats.srp.", TotemStatistics)
    keys += SCHEDULING_MISS_KEYS
    values = await stats.get_all(keys)

    updated_links = []
    for link, prefix in zip(links, link_prefixes, strict=True):
        updated_links.append(replace(link, statistics=_parse_record(values, prefix, LinkStatistics)))
    totem = _parse_record(values, "stats.srp.", TotemStatistics)
    return Statistics(totem, tuple(scheduling_misses(values))), tuple(updated_links)


def scheduling_misses(values: dict[str, Value]) -> list[SchedulingMiss]:
    """Return the scheduling misses in the values of `SCHEDULING_MISS_KEYS`, newest first."""
    misses = [_parse_record(values, prefix, SchedulingMiss) for prefix in _MISS_PREFIXES]
    return [miss for miss in misses if miss is not None]


FieldsT = TypeVar("FieldsT", LinkStatistics, TotemStatistics, SchedulingMiss)


def _record_keys(prefix: str, record_type: type[FieldsT]) -> list[str]:
    return [prefix + field for field in record_type._fields]


def _parse_record(values: dict[str, Value], prefix: str, record_type: type[FieldsT]) -> FieldsT | None:
    """Build a record from the keys under `prefix`. Return None if any value is not a finite number."""
    fields: list[Any] = []
    for key in _record_keys(prefix, record_type):
        value = values.get(key)
        if not isinstance(value, int | float) or not math.isfinite(value):
            return None
        fields.append(value)
    return record_type(*fields)


def link_changes(before: Iterable[Link], now: Iterable[Link]) -> Iterator[LinkChanged]:
    """Yield the differences between two lists of links. A new link is reported only if it is down."""
    previous_links = {(link.node_id, link.number): link for link in before}
    for link in now:
        connected = link.status.connected
        previous = previous_links.get((link.node_id, link.number))
        if previous is None:
            if not connected:
                yield LinkChanged(link.node_id, link.number, False, 0)
            continue
        # The difference can be negative, because restarting corosync resets its counters.
        times_down = max(_down_count(link) - _down_count(previous), 0)
        if previous.status.connected and not connected:
            times_down = max(times_down, 1)
        if times_down or connected != previous.status.connected:
            yield LinkChanged(link.node_id, link.number, connected, times_down)


def _down_count(link: Link) -> int:
    if link.statistics is None:
        return 0
    return link.statistics.down_count
