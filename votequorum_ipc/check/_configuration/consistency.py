"""Compare the corosync.conf files from a cluster's nodes, and explain the consequences of each difference.

Only effective values are compared, and only for settings on which the nodes must agree. Node names, logging
and access control may differ. The consequences are based on exec/totemconfig.c, exec/cmap.c and votequorum(5)
of corosync 3.1.7, and on tests with real clusters.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import chain
from typing import Final

from ...cluster.corosync_conf import CorosyncConf
from .descriptions import format_nodeids
from .quorum_calculator import HealthyCluster
from .settings import canonical_address, differing_keys, effective_settings

_CANNOT_COMMUNICATE: Final = "nodes with different values cannot communicate"

_CONSEQUENCES: Final = {
    r"totem\.(transport|ip_version|crypto_cipher|crypto_hash)": _CANNOT_COMMUNICATE,
    r"totem\.(key|keyfile)": "the nodes cannot communicate unless they use the same encryption key",
    r"totem\.interface\.\d+\.(mcastaddr|mcastport|broadcast|knet_transport)": (
        "nodes with different values cannot communicate on this link"
    ),
    r"totem\.cluster_name": (
        "corosync-qnetd treats the nodes as separate clusters; "
        "with the udp transport and no mcastaddr, the nodes also cannot communicate"
    ),
    r"totem\.config_version": (
        "a node exits if it joins a cluster that has a higher config_version, unless its own is 0 or unset"
    ),
    r"totem\.(token\w*|consensus|join|merge|hold|downcheck|fail_recv_const)": (
        "the nodes detect failures at different times, and may not agree on a membership"
    ),
    r"quorum\.device\.(timeout|sync_timeout|net\..*|heuristics\..*)": (
        "the quorum device runs with different settings on these nodes"
    ),
    r"quorum\.(?!expected_votes$).*": (
        "the nodes apply different quorum rules; according to votequorum(5), the result is unpredictable"
    ),
}
"""Maps key patterns to what goes wrong if the nodes disagree on a matching key. The first match wins."""

_DERIVED_KEYS: Final = ("totem.consensus", "totem.hold", "totem.token_retransmit")
"""Keys whose defaults are computed from the token timeout and the node count.

If none of the files sets one of these keys, we skip that key. Its default can only differ if the token
timeout or the node count differs, and we already report those differences.
"""

_SECRET_KEYS: Final = ("totem.key",)


@dataclass(frozen=True)
class Difference:
    """A setting on which the files disagree. `values` maps each file name to the value in that file."""

    subject: str
    values: dict[str, str]
    consequence: str

    def __str__(self) -> str:
        values = "; ".join(f"{value} in {name}" for name, value in self.values.items())
        return f"{self.subject}: {values}"


def differences(files: Mapping[str, CorosyncConf]) -> list[Difference]:
    """Return the relevant differences between the files, most severe first."""
    found = [*_unequal(_compare_nodes(files)), *_setting_differences(files)]
    return found or _unequal(_compare_startup(files))


def _unequal(comparisons: Iterable[Difference]) -> list[Difference]:
    return [comparison for comparison in comparisons if len(set(comparison.values.values())) > 1]


def _compare_startup(files: Mapping[str, CorosyncConf]) -> Iterator[Difference]:
    """Compare the remaining inputs of `check`, so that its report on one file applies to all of them.

    These follow from the other settings, so they are only worth reporting if those agree.
    """
    if len(set(map(_votes_needed_at_start, files.values()))) > 1:
        yield Difference(
            "quorum.expected_votes",
            {name: str(conf.cluster.expected_votes or "not set") for name, conf in files.items()},
            "a node that starts while it is isolated uses its own value, "
            "so a lower value lets it become quorate with fewer votes, which can cause a split brain",
        )
    yield Difference(
        "nodes that can never join",
        {name: format_nodeids(sorted(conf.absent)) or "none" for name, conf in files.items()},
        "corosync cannot run on these nodes with that file; check the file alone for the reason",
    )


def _votes_needed_at_start(conf: CorosyncConf) -> int:
    """Return the votes that a node needs for quorum if it starts alone.

    A node expects at least its own votes, so the file matters most to the node with the fewest.
    """
    config = conf.cluster
    if (config.expected_votes or 0) > sum(node.votes for node in config.nodes):
        # This only adds the device's votes early. Any other excess shows up as a different quorum.
        config = replace(config, expected_votes=None)
    cluster = HealthyCluster(config)
    lightest = min(config.nodes, key=lambda node: node.votes)
    state = cluster.state_after_start((lightest.nodeid,), device_vote=False)
    if cluster.rules.wait_for_all:
        return state.db.us.expected_votes
    return state.quorum


def _compare_nodes(files: Mapping[str, CorosyncConf]) -> Iterator[Difference]:
    """Compare the files' node lists, votes, addresses and quorum thresholds.

    This yields a `Difference` for every comparison, even if the files agree.
    """
    node_lists = {}
    for name, conf in files.items():
        node_lists[name] = {node.nodeid: node for node in conf.cluster.nodes}
    nodeids = sorted(set(chain.from_iterable(node_lists.values())))
    for nodeid in nodeids:
        presence = {}
        for name, nodes in node_lists.items():
            presence[name] = "listed" if nodeid in nodes else "missing"
        yield Difference(f"node {nodeid}", presence, _unlisted_node_consequence(nodeid, files.values()))
    for nodeid in nodeids:
        votes = {}
        addresses = {}
        for name, nodes in node_lists.items():
            if nodeid in nodes:
                votes[name] = str(nodes[nodeid].votes)
                addresses[name] = " ".join(map(canonical_address, nodes[nodeid].addresses))
        yield Difference(
            f"votes of node {nodeid}",
            votes,
            "each node uses its local file to determine its vote count and the expected votes",
        )
        yield Difference(
            f"addresses of node {nodeid}",
            addresses,
            f"a node whose file has the wrong address for node {nodeid} "
            f"cannot reach node {nodeid} on that link",
        )
    quorums = {}
    for name, conf in files.items():
        quorum, expected = HealthyCluster(conf.cluster).quorum_and_expected_votes()
        quorums[name] = f"{quorum} of {expected} votes"
    yield Difference(
        "quorum",
        quorums,
        "each partition uses the highest value among its nodes, "
        "so two partitions are quorate at the same time if each has enough votes for its own value",
    )


def _unlisted_node_consequence(nodeid: int, files: Collection[CorosyncConf]) -> str:
    """Describe what happens if a node runs although some files don't list it."""
    listing = [conf for conf in files if nodeid in conf.cluster.nodeids]
    others = [conf for conf in files if nodeid not in conf.cluster.nodeids]
    stops = (
        f"as long as node {nodeid} is running, the nodes cannot agree on a membership, "
        "so the whole cluster stops"
    )
    if not all(map(_ignores_unlisted_nodes, others)):
        return stops

    # We aren't told which file belongs to which node. But every file lists its own node, so a node that is
    # in none of the other files must own one of the files that list this node.
    nodeids = set(chain.from_iterable(conf.cluster.nodeids for conf in files))
    strangers = nodeids.difference(*(conf.cluster.nodeids for conf in others))
    if len(listing) > len(strangers):
        return stops
    shut_out = f"node {nodeid} is shut out: the nodes that don't list it ignore it and keep running"
    if len(files) >= len(nodeids):
        return shut_out
    return f"{shut_out}; but if one of their members does list it, they cannot agree on a membership"


def _ignores_unlisted_nodes(conf: CorosyncConf) -> bool:
    settings = effective_settings(conf)
    if settings["totem.transport"] == "udpu":
        return settings["totem.block_unlisted_ips"] == "yes"
    return settings["totem.transport"] == "knet"


def _setting_differences(files: Mapping[str, CorosyncConf]) -> Iterator[Difference]:
    settings = {name: effective_settings(conf) for name, conf in files.items()}
    for key in differing_keys(list(files.values())):
        consequence = _consequence(key)
        if consequence is None:
            continue
        if key in _DERIVED_KEYS and not any(key in conf.keys for conf in files.values()):
            continue
        if key in _SECRET_KEYS:
            values = dict.fromkeys(files, "hidden")
        else:
            values = {name: str(effective.get(key, "not set")) for name, effective in settings.items()}
        yield Difference(key, values, consequence)


def _consequence(key: str) -> str | None:
    for pattern, consequence in _CONSEQUENCES.items():
        if re.fullmatch(pattern, key):
            return consequence
    return None
