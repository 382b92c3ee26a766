"""Tests for `check --together`, which compares the configuration files of a cluster's nodes."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path

import pytest

from harness.config import Config, Node
from harness.waiting import eventually
from tests.check.configurations import SPELLED_OUT_DEFAULTS, conf, interface, run, with_totem, write
from tests.conftest import StartCluster
from votequorum_ipc.check._configuration.consistency import differences
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf


@pytest.mark.parametrize(
    ("other", "what"),
    [
        (conf(4), ["node 4", "quorum"]),
        (conf(3).replace("nodeid: 2", "quorum_votes: 3\n        nodeid: 2"), ["votes of node 2", "quorum"]),
        (conf(3).replace("10.0.0.2", "10.0.0.9"), ["addresses of node 2"]),
        (conf(3, "wait_for_all: 1"), ["quorum.wait_for_all"]),
        (conf(3, "expected_votes: 1"), ["quorum.expected_votes"]),
        (conf(3, "expected_votes: 3"), []),
        (conf(3, "expected_votes: 5"), ["quorum"]),
        (conf(3).replace("version: 2", "version: 2\n    token: 5000"), ["totem.token"]),
        (with_totem(conf(3), *interface(0, "mcastport: 5500")), ["totem.interface.0.mcastport"]),
        (with_totem(conf(3), *interface(0, "knet_transport: sctp")), ["totem.interface.0.knet_transport"]),
        (with_totem(conf(3), "consensus: 9000"), ["totem.consensus"]),
        (
            conf(3).replace("ring0", "name: n\nring1"),
            ["addresses of node 1", "addresses of node 2", "addresses of node 3"],
        ),
        *((text, []) for text in SPELLED_OUT_DEFAULTS),
        (conf(3) + "logging {\n    to_syslog: no\n}\n", []),
    ],
)
def test_config_mismatch_between_nodes_is_reported(other: str, what: list[str]) -> None:
    """Logging options and explicitly written defaults do not count as differences."""
    files = {"a": parse_corosync_conf(conf(3)), "b": parse_corosync_conf(other)}
    assert [one.subject for one in differences(files)] == what


NAMED = conf(3).replace("ring0", "name: n\nring1")
EAGER_PAIR = ("two_node: 1", "wait_for_all: 0")
DEVICE = ("device {", "model: net", "votes: 1", "}")


@pytest.mark.parametrize(
    ("first", "second", "what"),
    [
        (NAMED, "".join(NAMED.rsplit("name: n", 1)), ["nodes that can never join"]),
        (conf(2, *DEVICE), conf(2, "expected_votes: 3", *DEVICE), []),
        (conf(2, *EAGER_PAIR), conf(2, "expected_votes: 1", *EAGER_PAIR), []),
        (conf(3, *DEVICE), conf(3, "expected_votes: 4", *DEVICE), []),
        (conf(2, "wait_for_all: 1", *DEVICE), conf(2, "wait_for_all: 1", "expected_votes: 3", *DEVICE), []),
        (conf(2, "two_node: 1"), conf(2, "two_node: 1", "expected_votes: 1"), ["quorum.expected_votes"]),
        (
            conf(4, "expected_votes: 5", *DEVICE),
            conf(4, "expected_votes: 3", *DEVICE),
            ["quorum.expected_votes"],
        ),
        (conf(2, *DEVICE), conf(2, *DEVICE[:-1], "net {", "tls: on", "}", "}"), []),
    ],
)
def test_files_must_start_alike(first: str, second: str, what: list[str]) -> None:
    files = {"a": parse_corosync_conf(first), "b": parse_corosync_conf(second)}
    assert [one.subject for one in differences(files)] == what


def test_exits_2_if_node_configs_differ(tmp_path: Path) -> None:
    """Files that agree are checked as one configuration. Files that differ exit with status 2."""
    same = [write(tmp_path, conf(3), name) for name in ("a", "b")]
    other = write(tmp_path, conf(4), "c")
    good, bad = run("--together", *same), run("--together", *same, other)
    assert (good.exit_code, bad.exit_code) == (0, 2)
    assert "survives any single failure" in good.stdout
    assert "node 4 is shut out" in bad.stdout
    assert bad.stdout.splitlines()[-1] == "exit status 2: the files differ in node 4, quorum"


@pytest.mark.parametrize(
    ("sizes", "totem", "ending"),
    [
        ((3, 3, 3, 4), (), "ignore it and keep running"),
        ((3, 3, 3, 4), ("transport: udpu",), "ignore it and keep running"),
        ((3, 3, 3, 4), ("block_unlisted_ips: no",), "ignore it and keep running"),
        ((3, 3, 3, 5, 5), (), "ignore it and keep running"),
        ((3, 3, 4, 4), (), "the whole cluster stops"),
        ((3, 4, 4), (), "the whole cluster stops"),
        ((3, 3, 3, 4), ("transport: udp",), "the whole cluster stops"),
        ((3, 3, 3, 4), ("transport: udpu", "block_unlisted_ips: no"), "the whole cluster stops"),
        ((3, 4), (), "if one of their members does list it, they cannot agree on a membership"),
    ],
)
def test_consequence_of_unlisted_node(sizes: tuple[int, ...], totem: tuple[str, ...], ending: str) -> None:
    """Each file lists nodes 1 to N, for one of the sizes."""
    files = {str(at): parse_corosync_conf(with_totem(conf(size), *totem)) for at, size in enumerate(sizes)}
    assert differences(files)[0].consequence.endswith(ending)


def test_secauth_is_same_as_aes256_with_sha256() -> None:
    short = parse_corosync_conf(with_totem(conf(3), "secauth: on"))
    long = parse_corosync_conf(with_totem(conf(3), "crypto_cipher: aes256", "crypto_hash: sha256"))
    assert differences({"a": short, "b": long}) == []


def test_secret_keys_are_redacted() -> None:
    files = {
        name: parse_corosync_conf(with_totem(conf(3), "secauth: on", f"key: {name * 200}")) for name in "ab"
    }
    assert list(map(str, differences(files))) == ["totem.key: hidden in a; hidden in b"]


def memberships_formed(daemon) -> int:
    return daemon.log_text().count("A new membership")


@pytest.mark.thorough
@pytest.mark.timeout(240)
def test_cluster_never_stabilizes_if_nodelists_differ(
    start_cluster: StartCluster,
) -> None:
    """A real cluster keeps re-forming while only some members have a running node in their file."""
    real = start_cluster(Config(nodes=tuple(map(Node, (1, 2, 3, 4)))))
    everybody = real[1].config
    real.discard()
    for nodeid in (2, 3):
        real[nodeid].config = replace(everybody, nodes=everybody.nodes[:3])
    for nodeid in (1, 2, 3):
        real[nodeid].start()
    for nodeid in (1, 2, 3):
        real[nodeid].wait_ready()
    real.wait_agreed()
    before = memberships_formed(real[2])
    real[4].start()
    # A joining node normally causes a single membership change. In this cluster, the changes never stop.
    eventually(lambda: memberships_formed(real[2]) >= before + 8, within=120, otherwise=real.describe)
    for nodeid in (2, 3):
        real[nodeid].discard()
        real[nodeid].config = everybody
    real.start()
    assert real.quorate()


@pytest.mark.thorough
@pytest.mark.timeout(240)
@pytest.mark.parametrize(
    "totem",
    [
        {"transport": "knet"},
        {"transport": "knet", "block_unlisted_ips": "no"},
        {"transport": "udpu"},
        {"transport": "udpu", "block_unlisted_ips": "no"},
        {"transport": "udp"},
    ],
    ids=lambda totem: " ".join(totem.values()),
)
def test_removed_node_has_the_stated_consequence(
    totem: dict[str, str], start_cluster: StartCluster, tmp_path: Path
) -> None:
    """Node 3 was removed from the files of the other nodes, and starts with its old file."""
    real = start_cluster(Config(nodes=tuple(map(Node, (1, 2, 3))), totem=totem))
    everybody = real[1].config
    real.discard()
    for nodeid in (1, 2):
        real[nodeid].config = replace(everybody, nodes=everybody.nodes[:2])
        real[nodeid].start()
    real.wait_agreed()
    before = len(real[1].log_text())
    real[3].start()

    def is_disturbed() -> bool:
        log = real[1].log_text()[before:]
        return log.count("A new membership") > 2 or log.count("Token has not been received") > 2

    files = {str(nodeid): parse_corosync_conf(real[nodeid].config.render(tmp_path)) for nodeid in (1, 2, 3)}
    if "the whole cluster stops" in differences(files)[0].consequence:
        eventually(is_disturbed, otherwise=real.describe)
    else:
        # Nothing marks the moment when a node has been ignored, so we watch for ten token timeouts.
        time.sleep(8)
        assert not is_disturbed()
        assert [status.members for status in real.statuses().values() if status] == [(1, 2), (1, 2), (3,)]
    for nodeid in (1, 2):
        real[nodeid].config = everybody
    real.restart()
