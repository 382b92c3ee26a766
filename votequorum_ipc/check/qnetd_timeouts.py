"""Detect timeouts with which corosync gives up on corosync-qnetd's vote before that vote arrives.

If a node fails without closing its connection, ffsplit and lms don't vote for the new membership until qnetd
has dropped that node. The model has no notion of time, so we compare the two delays here. 2nodelms doesn't
wait for the failed node.

Sources: qdevice-net-instance.c, qnet-config.h and qnetd-client-algo-timer.c in corosync-qdevice.
"""

from __future__ import annotations

from typing import Final

from ..cluster import ClusterConfig
from ..cluster.options import file_keys
from ..cluster.totem import totem_settings
from .devices import DeviceKind
from .failures import Failure
from .healthy_cluster import HealthyCluster

_HEARTBEAT_SHARE: Final = 0.8
"""corosync-qdevice's heartbeat interval, as a fraction of `quorum.device.timeout`."""

_HEARTBEATS_UNTIL_VOTE: Final = {DeviceKind.FFSPLIT: 1.5, DeviceKind.LMS: 1.75}
"""qnetd drops a silent node after 1.5 intervals by default. lms retries a decision every 0.25 intervals."""

_SUGGESTED_TIMEOUTS: Final = (10_000, 5000, 2000)


def _vote_gap(config: ClusterConfig, kind: DeviceKind | None) -> float:
    """Return how many seconds the survivors of a crash can lack qnetd's vote, or 0 if it arrives in time."""
    device = config.device
    if device is None or device.model != "net" or kind not in _HEARTBEATS_UNTIL_VOTE:
        return 0.0
    if len(config.nodes) == 1 or device.votes == 0:
        return 0.0
    shortest_wait = _membership_delay(config) - _hold(config) + device.sync_timeout
    return max(0, _vote_delay(kind, device.timeout) - shortest_wait) / 1000


def interruption(cluster: HealthyCluster, failure: Failure) -> float:
    """Return how many seconds the nodes that survive `failure` can lack a vote that they need, or 0."""
    # A node that is only cut off from the other nodes reports its new membership to qnetd.
    if cluster.device is None or failure.is_fatal or failure.cut_off:
        return 0.0
    gap = _vote_gap(cluster.config, cluster.device.kind)
    if gap and not cluster.split((failure.goes_on,), device_works=False).quorate:
        return gap
    return 0.0


def describe_duration(config: ClusterConfig, gap: float) -> str:
    """Return a phrase that says how long quorum is lost if qnetd's vote is up to `gap` seconds late."""
    if config.wait_for_all:
        return "until all nodes are back (wait_for_all)"
    nominal_gap = gap - _hold(config) / 1000
    if nominal_gap > 0:
        return f"for about {nominal_gap:g} s"
    return f"for up to {gap:g} s"


def timeout_warning(config: ClusterConfig, kind: DeviceKind | None) -> str | None:
    """Return a warning with a remedy if qnetd's vote can arrive too late, and None otherwise."""
    gap = _vote_gap(config, kind)
    if not gap:
        return None
    assert config.device is not None
    assert kind is not None
    delay = _vote_delay(kind, config.device.timeout)
    wait = _membership_delay(config) + config.device.sync_timeout
    hold = _hold(config)

    remedy = f"sync_timeout: {delay} (but sbd can reboot every node if that exceeds its watchdog timeout)"
    for timeout in _SUGGESTED_TIMEOUTS:
        if timeout <= config.device.sync_timeout and _vote_delay(kind, timeout) < wait - hold:
            remedy = f"timeout: {timeout}, or else {remedy}"
            break
    return (
        f"after a crash, nodes that need the device's vote can lose quorum {describe_duration(config, gap)}: "
        f"corosync-qnetd takes up to {delay / 1000:g} s to vote, but corosync only waits {wait / 1000:g} s "
        f"(token + consensus + sync_timeout), or up to {hold / 1000:.1f} s less on an idle ring. "
        f"In the device section, set {remedy}"
    )


def _vote_delay(kind: DeviceKind, timeout: int) -> int:
    """Return the maximum time from a crash until qnetd votes, in milliseconds."""
    return round(timeout * _HEARTBEAT_SHARE * _HEARTBEATS_UNTIL_VOTE[kind])


def _membership_delay(config: ClusterConfig) -> int:
    """Return the time from a crash until the survivors form a new ring, in milliseconds."""
    totem = totem_settings(file_keys(config), len(config.nodes))
    return totem["token"] + totem["consensus"]


def _hold(config: ClusterConfig) -> int:
    """Return how long the token timeout of an idle ring can have been running at a crash, in milliseconds."""
    return totem_settings(file_keys(config), len(config.nodes))["hold"]
