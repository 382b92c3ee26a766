"""Decide the order of the steps that take a running cluster from one corosync.conf to another.

We change as little as possible with each reload. The order is:

1. Stop the quorum device, if the device settings change.
2. Change the links (see `link_changes`).
3. Add and remove nodes, one at a time. A machine that gets a new node id is removed and added again, because
   corosync only reads the local node id at startup.
4. Reload the new file.
5. Restart the nodes one at a time, if a setting is only read at startup.
6. Start the quorum device.

We normally add nodes before we remove others. But if the links change as well, we remove the departing nodes
first, because the new file has no addresses for them.

If the cluster can't keep running, the plan is a full stop. The `settings` module determines how each changed
key can be applied.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from ...cluster import ClusterConfig, ConfigurationError, NodeConfig, effective_rules
from ...cluster.corosync_conf import CorosyncConf
from .._configuration.settings import Method, link_numbers
from . import step_text
from .plan import NO_QUORUM, Plan, Step
from .running_cluster import RunningCluster, tolerated_failures
from .stored_votes import has_stale_tracking_file
from .timers import PingTimers
from .transition import Transition
from .warning_text import full_stop_warnings, live_warnings


def plan_migration(old: CorosyncConf, new: CorosyncConf) -> Plan:
    """Return the steps that take a running cluster from `old` to `new`."""
    transition = Transition(old, new)
    if reason := _reason_for_full_stop(transition):
        return _full_stop(transition, reason)

    cluster = RunningCluster(transition, PingTimers(old, new))
    try:
        steps = _LivePlanner(transition, cluster).run()
    except ConfigurationError as error:
        return _full_stop(transition, step_text.rejected_configuration(error))
    if cluster.stored_votes.exceed_new_file and not cluster.is_quorate:
        return _full_stop(transition, step_text.too_many_expected_votes(cluster.stored_votes.tracked))
    has_risky_reload = bool(cluster.dips) or transition.heartbeat.expires
    return Plan(
        steps,
        not_checked=tuple(transition.changed_keys(None)),
        warnings=tuple(live_warnings(transition, cluster)),
        risks_quorum=has_risky_reload or cluster.has_risky_lease_move,
        has_risky_reload=has_risky_reload,
    )


def _reason_for_full_stop(transition: Transition) -> str | None:
    keys = transition.changed_keys(Method.FULL_STOP)
    if not transition.is_knet:
        keys += transition.changed_keys(Method.RECREATE_LINK)
    if keys:
        return step_text.unchangeable_keys(keys)
    if not transition.is_knet:
        if len(transition.moved_nodes) > 1 or link_numbers(transition.old) != link_numbers(transition.new):
            return step_text.NO_SECOND_LINK
    elif transition.links and not transition.successors:
        return step_text.NO_COMMON_NODE
    elif transition.links.edits() is None:
        return step_text.NO_FREE_LINK
    return None


def _full_stop(transition: Transition, reason: str) -> Plan:
    """Return a plan that restarts the whole cluster. This works for any kind of change."""
    steps = [Step(step_text.stop_cluster(transition.old, reason), NO_QUORUM)]
    if has_stale_tracking_file(transition.old, transition.new):
        steps.append(Step(step_text.delete_tracking_file(transition.tracking_file), NO_QUORUM))
    survives = tolerated_failures(transition.new, wait_for_all=True)
    steps.append(Step(step_text.start_cluster(transition.new), survives))
    return Plan(tuple(steps), warnings=tuple(full_stop_warnings(transition)))


class _LivePlanner:
    """Takes the model of a running cluster to the new file, and records each action as a step."""

    def __init__(self, transition: Transition, cluster: RunningCluster) -> None:
        self._transition = transition
        self._cluster = cluster
        self._steps: list[Step] = []

    def run(self) -> tuple[Step, ...]:
        """Return the steps. Raise `ConfigurationError` if votequorum rejects an intermediate file."""
        if self._transition.stops_device:
            self._remove_device()
        if self._transition.links:
            self._change_links()
        self._replace_nodes()
        if self._transition.needs_reload and not self._cluster.has_new_file:
            self._reload_new_file()
        if self._transition.needs_restart:
            self._restart_nodes()
        if self._transition.starts_device:
            self._start_device()
        return tuple(self._steps)

    def _remove_device(self) -> None:
        self._cluster.stop_device()
        self._record(step_text.stop_device(self._transition.old))
        self._reload(self._transition.intermediate(self._cluster.config.nodes, device=None))

    def _change_links(self) -> None:
        for nodeid in self._transition.removed_nodeids:
            self._remove_node(nodeid)
        self._cluster.change_links()
        for edit in self._transition.links.edits() or ():
            self._record(step_text.edit_links(edit))

    def _replace_nodes(self) -> None:
        departing = [nodeid for nodeid in self._cluster.config.nodeids if not self._transition.stays(nodeid)]
        pending = self._add_nodes(self._transition.added_nodes)
        for nodeid in departing:
            self._remove_node(nodeid)
            if nodeid in self._transition.successors:
                pending.append(self._transition.successors[nodeid])
            pending = self._add_nodes(pending)

    def _add_nodes(self, nodes: Iterable[NodeConfig]) -> list[NodeConfig]:
        """Add each node whose id isn't in use, and return the nodes that we couldn't add yet."""
        blocked = []
        for node in nodes:
            if node.nodeid in self._cluster.config.nodeids:
                blocked.append(node)
            else:
                self._add_node(node)
        return blocked

    def _add_node(self, node: NodeConfig) -> None:
        current = self._cluster.config
        config = self._transition.intermediate([*current.nodes, node], current.device)
        if len(config.nodes) == 2 and _second_node_waits(self._transition.new):
            # With two_node, the running node keeps quorum on its own.
            config = replace(config, two_node=True)
        reload = self._cluster.reload(config, absent=[node.nodeid])
        self._record(step_text.reload_with_added_node(reload, node.nodeid))

        self._cluster.start_added_node()
        self._record(step_text.start_node(node.nodeid, config))

    def _remove_node(self, nodeid: int) -> None:
        self._cluster.stop_node(nodeid)
        self._record(step_text.stop_node(nodeid, self._transition.successors.get(nodeid)))

        current = self._cluster.config
        remaining = [node for node in current.nodes if node.nodeid != nodeid]
        reload = self._cluster.reload(self._transition.intermediate(remaining, current.device))
        self._record(step_text.reload_remaining_nodes(reload))

    def _reload_new_file(self) -> None:
        config = self._transition.reloaded
        if self._transition.starts_device:
            if self._transition.needs_restart:
                # Running nodes reject a device while options such as last_man_standing are still active.
                config = replace(config, device=None)
            elif self._cluster.vote_changes(config).node_votes_can_dip():
                # Expecting a peer's old votes and the device's is too much, so the votes must change first.
                self._reload(replace(config, device=None))
        self._reload(config)

    def _restart_nodes(self) -> None:
        self._cluster.restart_each_node()
        self._record(step_text.restart_each_node(self._transition, self._cluster.config))
        # The file that the nodes have restarted with lacks a new device.
        if self._transition.starts_device or self._cluster.stored_votes.needs_reload:
            self._reload(self._transition.new)

    def _start_device(self) -> None:
        self._cluster.start_device()
        self._record(step_text.start_device(self._transition.new))

    def _reload(self, config: ClusterConfig) -> None:
        reload = self._cluster.reload(config)
        self._record(step_text.reload_all_nodes(reload))

    def _record(self, text: str) -> None:
        self._steps.append(Step(text, self._cluster.survives))


def _second_node_waits(config: ClusterConfig) -> bool:
    """Return whether a node that starts obeys two_node, but isn't quorate until it has seen the other one."""
    rules = effective_rules(config)
    return rules.two_node and rules.wait_for_all
