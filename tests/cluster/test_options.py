"""Tests that every quorum option in `ClusterConfig` can be written to a file and read back."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given

from votequorum_ipc.cluster import ClusterConfig, ConfigurationError, TieBreaker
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


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (True, TieBreaker.LOWEST),
        ("1", TieBreaker.LOWEST),
        ("0", TieBreaker.NONE),
        ("none", TieBreaker.NONE),
        ("highest", TieBreaker.HIGHEST),
        ("2 3", (2, 3)),
    ],
)
def test_tie_breaker_spelled_as_in_file(value: Any, expected: object) -> None:
    config = replace(ClusterConfig.of(4), auto_tie_breaker=value)
    assert repr(config.auto_tie_breaker) == repr(expected)


@pytest.mark.parametrize("value", ["first", "2,3"])
def test_unknown_tie_breaker_is_rejected(value: str) -> None:
    with pytest.raises(ConfigurationError, match=f"got '{value}'"):
        ClusterConfig.of(4, auto_tie_breaker=value)
