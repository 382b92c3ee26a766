"""Check whether a cluster's configuration is safe for a lock, and derive the lock's timing from it.

The protocol in `rules` requires that any two quorate partitions share a node or the quorum device. See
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
"""votequorum stores the quorum in 8 bits. If a cluster has more votes than this, the quorum overflows."""

_DEVICE_TIMEOUT_FACTOR: Final = 1.6
"""After a device loses contact with its server, its vote may still count for this multiple of
quorum.device.timeout, because corosync-qdevice takes that long to give up on the server."""


async def read_terms(cmap: Cmap, votequorum: Votequorum | None, stop_within: float) -> tuple[Terms, str]:
    """Return the terms of a lock in this cluster, and the result of `unsafe_reason`."""
    nodelist = await cmap.items(PREFIX)
    times = FailoverTimes.of(await cmap.get_all(TIMEOUT_KEYS))
    info = None
    if votequorum is not None:
        info = await votequorum.getinfo()
    terms = Terms(lease=times.total, stop_within=stop_within, device=_DEVICE_TIMEOUT_FACTOR * times.device)
    return terms, unsafe_reason(info, nodelist)


def unsafe_reason(info: NodeInfo | None, nodelist: Mapping[str, Value]) -> str:
    """Explain why two nodes could hold a lock at the same time, and how to fix it.

    Args:
        info: The result of `getinfo` for this node, or None without votequorum.
        nodelist: The cmap keys that start with `nodelist.`.

    Returns:
        The explanation, or an empty string if the configuration is safe.
    """
    if info is None:
        return "corosync has no quorum provider: set provider: corosync_votequorum in its quorum section"
    for feature in FEATURES:
        if feature.instead and feature.flag in info.flags:
            return f"two partitions can both be quorate with {feature.key}: {feature.instead}"
    if InfoFlags.QDEVICE_MASTER_WINS in info.flags:
        return "two partitions can both be quorate with the quorum device's master_wins: remove it"

    node_votes = _configured_votes(nodelist)
    total_votes = node_votes + info.qdevice_votes
    if total_votes > _MAX_VOTES:
        return f"votequorum cannot compute a quorum for {total_votes} votes: use at most {_MAX_VOTES}"
    # A node doesn't add the device's votes to its expected votes until its device has registered. Until then,
    # those votes don't count toward quorum either.
    if 2 * info.quorum <= node_votes or 2 * info.quorum < total_votes:
        return (
            f"two partitions can both be quorate, because the quorum is {info.quorum} of {total_votes} "
            f"votes: run votequorum-ipc setexpected {total_votes} when all nodes are up, or correct "
            "expected_votes"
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
