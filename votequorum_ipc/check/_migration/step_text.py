"""The wording of a plan's steps."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Final, assert_never

from ...cluster import ClusterConfig, ConfigurationError, NodeConfig
from .._configuration.descriptions import format_nodeids
from .._configuration.qdevice_keys import device_program
from .link_changes import AddLinks, AddTemporaryLink, LinkEdit, RemoveLinks
from .running_cluster import Reload
from .transition import Deviations, Transition

# Nodes and the quorum device


def stop_device(config: ClusterConfig) -> str:
    return f"stop {device_program(config)} on all nodes"


def start_device(config: ClusterConfig) -> str:
    return f"start {device_program(config)} on all nodes"


def stop_node(nodeid: int, successor: NodeConfig | None) -> str:
    text = f"stop corosync on node {nodeid}"
    if successor is not None and successor.nodeid != nodeid:
        text += f", which becomes node {successor.nodeid}"
    return text


def start_node(nodeid: int, config: ClusterConfig) -> str:
    return f"start corosync on node {nodeid}{_followed_by_device(config)}"


def restart_each_node(transition: Transition, config: ClusterConfig) -> str:
    settings = list(transition.restart_keys)
    if transition.heartbeat.needs_restart:
        settings.append("the heartbeat timeout")
    return (
        f"restart corosync on one node at a time{_followed_by_device(config)}, "
        f"waiting for each to rejoin: changes to {', '.join(settings)} only take effect at startup"
    )


def _followed_by_device(config: ClusterConfig) -> str:
    """Return the ending for a step that starts corosync. A node counts only the vote of its own device."""
    if config.device is None:
        return ""
    return f", followed by {device_program(config)}"


# Reloads


def reload_all_nodes(reload: Reload) -> str:
    return _install_and_reload(reload, "all nodes")


def reload_with_added_node(reload: Reload, nodeid: int) -> str:
    return _install_and_reload(reload, f"all nodes, including node {nodeid}")


def reload_remaining_nodes(reload: Reload) -> str:
    return _install_and_reload(reload, "the other nodes")


def _install_and_reload(reload: Reload, targets: str) -> str:
    file = "the new file"
    if reload.deviations:
        file += f" (but {' and '.join(_describe_deviations(reload.deviations))})"
    second_reload = []
    if reload.ping_timers_lag:
        second_reload.append("updates knet's ping timers")
    if reload.votes_can_overshoot:
        second_reload.append("corrects the expected votes")
    where = "on a running node"
    if second_reload:
        where = f"twice {where} (only the second reload {' and '.join(second_reload)})"
    return f"install {file} on {targets}, then run 'corosync-cfgtool -R' {where}"


def _describe_deviations(deviations: Deviations) -> Iterator[str]:
    if deviations.nodeids:
        yield f"with nodes {format_nodeids(deviations.nodeids)}"
    if deviations.old_entries:
        entries = "entry for node" if len(deviations.old_entries) == 1 else "entries for nodes"
        yield f"with the old {entries} {', '.join(map(str, deviations.old_entries))}"
    if deviations.has_old_links:
        yield "with the old links"
    if deviations.disables_two_node:
        yield "with two_node set to 0"
    for option in deviations.omitted:
        yield f"without {option}"


# Links

_APPLY: Final = "make this change on all nodes and run 'corosync-cfgtool -R'"
_WAIT: Final = "wait until 'corosync-cfgtool -s' shows every link as connected on every node"


def edit_links(edit: LinkEdit) -> str:
    match edit:
        case AddLinks():
            return _add_links(f"{_name_links(edit.links)} from the new file", sets_names=edit.sets_names)
        case AddTemporaryLink():
            link = (
                f"a temporary link {edit.link} with the current addresses of link {edit.source} "
                f"and mcastport {edit.port}"
            )
            return _add_links(link, sets_names=edit.sets_names)
        case RemoveLinks():
            return _remove_links(edit.links)
        case _:
            assert_never(edit)


def _add_links(links: str, *, sets_names: bool) -> str:
    text = f"add {links}; {_APPLY}; {_WAIT}"
    if sets_names:
        return f"set each node's name to its host name and {text}"
    return text


def _remove_links(links: Collection[int]) -> str:
    text = f"remove {_name_links(links)} (a link cannot be modified in place); {_APPLY}"
    if 0 in links:
        text += "; without ring0_addr, each node's name must be its host name"
    return text


def _name_links(links: Collection[int]) -> str:
    noun = "link" if len(links) == 1 else "links"
    return f"{noun} {', '.join(map(str, sorted(links)))}"


# A full stop


def stop_cluster(config: ClusterConfig, reason: str) -> str:
    text = "stop corosync on all nodes"
    if config.device is not None:
        text += f", along with {device_program(config)}"
    return f"{text}: {reason}"


def delete_tracking_file(path: str) -> str:
    return f"delete {path} on all nodes: it holds the old expected votes"


def start_cluster(config: ClusterConfig) -> str:
    return f"install the new file and start corosync on all nodes{_followed_by_device(config)}"


# The reasons for a full stop

NO_SECOND_LINK: Final = (
    "the link cannot be replaced while corosync is running, because udp and udpu don't support a second link"
)
NO_COMMON_NODE: Final = "the links differ, and none of the current nodes appears in the new file"
NO_FREE_LINK: Final = "every link must be replaced, but there is no unused link number for a temporary one"


def unchangeable_keys(keys: Iterable[str]) -> str:
    return f"{', '.join(keys)} cannot be changed while corosync is running"


def rejected_configuration(error: ConfigurationError) -> str:
    return f"votequorum rejects an intermediate configuration ({error.reason})"


def too_many_expected_votes(votes: int) -> str:
    return f"running nodes would keep expecting {votes} votes"
