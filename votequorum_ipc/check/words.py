"""A configuration's effective rules in words: what is in force, what votequorum ignores, and why.

Every sentence is derived from the nodes' effective `Rules`, not from the file, so an option that votequorum
switches off is not described as if it were on.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from .._util.printing import pluralize as pluralize
from ..cluster import ClusterConfig, Rules, TieBreaker, effective_rules
from ..types import FEATURES
from .devices import DeviceKind, DeviceModel
from .whole import Whole

_MANY: Final = 1_000_000

_ROW: Final = 8
"""The most consecutive ids to write one by one. More become a range."""


def rules_in_words(config: ClusterConfig) -> list[str]:
    """Return a sentence for each rule in force. Raises `ConfigurationError` if corosync would not start."""
    rules = effective_rules(config)
    return [*_votes(config, rules), *_options(config, rules)]


def _votes(config: ClusterConfig, rules: Rules) -> Iterator[str]:
    votes = [node.votes for node in config.nodes]
    if len(set(votes)) == 1:
        yield f"{pluralize(len(votes), 'node')}, {pluralize(votes[0], 'vote')} each."
    else:
        each = ", ".join(f"node {node.nodeid}: {node.votes}" for node in config.nodes)
        yield f"{pluralize(len(votes), 'node')} with uneven votes ({each})."
    if rules.has_device:
        device = pluralize(rules.device_votes or 0, "vote")
        yield f"A quorum device with {device}, counted on the nodes that it votes for."
    quorum, expected = Whole(config).quorum
    yield f"Expected votes {expected}: quorum is {pluralize(quorum, 'vote')}."


def _options(config: ClusterConfig, rules: Rules) -> Iterator[str]:
    said = {"window": rules.config.last_man_standing_window / 1000, "tie_breaker": _tie_breaker(rules)}
    for feature in FEATURES:
        if feature.flag & rules.flags:
            is_implied = feature.key == "wait_for_all" and config.wait_for_all is None
            name = f"{feature.key} (two_node implies it)" if is_implied else feature.key
            yield f"{name}: {feature.meaning.format(**said)}"
    if rules.config.last_man_standing:
        yield _last(rules)
    if rules.expected_votes_tracking:
        yield (
            "expected_votes_tracking: the most votes ever expected count. corosync 3.1.7 does not manage to "
            "store them, so a node that restarts has forgotten them; that is what is checked here."
        )
    if rules.two_node and len(config.nodes) > 2:
        yield (
            f"WARNING: two_node is meant for two nodes, and this cluster has {len(config.nodes)}. "
            "votequorum accepts it in silence, and every partition of one or two nodes is quorate."
        )
    if config.two_node and not rules.wait_for_all:
        yield "WARNING: wait_for_all is off: each node that starts alone is quorate at once."
    if rules.config.last_man_standing and not rules.wait_for_all:
        yield (
            "WARNING: last_man_standing without wait_for_all: nodes that failed can start a second "
            "cluster; votequorum(5) calls wait_for_all essential here."
        )


def _last(rules: Rules) -> str:
    """Say whether the last of two nodes goes on alone."""
    if rules.tie_breaker is TieBreaker.NONE:
        return "The last one is not quorate: that takes auto_tie_breaker."
    return f"Of the last two, {_tie_breaker(rules)} goes on alone; the other would not."


def _tie_breaker(rules: Rules) -> str:
    if rules.tie_breaker is TieBreaker.LIST:
        return f"the one with the first node of the list {' '.join(map(str, rules.tie_breaker_nodes))}"
    return f"the one with the {rules.tie_breaker.name.lower()} node id"


def switched_off(config: ClusterConfig) -> list[str]:
    """List what votequorum switches off or ignores, and why."""
    rules = effective_rules(config)
    ignored = list(rules.warnings)
    if rules.expected_votes_tracking and config.expected_votes:
        ignored.append("expected_votes is ignored: expected_votes_tracking replaces it")
    if config.allow_downscale and not config.expected_votes_tracking:
        ignored.append("allow_downscale turns expected_votes_tracking on")
    total = sum(node.votes for node in config.nodes)
    if config.expected_votes and config.expected_votes < total and not rules.expected_votes_tracking:
        ignored.append(
            f"expected_votes {config.expected_votes} is less than the {total} votes of the node list: it "
            "counts only until nodes with more votes have been seen"
        )
    if rules.config.last_man_standing and any(node.votes > 1 for node in config.nodes):
        ignored.append("last_man_standing is switched off while it runs, as a node has more than one vote")
    return ignored


def ids_in_words(nodeids: Sequence[int]) -> str:
    """Return node ids as text, with ranges for many in a row: "1 2 5-20"."""
    found: list[list[int]] = []
    for nodeid in nodeids:
        if found and found[-1][-1] + 1 == nodeid:
            found[-1].append(nodeid)
        else:
            found.append([nodeid])
    return " ".join(f"{row[0]}-{row[-1]}" if len(row) > _ROW else " ".join(map(str, row)) for row in found)


def and_others(alike: int) -> str:
    """Return the suffix for a set that stands for several: `and_others(3)` is " (same for 2 others)"."""
    if alike > _MANY:
        return " (same for very many others)"
    return "" if alike < 2 else f" (same for {pluralize(alike - 1, 'other')})"


def device_in_words(kind: DeviceKind | None, config: ClusterConfig) -> list[str]:
    """Describe how the check assumes that the quorum device votes; empty without a device."""
    if kind is None:
        return []
    if kind is DeviceKind.NONE:
        return ["The quorum device never votes."]
    device = DeviceModel.of(kind, config)
    ties = []
    if device.apart:
        before = "the one that it voted for before, else " * (
            kind is DeviceKind.FFSPLIT and device.keeps_active
        )
        ties = [f"Of two equal halves it votes for {before}the one with node {device.apart[0]}."]
    return [f"The device votes as {kind} does; --device assumes another.", *ties]
