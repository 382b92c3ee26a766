"""The parser applies each of corosync's rules, and accepts the files that just meet them."""

from __future__ import annotations

import pytest

from votequorum_ipc.cluster import ConfigurationError
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

from .rule_table import ACCEPTED, ONE, REFUSED, TWO, UDP, UDPU, conf, with_logger


@pytest.mark.parametrize("name", REFUSED)
def test_broken_rule_is_reported(name):
    refusal = REFUSED[name]
    with pytest.raises(ConfigurationError) as raised:
        parse_corosync_conf(refusal.content)
    assert refusal.reason in raised.value.reason
    assert refusal.remedy in raised.value.remedy


@pytest.mark.parametrize("name", ACCEPTED)
def test_borderline_file_is_valid(name):
    assert parse_corosync_conf(ACCEPTED[name]).absent == ()


@pytest.mark.parametrize(
    ("content", "line"),
    [
        pytest.param(conf(511 * "#"), 511 * "#", id="long line"),
        pytest.param(conf("crypto_cipher: aes256", "crypto_hash: none"), "crypto_hash: none", id="two keys"),
        pytest.param(conf(nodes=[ONE, TWO[1:]]), "name: two", id="whole node"),
        pytest.param(conf(nodes=[ONE, (*TWO[1:], "nodeid: 01")]), "nodeid: 01", id="duplicate id"),
        pytest.param(with_logger("subsys: A B", "debug: on"), "subsys: A B", id="part of a name"),
    ],
)
def test_error_points_to_its_line(content, line):
    with pytest.raises(ConfigurationError) as raised:
        parse_corosync_conf(content)
    assert raised.value.line == content.decode().splitlines().index(line) + 1


@pytest.mark.parametrize(
    ("transport", "peer", "advice"),
    [
        ("transport: knet", ["nodeid: 2", "ring0_addr: 10.77.0.1"], "give each node its own address"),
        ("transport: knet", ["nodeid: 2", "name: two"], "give node two a ring0_addr"),
        (UDP, ["nodeid: 2", "name: two"], "give node two a ring0_addr"),
        (UDPU, ["quorum_votes: 1"], "No valid name found"),
    ],
    ids=["shared address", "no address", "no address with udp", "only votes"],
)
def test_faulty_peer_is_absent(transport, peer, advice):
    parsed = parse_corosync_conf(conf(transport, nodes=[ONE, peer]))
    assert parsed.absent == (2,)
    assert advice in parsed.warnings[0]
