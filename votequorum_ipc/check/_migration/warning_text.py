"""The warnings that accompany a plan."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from ...cluster import ClusterConfig
from ...cluster.corosync_conf import CorosyncConf
from ...cluster.corosync_conf.reading import mistakes_of, requirements_of
from ...cluster.corosync_conf.remarks import Requirement
from .._configuration.descriptions import name_nodes
from .._configuration.qdevice_keys import (
    device_program,
    device_warnings,
    has_custom_device,
    startup_error,
    tls_host,
)
from .._configuration.settings import canonical_address
from .machines import unrecognized_machines
from .running_cluster import Dip, RunningCluster
from .transition import Transition
from .vote_changes import total_votes


def live_warnings(transition: Transition, cluster: RunningCluster) -> Iterator[str]:
    """Yield the warnings for a plan that keeps the cluster running. `cluster` has taken all of its steps."""
    if transition.old.two_node and "quorum.two_node" not in transition.new.file_keys:
        yield (
            "set two_node: 0 in the new file instead of deleting the line; if sbd is running, it doesn't "
            "notice the deletion, and can later reboot a quorate node"
        )
    yield from _vote_warnings(cluster)
    yield from _heartbeat_warnings(transition)
    stored = cluster.stored_votes
    if stored.exceed_new_file:
        yield (
            f"corosync will keep expecting {stored.tracked} votes instead of {total_votes(transition.new)}, "
            "because of expected_votes_tracking or allow_downscale; to correct that, stop corosync on "
            f"all nodes, delete {transition.tracking_file} on each, and start them again"
        )
    if has_custom_device(transition.new) and transition.stops_nodes and not transition.starts_device:
        yield (
            "the plan assumes that the quorum device keeps voting when a node stops; with a Lease, first "
            "stop the device on that node, and wait until another node holds the lease and votes"
        )
    # The warning about the stored votes tells the operator to stop corosync.
    yield from _common_warnings(transition, stops_corosync=transition.stops_nodes or stored.exceed_new_file)


def full_stop_warnings(transition: Transition) -> Iterator[str]:
    """Yield the warnings for a plan that restarts the whole cluster."""
    yield from _common_warnings(transition, stops_corosync=True)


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


def _vote_warnings(cluster: RunningCluster) -> Iterator[str]:
    if Dip.NODE_VOTES in cluster.dips:
        yield (
            "the cluster can lose quorum for a moment during the reload, because the nodes announce "
            "their new votes one at a time; to avoid that, change the votes in smaller steps"
        )
    if Dip.DEVICE_VOTES in cluster.dips:
        yield (
            "the cluster can lose quorum for a moment during the reload that leaves one node, because "
            "the device's default votes fall to 0 before the quorum does; to avoid that, give the "
            "node that stays up quorum_votes: 2 instead of the device, for as long as it is alone"
        )
    if cluster.has_risky_lease_move:
        yield (
            "with a Lease, the cluster can lose quorum for about a minute whenever the lease moves, because "
            "the nodes' own votes are not a majority of the expected votes"
        )
    if cluster.stored_votes.can_keep_overshoot:
        yield (
            "corosync can keep expecting too many votes even after a second reload, because of "
            "expected_votes_tracking or allow_downscale; to avoid that, lower the votes of nodes in one "
            "reload, and raise the others in the next"
        )


def _heartbeat_warnings(transition: Transition) -> Iterator[str]:
    if transition.heartbeat.expires:
        yield (
            "the cluster can lose quorum after the reload, because the running nodes' heartbeat timeout "
            "is too short for the new timers, so they keep losing the token; to avoid that, first remove "
            "heartbeat_failures_allowed and restart each node"
        )
    elif transition.heartbeat.changes and not transition.needs_restart:
        yield "the change to the heartbeat timeout only takes effect when each node next restarts"


def _common_warnings(transition: Transition, *, stops_corosync: bool) -> Iterator[str]:
    if removed := sorted(transition.removed_nodeids):
        yield from _removal_warnings(transition.old, removed)
    if unrecognized := unrecognized_machines(transition.old, transition.successors):
        yield (
            f"the old and new entries for {name_nodes(unrecognized)} share no name or address, but the plan "
            "assumes that the machine is the same; a new machine needs an unused node id, or the steps can "
            "split the cluster"
        )
    yield from _stack_warnings(adds_device=transition.starts_device, stops_corosync=stops_corosync)
    yield from _certificate_warnings(transition)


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


def _stack_warnings(*, adds_device: bool, stops_corosync: bool) -> Iterator[str]:
    """Warn about the steps that need more care if other cluster software runs on top of corosync."""
    risks = []
    if adds_device:
        risks.append("adding a quorum device can reboot every node or keep Pacemaker from starting")
    if stops_corosync:
        risks.append("stopping corosync can leave Pacemaker stopped or reboot the node")
    if risks:
        yield (
            f"with Pacemaker, pcs, sbd or Proxmox VE, {', and '.join(risks)}; "
            "first read docs/operations/cluster-stacks.md"
        )


def _certificate_warnings(transition: Transition) -> Iterator[str]:
    """Warn if a node may lack its certificate for corosync-qnetd.

    By default, corosync-qnetd only accepts a TLS client whose certificate has the cluster's name and is
    signed by its own certificate authority. All nodes share one certificate, so their ids and addresses
    don't matter.
    """
    old = transition.old
    new = transition.new
    host = tls_host(new)
    if not host or not new.cluster_name:
        return
    is_same_server = canonical_address(tls_host(old) or "") == canonical_address(host)
    nodeids = set(new.nodeids)
    if is_same_server and old.cluster_name == new.cluster_name:
        nodeids = {node.nodeid for node in transition.added_nodes}
    if nodeids:
        yield (
            f"before you start corosync-qdevice on {name_nodes(sorted(nodeids))}, make sure that it has a "
            f"TLS certificate for cluster '{new.cluster_name}' from the corosync-qnetd at {host}, or it "
            "won't vote; see corosync-qdevice-net-certutil(8)"
        )
