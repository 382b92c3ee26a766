"""Tests of what the parser returns for a valid configuration."""

from __future__ import annotations

import pytest

from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf, running_conf
from votequorum_ipc.cluster.corosync_conf.files import read_content
from votequorum_ipc.types import ValueType

from .rule_table import ACCEPTED, ONE, STORED, conf, with_peer, with_section

ALWAYS_UNCHECKED = (
    "whether each node's addresses are configured on an interface",
    "the files in the uidgid.d directory next to this file",
)

UNCHECKED = {
    "plain": (conf(), []),
    "host name": (with_peer("host2"), ["the IP addresses of these hosts: host2"]),
    "no link 0": (
        ACCEPTED["first node without link 0"],
        ["whether each node that has no ring0_addr is named after its host: node 10.77.0.1"],
    ),
    "absent node": (conf(nodes=[ONE, ("nodeid: 2", "name: two")]), []),
    "keyfile": (conf("crypto_hash: sha1", "keyfile: /etc/key"), ["the key file /etc/key"]),
    "inline key": (ACCEPTED["shortest key"], []),
    "group": (with_section("uidgid", "uid: 33", "gid: ha"), ["whether these users and groups exist: ha"]),
    "misplaced logfile": (conf("logfile: /log"), []),
    "state_dir": (with_section("system", "state_dir: /state"), ["the directory /state"]),
}


@pytest.mark.parametrize(("content", "unchecked"), UNCHECKED.values(), ids=UNCHECKED)
def test_host_requirements_are_listed(content, unchecked):
    assert parse_corosync_conf(content).not_looked_at == (*ALWAYS_UNCHECKED, *unchecked)


@pytest.mark.parametrize(("content", "key", "value"), STORED.values(), ids=STORED)
def test_key_is_converted(content, key, value):
    assert parse_corosync_conf(content).keys[key] == value


@pytest.mark.parametrize(("value", "ipc_type"), [("socket", "socket"), ("native", None)])
def test_ipc_type_other_than_shm(value, ipc_type):
    assert parse_corosync_conf(with_section("system", f"qb_ipc_type: {value}")).ipc_type == ipc_type


def test_assigned_ids_start_at_1():
    assert parse_corosync_conf(ACCEPTED["host names without ids"]).cluster.nodeids == (1, 2)


def test_running_conf_equals_its_file():
    parsed = parse_corosync_conf(conf("token: 5000", quorum=["two_node: 1"]))
    running = running_conf(parsed.keys)
    assert running.cluster == parsed.cluster
    assert running.cluster.file_keys["totem.token"].type is ValueType.UINT32
    assert running.before_upgrade == ""


def test_running_votes_without_node_list():
    """corosync 2 needs no node list, and then uses `quorum.votes`."""
    assert running_conf({"quorum.provider": "corosync_votequorum", "quorum.votes": 2}).warnings == ()


def test_file_size_limit(tmp_path):
    limit = 16 * 2**20
    path = tmp_path / "corosync.conf"
    with path.open("wb") as file:
        file.truncate(limit)
        assert len(read_content(path)) == limit
        file.truncate(limit + 1)
    with pytest.raises(OSError, match="too large"):
        read_content(path)
