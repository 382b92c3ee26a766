"""Check whether a cluster's configuration is safe for a lock, and derive the lock's timing from it.

The protocol in `rules` assumes that any two quorate partitions share a node or the quorum device. See
votequorum(5) and corosync.conf(5) for the settings that break this assumption.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from ..cmap import Cmap
from ..node.failover import TIMEOUT_KEYS, FailoverTimes
from ..node.nodelist import PREFIX
from ..types import FEATURES, InfoFlags, NodeInfo, Value
from ..votequorum import Votequorum
from .rules import Terms

_MAX_VOTES: Final = 510
"""Maximum number of votes in a cluster. votequorum stores the quorum threshold (just over half of the votes)
in 8 bits, so a larger total would overflow that field."""

_DEVICE_TIMEOUT_FACTOR: Final = 1.6
"""corosync-qdevice can take 1.6 times `quorum.device.timeout` to give up on an unreachable server. Its vote
still counts until then."""


async def read_terms(cmap: Cmap, votequorum: Votequorum | None, stop_within: float) -> tuple[Terms, str]:
    """Return the lock's timing parameters for this cluster, along with the result of `unsafe_reason`."""
    nodelist = await cmap.items(PREFIX)
    times = FailoverTimes.of(await cmap.get_all(TIMEOUT_KEYS))
    info = None
    if votequorum is not None:
        info = await votequorum.getinfo()
    terms = Terms(lease=times.total, stop_within=stop_within, device=_DEVICE_TIMEOUT_FACTOR * times.device)
    return terms, unsafe_reason(info, nodelist)


def unsafe_reason(info: NodeInfo | None, nodelist: Mapping[str, Value]) -> str:
    """If the configuration would let two nodes hold a lock at the same time, explain why and how to fix it.

    Args:
        info: The result of `getinfo` for this node, or None if votequorum is not in use.
        nodelist: The cmap keys that start with `nodelist.`.

    Returns:
        The explanation, or an empty string if the configuration is safe.
    """
    if info is None:
        return (
            "corosync has no quorum provider; add 'provider: corosync_votequorum' to the quorum section of "
            "corosync.conf"
        )
    for feature in FEATURES:
        if feature.instead and feature.flag in info.flags:
            return f"{feature.key} allows two partitions to be quorate simultaneously; {feature.instead}"
    if InfoFlags.QDEVICE_MASTER_WINS in info.flags:
        return (
            "master_wins allows two partitions to be quorate simultaneously; disable it on the quorum device"
        )

    node_votes = _configured_votes(nodelist)
    total_votes = node_votes + info.qdevice_votes
    if total_votes > _MAX_VOTES:
        return f"this cluster has {total_votes} votes, but votequorum supports at most {_MAX_VOTES}"
    # A node only includes the device in its expected votes once the device has registered on that node. Until
    # then, the device's votes don't count toward quorum either.
    if 2 * info.quorum <= node_votes or 2 * info.quorum < total_votes:
        return (
            f"two partitions can both be quorate, because quorum requires only {info.quorum} of "
            f"{total_votes} votes; once all nodes are up, run 'votequorum-ipc setexpected {total_votes}', "
            "or correct expected_votes in corosync.conf"
        )
    return ""


def _configured_votes(nodelist: Mapping[str, Value]) -> int:
    """Return the total votes of all configured nodes, whether or not they are members."""
    total = 0
    for key in nodelist:
        if not key.endswith(".nodeid"):
            continue
        votes = nodelist.get(key.removesuffix("nodeid") + "quorum_votes")
        if isinstance(votes, int):
            total += votes
        else:
            total += 1
    return total
