"""Defines the metrics and extracts their samples from an `Overview`.

If a value is unknown, we export no sample for it. For example, if the quorum state is unknown, we omit
`quorate` and set `ha_cluster_scrape_success` to 0. This means that if `quorate` is 0, the node is
definitely not quorate.

We only put stable ids and names in labels. If something can change with the membership or on a reload, we
export it as a value instead. Five of the metric names come from ha_cluster_exporter's corosync collector.
"""

from __future__ import annotations

import time
import zlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, Literal

from ...node.explain import configuration_warnings
from ...node.links import Statistics
from ...node.overview import SOURCES, Overview
from ...types import CONFIGURED_FLAGS, QDEVICE_NODEID, ClusterStatus, InfoFlags, Link

Labels = tuple[str, ...]
Sample = tuple[str, Labels, float]
"""The metric's short name, its label values, and the sample's value."""

_PREFIX: Final = "ha_cluster_"


@dataclass(frozen=True, slots=True)
class Metric:
    """The definition of a metric."""

    short_name: str
    """The name without `_PREFIX`."""
    help: str
    labels: Labels = ()

    @property
    def name(self) -> str:
        return _PREFIX + self.short_name

    @property
    def kind(self) -> Literal["gauge", "counter"]:
        if self.short_name.endswith("_total"):
            return "counter"
        return "gauge"


_COLLECTOR: Final = ("collector",)
_SERVICE: Final = ("service",)
_NODE: Final = ("node_id", "node", "local")
_LINK: Final = ("node_id", "node", "link")
_RING: Final = ("ring_id", "node_id", "number", "address")

METRICS: Final = (
    Metric("scrape_success", "Whether the quorum state is known. If 0, `quorate` is omitted", _COLLECTOR),
    Metric("scrape_duration_seconds", "Time taken to query corosync", _COLLECTOR),
    Metric(
        "corosync_asked_timestamp_seconds",
        "Time of the last query. Use this to detect a stale textfile if the exporter is killed",
    ),
    Metric(
        "corosync_service_up",
        "Whether a corosync service responded: quorum, cmap (the configuration), cfg (the links) or stats",
        _SERVICE,
    ),
    Metric("corosync_scrape_errors_total", "Failed queries per service", _SERVICE),
    Metric("corosync_quorate", "Whether this node's partition has quorum"),
    Metric(
        "corosync_last_decision",
        "Result of votequorum's last quorum decision. Exported even while a new decision is pending",
    ),
    Metric(
        "corosync_undecided_seconds",
        "A lower bound on how long the current quorum decision has been pending (0 if none is pending)",
    ),
    Metric(
        "corosync_undecided_memberships",
        "Number of membership changes since the last quorum decision. If it stays above 1, "
        "some nodes probably cannot reach each other or keep restarting",
    ),
    Metric(
        "corosync_quorum_votes",
        "Vote counts: expected_votes, highest_expected, total_votes, quorum",
        ("type",),
    ),
    Metric("corosync_member_votes", "Votes per member; node_id 0 is the quorum device", _NODE),
    Metric(
        "corosync_rings", "Whether this node is connected to every other member over the given link", _RING
    ),
    Metric("corosync_ring_errors", "Number of this node's links that fail to reach at least one member"),
    Metric("corosync_node_member", "Whether a configured node is a member of this node's partition", _NODE),
    Metric("corosync_ring_sequence", "Ring sequence number; increases with each membership change"),
    Metric(
        "corosync_margin_nodes",
        "Number of simultaneous node failures that the cluster can tolerate without losing quorum. "
        "Omitted if this node is not quorate",
    ),
    Metric(
        "corosync_device_registered",
        "Whether a quorum device is registered. Omitted if no device is configured",
    ),
    Metric(
        "corosync_device_alive",
        "Whether the quorum device on this node has polled corosync within the device timeout",
    ),
    Metric("corosync_device_voting", "Whether the quorum device's votes count on this node"),
    Metric(
        "corosync_device_failing",
        "Whether the quorum device on this node failed to decide, as a `Lease` does without its store, or "
        "has a `Lease` whose store no other node has used. Omitted if the device has no readable state file",
    ),
    Metric("corosync_configuration_warning", "Whether a configuration problem was detected", ("warning",)),
    Metric(
        "corosync_configuration_checksum",
        "Checksum of the node list and the quorum options; equal on all nodes of a consistent cluster",
    ),
    Metric("corosync_link_connected", "Whether a link to another node is connected", _LINK),
    Metric("corosync_link_mtu_bytes", "Link MTU as measured by knet; 0 if unknown", _LINK),
    Metric(
        "corosync_link_latency_seconds",
        "Average heartbeat round-trip time. Omitted until it has been measured, and while the link is down",
        _LINK,
    ),
    Metric(
        "corosync_link_latency_max_seconds",
        "Highest value that the link's average latency has reached since corosync started",
        _LINK,
    ),
    Metric(
        "corosync_link_down_total",
        "Number of times the link has been down. Starts at 1, because links are down at startup",
        _LINK,
    ),
    Metric("corosync_link_pings_sent_total", "Heartbeats sent", _LINK),
    Metric("corosync_link_pongs_received_total", "Heartbeat replies received", _LINK),
    Metric("corosync_link_send_errors_total", "Packets that could not be sent", _LINK),
    Metric("corosync_token_losses_total", "Token losses by totem state", ("state",)),
    Metric("corosync_token_interval_seconds", "Mean time between token arrivals"),
    Metric("corosync_retransmits_total", "Messages retransmitted"),
    Metric("corosync_messages_dropped_total", "Messages dropped on receipt"),
    Metric("corosync_consensus_timeouts_total", "Consensus timeouts while forming a membership"),
    Metric("corosync_gather_attempts", "Attempts to form a membership since the last success"),
    Metric(
        "corosync_scheduling_miss_timestamp_seconds",
        "Time of the last scheduling miss. Omitted if there has been none",
    ),
    Metric("corosync_scheduling_miss_delay_seconds", "Duration of the last scheduling miss"),
)
"""All metrics, in the order in which they are documented."""


def samples(overview: Overview, errors: Mapping[str, int]) -> Iterator[Sample]:
    """Yield a sample for every known value.

    Args:
        overview: The state of the node.
        errors: The number of failed queries per service since the exporter started.
    """
    yield "scrape_success", ("corosync",), overview.status is not None
    yield "scrape_duration_seconds", ("corosync",), sum(overview.seconds.values())
    yield "corosync_asked_timestamp_seconds", (), time.time()
    for service in SOURCES:
        yield "corosync_service_up", (service,), service not in overview.unanswered
        yield "corosync_scrape_errors_total", (service,), errors.get(service, 0)
    if overview.status is not None:
        yield from _quorum_samples(overview.status)
    if overview.reported is not None:
        yield from _status_samples(overview.reported)
        checks = configuration_warnings(overview.reported, overview.config_versions, overview.reload_refused)
        checks |= overview.setting_warnings
        for warning, message in checks.items():
            # Without the node list, the absence of a warning means nothing.
            if message or "cmap" not in overview.errors:
                yield "corosync_configuration_warning", (warning,), bool(message)
        if overview.links is not None:
            yield from _ring_samples(overview.reported, overview.links)
    if overview.device_failure is not None:
        yield "corosync_device_failing", (), bool(overview.device_failure)
    names = overview.reported.names if overview.reported else {}
    for link in overview.links or ():
        labels = (str(link.node_id), names.get(link.node_id, ""), str(link.number))
        yield from _link_samples(link, labels)
    if overview.statistics is not None:
        yield from _statistics_samples(overview.statistics)


def _quorum_samples(status: ClusterStatus) -> Iterator[Sample]:
    """Yield the samples that require a known quorum state."""
    yield "corosync_quorate", (), status.quorate
    if status.info is not None:
        yield "corosync_quorum_votes", ("expected_votes",), status.info.node_expected_votes
        yield "corosync_quorum_votes", ("highest_expected",), status.info.highest_expected
        yield "corosync_quorum_votes", ("total_votes",), status.info.total_votes
        yield "corosync_quorum_votes", ("quorum",), status.info.quorum
    if status.margin is not None and status.margin.quorate:
        yield "corosync_margin_nodes", (), status.margin.nodes


def _status_samples(status: ClusterStatus) -> Iterator[Sample]:
    """Yield the samples that are available even while a quorum decision is pending."""
    yield "corosync_undecided_seconds", (), status.undecided_for
    yield "corosync_undecided_memberships", (), status.rings_since
    yield "corosync_ring_sequence", (), status.ring_id.seq
    for member in status.members:
        if member.info is not None:
            labels = (str(member.node_id), member.name or member.address, _bool_label(member.local))
            yield "corosync_member_votes", labels, member.info.node_votes
    device = status.device
    if device is not None:
        votes = device.votes if device.casts_vote else 0
        yield "corosync_member_votes", (str(QDEVICE_NODEID), device.name, "false"), votes
    members = {member.node_id for member in status.members}
    for node in status.configured:
        labels = (str(node.node_id), node.name or node.address, _bool_label(node.node_id == status.node_id))
        yield "corosync_node_member", labels, node.node_id in members
    info = status.info
    if info is None:
        return
    yield "corosync_last_decision", (), info.quorate
    if info.qdevice_votes:
        yield "corosync_device_registered", (), InfoFlags.QDEVICE_REGISTERED in info.flags
        yield "corosync_device_alive", (), InfoFlags.QDEVICE_ALIVE in info.flags
        yield "corosync_device_voting", (), InfoFlags.QDEVICE_CAST_VOTE in info.flags
    if status.configured:
        options = int(info.flags & CONFIGURED_FLAGS)
        nodes = [(node.node_id, node.name, node.address) for node in status.configured]
        text = repr((options, info.qdevice_votes, status.provider, nodes))
        yield "corosync_configuration_checksum", (), zlib.crc32(text.encode("utf-8", "surrogateescape"))


def _ring_samples(status: ClusterStatus, links: Iterable[Link]) -> Iterator[Sample]:
    """Yield one sample per ring, indicating whether that ring reaches every member.

    In these metrics, a "ring" is the set of links that share a link number. Links to non-members are ignored.
    We also yield the number of rings that fail to reach a member.
    """
    members = {member.node_id for member in status.members}
    healthy: dict[tuple[int, str], bool] = {}
    for link in links:
        ring = (link.number, link.status.src_ipaddr)
        works = link.status.connected or link.node_id not in members
        healthy[ring] = healthy.get(ring, True) and works
    for (number, address), works in sorted(healthy.items()):
        yield "corosync_rings", (str(status.ring_id), str(status.node_id), str(number), address), works
    yield "corosync_ring_errors", (), list(healthy.values()).count(False)


def _link_samples(link: Link, labels: Labels) -> Iterator[Sample]:
    yield "corosync_link_connected", labels, link.status.connected
    yield "corosync_link_mtu_bytes", labels, link.status.mtu
    statistics = link.statistics
    if statistics is not None:
        if statistics.latency_ave:
            if link.status.connected:
                yield "corosync_link_latency_seconds", labels, statistics.latency_ave / 1e6
            yield "corosync_link_latency_max_seconds", labels, statistics.latency_max / 1e6
        yield "corosync_link_down_total", labels, statistics.down_count
        yield "corosync_link_pings_sent_total", labels, statistics.tx_ping_packets
        yield "corosync_link_pongs_received_total", labels, statistics.rx_pong_packets
        yield "corosync_link_send_errors_total", labels, statistics.tx_total_errors


def _statistics_samples(statistics: Statistics) -> Iterator[Sample]:
    totem = statistics.totem
    if totem is not None:
        for state in ("operational", "gather", "commit", "recovery"):
            yield "corosync_token_losses_total", (state,), getattr(totem, f"{state}_token_lost")
        yield "corosync_token_interval_seconds", (), totem.mtt_rx_token / 1e3
        yield "corosync_retransmits_total", (), totem.mcast_retx
        yield "corosync_messages_dropped_total", (), totem.rx_msg_dropped
        yield "corosync_consensus_timeouts_total", (), totem.consensus_timeouts
        yield "corosync_gather_attempts", (), totem.continuous_gather
    if statistics.scheduling_misses:
        latest = statistics.scheduling_misses[0]
        yield "corosync_scheduling_miss_timestamp_seconds", (), latest.timestamp / 1e3
        yield "corosync_scheduling_miss_delay_seconds", (), latest.delay / 1e3


def _bool_label(value: bool) -> str:
    return "true" if value else "false"
