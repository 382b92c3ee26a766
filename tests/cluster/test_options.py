"""Tests that every quorum option in `ClusterConfig` can be written to a file and read back."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given

from votequorum_ipc.cluster import ClusterConfig
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf
from votequorum_ipc.cluster.options import quorum_lines
from votequorum_ipc.strategies import cluster_configs


@given(cluster_configs())
def test_quorum_options_round_trip(config: ClusterConfig) -> None:
    lines = ["totem {", "version: 2", "}", "nodelist {"]
    for node in config.nodes:
        lines += ["node {", f"nodeid: {node.nodeid}", f"quorum_votes: {node.votes}"]
        lines += [f"ring0_addr: 192.0.2.{node.nodeid}", "}"]
    conf = parse_corosync_conf("\n".join([*lines, "}", *quorum_lines(config), ""]))
    nodes = tuple(replace(node, addresses=()) for node in conf.cluster.nodes)
    assert replace(conf.cluster, nodes=nodes) == config
    assert conf.warnings == ()
