"""Human-readable descriptions of a configuration.

The descriptions are derived from the effective `Rules` rather than from the file, so an option that
votequorum disables is never described as active.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from ..._util.printing import pluralize
from ...cluster import ClusterConfig, Rules, TieBreaker, effective_rules
from ...types import FEATURES
from ..devices import DeviceKind, DeviceModel, qnetd_node
from .qdevice_keys import has_heuristics
from .quorum_calculator import HealthyCluster

WARNING_PREFIX: Final = "WARNING: "
"""`describe_rules` puts this prefix on each sentence that points out a likely mistake."""

_MAX_LISTED_RUN: Final = 8
"""The longest run of consecutive node ids that we list in full. Longer runs are shown as a range."""

_DEVICE_BEHAVIORS: Final = {
    DeviceKind.FFSPLIT: "votes for a partition with at least half of the nodes (ffsplit)",
    DeviceKind.LMS: "votes for the largest partition (lms)",
    DeviceKind.TWO_NODE_LMS: "votes for the last running node (2nodelms)",
    DeviceKind.EXCLUSIVE: "votes for at most one partition at a time (exclusive)",
    DeviceKind.CARELESS: "may vote for any nodes, even in several partitions (careless)",
}


def describe_rules(config: ClusterConfig) -> list[str]:
    """Return a sentence for each effective rule, followed by any warnings.

    Raises:
        ConfigurationError: If votequorum rejects the configuration.
    """
    rules = effective_rules(config)
    sentences = [*_describe_votes(config, rules), *_describe_options(config, rules)]
    for warning in _warnings(config, rules):
        sentences.append(WARNING_PREFIX + warning)
    return sentences


def _describe_votes(config: ClusterConfig, rules: Rules) -> Iterator[str]:
    votes = [node.votes for node in config.nodes]
    if len(set(votes)) == 1:
        yield f"{pluralize(len(votes), 'node')}, {pluralize(votes[0], 'vote')} each."
    else:
        per_node = ", ".join(f"node {node.nodeid}: {node.votes}" for node in config.nodes)
        yield f"{pluralize(len(votes), 'node')} with unequal votes ({per_node})."
    if rules.has_device:
        device_votes = pluralize(rules.device_votes or 0, "vote")
        yield f"A quorum device with {device_votes}. Only the nodes that the device votes for get its votes."
    quorum, expected = HealthyCluster(config).quorum_and_expected_votes()
    yield f"Expected votes {expected}: quorum is {pluralize(quorum, 'vote')}."


def _describe_options(config: ClusterConfig, rules: Rules) -> Iterator[str]:
    window = rules.config.last_man_standing_window / 1000
    tie_breaker = _describe_tie_breaker(rules)
    for feature in FEATURES:
        if not feature.flag & rules.flags:
            continue
        name = feature.key
        meaning = feature.meaning.format(window=window, tie_breaker=tie_breaker)
        if feature.key == "wait_for_all":
            meaning = _unusual_wait_for_all(config, rules) or meaning
            if config.wait_for_all is None:
                name += " (implied by two_node)"
        elif feature.key == "last_man_standing":
            meaning = _unusual_last_man_standing(config, rules) or meaning
        yield f"{name}: {meaning}"
    if config.last_man_standing and not _unusual_last_man_standing(config, rules):
        if rules.tie_breaker is TieBreaker.NONE:
            yield "Without auto_tie_breaker, the last remaining node cannot stay quorate on its own."
        else:
            yield f"If the last two nodes lose contact, only {tie_breaker} stays quorate."
    if rules.expected_votes_tracking:
        yield (
            "expected_votes_tracking: votequorum uses the highest expected_votes value that it has ever "
            "seen. corosync 3.1.7 fails to save the value, so the check assumes that it is lost when a node "
            "restarts."
        )


def _unusual_wait_for_all(config: ClusterConfig, rules: Rules) -> str | None:
    """Describe wait_for_all if the expected votes, which it waits for, don't stand for all nodes."""
    expected = rules.initial_expected_votes(0)
    votes = [node.votes for node in config.nodes]
    total = sum(votes) + (rules.device_votes or 0)
    awaited = pluralize(expected, "vote")
    if expected > total:
        return f"after startup, a node waits for {awaited}, but the whole cluster only has {total}."
    if len(votes) == 1 or total - min(votes) < expected:
        return None
    if rules.device_votes:
        awaited += ", including the quorum device's"
    return f"after startup, a node only waits for {awaited}, so it can be quorate before all nodes are up."


def _unusual_last_man_standing(config: ClusterConfig, rules: Rules) -> str | None:
    """Describe last_man_standing if it doesn't decide how few nodes can be quorate."""
    if any(node.votes > 1 for node in config.nodes):
        return "votequorum disables it as soon as it sees a node with more than one vote."
    if rules.two_node or len(config.nodes) == 1:
        window = config.last_man_standing_window / 1000
        return f"when nodes fail, expected_votes is lowered after {window:g} s to match the remaining nodes."
    return None


def _warnings(config: ClusterConfig, rules: Rules) -> Iterator[str]:
    if rules.two_node and len(config.nodes) > 2:
        yield (
            f"two_node is meant for two nodes, but this cluster has {len(config.nodes)}. "
            "votequorum silently accepts this, and every partition of one or two nodes is quorate."
        )
    if rules.two_node and not rules.wait_for_all:
        yield "wait_for_all is off, so a node that starts alone is quorate immediately."
    if rules.config.last_man_standing and not rules.wait_for_all:
        yield (
            "last_man_standing without wait_for_all lets failed nodes form a second cluster when they "
            "restart; votequorum(5) says to enable both options together."
        )


def _describe_tie_breaker(rules: Rules) -> str:
    if rules.tie_breaker is TieBreaker.LIST:
        nodeids = ", ".join(map(str, rules.tie_breaker_nodes))
        return f"the side with the node that comes first in the tie breaker list ({nodeids})"
    return f"the side with the {rules.tie_breaker.name.lower()} node id"


def describe_ignored(config: ClusterConfig) -> list[str]:
    """List the settings that votequorum disables or ignores, with the reasons."""
    rules = effective_rules(config)
    ignored = list(rules.warnings)
    if rules.expected_votes_tracking and config.expected_votes:
        ignored.append("expected_votes is ignored because expected_votes_tracking overrides it")
    if config.allow_downscale and not config.expected_votes_tracking:
        ignored.append("allow_downscale enables expected_votes_tracking")
    total = sum(node.votes for node in config.nodes)
    if config.expected_votes and config.expected_votes < total and not rules.expected_votes_tracking:
        ignored.append(_describe_low_expected_votes(config, config.expected_votes, total))
    if rules.config.last_man_standing and any(node.votes > 1 for node in config.nodes):
        ignored.append("last_man_standing is disabled at run time because a node has more than one vote")
    return ignored


def _describe_low_expected_votes(config: ClusterConfig, expected: int, total: int) -> str:
    text = (
        f"expected_votes {expected} is less than the {total} votes in the node list, so a node that has "
        f"just started expects only {pluralize(expected, 'vote')} until it sees more"
    )
    cluster = HealthyCluster(config, DeviceKind.NONE)
    if any(cluster.can_cold_start(members[:1]) for members in cluster.node_classes()):
        text += "; a node that starts alone can be quorate"
    return text


def describe_device(kind: DeviceKind | None, config: ClusterConfig) -> list[str]:
    """Describe the assumed behavior of the quorum device. The list is empty if there is no device."""
    if kind is None:
        return []
    if kind is DeviceKind.NONE:
        return ["The quorum device never votes."]
    sentences = [f"The check assumes that the device {_DEVICE_BEHAVIORS[kind]}; use --device to change this."]
    device = DeviceModel.from_config(kind, config)
    if nodeid := qnetd_node(config, kind):
        sentences.append(f"corosync-qnetd runs on node {nodeid}, so a node that can't reach it gets no vote.")
    elif device.special_nodes:
        winner = f"the half with node {device.special_nodes[0]}"
        if kind is DeviceKind.FFSPLIT and device.keeps_active:
            winner = f"the half that it was already voting for, or else {winner}"
        if has_heuristics(config):
            winner += ", unless the heuristics favor the other half"
        sentences.append(f"In a tie, it votes for {winner}.")
    return sentences


def format_nodeids(nodeids: Sequence[int]) -> str:
    """Format node ids, abbreviating long runs: "1 2 5-20"."""
    runs: list[list[int]] = []
    for nodeid in nodeids:
        if runs and runs[-1][-1] + 1 == nodeid:
            runs[-1].append(nodeid)
        else:
            runs.append([nodeid])
    parts = []
    for run in runs:
        if len(run) > _MAX_LISTED_RUN:
            parts.append(f"{run[0]}-{run[-1]}")
        else:
            parts.extend(map(str, run))
    return " ".join(parts)


def name_nodes(nodeids: Sequence[int]) -> str:
    """Return a phrase such as "node 1" or "nodes 1, 2 and 5"."""
    if len(nodeids) == 1:
        return f"node {nodeids[0]}"
    *leading, last = format_nodeids(nodeids).split()
    if not leading:
        return f"nodes {last}"
    return f"nodes {', '.join(leading)} and {last}"


def name_equivalent_nodes(nodeids: Sequence[int], classes: Sequence[Sequence[int]]) -> str:
    """Return a phrase such as "any 2 nodes" that covers `nodeids` and all equivalent sets of nodes.

    `classes` divides the running nodes into groups of interchangeable nodes.
    """
    node_count = sum(map(len, classes))
    if len(nodeids) == node_count > 1:
        return "both nodes" if node_count == 2 else f"all {node_count} nodes"
    if len(classes) == 1 and node_count > 1:
        return "any one node" if len(nodeids) == 1 else f"any {len(nodeids)} nodes"

    named: list[int] = []
    phrases = []
    for members in classes:
        count = len(set(members).intersection(nodeids))
        if count == len(members):
            named.extend(members)
        elif count:
            phrases.append(f"any {'one' if count == 1 else count} of {name_nodes(members)}")
    if named:
        phrases.insert(0, name_nodes(sorted(named)))
    return " plus ".join(phrases)
