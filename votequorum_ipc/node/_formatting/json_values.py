"""The JSON representations used in the CLI's output. docs/reference/json.md documents the keys.

Numeric values are JSON numbers, constants are represented by their names from the C headers, and unknown
values are null. The set of keys does not depend on the state of the cluster.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from ...errors import CsError
from ...types import (
    DEVICE_FLAGS,
    ClusterStatus,
    Device,
    Link,
    Margin,
    Member,
    NodeInfo,
    QuorumType,
    RingId,
    TotemStatistics,
)
from ..explain import connectivity_remarks, unread, why_not_quorate

if TYPE_CHECKING:
    from ..overview import Overview


def known_quorate(status: ClusterStatus) -> bool | None:
    """Return whether the partition is quorate, or None if a decision is pending or there is no provider."""
    if status.being_decided or status.quorum_type is QuorumType.FREE:
        return None
    return status.quorate


def status_json(status: ClusterStatus) -> dict[str, Any]:
    """Return the object that `status --json` prints, without links and statistics."""
    return {
        "provider": status.provider,
        "quorum_type": status.quorum_type.name,
        "nodes": len(status.members),
        "node_id": status.node_id,
        "ring_id": ring_json(status.ring_id),
        "quorate": known_quorate(status),
        "reason": why_not_quorate(status) or None,
        "undecided": _undecided_json(status),
        "votequorum": None if status.info is None else votes_json(status.info),
        "members": [member_json(member) for member in status.members],
        "qdevice": _device_json(status.device),
        "margin": None if status.margin is None else margin_json(status.margin, status.names),
    }


def _undecided_json(status: ClusterStatus) -> dict[str, Any] | None:
    if not status.being_decided:
        return None
    return {
        "seconds": round(status.undecided_for, 1),
        "memberships": status.rings_since,
        "quorate_before": status.quorate_before,
    }


def _device_json(device: Device | None) -> dict[str, Any] | None:
    if device is None:
        return None
    return {"name": device.name, "votes": device.votes, "casts_vote": device.casts_vote}


def margin_json(margin: Margin, names: Mapping[int, str]) -> dict[str, Any]:
    """Return the `margin` object of a status. The node names in its `text` field come from `names`."""
    return {
        "text": margin.text(names),
        "nodes": margin.nodes,
        "fatal": list(margin.fatal),
        "alone": list(margin.alone),
        "device": margin.device,
    }


def overview_json(overview: Overview) -> dict[str, Any]:
    """Return the object that `status --json` prints. `overview.reported` must not be None."""
    status = overview.reported
    assert status is not None
    result = {
        **status_json(status),
        "links": None,
        "remarks": [*connectivity_remarks(status, overview.links or ()), *unread(overview.errors)],
        "totem": None,
        "scheduling_misses": None,
    }
    # If there are several nodes but the list is empty, the links are unknown, so we leave the value null.
    if overview.links is not None and (overview.links or len(status.configured) <= 1):
        result["links"] = [link_json(link, status) for link in overview.links]
    statistics = overview.statistics
    if statistics is not None:
        result["scheduling_misses"] = [miss._asdict() for miss in statistics.scheduling_misses]
        if statistics.totem is not None:
            result["totem"] = _totem_json(statistics.totem)
    return result


def _totem_json(totem: TotemStatistics) -> dict[str, Any]:
    return {
        "token_losses": totem.token_losses,
        "retransmits": totem.mcast_retx,
        "consensus_timeouts": totem.consensus_timeouts,
        "mtt_rx_token": totem.mtt_rx_token,
    }


def ring_json(ring_id: RingId) -> dict[str, Any]:
    """Return a ring id both in corosync's hexadecimal notation and as numbers."""
    return {"text": str(ring_id), "nodeid": ring_id.nodeid, "seq": ring_id.seq}


def votes_json(info: NodeInfo) -> dict[str, Any]:
    """Return the cluster's vote counts and flags, as seen by one node."""
    return {
        "expected_votes": info.node_expected_votes,
        "highest_expected": info.highest_expected,
        "total_votes": info.total_votes,
        "quorum": info.quorum,
        "flags": flag_names(info.flags),
    }


def error_json(error: CsError) -> dict[str, Any]:
    """Return an error's message, along with its name and number as defined in corotypes.h."""
    return {"code": error.code.name, "number": int(error.code), "message": str(error)}


def flag_names(flags: enum.IntFlag) -> list[str]:
    """Return the names of the flags that are set. Unknown bits are given in hexadecimal."""
    names = []
    for bit in range(flags.bit_length()):
        flag = type(flags)(1 << bit)
        if flag in flags:
            names.append(flag.name or hex(flag))
    return names


def member_json(member: Member) -> dict[str, Any]:
    """Convert a member to an entry for the `members` list."""
    result: dict[str, Any] = {
        "node_id": member.node_id,
        "name": member.name or member.address or None,
        "address": member.address or None,
        "local": member.local,
        "votes": None,
        "state": None,
        "flags": None,
    }
    info = member.info
    if info is not None:
        # For a remote node, only the device flags are meaningful. corosync copies the other flags from the
        # local node.
        flags = info.flags if member.local else info.flags & DEVICE_FLAGS
        result.update(votes=info.node_votes, state=info.node_state.name, flags=flag_names(flags))
    return result


def link_json(link: Link, status: ClusterStatus) -> dict[str, Any]:
    """Return one entry of the `links` list. Latencies are in microseconds."""
    names = {node.node_id: node.name for node in status.configured}
    result: dict[str, Any] = {
        "node_id": link.node_id,
        "name": names.get(link.node_id) or None,
        "member": any(member.node_id == link.node_id for member in status.members),
        "link": link.number,
        "connected": link.status.connected,
        "mtu": link.status.mtu or None,
        "local": link.status.src_ipaddr or None,
        "remote": link.status.dst_ipaddr,
        "latency_ave": None,
        "latency_max": None,
        "down_count": None,
        "lost_pings": None,
        "tx_total_errors": None,
    }
    statistics = link.statistics
    if statistics is not None:
        result.update(
            latency_max=statistics.latency_max or None,
            down_count=statistics.down_count,
            lost_pings=statistics.lost_pings,
            tx_total_errors=statistics.tx_total_errors,
        )
        if link.status.connected:
            result["latency_ave"] = statistics.latency_ave or None
    return result
