"""Work out which machines of one corosync.conf remain in another, and warn about those that may not."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping, Sequence

from ...cluster import ClusterConfig, NodeConfig
from ..descriptions import name_nodes
from ..qdevice_keys import device_program, has_custom_device
from ..settings import canonical_address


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


def machine_warnings(old: ClusterConfig, successors: Mapping[int, NodeConfig]) -> Iterator[str]:
    """Warn about machines that leave, or may have been replaced. `match_machines` returns `successors`."""
    if removed := sorted(set(old.nodeids).difference(successors)):
        yield from _removal_warnings(old, removed)
    unrecognized = []
    for nodeid, successor in sorted(successors.items()):
        if _names_and_addresses(old.node(nodeid)).isdisjoint(_names_and_addresses(successor)):
            unrecognized.append(nodeid)
    if unrecognized:
        yield (
            f"the old and new entries for {name_nodes(unrecognized)} share no name or address, but the plan "
            "assumes that the machine is the same; a new machine needs an unused node id, or the steps can "
            "split the cluster"
        )


def _removal_warnings(old: ClusterConfig, removed: Sequence[int]) -> Iterator[str]:
    services = "Pacemaker"
    if old.device is not None:
        services += f" and {device_program(old)}"
    yield (
        f"disable corosync on {name_nodes(removed)} as part of the removal, and the services that start it, "
        f"such as {services}: a removed node keeps the old file, so after a reboot it can be quorate beside "
        "the cluster; see docs/operations/remove-a-node.md"
    )
    if has_custom_device(old):
        yield (
            f"stop and disable the quorum device on {name_nodes(removed)} as part of the removal, or it can "
            "make a removed node quorate on its own; with a Lease, follow docs/operations/remove-a-node.md"
        )


def _names_and_addresses(node: NodeConfig) -> set[str]:
    """A host name can be either, so we don't tell them apart."""
    return {canonical_address(text) for text in (node.name, *node.links.values()) if text}
