"""Types for the link states and statistics that `Observer` returns."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from .cfg import LinkStatus


class LinkStatistics(NamedTuple):
    """The statistics of one link. Fields are named after the cmap keys `stats.knet.nodeN.linkN.*`.

    Times are in microseconds. Counters start at 0 when the daemon starts.
    """

    latency_ave: int
    """Average round-trip time of knet's heartbeat; 0 until it has been measured."""
    latency_max: int
    """The highest value that `latency_ave` has reached. knet does not record individual round trips."""
    down_count: int
    """How many times the link has gone down.

    A link starts out down, which counts too, so this is 1 for a link that has never failed.
    """
    up_count: int
    tx_ping_packets: int
    """Heartbeats sent."""
    rx_pong_packets: int
    """Heartbeat replies received."""
    tx_total_errors: int

    @property
    def lost_pings(self) -> int:
        """The number of heartbeats without a reply, including any that are still in flight."""
        return max(self.tx_ping_packets - self.rx_pong_packets, 0)


@dataclass(frozen=True, slots=True)
class Link:
    """A knet link to another node, as seen from this node."""

    node_id: int
    """The id of the remote node."""
    number: int
    status: LinkStatus
    statistics: LinkStatistics | None
    """The link's statistics, or None if they can't be read from corosync."""
    too_small: bool = False
    """True if the link is unusable because its MTU is too small for knet."""


@dataclass(frozen=True, slots=True)
class LinkChanged:
    """A link to another node came up or went down."""

    node_id: int
    """The id of the remote node."""
    number: int
    connected: bool
    """Whether the link is connected now."""
    times_down: int
    """The number of times the link went down since the previous poll.

    This is 0 if the only change is that the link came up, or if the link was already down when we first saw
    it.
    """


class TotemStatistics(NamedTuple):
    """Totem statistics since the daemon started. Fields are named after the cmap keys `stats.srp.*`."""

    operational_token_lost: int
    gather_token_lost: int
    commit_token_lost: int
    recovery_token_lost: int
    consensus_timeouts: int
    mcast_retx: int
    """The number of retransmitted messages."""
    rx_msg_dropped: int
    mtt_rx_token: int
    """Mean time between arrivals of the token, in milliseconds."""
    continuous_gather: int
    """The number of attempts to form a membership since the last successful one."""
    firewall_enabled_or_nic_failure: int
    """1 if corosync suspects a firewall or network problem because it keeps failing to form a membership."""

    @property
    def token_losses(self) -> int:
        """The total number of token losses in all totem states."""
        return (
            self.operational_token_lost
            + self.gather_token_lost
            + self.commit_token_lost
            + self.recovery_token_lost
        )


class SchedulingMiss(NamedTuple):
    """A period during which the corosync process was not scheduled.

    corosync keeps the ten most recent misses in `stats.schedmiss.N.*`.
    """

    timestamp: int
    """When the miss occurred, in milliseconds since the Epoch."""
    delay: float
    """How long corosync went without being scheduled, in milliseconds."""
