"""Tests for configurations that were modified with `dataclasses.replace`."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from tests.check.configurations import conf, with_totem
from votequorum_ipc.cluster import NodeConfig
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf, running_conf
from votequorum_ipc.cluster.options import file_keys

CONFIG = parse_corosync_conf(with_totem(conf(3, "expected_votes: 3"), "token: 10000")).cluster


@pytest.mark.parametrize(
    "changes",
    [
        {"nodes": (*CONFIG.nodes, NodeConfig(4))},
        {"nodes": CONFIG.nodes[1:]},
        {"nodes": tuple(replace(node, votes=2) for node in CONFIG.nodes)},
        {"expected_votes": None},
        {"cluster_name": "other"},
        {"cluster_name": ""},
    ],
)
def test_edit_keeps_other_keys(changes: dict[str, Any]) -> None:
    edited = replace(CONFIG, **changes)
    values = {name: typed.value for name, typed in file_keys(edited).items()}
    assert running_conf(values).cluster == edited
    assert values["totem.token"] == 10000


def test_unedited_keys_stay_as_written() -> None:
    text = conf(3, "two_node: 0").replace("nodeid: 2", "nodeid: 2\nquorum_votes: 1\nrack: b")
    config = parse_corosync_conf(text).cluster
    assert file_keys(config) == config.file_keys
