"""Check whether a cluster's configuration is safe for a lock, and derive the lock's timing from it.

The protocol in `rules` assumes that any two quorate partitions share a node or the quorum device. See
votequorum(5) and corosync.conf(5) for the settings that break this assumption. It can also fail until
corosync has seen all nodes, as `node._config.configured_votes` explains. Only one of the quorate partitions
then takes part. corosync-qnetd's `lms` and `2nodelms` can vote for two partitions, so the lock then needs
a majority of the nodes' own votes.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from ..node._config.configured_votes import MAX_VOTES, listed_votes, member_votes, node_votes
from ..node._config.failover_times import MODEL, TIMEOUT_KEYS, FailoverTimes
from ..node._config.nodelist_reader import read_nodelist
from ..types import FEATURES, InfoFlags, NodeInfo, RingId, Value
from .group import LockGroup
from .rules import Terms

_DEVICE_TIMEOUT_FACTOR: Final = 1.6
"""corosync-qdevice can take 1.6 times `quorum.device.timeout` to give up on an unreachable server. Its vote
still counts until then."""

_ALGORITHM: Final = "quorum.device.net.algorithm"


class Settings(NamedTuple):
    """What the cluster's configuration means for a lock."""

    terms: Terms
    unsafe_reason: str
    """The result of `unsafe_reason`."""
    warning: str = ""
    """The result of `device_warning`."""
    majority_ring: RingId | None = None
    """The ring of the latest quorum decision, if it has a majority without the device."""
    has_two_nodes: bool = False
    """Whether the node list has two nodes. With a `warning`, the lock then can't fail over."""


async def read_settings(group: LockGroup, stop_within: float, at_startup: bool) -> Settings:
    """Query corosync for the settings that affect a lock."""
    keys = await read_nodelist(group.cmap, (*TIMEOUT_KEYS, _ALGORITHM))
    info = None
    majority_ring = None
    if group.votequorum is not None:
        info = await group.votequorum.getinfo()
        # getinfo doesn't say which ring its total is for, so we add up the members' votes ourselves.
        decision = group.decision
        if decision is not None and is_majority(decision.members, keys, info.qdevice_votes):
            majority_ring = decision.ring_id
    times = FailoverTimes.of(keys)
    terms = Terms(lease=times.total, stop_within=stop_within, device=_DEVICE_TIMEOUT_FACTOR * times.device)
    reason = unsafe_reason(info, keys, strict=at_startup and not terms.device)
    return Settings(terms, reason, device_warning(keys), majority_ring, _has_two_nodes(keys))


def is_majority(members: Collection[int], nodelist: Mapping[str, Value], device_votes: int) -> bool:
    """Return whether `members` have more votes than the other nodes and the device together."""
    votes = node_votes(nodelist)
    return 2 * listed_votes(members, votes) > sum(votes.values()) + device_votes


def device_warning(keys: Mapping[str, Value]) -> str:
    """If corosync-qdevice can vote for two partitions, explain what that costs. Otherwise, return ""."""
    algorithm = keys.get(_ALGORITHM)
    if keys.get(MODEL) != "net" or algorithm not in ("lms", "2nodelms"):
        return ""
    cost = "the lock needs a majority of the nodes' own votes"
    if _has_two_nodes(keys):
        cost = "the lock cannot fail over between two nodes"
    return (
        f"with {algorithm!s}, the quorum device can vote for two partitions, so {cost}; "
        "stop corosync-qdevice on all nodes while all are up, set 'algorithm: ffsplit' and 'votes: 1' in "
        "corosync.conf, reload it, and start corosync-qdevice again"
    )


def _has_two_nodes(nodelist: Mapping[str, Value]) -> bool:
    return len(node_votes(nodelist)) == 2


def unsafe_reason(info: NodeInfo | None, nodelist: Mapping[str, Value], *, strict: bool = False) -> str:
    """If two nodes could hold a lock at the same time, explain why and how to fix it.

    The result can change with the membership, quorum, the expected votes and the configuration.

    Args:
        info: The result of `getinfo` for this node, or None if votequorum is not in use.
        nodelist: The cmap keys that start with `nodelist.`, and the device's model and algorithm.
        strict: Object to expected votes that are too low even if this partition has a majority.

    Returns:
        The explanation, or an empty string if this node may compete for the lock.
    """
    if info is None:
        return (
            "corosync has no quorum provider; add 'provider: corosync_votequorum' to the quorum section of "
            "corosync.conf"
        )
    for feature in FEATURES:
        if feature.instead and feature.flag in info.flags:
            return (
                f"{feature.key} allows two partitions to be quorate simultaneously; "
                f"once all nodes are up, {feature.instead}"
            )
    if InfoFlags.QDEVICE_MASTER_WINS in info.flags:
        return (
            "master_wins allows two partitions to be quorate simultaneously; "
            "once all nodes are up, disable it on the quorum device"
        )

    all_node_votes = sum(node_votes(nodelist).values())
    total_votes = all_node_votes + info.qdevice_votes
    if total_votes > MAX_VOTES:
        return f"this cluster has {total_votes} votes, but votequorum supports at most {MAX_VOTES}"
    has_majority = info.quorate and _outvotes_the_rest(info, total_votes)
    if 2 * info.quorum <= all_node_votes and (strict or not has_majority):
        return (
            f"two partitions can both be quorate, because quorum requires only {info.quorum} of "
            f"{total_votes} votes; once all nodes are up, run 'votequorum-ipc setexpected {total_votes}', "
            "or correct expected_votes in corosync.conf"
        )
    if info.quorate and not has_majority:
        return (
            f"another partition could be quorate too, because quorum requires only {info.quorum} of "
            f"{total_votes} votes until corosync has seen all nodes; start the missing nodes, then "
            f"set expected_votes: {total_votes} in the quorum section of corosync.conf, and update it "
            "whenever you add or remove a node"
        )
    if info.quorate and 2 * member_votes(info) <= all_node_votes:
        return device_warning(nodelist)
    return ""


def _outvotes_the_rest(info: NodeInfo, total_votes: int) -> bool:
    """Return whether a quorate partition may hold the lock even if the other nodes are quorate too.

    The partition needs a majority of all votes. In a tie, the side without the device wins, and neither
    side wins if there is no device.
    """
    if 2 * info.quorum > total_votes:
        return True
    votes = member_votes(info)
    if votes >= info.quorum:
        # Don't count the device. The partition would stay quorate without it, so the quorum service would not
        # notify us if the device voted for the other nodes instead.
        if info.qdevice_votes == 0:
            return 2 * votes > total_votes
        return 2 * votes >= total_votes
    if votes == 0:
        # In this tie, the other nodes have no more votes than the device, so they can't be quorate alone.
        return 2 * info.qdevice_votes >= total_votes
    return 2 * (votes + info.qdevice_votes) > total_votes
