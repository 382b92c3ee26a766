"""A status in sentences: why there is no quorum, and what in the configuration looks wrong.

Strategy: pure functions of a `ClusterStatus`, so every command uses the same words. Reasons come in the order
of votequorum's own decision: `are_we_quorate` in exec/votequorum.c.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

from ..types import CONFIGURED_FLAGS as CONFIGURED_FLAGS  # formerly defined here
from ..types import FEATURES, ClusterStatus, ConfiguredNode, InfoFlags, Link, NodeInfo, QuorumType, QuorumView


def why_not_quorate(status: ClusterStatus) -> str:
    """Why this node's partition has no quorum, in one sentence; empty if it has quorum.

    For example "2 of 5 votes are present; 3 are needed; node3, node4, node5 are missing". If the daemon has
    no quorum provider, the sentence says so.
    """
    if status.quorum_type is QuorumType.FREE:
        return "no quorum provider is configured, so corosync cannot tell"
    if status.being_decided:
        return why_undecided(status)
    if status.quorate or status.info is None:
        return ""
    return "; ".join(_reasons(status, status.info))


def _reasons(status: ClusterStatus, info: NodeInfo) -> Iterator[str]:
    present, expected, needed = info.total_votes, info.node_expected_votes, info.quorum
    waits_for_all = InfoFlags.WAIT_FOR_ALL in info.flags
    if waits_for_all:
        yield (
            f"wait_for_all: {present} of {expected} votes {_are(present)} present, and all of them must be "
            "present at once before there is quorum"
        )
    elif present < needed:
        yield f"{present} of {expected} votes {_are(present)} present; {needed} {_are(needed)} needed"
    if InfoFlags.AUTO_TIE_BREAKER in info.flags and 2 * present == expected:
        yield "this half does not have the node that breaks ties"
    if missing := [node.node_id for node in status.missing]:
        yield f"{names_label(missing, status.names)} {_are(len(missing))} missing"
    if info.qdevice_votes and InfoFlags.QDEVICE_CAST_VOTE not in info.flags:
        yield f"the quorum device on this node {device_state(info.flags)}"
    if status.next_node_id:
        yield _new_id(status)
    if waits_for_all and present >= needed:
        # The last one, so that the command can be copied.
        yield (
            "if the missing nodes are off and stay off, end the wait: "
            "votequorum-ipc cmap set quorum.cancel_wait_for_all u8 1"
        )


def _new_id(status: ClusterStatus) -> str:
    return (
        f"restart corosync on {name_of(status.node_id, status.names)}: it still has node id "
        f"{status.node_id}, and corosync.conf says {status.next_node_id}"
    )


def _are(count: int) -> str:
    return "is" if count == 1 else "are"


def why_undecided(status: ClusterStatus) -> str:
    """What is known while quorum is being decided, and what ends that; empty if it is decided.

    For example "quorum is being decided, for about 12 s; before that there was quorum. The quorum device
    has not voted yet".
    """
    if not status.being_decided:
        return ""
    seconds = status.undecided_for
    duration = f"{seconds:.0f} s" if seconds < 100 else f"{seconds / 60:.0f} min"
    lasts = f", for about {duration}" if seconds >= 2 else ""
    before = "quorum" if status.quorate_before else "none"
    sentence = f"quorum is being decided{lasts}; before that there was {before}"
    if status.rings_since > 1:
        return (
            f"{sentence}. {status.rings_since} memberships have followed one another since, so not all nodes "
            "hear each other, and whatever uses groups waits. It ends when they do, or when corosync is "
            "stopped on a node that some do not hear, or that some nodes' corosync.conf does not have"
        )
    if status.waits_for_device:
        return f"{sentence}. The quorum device has not voted yet"
    return f"{sentence}. Nodes were lost or are joining"


def why(view: QuorumView) -> str:
    """Why there is no quorum, or why that is unknown; empty if there is quorum."""
    return str(view.error) if view.status is None else why_not_quorate(view.status)


def node_label(node_id: int, name: str) -> str:
    """Return a node's name, or a label such as "node 3" if the name is empty."""
    return name or f"node {node_id}"


def nodes_label(nodes: Iterable[ConfiguredNode]) -> str:
    """Return the comma-separated labels of several nodes."""
    return ", ".join(node_label(node.node_id, node.name) for node in nodes)


def name_of(node_id: int, names: Mapping[int, str]) -> str:
    """Like `node_label`, but look the name up in `names`."""
    return node_label(node_id, names.get(node_id, ""))


def names_label(node_ids: Iterable[int], names: Mapping[int, str]) -> str:
    """Like `nodes_label`, but look the names up in `names`."""
    return ", ".join(name_of(node_id, names) for node_id in node_ids)


def missing_label(node_ids: Iterable[int], status: ClusterStatus) -> str:
    """Missing nodes in a sentence. With two_node, the other one may go on as well."""
    two_node = status.quorate and status.info is not None and InfoFlags.TWONODE in status.info.flags
    return names_label(node_ids, status.names) + " (with two_node it may be quorate too)" * two_node


def device_state(flags: InfoFlags) -> str:
    """What a node's quorum device does, from the node's flags: "votes", for example."""
    if InfoFlags.QDEVICE_REGISTERED not in flags:
        return "does not run"
    if InfoFlags.QDEVICE_CAST_VOTE in flags:
        return "votes"
    return "votes no" if InfoFlags.QDEVICE_ALIVE in flags else "does not answer"


# --- flags, in corosync-quorumtool's words ---

_FLAG_WORDS: Final = {
    InfoFlags.QUORATE: "Quorate",
    **{feature.flag: feature.word for feature in FEATURES},
    InfoFlags.QDEVICE_REGISTERED: "Qdevice",
}
"""What corosync-quorumtool calls the flags."""

_DEVICE_WORDS: Final = (
    (InfoFlags.QDEVICE_ALIVE, "A", "NA"),
    (InfoFlags.QDEVICE_CAST_VOTE, "V", "NV"),
    (InfoFlags.QDEVICE_MASTER_WINS, "MW", "NMW"),
)
"""The flags of a registered device, and the letters for each if it is set and if not."""


def flag_words(flags: InfoFlags) -> str:
    """The flags in corosync-quorumtool's words, without those that it does not show."""
    return " ".join(word for flag, word in sorted(_FLAG_WORDS.items()) if flag in flags)


def device_words(flags: InfoFlags) -> str:
    """A node's device in corosync-quorumtool's words, such as "A,V,NMW", or "NR" if none is registered."""
    if InfoFlags.QDEVICE_REGISTERED not in flags:
        return "NR"
    return ",".join(is_set if flag in flags else is_not for flag, is_set, is_not in _DEVICE_WORDS)


# --- what looks wrong between nodes ---


def connectivity_remarks(status: ClusterStatus, links: Collection[Link]) -> list[str]:
    """Sentences about disagreements between this node's links and its membership.

    A node knows only its own links. If two other nodes do not hear each other, one of them is connected here,
    but not a member.
    """
    members = {member.node_id for member in status.members}
    names = status.names
    others = [name_of(member.node_id, names) for member in status.members if not member.local]
    reasons = ["it is joining"]
    if others:
        reasons.append(f"it and {'one of ' * (len(others) > 1)}{', '.join(others)} do not hear each other")
    reasons.append("it is not in every node's corosync.conf")
    remarks = [
        f"link {link.number} to {name_of(link.node_id, names)} carries no data: its MTU of {link.status.mtu} "
        "is too small"
        for link in links
        if link.too_small
    ]
    connected = {link.node_id: False for link in links}
    connected |= {link.node_id: True for link in links if link.status.connected}
    for node_id, hears in connected.items():
        node = name_of(node_id, names)
        if hears and node_id not in members:
            remarks.append(f"{node} is connected, but not a member: {', or '.join(reasons)}")
        elif not hears and node_id in members:
            remarks.append(f"no link to {node} is connected, though it is a member: it is about to be lost")
        elif not hears and status.being_decided:
            remarks.append(f"this node does not hear {node}")
    return remarks


# --- what looks wrong in the configuration ---


def configuration_warnings(status: ClusterStatus) -> dict[str, str]:
    """What may look wrong in the configuration of a running cluster: short names, each with a sentence, which
    is empty if nothing does.

    This node knows only its own options: whether nodes differ is seen by asking each of them, as Prometheus
    does. A cluster may be in such a state for a while, as when its configuration is changed node by node.
    """
    infos = {member.node_id: member.info for member in status.members if member.info is not None}
    without = [node for node, info in infos.items() if InfoFlags.QDEVICE_REGISTERED not in info.flags]
    listed = {node.node_id for node in status.configured}
    unlisted = [member.node_id for member in status.members if listed and member.node_id not in listed]
    names = status.names
    found = dict.fromkeys(("device_not_everywhere", "unlisted_member", "two_node_with_more"), "")
    if 0 < len(without) < len(infos):
        nodes = names_label(without, names)
        found["device_not_everywhere"] = f"the quorum device does not run on {nodes}, but on other members"
    if unlisted:
        nodes = names_label(unlisted, names)
        found["unlisted_member"] = f"{nodes} is a member, but not in this node's node list"
    if status.info is not None and InfoFlags.TWONODE in status.info.flags and len(listed) > 2:
        found["two_node_with_more"] = f"two_node is set, but the node list has {len(listed)} nodes"
    return found | {"node_id_changed": _new_id(status) if status.next_node_id else ""}
