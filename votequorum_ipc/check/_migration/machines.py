"""Work out which machines of one corosync.conf remain in another."""

from __future__ import annotations

from collections.abc import Hashable, Mapping

from ...cluster import ClusterConfig, NodeConfig
from .._configuration.settings import canonical_address


def match_machines(old: ClusterConfig, new: ClusterConfig) -> dict[int, NodeConfig]:
    """Map each node id in `old` to the entry for the same machine in `new`, if there is one."""
    matches: dict[int, NodeConfig] = {}
    matched_ids: set[int] = set()
    # There are several ways to recognize a machine. Try the most reliable one first.
    for identify in (_by_id_and_address_or_name, _by_address, _by_name, _by_id):
        candidates: dict[Hashable, NodeConfig] = {}
        for node in new.nodes:
            candidates.update(dict.fromkeys(identify(node), node))
        for node in old.nodes:
            for key in identify(node):
                candidate = candidates.get(key)
                if candidate and node.nodeid not in matches and candidate.nodeid not in matched_ids:
                    matches[node.nodeid] = candidate
                    matched_ids.add(candidate.nodeid)
    return matches


def _by_id_and_address_or_name(node: NodeConfig) -> list[Hashable]:
    return [(node.nodeid, key) for key in _by_address(node) + _by_name(node)]


def _by_address(node: NodeConfig) -> list[Hashable]:
    return list(node.links.items())


def _by_name(node: NodeConfig) -> list[Hashable]:
    return [node.name] if node.name else []


def _by_id(node: NodeConfig) -> list[Hashable]:
    return [node.nodeid]


def unrecognized_machines(old: ClusterConfig, successors: Mapping[int, NodeConfig]) -> list[int]:
    """Return the ids of the nodes that share no name or address with their match, so may be new machines."""
    unrecognized = []
    for nodeid, successor in sorted(successors.items()):
        if _names_and_addresses(old.node(nodeid)).isdisjoint(_names_and_addresses(successor)):
            unrecognized.append(nodeid)
    return unrecognized


def _names_and_addresses(node: NodeConfig) -> set[str]:
    """A host name can be either, so we don't tell them apart."""
    return {canonical_address(text) for text in (node.name, *node.links.values()) if text}
