"""Plan the change from one corosync.conf to another while the cluster keeps running.

We change as little as possible with each reload. The order is:

1. Stop the quorum device, if the device settings change.
2. Change the links (see `link_changes`).
3. Add and remove nodes, one at a time. A machine that gets a new node id is removed and added again, because
   corosync only reads the local node id at startup.
4. Reload the new file.
5. Restart the nodes one at a time, if a setting is only read at startup.
6. Start the quorum device.

We normally add nodes before we remove others. But if the links change as well, we remove the departing nodes
first, because the new file has no addresses for them. After each step, we use the model to work out how many
more node failures the cluster can tolerate. The `settings` module determines how each changed key can be
applied.
"""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from ...cluster import ClusterConfig, ConfigurationError, NodeConfig, effective_rules
from ...cluster.config import QUORUM_OPTIONS
from ...cluster.corosync_conf import CorosyncConf
from ...cluster.corosync_conf.reading import mistakes_of, requirements_of
from ...cluster.corosync_conf.remarks import Requirement
from ..descriptions import format_nodeids
from ..devices import DeviceKind
from ..failures import FailureAnalysis
from ..healthy_cluster import HealthyCluster
from ..qdevice_keys import device_kind, device_program, device_warnings, has_custom_device, startup_error
from ..settings import (
    Method,
    derives_ping_timers,
    differing_keys,
    effective_settings,
    heartbeat_timeout,
    link_numbers,
    method_for,
    token_timeout,
)
from .certificates import certificate_warnings
from .link_changes import LinkChanges, moved_links
from .machines import machine_warnings, match_machines
from .vote_changes import VoteChanges, total_votes

NO_QUORUM: Final = -1

_WAIT_FOR_ALL: Final = "quorum.wait_for_all"


@dataclass(frozen=True)
class Step:
    """One migration step. `survives` is the number of node failures tolerated afterwards, or `NO_QUORUM`."""

    text: str
    survives: int

    @property
    def is_quorate(self) -> bool:
        return self.survives != NO_QUORUM

    @property
    def state(self) -> str:
        """A human-readable description of the cluster after this step."""
        if not self.is_quorate:
            return "no quorum"
        if self.survives == 0:
            return "quorate; cannot survive another failure"
        if self.survives == 1:
            return "quorate; can survive one more failure"
        return f"quorate; can survive {self.survives} more failures"


@dataclass(frozen=True)
class Plan:
    """A migration plan.

    Attributes:
        steps: The steps, in order. This is empty if there are no changes, or if all of the changed keys are
            in `not_checked`.
        not_checked: The changed keys that we don't know how to apply to a running cluster.
        warnings: What the operator must know in addition to the steps.
        risks_quorum: Whether a reload can interrupt quorum, even if the cluster is quorate after each step.
            One of the warnings says why.
    """

    steps: tuple[Step, ...]
    not_checked: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    risks_quorum: bool = False

    @property
    def keeps_quorum(self) -> bool:
        return not self.risks_quorum and all(step.is_quorate for step in self.steps)


def restart_warnings(old: CorosyncConf, new: CorosyncConf) -> list[str]:
    """Return the reasons why the daemons might not start with `new`, or why it may not do what it says.

    A reload checks less than a start does, so such a problem can stay hidden until the next reboot. We leave
    out anything that also applies to `old`, which the cluster is running with.
    """
    known = {mistake.subject for mistake in mistakes_of(old)}
    warnings = [mistake.message for mistake in mistakes_of(new) if mistake.subject not in known]
    error = startup_error(new.cluster)
    if error and error != startup_error(old.cluster):
        warnings.append(f"corosync-qdevice would fail to start with the new file: {error}")
    old_device_warnings = device_warnings(old.cluster)
    for warning in device_warnings(new.cluster):
        if warning not in old_device_warnings:
            warnings.append(f"with the new file, {warning}")
    for requirement in _new_requirements(old, new):
        warnings.append(f"corosync might not start again with the new file; first check {requirement}")
    return warnings


def _new_requirements(old: CorosyncConf, new: CorosyncConf) -> Iterator[Requirement]:
    """Yield the startup requirements that `new` adds, without the items that `old` has too."""
    old_items = {requirement.subject: requirement.items for requirement in requirements_of(old)}
    for requirement in requirements_of(new):
        if requirement.subject not in old_items:
            yield requirement
        elif added := [item for item in requirement.items if item not in old_items[requirement.subject]]:
            yield replace(requirement, items=tuple(added))


def plan_migration(old: CorosyncConf, new: CorosyncConf) -> Plan:
    """Return the steps that take a running cluster from `old` to `new`."""
    return _Planner(old, new).plan()


class _Planner:
    """Builds a plan while tracking the configuration of the running cluster."""

    def __init__(self, old: CorosyncConf, new: CorosyncConf) -> None:
        self._old = old.cluster
        self._new = new.cluster
        self._is_knet = effective_settings(old)["totem.transport"] == "knet"
        self._changed_keys = differing_keys([old, new])
        self._successors = match_machines(self._old, self._new)
        machines = [(self._old.node(nodeid), node) for nodeid, node in self._successors.items()]
        self._moved_nodes = [before.nodeid for before, after in machines if moved_links(before, after)]
        # To change the address of a running node, we need a second link, and only knet supports that. With
        # the other transports, the node has to leave the cluster and rejoin instead.
        self._links = LinkChanges(old, new, machines if self._is_knet else [])

        # Work out what the running nodes will use after they reload the new file. Options that are only
        # read at startup keep their old values.
        self._reloaded = _with_startup_options(self._new, self._old)
        self._current = self._old
        self._has_old_links = bool(self._links)
        self._has_new_file = False
        self._steps: list[Step] = []
        self._tracked = total_votes(self._old) if _tracks(self._old) else 0
        """The expected votes that the nodes have stored, or 0. Neither a reload nor a restart lowers them."""
        self._new_settings = effective_settings(new)
        self._tracking_file = f"{self._new_settings['system.state_dir']!s}/ev_tracking"
        self._derives_ping_timers = derives_ping_timers(new)
        self._token: int | None = token_timeout(effective_settings(old), _nodes_on_link_0(self._old))
        """The token timeout that the running nodes use, or None if we don't know it."""
        self._heartbeat_changes = heartbeat_timeout(old) != heartbeat_timeout(new)
        self._heartbeat_expires = _hold(old) < heartbeat_timeout(old) <= _hold(new)
        """Whether an idle ring will hold the token for longer than the running nodes wait for it."""
        self._loaded = self._old
        """The configuration as of the last reload."""
        self._has_started_node = False
        """Whether a node has started, and so uses the new file's startup options."""
        self._overshoot = 0
        """The highest expected votes that a reload may have left on some nodes despite tracking, or 0."""
        self._votes_can_dip = False
        self._device_votes_can_dip = False
        self._votes_can_overshoot = False
        self._stops_corosync = False

    def plan(self) -> Plan:
        if reason := self._reason_for_full_stop():
            return self._full_stop(reason)
        try:
            return self._live_plan()
        except ConfigurationError as error:
            return self._full_stop(f"votequorum rejects an intermediate configuration ({error.reason})")

    def _live_plan(self) -> Plan:
        device_changes = bool(self._keys(Method.RESTART_DEVICE))
        if device_changes and self._old.device is not None:
            self._stop_device()
        if self._links:
            self._change_links()
        self._replace_nodes()
        self._finish(starts_device=device_changes and self._new.device is not None)
        if self._expects_too_many_votes() and not self._steps[-1].is_quorate:
            return self._full_stop(f"running nodes would keep expecting {self._tracked} votes")
        risks_quorum = self._votes_can_dip or self._device_votes_can_dip or self._heartbeat_expires
        # One of the other warnings tells the operator to stop corosync if it expects too many votes.
        stops_corosync = self._stops_corosync or self._expects_too_many_votes()
        warnings = (*self._warnings(), *self._common_warnings(stops_corosync=stops_corosync))
        return Plan(tuple(self._steps), tuple(self._keys(None)), warnings, risks_quorum)

    def _keys(self, method: Method | None) -> list[str]:
        return [key for key in self._changed_keys if method_for(key) is method]

    def _reason_for_full_stop(self) -> str | None:
        keys = self._keys(Method.FULL_STOP)
        if not self._is_knet:
            keys += self._keys(Method.RECREATE_LINK)
        if keys:
            return f"{', '.join(keys)} cannot be changed while corosync is running"
        if not self._is_knet:
            if len(self._moved_nodes) > 1 or link_numbers(self._old) != link_numbers(self._new):
                return (
                    "the link cannot be replaced while corosync is running, "
                    "because udp and udpu don't support a second link"
                )
        elif self._links and not self._successors:
            return "the links differ, and none of the current nodes appears in the new file"
        elif self._links.steps() is None:
            return "every link must be replaced, but there is no unused link number for a temporary one"
        return None

    def _full_stop(self, reason: str) -> Plan:
        """Return a plan that restarts the whole cluster. This works for any kind of change."""
        stop = "stop corosync on all nodes"
        if self._old.device is not None:
            stop += f", along with {device_program(self._old)}"
        steps = [Step(f"{stop}: {reason}", NO_QUORUM)]
        if _tracks(self._old) and _tracks(self._new) and total_votes(self._old) != total_votes(self._new):
            text = f"delete {self._tracking_file} on all nodes: it holds the old expected votes"
            steps.append(Step(text, NO_QUORUM))
        start = f"install the new file and start corosync on all nodes{_followed_by_device(self._new)}"
        steps.append(Step(start, _tolerated(self._new, wait_for_all=True)))
        return Plan(tuple(steps), warnings=tuple(self._common_warnings(stops_corosync=True)))

    def _common_warnings(self, *, stops_corosync: bool) -> Iterator[str]:
        """Yield the warnings that apply to both a live plan and a full stop."""
        yield from machine_warnings(self._old, self._successors)
        yield from self._stack_warnings(stops_corosync=stops_corosync)
        yield from certificate_warnings(self._old, self._new, self._successors.values())

    def _stack_warnings(self, *, stops_corosync: bool) -> Iterator[str]:
        """Warn about the steps that need more care if other cluster software runs on top of corosync."""
        risks = []
        # To change a device's settings, we remove its section and add it again.
        if self._new.device is not None and self._keys(Method.RESTART_DEVICE):
            risks.append("adding a quorum device can reboot every node or keep Pacemaker from starting")
        if stops_corosync:
            risks.append("stopping corosync can leave Pacemaker stopped or reboot the node")
        if risks:
            yield (
                f"with Pacemaker, pcs, sbd or Proxmox VE, {', and '.join(risks)}; "
                "first read docs/operations/cluster-stacks.md"
            )

    def _warnings(self) -> Iterator[str]:
        if self._old.two_node and "quorum.two_node" not in self._new.file_keys:
            yield (
                "set two_node: 0 in the new file instead of deleting the line; if sbd is running, it doesn't "
                "notice the deletion, and can later reboot a quorate node"
            )
        if self._votes_can_dip:
            yield (
                "the cluster can lose quorum for a moment during the reload, because the nodes announce "
                "their new votes one at a time; to avoid that, change the votes in smaller steps"
            )
        if self._device_votes_can_dip:
            yield (
                "the cluster can lose quorum for a moment during the reload that leaves one node, because "
                "the device's default votes fall to 0 before the quorum does; to avoid that, give the "
                "node that stays up quorum_votes: 2 instead of the device, for as long as it is alone"
            )
        if self._votes_can_overshoot and _tracks(self._old):
            yield (
                "corosync can keep expecting too many votes even after a second reload, because of "
                "expected_votes_tracking or allow_downscale; to avoid that, lower the votes of nodes in one "
                "reload, and raise the others in the next"
            )
        if self._heartbeat_expires:
            yield (
                "the cluster can lose quorum after the reload, because the running nodes' heartbeat timeout "
                "is too short for the new timers, so they keep losing the token; to avoid that, first remove "
                "heartbeat_failures_allowed and restart each node"
            )
        elif self._heartbeat_changes and not self._restart_keys():
            yield "the change to the heartbeat timeout only takes effect when each node next restarts"
        if self._expects_too_many_votes():
            yield (
                f"corosync will keep expecting {self._tracked} votes instead of {total_votes(self._new)}, "
                "because of expected_votes_tracking or allow_downscale; to correct that, stop corosync on "
                f"all nodes, delete {self._tracking_file} on each, and start them again"
            )
        stops_nodes = self._restart_keys() or not all(map(self._stays, self._old.nodeids))
        if has_custom_device(self._new) and stops_nodes and not self._keys(Method.RESTART_DEVICE):
            yield (
                "the plan assumes that the quorum device keeps voting when a node stops; with a Lease, first "
                "stop the device on that node, and wait until another node holds the lease and votes"
            )

    def _expects_too_many_votes(self) -> bool:
        return self._tracked > total_votes(self._new)

    def _add_step(
        self, text: str, *, absent: Collection[int] = (), device_runs: bool = True, can_dip: bool = False
    ) -> None:
        """Add a step that stops no node.

        Args:
            text: What the operator must do.
            absent: The configured nodes that haven't joined yet.
            device_runs: Whether the quorum device runs after the step.
            can_dip: Whether the step can interrupt quorum, which makes wait_for_all apply again.
        """
        if self._tracked:
            # Tracking only counts a node once it has joined, but nodes without tracking expect it sooner.
            unseen = absent if _tracks(self._old) and _tracks(self._new) else ()
            self._tracked = max(self._tracked, total_votes(self._current, unseen))
        expected = self._stored_votes()
        if has_custom_device(self._current):
            # A Lease only votes for a majority of all configured votes, even if corosync expects fewer.
            expected = max(expected, total_votes(self._current))
        survives = min(
            _tolerated(config, absent, device_runs=device_runs, wait_for_all=can_dip, expected=expected)
            for config in self._running_configs()
        )
        self._steps.append(Step(text, survives))

    def _add_stop(self, text: str, nodeids: Iterable[int]) -> None:
        """Add a step that stops these nodes, one at a time. The others keep expecting all votes."""
        expected = max(self._stored_votes(), total_votes(self._current))
        cases = itertools.product(self._running_configs(), nodeids)
        survives = min(_tolerated(config, [nodeid], expected=expected) for config, nodeid in cases)
        self._steps.append(Step(text, survives))
        self._stops_corosync = True

    def _stored_votes(self) -> int:
        return max(self._tracked, self._overshoot)

    def _running_configs(self) -> list[ClusterConfig]:
        """Return the current configuration with each set of startup options that a running node can have."""
        restarted = _with_startup_options(self._current, self._new)
        if self._has_started_node and restarted != self._current:
            # A node that joins adopts the expected votes of the others.
            return [self._current, replace(restarted, expected_votes=None)]
        return [self._current]

    def _stop_device(self) -> None:
        self._add_step(f"stop {device_program(self._old)} on all nodes", device_runs=False)
        self._current = replace(self._current, device=None)
        self._set_nodes(self._current.nodes)
        self._add_reload("all nodes")

    def _change_links(self) -> None:
        for node in self._old.nodes:
            if node.nodeid not in self._successors:
                self._remove_node(node.nodeid)
        for text in self._links.steps() or ():
            self._add_step(text)
        self._has_old_links = False
        if not self._links.keeps(0):
            self._token = None  # It depends on the number of nodes on link 0.

    def _replace_nodes(self) -> None:
        matched = {node.nodeid for node in self._successors.values()}
        pending = [node for node in self._new.nodes if node.nodeid not in matched]
        departing = [nodeid for nodeid in self._current.nodeids if not self._stays(nodeid)]
        pending = self._add_nodes(pending)
        for nodeid in departing:
            self._remove_node(nodeid)
            if nodeid in self._successors:
                pending.append(self._successors[nodeid])
            pending = self._add_nodes(pending)

    def _stays(self, nodeid: int) -> bool:
        """Return whether an existing node can keep running while we add and remove other nodes."""
        successor = self._successors.get(nodeid)
        if successor is None or successor.nodeid != nodeid:
            return False
        return self._is_knet or nodeid not in self._moved_nodes

    def _add_nodes(self, nodes: Sequence[NodeConfig]) -> list[NodeConfig]:
        """Add each node whose id isn't in use, and return the nodes that we couldn't add yet."""
        blocked = []
        for node in nodes:
            if node.nodeid in self._current.nodeids:
                blocked.append(node)
                continue
            self._set_nodes([*self._current.nodes, node])
            if len(self._current.nodes) == 2 and _second_node_waits(self._new):
                # With two_node, the running node keeps quorum on its own.
                self._current = replace(self._current, two_node=True)
            self._add_reload(f"all nodes, including node {node.nodeid}", absent=[node.nodeid])
            self._start_node(node.nodeid)
        return blocked

    def _start_node(self, nodeid: int) -> None:
        """Add a step that starts a node. Raise `ConfigurationError` if the node would reject its file."""
        # Unlike the running nodes, this one uses the new file's startup options.
        rules = effective_rules(_with_startup_options(self._current, self._new))
        if rules.expected_votes_tracking:
            self._tracked = max(self._tracked, total_votes(self._current))
        self._has_started_node = True
        self._add_step(f"start corosync on node {nodeid}{_followed_by_device(self._current)}")

    def _remove_node(self, nodeid: int) -> None:
        text = f"stop corosync on node {nodeid}"
        successor = self._successors.get(nodeid)
        if successor is not None and successor.nodeid != nodeid:
            text += f", which becomes node {successor.nodeid}"
        self._add_stop(text, [nodeid])
        self._set_nodes(node for node in self._current.nodes if node.nodeid != nodeid)
        self._add_reload("the other nodes")

    def _set_nodes(self, nodes: Iterable[NodeConfig]) -> None:
        """Switch to an intermediate configuration that has these nodes.

        We omit expected_votes and disable two_node, because they are only correct for the final node list.
        """
        updated = []
        for node in nodes:
            # If a node remains in the cluster, the first reload already gives it its new votes.
            updated.append(self._successors[node.nodeid] if self._stays(node.nodeid) else node)
        self._current = replace(
            self._reloaded,
            nodes=tuple(updated),
            expected_votes=None,
            two_node=False,
            device=self._current.device,
        )

    def _add_reload(self, targets: str, *, absent: Collection[int] = (), device_runs: bool = True) -> None:
        """Add a step that installs and reloads the configuration that we've planned so far.

        If this is only an intermediate configuration, the step's text lists how it differs from the new file.
        """
        exceptions = self._differences_from_new_file()
        self._has_new_file = not exceptions
        file = "the new file"
        if exceptions:
            file += f" (but {' and '.join(exceptions)})"
        second_reload = []
        token = token_timeout(self._new_settings, _nodes_on_link_0(self._current))
        if token != self._token and self._derives_ping_timers:
            # If a link's timeout stayed above the token timeout, knet would fail over too late.
            second_reload.append("updates knet's ping timers")
        self._token = token
        reload = self._reload_to(self._current, device_runs=device_runs)
        if reload.can_overshoot():
            second_reload.append("corrects the expected votes")
            self._votes_can_overshoot = True
            if self._tracked:
                self._overshoot = max(self._overshoot, reload.peak_votes())
        if self._tracked and self._has_started_node and not _tracks(self._new):
            # Tracking overrides expected_votes, but a node that has started without tracking obeys it.
            self._overshoot = max(self._overshoot, self._current.expected_votes or 0)
        self._loaded = self._current
        where = "on a running node"
        if second_reload:
            where = f"twice {where} (only the second reload {' and '.join(second_reload)})"
        text = f"install {file} on {targets}, then run 'corosync-cfgtool -R' {where}"
        can_dip = reload.node_votes_can_dip()
        self._add_step(text, absent=absent, device_runs=device_runs, can_dip=can_dip)
        if can_dip:
            self._votes_can_dip = True
        if reload.device_votes_can_dip() and self._steps[-1].is_quorate:
            self._device_votes_can_dip = True

    def _reload_to(self, config: ClusterConfig, *, device_runs: bool) -> VoteChanges:
        return VoteChanges(self._loaded, config, device_runs=device_runs, stored=self._stored_votes())

    def _differences_from_new_file(self) -> list[str]:
        differences = []
        if set(self._current.nodes) != set(self._new.nodes):
            differences.append(f"with nodes {format_nodeids(sorted(self._current.nodeids))}")
            # Find the nodes that are listed in the new file but still have their old entry.
            outdated = set(self._current.nodes).difference(self._new.nodes)
            if reused := sorted({node.nodeid for node in outdated}.intersection(self._new.nodeids)):
                entries = "entry for node" if len(reused) == 1 else "entries for nodes"
                differences.append(f"with the old {entries} {', '.join(map(str, reused))}")
        if self._has_old_links:
            differences.append("with the old links")
        if self._current.two_node != self._new.two_node:
            differences.append("with two_node set to 0")
        for option in ("expected_votes", "device"):
            if getattr(self._current, option) != getattr(self._new, option):
                differences.append(f"without {option}")
        return differences

    def _finish(self, *, starts_device: bool) -> None:
        restart_keys = self._restart_keys()
        nodes_change = set(self._old.nodes) != set(self._new.nodes)
        has_changes = nodes_change or any(map(method_for, self._changed_keys))
        self._current = self._reloaded
        if starts_device and restart_keys:
            # Running nodes reject a device while options such as last_man_standing are still active.
            self._current = replace(self._reloaded, device=None)
        elif starts_device:
            self._change_votes_before_device()
        if has_changes and not self._has_new_file:
            self._add_reload("all nodes", device_runs=not starts_device)
        has_added_node = self._has_started_node
        if restart_keys:
            self._rolling_restart(restart_keys)
        needs_reload = starts_device and not self._has_new_file
        if self._expects_too_many_votes() and not _tracks(self._new) and not self._keeps_old_quorum():
            # The restarted nodes no longer read the stored value, but they have adopted it from their peers.
            if has_added_node and self._steps[-1].is_quorate:
                # They can also get an added node's lower value, with the old quorum. A reload keeps that.
                self._overshoot = self._stored_votes()
            else:
                self._overshoot = 0
            self._tracked = 0
            needs_reload = True
        if needs_reload:
            self._add_reload("all nodes", device_runs=not starts_device)
        if starts_device:
            self._add_step(f"start {device_program(self._new)} on all nodes")

    def _keeps_old_quorum(self) -> bool:
        """Return whether the last step, a rolling restart, can leave a quorum that no reload lowers.

        A node that rejoins peers without quorum doesn't adopt their expected votes. But once they are
        quorate again, it can adopt their quorum. A reload then finds no change in the expected votes.
        """
        before, restart = self._steps[-2:]
        return before.is_quorate and not restart.is_quorate

    def _change_votes_before_device(self) -> None:
        """Reload without the device first, if expecting a peer's old votes and the device's is too much."""
        with_device = self._current
        if self._reload_to(with_device, device_runs=False).node_votes_can_dip():
            self._current = replace(with_device, device=None)
            self._add_reload("all nodes")
            self._current = with_device

    def _restart_keys(self) -> list[str]:
        keys = [key for key in self._keys(Method.ROLLING_RESTART) if key != _WAIT_FOR_ALL]
        # If wait_for_all was not set at startup, every reload sets it to the value of two_node. So we only
        # need a restart if the reload leaves it with the wrong value.
        if _waits_for_all(self._reloaded) != _waits_for_all(self._new):
            keys.append(_WAIT_FOR_ALL)
        if self._heartbeat_changes and self._heartbeat_expires:
            keys.append("the heartbeat timeout")
        return keys

    def _rolling_restart(self, keys: Sequence[str]) -> None:
        text = (
            f"restart corosync on one node at a time{_followed_by_device(self._current)}, "
            f"waiting for each to rejoin: changes to {', '.join(keys)} only take effect at startup"
        )
        self._has_started_node = True
        representatives: set[int] = set()
        for config in (self._current, self._new):
            representatives.update(members[0] for members in HealthyCluster(config).node_classes())
        self._add_stop(text, representatives)
        self._current = self._new


def _with_startup_options(config: ClusterConfig, source: ClusterConfig) -> ClusterConfig:
    """Return `config`, but take the options that corosync only reads at startup from `source`."""
    startup = {option.name: getattr(source, option.name) for option in QUORUM_OPTIONS if option.at_start}
    return replace(config, **startup)


def _hold(conf: CorosyncConf) -> int:
    return int(effective_settings(conf)["totem.hold"])


def _nodes_on_link_0(config: ClusterConfig) -> int:
    return sum(0 in node.links for node in config.nodes)


def _followed_by_device(config: ClusterConfig) -> str:
    """Return the ending for a step that starts corosync. A node counts only the vote of its own device."""
    if config.device is None:
        return ""
    return f", followed by {device_program(config)}"


def _tracks(config: ClusterConfig) -> bool:
    return effective_rules(config).expected_votes_tracking


def _second_node_waits(config: ClusterConfig) -> bool:
    """Return whether a node that starts obeys two_node, but isn't quorate until it has seen the other one."""
    rules = effective_rules(config)
    return rules.two_node and rules.wait_for_all


def _waits_for_all(config: ClusterConfig) -> bool:
    if config.wait_for_all is None:
        return config.two_node
    return config.wait_for_all


def _tolerated(
    config: ClusterConfig,
    absent: Collection[int] = (),
    *,
    device_runs: bool = True,
    wait_for_all: bool = False,
    expected: int = 0,
) -> int:
    """Return the number of further node failures that the cluster tolerates, or `NO_QUORUM`.

    The nodes expect at least `expected` votes, whatever `config` says.
    """
    if set(config.nodeids).issubset(absent):
        return NO_QUORUM
    device = device_kind(config) if device_runs else DeviceKind.NONE
    cluster = HealthyCluster(config, device, absent, wait_for_all=wait_for_all, tracked=expected)
    return FailureAnalysis(cluster).tolerated()
