"""Where corosync-qnetd runs, and how long it takes to react to a silent crash. No I/O.

If qnetd runs on a running node, it shares that node's fate: only that node's partition can get the vote.

A crash is silent if the node doesn't close its connection to qnetd, as after a power failure. qnetd counts
that node as alive until its heartbeats are overdue. ffsplit and lms don't vote for the new membership before
then. 2nodelms doesn't wait, and never revises its decision.

The quorum model has no notion of time, so `check` and the margin both compare the delays here. We assume the
worst case: the node crashes just after a heartbeat, and the ring is idle.

Sources: qdevice-net-instance.c, qnet-config.h, qnetd-client-algo-timer.c and qnetd-algo-2nodelms.c in
corosync-qdevice 3.0.3.
"""

from __future__ import annotations

import ipaddress
import re
import socket
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

HOST: Final = "quorum.device.net.host"

_NODE_HOST_KEY: Final = re.compile(r"(nodelist\.node\.\d+\.)(name|ring\d_addr)")

_LOOPBACK_NAME: Final = re.compile(r"localhost[46]?(\.localdomain[46]?)?|ip6-(localhost|loopback)")
"""The names in the usual /etc/hosts of Debian and Fedora."""

_HEARTBEAT_SHARE: Final = 0.8
"""corosync-qdevice's heartbeat interval, as a fraction of `quorum.device.timeout`."""

_MIN_HEARTBEAT: Final = 1000
_MAX_HEARTBEAT: Final = 120_000

_HEARTBEATS_UNTIL_DROP: Final = 1.5
"""qnetd's default `dpd_interval_coefficient`."""

_HEARTBEATS_UNTIL_VOTE: Final = {
    "ffsplit": _HEARTBEATS_UNTIL_DROP,
    "lms": _HEARTBEATS_UNTIL_DROP + 0.25,  # lms only retries a decision four times per interval.
}


def host_node(keys: Mapping[str, object]) -> int | None:
    """Return the id of the node whose name or address is `net.host`, given the cmap keys, or else None.

    If none is, either name may omit its domain, provided that only one node matches.
    """
    host = _canonical(str(keys.get(HOST, "")))
    if not host or is_loopback(host):
        return None
    similar = set()
    for key, value in keys.items():
        match = _NODE_HOST_KEY.fullmatch(key)
        if not match:
            continue
        nodeid = keys.get(f"{match[1]}nodeid")
        if not isinstance(nodeid, int):
            continue
        name = _canonical(str(value))
        if name == host:
            return nodeid
        if name == _without_domain(host) or host == _without_domain(name):
            similar.add(nodeid)
    if len(similar) == 1:
        return similar.pop()
    return None


def host_hazard(nodeid: int) -> str:
    """Explain why the vote is lost together with a node."""
    return f"corosync-qnetd runs on node {nodeid}, instead of outside the cluster"


def is_loopback(host: str) -> bool:
    """Return whether `host` means a different machine on each node. It may be a tunnel's entrance."""
    try:
        address = ipaddress.ip_address(_canonical(host))
    except ValueError:
        return _LOOPBACK_NAME.fullmatch(_canonical(host)) is not None
    # On Linux, a connection to 0.0.0.0 or :: reaches the local machine.
    return address.is_loopback or address.is_unspecified


def _canonical(host: str) -> str:
    """Return the same string for each spelling of an address or a name."""
    with suppress(OSError, ValueError):
        return socket.inet_ntoa(socket.inet_aton(host))  # Like getaddrinfo, this accepts "127.1".
    with suppress(ValueError):
        # A zone, as in "fe80::2%eth0", names the local interface that leads to the address.
        address = ipaddress.IPv6Address(host.partition("%")[0])
        return str(address.ipv4_mapped or address)
    return host.lower().removesuffix(".")


def _without_domain(host: str) -> str:
    return host.partition(".")[0]


@dataclass(frozen=True)
class QnetdTiming:
    """The settings that determine the outcome of a silent crash. All times are in milliseconds.

    Attributes:
        algorithm: `quorum.device.net.algorithm`.
        timeout: `quorum.device.timeout`.
        sync_timeout: `quorum.device.sync_timeout`.
        membership_delay: The time from a crash until the survivors form a new ring: `token` + `consensus`.
        hold: `totem.hold`. On an idle ring, the token timeout can have been running for this long at the
            crash.
        wait_for_all: Whether that option is enabled.
    """

    algorithm: str
    timeout: int
    sync_timeout: int
    membership_delay: int
    hold: int
    wait_for_all: bool

    @property
    def vote_delay(self) -> int:
        """The maximum time from a crash until qnetd votes, or 0 if the algorithm doesn't wait."""
        return self._heartbeats(_HEARTBEATS_UNTIL_VOTE.get(self.algorithm, 0))

    @property
    def spare_time(self) -> int:
        """How much longer than `vote_delay` corosync waits for the vote. Negative if the vote can be late."""
        return self._earliest_ring + self.sync_timeout - self.vote_delay

    def crash_hazard(self, *, tie_breaker_survives: bool) -> str:
        """Explain why survivors that need the vote can stay without quorum, or return "" if they can't.

        An interruption that ends by itself doesn't count.
        """
        if self.algorithm == "2nodelms":
            is_still_connected = self._heartbeats(_HEARTBEATS_UNTIL_DROP) > self._earliest_ring
            if is_still_connected and not tie_breaker_survives:
                return "2nodelms can mistake a crash for a split, and then only votes for the tie breaker"
        elif self.wait_for_all and self.spare_time < 0:
            return (
                "sync_timeout can expire before corosync-qnetd votes, and wait_for_all then needs all nodes"
            )
        return ""

    @property
    def _earliest_ring(self) -> int:
        return self.membership_delay - self.hold

    def _heartbeats(self, count: float) -> int:
        interval = min(max(self.timeout * _HEARTBEAT_SHARE, _MIN_HEARTBEAT), _MAX_HEARTBEAT)
        return round(count * interval)
