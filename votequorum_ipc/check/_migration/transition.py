"""Compare the old and the new corosync.conf. Nothing here depends on how far a plan has progressed."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Final

from ...cluster import ClusterConfig, DeviceConfig, NodeConfig
from ...cluster.config import QUORUM_OPTIONS
from ...cluster.corosync_conf import CorosyncConf
from .._configuration.settings import Method, differing_keys, effective_settings, method_for
from .link_changes import LinkChanges, moved_links
from .machines import match_machines
from .timers import Heartbeat

_WAIT_FOR_ALL: Final = "quorum.wait_for_all"


@dataclass(frozen=True)
class Deviations:
    """How an intermediate file differs from the new file. This is false if it doesn't.

    Attributes:
        nodeids: All nodes of the file if its node list differs, or else none.
        old_entries: The nodes that are listed in the new file, but still have their old entry.
        has_old_links: Whether the links have yet to be changed.
        disables_two_node: Whether two_node is only set in the new file.
        omitted: The options of the quorum section that the file lacks.
    """

    nodeids: list[int]
    old_entries: list[int]
    has_old_links: bool
    disables_two_node: bool
    omitted: list[str]

    def __bool__(self) -> bool:
        return bool(self.nodeids or self.has_old_links or self.disables_two_node or self.omitted)


class Transition:
    """What changes between two files.

    Attributes:
        old: The configuration that the cluster is running with.
        new: The target configuration.
        is_knet: Whether the running cluster uses knet.
        successors: Maps the old id of each machine that remains in the cluster to its new entry.
        moved_nodes: The old ids of the machines that get a different address.
        links: The changes of the links.
        heartbeat: The change of the heartbeat timeout.
        tracking_file: The path at which a node with the new file stores its expected votes.
    """

    def __init__(self, old: CorosyncConf, new: CorosyncConf) -> None:
        self.old = old.cluster
        self.new = new.cluster
        self.is_knet = effective_settings(old)["totem.transport"] == "knet"
        self.successors = match_machines(self.old, self.new)
        machines = [(self.old.node(nodeid), node) for nodeid, node in self.successors.items()]
        self.moved_nodes = [before.nodeid for before, after in machines if moved_links(before, after)]
        # To change the address of a running node, we need a second link, and only knet supports that. With
        # the other transports, the node has to leave the cluster and rejoin instead.
        self.links = LinkChanges(old, new, machines if self.is_knet else [])
        self.heartbeat = Heartbeat(old, new)
        self.tracking_file = f"{effective_settings(new)['system.state_dir']!s}/ev_tracking"
        self._changed_keys = differing_keys([old, new])

    def changed_keys(self, method: Method | None) -> list[str]:
        """Return the changed keys that `method` applies. None selects those that we can't apply."""
        return [key for key in self._changed_keys if method_for(key) is method]

    @property
    def restart_keys(self) -> list[str]:
        """The changed keys that need a rolling restart."""
        keys = [key for key in self.changed_keys(Method.ROLLING_RESTART) if key != _WAIT_FOR_ALL]
        # If wait_for_all was not set at startup, every reload sets it to the value of two_node. So we only
        # need a restart if the reload leaves it with the wrong value.
        if _waits_for_all(self.reloaded) != _waits_for_all(self.new):
            keys.append(_WAIT_FOR_ALL)
        return keys

    @property
    def needs_restart(self) -> bool:
        return bool(self.restart_keys) or self.heartbeat.needs_restart

    @property
    def needs_reload(self) -> bool:
        return set(self.old.nodes) != set(self.new.nodes) or any(map(method_for, self._changed_keys))

    @property
    def stops_nodes(self) -> bool:
        return self.needs_restart or not all(map(self.stays, self.old.nodeids))

    @property
    def stops_device(self) -> bool:
        """Whether the device is removed. To change its settings, we remove it and add it again."""
        return self.old.device is not None and bool(self.changed_keys(Method.RESTART_DEVICE))

    @property
    def starts_device(self) -> bool:
        return self.new.device is not None and bool(self.changed_keys(Method.RESTART_DEVICE))

    @property
    def added_nodes(self) -> list[NodeConfig]:
        """The entries of the machines that are only in the new file."""
        matched = {node.nodeid for node in self.successors.values()}
        return [node for node in self.new.nodes if node.nodeid not in matched]

    @property
    def removed_nodeids(self) -> list[int]:
        """The ids of the machines that are only in the old file."""
        return [nodeid for nodeid in self.old.nodeids if nodeid not in self.successors]

    def stays(self, nodeid: int) -> bool:
        """Return whether an existing node can keep running while we add and remove other nodes."""
        successor = self.successors.get(nodeid)
        if successor is None or successor.nodeid != nodeid:
            return False
        return self.is_knet or nodeid not in self.moved_nodes

    @property
    def reloaded(self) -> ClusterConfig:
        """The configuration of a node that has reloaded the new file, but hasn't restarted."""
        return with_startup_options(self.new, self.old)

    def intermediate(self, nodes: Iterable[NodeConfig], device: DeviceConfig | None) -> ClusterConfig:
        """Return a configuration between the two files, with these nodes and this device.

        We omit expected_votes and disable two_node, because they are only correct for the final node list.
        """
        updated = []
        for node in nodes:
            # If a node remains in the cluster, the first reload already gives it its new votes.
            updated.append(self.successors[node.nodeid] if self.stays(node.nodeid) else node)
        return replace(
            self.reloaded, nodes=tuple(updated), expected_votes=None, two_node=False, device=device
        )

    def deviations(self, config: ClusterConfig, *, has_old_links: bool) -> Deviations:
        """Compare the file for `config` with the new file."""
        nodeids = []
        if set(config.nodes) != set(self.new.nodes):
            nodeids = sorted(config.nodeids)
        outdated = {node.nodeid for node in set(config.nodes).difference(self.new.nodes)}
        omitted = []
        if config.expected_votes != self.new.expected_votes:
            omitted.append("expected_votes")
        if config.device != self.new.device:
            omitted.append("device")
        return Deviations(
            nodeids=nodeids,
            old_entries=sorted(outdated.intersection(self.new.nodeids)),
            has_old_links=has_old_links,
            disables_two_node=config.two_node != self.new.two_node,
            omitted=omitted,
        )


def with_startup_options(config: ClusterConfig, source: ClusterConfig) -> ClusterConfig:
    """Return `config`, but take the options that corosync only reads at startup from `source`."""
    startup = {option.name: getattr(source, option.name) for option in QUORUM_OPTIONS if option.at_start}
    return replace(config, **startup)


def _waits_for_all(config: ClusterConfig) -> bool:
    if config.wait_for_all is None:
        return config.two_node
    return config.wait_for_all
