"""Our parser rejects a faulty totem section or node list for the same reason as corosync."""

from __future__ import annotations

import pytest

from votequorum_ipc.cluster import ConfigurationError
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

ONE = ("nodeid: 1", "name: one", "ring0_addr: 10.77.0.1")
TWO = ("nodeid: 2", "name: two", "ring0_addr: 10.78.0.2")
ONE_WITH_TWO_LINKS = (*ONE, "ring1_addr: 10.77.1.1")
UDP = "transport: udp"
UDPU = "transport: udpu"


def section(name, *lines):
    return "\n".join([f"{name} {{", *lines, "}"])


def interface(*lines, link=0):
    return section("interface", f"linknumber: {link}", *lines)


def conf(*totem, nodes=(ONE, TWO), head=("version: 2", "cluster_name: test")):
    """Return a file in which only the first node has an address of corosync's host."""
    sections = [
        section("totem", *head, *totem),
        section("nodelist", *(section("node", *node) for node in nodes)),
        section("quorum", "provider: corosync_votequorum"),
        section("logging", "to_stderr: yes", "to_syslog: no"),
    ]
    return "\n".join([*sections, ""]).encode()


REFUSED = {
    "unknown transport": conf("transport: tcp"),
    "other version": conf(head=["version: 3"]),
    "cipher without hash": conf("crypto_cipher: aes256"),
    "encrypted udpu": conf(UDPU, "secauth: on"),
    "short key": conf("secauth: on", "key: " + 126 * "k"),
    "long key": conf("secauth: on", "key: " + 4096 * "k"),
    "quoted keyfile": conf("secauth: on", 'keyfile: "/etc/corosync/authkey"'),
    "unknown link_mode": conf("link_mode: both"),
    "long link_mode": conf("link_mode: " + 64 * "x"),
    "ninth link": conf(nodes=[(*ONE, "ring8_addr: 10.77.1.1")]),
    "ninth interface": conf(interface("mcastport: 5500", link=8)),
    "unknown knet_transport": conf(interface("knet_transport: tcp")),
    "port 0": conf(
        interface("mcastport: 0"), nodes=[("nodeid: 1", "name: 10.77.0.1", "ring1_addr: 10.77.1.1")]
    ),
    "ttl with knet": conf(interface("ttl: 2")),
    "link priority with udpu": conf(UDPU, interface("knet_link_priority: 2")),
    "two links with udpu": conf(UDPU, nodes=[ONE_WITH_TWO_LINKS]),
    "two links without names": conf(nodes=[("nodeid: 1", "ring0_addr: 10.77.0.1", "ring1_addr: 10.77.1.1")]),
    "two links and an empty node": conf(nodes=[ONE_WITH_TWO_LINKS, (), (*TWO, "ring1_addr: 10.78.1.2")]),
    "node without second link": conf(nodes=[ONE_WITH_TWO_LINKS, TWO]),
    "interface without addresses": conf(interface("mcastport: 5500", link=1)),
    "mixed address families": conf(nodes=[ONE, ("nodeid: 2", "ring0_addr: fd00:78::2")]),
    "large node id": conf(nodes=[ONE, ("nodeid: 65536", "ring0_addr: 10.78.0.2")]),
    "IPv6 without node id": conf(
        UDPU, nodes=[("nodeid: 1", "ring0_addr: fd00:77::1"), ("ring0_addr: fd00:78::2",)]
    ),
    "no nodes": conf(nodes=[]),
    "members instead of nodes": conf(
        UDPU, interface("bindnetaddr: 10.77.0.0", section("member", "memberaddr: 10.77.0.1")), nodes=[]
    ),
    "invalid member": conf(UDPU, interface(section("member", "memberaddr: 10.77.0.1/24")), nodes=[]),
    "first node without address": conf(nodes=[("nodeid: 3",), ONE]),
    "multicast without cluster_name": conf(UDP, head=["version: 2"]),
    "second link with multicast": conf(UDP, nodes=[ONE, (*TWO, "ring1_addr: 10.78.1.2")]),
    "members on one of two links": conf(
        interface(section("member", "memberaddr: 10.77.0.1"), link=1), nodes=[("nodeid: 3",), ONE]
    ),
    "invalid mcastaddr": conf(UDP, interface("mcastaddr: 239.1.1.1/8")),
    "unicast mcastaddr": conf(UDP, interface("mcastaddr: 10.77.0.9")),
    "mcastaddr of another family": conf(UDP, "ip_version: ipv4-6", interface("mcastaddr: ff15::1")),
}

ACCEPTED = {
    "shortest key": conf("secauth: on", "key: " + 127 * "k"),
    "largest node id": conf(nodes=[ONE, ("nodeid: 65535", "ring0_addr: 10.78.0.2")]),
    "eighth link": conf(nodes=[(*ONE, "ring7_addr: 10.77.1.1")]),
    "ttl with multicast": conf(UDP, interface("ttl: 2", "mcastaddr: 239.1.1.1")),
    "broadcast without cluster_name": conf(UDP, interface("broadcast: yes"), head=["version: 2"]),
    "broadcast with unicast mcastaddr": conf(UDP, interface("broadcast: yes", "mcastaddr: 10.77.0.9")),
}


@pytest.mark.parametrize("name", REFUSED)
def test_refusal_has_corosyncs_reason(name, reference_parser):
    refusal = reference_parser.read(REFUSED[name]).refusal
    with pytest.raises(ConfigurationError) as raised:
        parse_corosync_conf(REFUSED[name])
    assert raised.value.reason in refusal


def test_multicast_node_without_address_is_absent(reference_parser):
    """The file is valid on the other node."""
    content = conf(UDP, nodes=[("nodeid: 1", "name: 10.77.0.1"), TWO])
    reason = "No multicast address specified for interface 0"
    assert reason in reference_parser.read(content).refusal
    parsed = parse_corosync_conf(content)
    assert parsed.absent == (1,)
    assert reason in parsed.warnings[0]


@pytest.mark.parametrize("name", ACCEPTED)
def test_borderline_file_is_accepted(name, reference_parser):
    assert reference_parser.read(ACCEPTED[name]).refusal == ""
    assert parse_corosync_conf(ACCEPTED[name]).absent == ()
