"""Reads this node's links and their statistics, and detects link changes.

We get the links from cfg, and their statistics from cmap. corosync sends no notifications for links, so we
compare successive results. If a link went down and recovered between two polls, we notice because its down
count has increased. We treat a link as connected only if it can carry data. This is stricter than knet's own
flag, which only shows that heartbeats get through.

If knet can't create a link, as for SCTP on a kernel without it, corosync before 3.1.8 starts without the
link. cfg then omits it, so we add it from the node list, as a link that is neither enabled nor connected.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from ..cfg import Cfg
from ..cmap import Cmap
from ..errors import CsError, FailedOperation, NotExist
from ..types import (
    ConfiguredNode,
    Link,
    LinkChanged,
    LinkStatistics,
    LinkStatus,
    NodeStatus,
    SchedulingMiss,
    TotemStatistics,
    Value,
)
from ._config.nodelist import ADDRESS_FIELDS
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

_TRANSPORT_KEY: Final = "totem.transport"
_ENCRYPTED_PACKETS_KEY: Final = "stats.knet.handle.tx_crypt_packets"


async def minimum_mtu(configuration: Cmap, *, encrypted_by_default: bool = False) -> int:
    """Return the smallest MTU at which knet can send data.

    The calculation matches `calc_min_mtu` in libknet/onwire.c, in knet versions 1.16 through 1.31. The
    defaults are those of `totem_get_crypto` in exec/totemconfig.c, which doesn't store them in cmap.

    Args:
        configuration: A connection to cmap.
        encrypted_by_default: Whether to assume `secauth: on` if that option is not set.
    """
    crypto = await configuration.get_all(["totem.secauth", "totem.crypto_cipher", "totem.crypto_hash"])
    secauth = crypto.get("totem.secauth")
    if secauth == "on" or (secauth is None and encrypted_by_default):
        crypto.setdefault("totem.crypto_cipher", "aes256")
        crypto.setdefault("totem.crypto_hash", "sha256")
    mtu = _SAFE_MTU - _HASH_SIZES.get(str(crypto.get("totem.crypto_hash")), 0)
    if crypto.get("totem.crypto_cipher", "none") == "none":
        return mtu
    header_size = 26
    salt_size = 16
    block_size = 16
    encrypted_size = mtu + header_size - salt_size
    return encrypted_size - encrypted_size % block_size - 1 - header_size


async def read_links(services: Services, nodes: Sequence[ConfiguredNode]) -> tuple[Link, ...]:
    """Return the links to all other nodes, without statistics.

    corosync reports links for every transport: knet, udp and udpu.

    Raises:
        CsError: If none of the links can be read.
    """
    statuses = await services.cfg.call(lambda cfg: _query_nodes(cfg, nodes))
    minimum = 0
    if any(_is_too_small(link, _SAFE_MTU) for node in statuses for link in node.link_status):
        minimum = await _read_minimum_mtu(services)

    absent: dict[tuple[int, int], str] = {}
    if statuses and services.node_list_error is None:
        absent = await services.configuration.call(lambda cmap: _absent_links(cmap, statuses, len(nodes)))

    links = []
    for node in statuses:
        for number, link in enumerate(node.link_status):
            if link.enabled:
                too_small = _is_too_small(link, minimum)
                status = _normalize(link, carries_data=node.reachable and not too_small)
                links.append(Link(node.nodeid, number, status, None, too_small=too_small))
            elif address := absent.get((node.nodeid, number)):
                links.append(Link(node.nodeid, number, link._replace(dst_ipaddr=address), None))
    return tuple(links)


async def _absent_links(
    configuration: Cmap, statuses: Sequence[NodeStatus], node_count: int
) -> dict[tuple[int, int], str]:
    """If knet lacks a configured link to any node, map each node id and that link's number to an address."""
    # corosync requires the same link numbers on all nodes, so the first node's keys are usually enough.
    first_keys = [f"nodelist.node.0.{field}" for field in ADDRESS_FIELDS]
    values = await configuration.get_all([_TRANSPORT_KEY, *first_keys])
    if values.get(_TRANSPORT_KEY, "knet") != "knet":
        return {}
    configured = [number for number, key in enumerate(first_keys) if key in values]
    # Count the links first, because corosync before 3.1.5 closes any gaps in their numbers.
    if all(sum(link.enabled for link in node.link_status) >= len(configured) for node in statuses):
        return {}

    numbers = []
    for number in configured:
        if not all(node.link_status[number].enabled for node in statuses):
            numbers.append(number)
    prefixes = [f"nodelist.node.{position}." for position in range(node_count)]
    fields = ["nodeid", *(ADDRESS_FIELDS[number] for number in numbers)]
    values = await configuration.get_all([prefix + field for prefix in prefixes for field in fields])
    addresses = {}
    for prefix in prefixes:
        node_id = values.get(f"{prefix}nodeid")
        for number in numbers:
            address = values.get(prefix + ADDRESS_FIELDS[number])
            if isinstance(node_id, int) and isinstance(address, str):
                addresses[node_id, number] = address
    return addresses


async def _query_nodes(cfg: Cfg, nodes: Sequence[ConfiguredNode]) -> list[NodeStatus]:
    if not nodes:
        raise NotExist("the node list is unknown")
    local_id = await cfg.local_get()
    remote_ids = [node.node_id for node in nodes if node.node_id != local_id]
    statuses = []
    failure = None
    for status in await cfg.node_status_get_all(remote_ids):
        if isinstance(status, FailedOperation):
            # The node is no longer in the daemon's configuration.
            failure = status
        elif isinstance(status, CsError):
            raise status
        else:
            statuses.append(status)
    if failure is not None and not statuses:
        raise failure
    return statuses


def _is_too_small(link: LinkStatus, minimum: int) -> bool:
    """Return whether heartbeats get through, but the MTU is known and below the minimum.

    Without heartbeats, the link is down for another reason, and its MTU is a default or an old measurement.
    """
    return link.connected and 0 < link.mtu < minimum


async def _read_minimum_mtu(services: Services) -> int:
    # Whether corosync encrypts by default depends on its version and build options, and no key reveals that.
    # knet's counter includes heartbeats, so it is not 0 once an encrypted link is connected.
    encrypted_packets = await services.statistics.call(lambda cmap: cmap.get_or_none(_ENCRYPTED_PACKETS_KEY))
    return await services.configuration.call(
        lambda cmap: minimum_mtu(cmap, encrypted_by_default=bool(encrypted_packets))
    )


def _normalize(link: LinkStatus, *, carries_data: bool) -> LinkStatus:
    """Normalize a link's addresses, and mark it as disconnected unless it can carry data."""
    # Strip IPv6 scope ids, because interface indexes can change at every boot.
    local = link.src_ipaddr.partition("%")[0]
    remote = link.dst_ipaddr.partition("%")[0]
    if not remote:
        # With udp and udpu, corosync puts the remote address in the field for the local one.
        remote = local
        local = ""
    return link._replace(connected=link.connected and carries_data, src_ipaddr=local, dst_ipaddr=remote)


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


def _record_keys[FieldsT: (LinkStatistics, TotemStatistics, SchedulingMiss)](
    prefix: str, record_type: type[FieldsT]
) -> list[str]:
    return [prefix + field for field in record_type._fields]


def _parse_record[FieldsT: (LinkStatistics, TotemStatistics, SchedulingMiss)](
    values: dict[str, Value], prefix: str, record_type: type[FieldsT]
) -> FieldsT | None:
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
