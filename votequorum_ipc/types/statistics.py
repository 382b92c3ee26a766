"""Types for the link states and statistics that `Observer` returns."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from .cfg import LinkStatus


class LinkStatistics(NamedTuple):
    """The statistics of one link. Fields are named after the cmap keys `stats.knet.nodeN.linkN.*`.

    Times are in microseconds. Counters start at 0 when the daemon starts.

    Attributes:
        latency_ave: Average round-trip time of knet's heartbeat; 0 until it has been measured.
        latency_max: The highest value that `latency_ave` has reached. knet does not record individual round
            trips.
        down_count: How many times the link has gone down. A link starts out down, which counts too, so this
            is 1 for a link that has never failed.
        up_count: How many times the link has come up.
        tx_ping_packets: Heartbeats sent.
        rx_pong_packets: Heartbeat replies received.
        tx_total_errors: Errors while sending.
    """

    latency_ave: int
    latency_max: int
    down_count: int
    up_count: int
    tx_ping_packets: int
    rx_pong_packets: int
    tx_total_errors: int

    @property
    def lost_pings(self) -> int:
        """The number of heartbeats without a reply, including any that are still in flight."""
        return max(self.tx_ping_packets - self.rx_pong_packets, 0)


@dataclass(frozen=True, slots=True)
class Link:
    """A knet link to another node, as seen from this node.

    Attributes:
        node_id: The id of the remote node.
        number: The link number, from 0 to 7.
        status: The link's state and addresses.
        statistics: The link's statistics, or None if they can't be read from corosync.
        too_small: True if the link is unusable because its MTU is too small for knet.
    """

    node_id: int
    number: int
    status: LinkStatus
    statistics: LinkStatistics | None
    too_small: bool = False


@dataclass(frozen=True, slots=True)
class LinkChanged:
    """A link to another node came up or went down.

    Attributes:
        node_id: The id of the remote node.
        number: The link number, from 0 to 7.
        connected: Whether the link is connected now.
        times_down: The number of times the link went down since the previous poll. This is 0 if the only
            change is that the link came up, or if the link was already down when we first saw it.
    """

    node_id: int
    number: int
    connected: bool
    times_down: int


class TotemStatistics(NamedTuple):
    """Totem statistics since the daemon started. Fields are named after the cmap keys `stats.srp.*`.

    Attributes:
        operational_token_lost: Token losses during normal operation.
        gather_token_lost: Token losses in totem's gather state.
        commit_token_lost: Token losses in totem's commit state.
        recovery_token_lost: Token losses in totem's recovery state.
        consensus_timeouts: How many times the consensus timeout expired.
        mcast_retx: The number of retransmitted messages.
        rx_msg_dropped: The number of received messages that were dropped.
        mtt_rx_token: Mean time between arrivals of the token, in milliseconds.
        continuous_gather: The number of attempts to form a membership since the last successful one.
        firewall_enabled_or_nic_failure: 1 if corosync suspects a firewall or network problem because it keeps
            failing to form a membership.
    """

    operational_token_lost: int
    gather_token_lost: int
    commit_token_lost: int
    recovery_token_lost: int
    consensus_timeouts: int
    mcast_retx: int
    rx_msg_dropped: int
    mtt_rx_token: int
    continuous_gather: int
    firewall_enabled_or_nic_failure: int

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

    Attributes:
        timestamp: When the miss occurred, in milliseconds since the Epoch.
        delay: How long corosync went without being scheduled, in milliseconds.
    """

    timestamp: int
    delay: float
