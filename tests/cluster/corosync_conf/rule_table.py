"""A file for each rule by which corosync 3.1.7 rejects a corosync.conf, and files that just meet the rules.

`test_rules.py` runs our parser on these files, and `test_conf_refusals.py` runs corosync.
"""

from __future__ import annotations

from typing import NamedTuple

ONE = ("nodeid: 1", "name: one", "ring0_addr: 10.77.0.1")
TWO = ("nodeid: 2", "name: two", "ring0_addr: 10.78.0.2")
THREE = ("nodeid: 3", "name: three", "ring0_addr: 10.78.0.3")
ONE_WITH_TWO_LINKS = (*ONE, "ring1_addr: 10.77.1.1")
ONE_WITH_IPV6 = ("nodeid: 1", "ring0_addr: fd00:77::1")
UDP = "transport: udp"
UDPU = "transport: udpu"


class Refusal(NamedTuple):
    """A file that breaks one rule."""

    content: bytes
    reason: str
    """A part of the error message."""
    remedy: str = ""
    """A part of our advice."""
    needs_start: bool = False
    """Whether `corosync -t` exits before it applies the rule."""
    logged: str = ""
    """What corosync logs, if that differs from our message."""


def section(name, *lines):
    return "\n".join([f"{name} {{", *lines, "}"])


def interface(*lines, link=0):
    return section("interface", f"linknumber: {link}", *lines)


def device(*lines):
    return section("device", "model: net", *lines)


def conf(*totem, nodes=(ONE, TWO), head=("version: 2", "cluster_name: test"), quorum=()):
    """Return a file in which only the first node has an address of corosync's host."""
    sections = [
        section("totem", *head, *totem),
        section("nodelist", *(section("node", *node) for node in nodes)),
        section("quorum", "provider: corosync_votequorum", *quorum),
        section("logging", "to_stderr: yes", "to_syslog: no"),
    ]
    return "\n".join([*sections, ""]).encode()


def with_section(name, *lines):
    return conf() + section(name, *lines).encode() + b"\n"


def with_logger(*lines):
    return with_section("logging", section("logger_subsys", *lines))


def with_peer(address, *totem):
    return conf(*totem, nodes=[ONE, ("nodeid: 2", f"ring0_addr: {address}")])


REFUSED = {
    # Syntax
    "long line": Refusal(conf(511 * "#"), "Line too long", "510 bytes"),
    "long last line": Refusal(conf() + 511 * b"#", "Line too long"),
    "section without name": Refusal(conf("{", "}"), "Missing section name"),
    "text after opening brace": Refusal(conf("interface { ttl: 1", "}"), "Extra characters after opening"),
    "text after closing brace": Refusal(conf("interface {", "};"), "or after closing", "on its own line"),
    "extra closing brace": Refusal(conf() + b"}\n", "Unexpected closing brace"),
    "missing closing brace": Refusal(conf() + b"system {\n", "Missing closing brace"),
    "equals sign": Refusal(conf("token= 5000"), "Line is not opening", "use 'token: 5000'"),
    "C comment": Refusal(conf("// note"), "Line is not opening", "must start with '#'"),
    "only a no-break space": Refusal(conf("\xa0"), "Line is not opening", "no-break space"),
    "error in CRLF file": Refusal(conf("// note").replace(b"\n", b"\r\n"), "Line is not opening", "'#'"),
    "long section path": Refusal(conf(section(249 * "s")), "Start of section makes total cmap path too long"),
    "long key path": Refusal(conf(249 * "k" + ": 1"), "New key makes total cmap path too long"),
    # Names and types
    "space in key": Refusal(conf("cluster name: a"), "Can't store key", "whitespace"),
    "tab in key": Refusal(conf("cluster\tname: a"), "Can't store key", "whitespace"),
    "comment in key": Refusal(conf("token#old: 1"), "Can't store key", "put the comment"),
    "short key path": Refusal(conf() + b"ab: 1\n", "Can't store key", "3 to 255 characters"),
    "semicolon after number": Refusal(conf("token: 5000;"), "expected to be integer", "remove the ';'"),
    "brace after number": Refusal(conf("token: 5000 }"), "expected to be integer", "put the '}'"),
    "negative number": Refusal(conf("token: -1"), "(0..4294967295)"),
    "large uint8": Refusal(conf(interface("knet_link_priority: 256")), "(0..255)"),
    "large uint16": Refusal(conf(interface("mcastport: 65536")), "(0..65535)"),
    "large uint32": Refusal(conf(f"merge: {2**32}"), "(0..4294967295)"),
    "large int32": Refusal(conf(f"knet_compression_level: {2**31}"), "(-2147483648..2147483647)"),
    "large uint64": Refusal(conf(f"config_version: {2**64}"), "to be integer", logged="safe_atoq_range"),
    "small uint64": Refusal(conf(f"config_version: -{2**64}"), "to be integer", logged="safe_atoq_range"),
    "text in node subsection": Refusal(conf(nodes=[(*ONE, section("site", "nodeid: x"))]), "to be integer"),
    "unknown ip_version": Refusal(conf("ip_version: IPv4"), "Invalid ip_version"),
    "unknown crypto_model": Refusal(conf("crypto_model: tls"), "Invalid crypto model"),
    "unknown cipher": Refusal(conf("crypto_cipher: 3des"), "Invalid cipher type"),
    "unknown hash": Refusal(conf("crypto_hash: 0"), "Invalid hash type"),
    "unknown compression": Refusal(conf("knet_compression_model: zip"), "Invalid compression model"),
    "unknown key in member": Refusal(conf(interface(section("member", "name: a"))), "Only memberaddr"),
    "unknown key in uidgid": Refusal(with_section("uidgid", "user: root"), "Only uid and gid"),
    "empty uid": Refusal(with_section("uidgid", "uid:"), "user is not found"),
    "quoted gid": Refusal(with_section("uidgid", 'gid: "root"'), "group is not found", "remove the quotes"),
    # The logging and system sections
    "unknown timestamp": Refusal(with_section("logging", "timestamp: yes"), "unknown value for timestamp"),
    "unknown facility": Refusal(with_section("logging", "syslog_facility: local8"), "syslog facility"),
    "unknown value in logger": Refusal(with_logger("subsys: QUORUM", "debug: yes"), "value for debug"),
    "logger without subsys": Refusal(with_logger("debug: on"), "No subsys key in logger_subsys"),
    "long subsys": Refusal(with_logger("subsys: " + 64 * "S"), "unable to create new logging subsystem"),
    "daemon without name": Refusal(with_section("logging", section("logging_daemon")), "No name key"),
    "unknown qb_ipc_type": Refusal(with_section("system", "qb_ipc_type: mq"), "Invalid system.qb_ipc_type"),
    "unknown sched_rr": Refusal(with_section("system", "sched_rr: off"), "Invalid system.sched_rr"),
    "unknown cgroup mode": Refusal(with_section("system", "move_to_root_cgroup: off"), "Invalid system.move"),
    "unknown fallback": Refusal(with_section("system", "allow_knet_handle_fallback: 1"), "Invalid system"),
    "empty state_dir": Refusal(with_section("system", "state_dir:"), "Cannot chdir"),
    "unknown priority": Refusal(with_section("system", "priority: 5th"), "Priority value", needs_start=True),
    # Options of the totem section
    "unknown transport": Refusal(conf("transport: tcp"), "Invalid transport type"),
    "other version": Refusal(conf(head=["version: 3"]), "only parse version 2"),
    "cipher without hash": Refusal(conf("crypto_cipher: aes256"), "requires crypto_hash"),
    "encrypted udpu": Refusal(conf(UDPU, "secauth: on"), "only valid for the Knet"),
    "hash with udp": Refusal(conf(UDP, "crypto_hash: sha1"), "only valid for the Knet"),
    "short key": Refusal(conf("secauth: on", "key: " + 126 * "k"), "key is too short"),
    "short key without cipher": Refusal(conf("crypto_hash: sha1", "key: k"), "key is too short"),
    "long key": Refusal(conf("secauth: on", "key: " + 4096 * "k"), "Line too long"),
    "empty keyfile": Refusal(conf("secauth: on", "keyfile:"), "Could not open"),
    "quoted keyfile": Refusal(conf("secauth: on", 'keyfile: "/etc/corosync/authkey"'), "Could not open"),
    "unknown link_mode": Refusal(conf("link_mode: both"), "specified is invalid"),
    "unknown link_mode with udpu": Refusal(conf(UDPU, "link_mode: " + 63 * "x"), "specified is invalid"),
    "long link_mode": Refusal(conf("link_mode: " + 64 * "x"), "link_mode is too long"),
    # Timeouts
    "large token_warning": Refusal(conf("token_warning: 101"), "token warning parameter (101%)"),
    "short max_network_delay": Refusal(conf("max_network_delay: 29"), "max_network_delay parameter (29 ms)"),
    "short token": Refusal(conf("token: 29"), "token timeout parameter (29 ms)", "remove token to"),
    "short token with one node": Refusal(conf("token: 29", nodes=[ONE]), "token timeout parameter (29 ms)"),
    "short token with coefficient": Refusal(
        conf("token: 20", "token_coefficient: 9", nodes=[ONE, TWO, THREE]), "token timeout parameter (29 ms)"
    ),
    "token overflow": Refusal(
        conf(f"token: {2**32 - 650}", nodes=[ONE, TWO, THREE]), "parameter (0 ms)", "overflows 32 bits"
    ),
    "retransmit after overflow": Refusal(
        conf(f"token: {2**32 - 600}", nodes=[ONE, TWO, THREE]), "Not appropriate token", "overflows 32 bits"
    ),
    "short token_retransmit": Refusal(conf("token_retransmit: 29"), "retransmit timeout parameter (29 ms)"),
    "short derived retransmit": Refusal(conf("token: 125"), "Not appropriate token", "remove token to"),
    "many retransmits": Refusal(
        conf("token_retransmits_before_loss_const: 100"), "Not appropriate token", "remove token_retransmits"
    ),
    "short hold": Refusal(conf("hold: 13"), "hold timeout parameter (13 ms)"),
    "short join": Refusal(conf("join: 29"), "join timeout parameter (29 ms) may not be less than (30 ms)"),
    "short consensus": Refusal(conf("join: 30", "consensus: 29"), "consensus timeout parameter (29 ms)"),
    "consensus below join": Refusal(conf("consensus: 49"), "less than join timeout (50 ms)"),
    "join above derived consensus": Refusal(conf("join: 3601"), "parameter (3600 ms)", "increase the"),
    "short merge": Refusal(conf("merge: 29"), "merge timeout parameter (29 ms)"),
    "short downcheck": Refusal(conf("downcheck: 29"), "downcheck timeout parameter (29 ms)"),
    # Links
    "ninth link": Refusal(conf(nodes=[(*ONE, "ring8_addr: 10.77.1.1")]), "ring number 8"),
    "ninth link on peer": Refusal(conf(nodes=[ONE, (*TWO, "ring8_addr: 10.78.1.2")]), "ring number 8"),
    "ninth interface": Refusal(conf(interface("mcastport: 5500", link=8)), "ring number 8"),
    "unknown knet_transport": Refusal(conf(interface("knet_transport: tcp")), "Unrecognised knet_transport"),
    "port 0": Refusal(
        conf(interface("mcastport: 0"), nodes=[("nodeid: 1", "name: 10.77.0.1", "ring1_addr: 10.77.1.1")]),
        "No multicast port",
        "use mcastport: 5405",
    ),
    "ttl with knet": Refusal(conf(interface("ttl: 2")), "Can only set ttl"),
    "ttl with udpu": Refusal(conf(UDPU, interface("ttl: 0")), "Can only set ttl"),
    "ttl on link 1": Refusal(conf(interface("ttl: 2", link=1), nodes=[ONE_WITH_TWO_LINKS]), "only set ttl"),
    "link priority with udpu": Refusal(conf(UDPU, interface("knet_link_priority: 2")), "link priority"),
    "link priority with udp": Refusal(conf(UDP, interface("knet_link_priority: 2")), "link priority"),
    "two links with udpu": Refusal(conf(UDPU, nodes=[ONE_WITH_TWO_LINKS]), "too many configured interfaces"),
    "ninth interface with udp": Refusal(
        conf(
            UDP,
            interface("bindnetaddr: 10.77.0.0", "broadcast: yes"),
            interface("bindnetaddr: 10.77.1.0", link=8),
        ),
        "ring number 8",
    ),
    "two links with udp": Refusal(conf(UDP, nodes=[ONE_WITH_TWO_LINKS]), "too many configured interfaces"),
    "two links without names": Refusal(
        conf(nodes=[("nodeid: 1", "ring0_addr: 10.77.0.1", "ring1_addr: 10.77.1.1")]), "must have a 'name'"
    ),
    "two links and an unnamed peer": Refusal(
        conf(nodes=[ONE_WITH_TWO_LINKS, ("nodeid: 2", "ring0_addr: 10.78.0.2", "ring1_addr: 10.78.1.2")]),
        "must have a 'name'",
        "give node 10.78.0.2 a name",
    ),
    "two links and an empty node": Refusal(
        conf(nodes=[ONE_WITH_TWO_LINKS, (), (*TWO, "ring1_addr: 10.78.1.2")]), "must have a 'name'"
    ),
    "node without second link": Refusal(
        conf(nodes=[ONE_WITH_TWO_LINKS, TWO]), "same number of links", "give node two"
    ),
    "interface without addresses": Refusal(conf(interface("mcastport: 5500", link=1)), "number of links"),
    "mixed address families": Refusal(with_peer("fd00:78::2"), "link 0 have different IP families"),
    "mixed families on link 1": Refusal(
        conf(nodes=[ONE_WITH_TWO_LINKS, (*TWO, "ring1_addr: fd00:78::2")]),
        "link 1 have different IP families",
    ),
    # Nodes
    "mistyped address": Refusal(with_peer("10.78.0.256"), "failed to parse node address", "an IP address"),
    "two addresses in one value": Refusal(with_peer("10.78.0.2 10.78.1.2"), "failed to parse node address"),
    "IPv6 with ipv4": Refusal(with_peer("fd00:78::2", "ip_version: ipv4"), "failed to parse node address"),
    "IPv4 with ipv6": Refusal(conf("ip_version: ipv6", nodes=[ONE_WITH_IPV6, TWO]), "failed to parse node"),
    "IPv6 with udp": Refusal(with_peer("fd00:78::2", UDP), "failed to parse node address"),
    "invalid bindnetaddr": Refusal(conf(interface("bindnetaddr: 10.77.1.0/24", link=1)), "parse bindnet"),
    "local node without id": Refusal(conf(nodes=[("ring0_addr: 10.77.0.1",)]), "nodeid for the local node"),
    "peer without id": Refusal(conf(nodes=[ONE, ("ring0_addr: 10.78.0.2",)]), "nodeid to be specified"),
    "large node id": Refusal(conf(nodes=[ONE, ("nodeid: 65536", "ring0_addr: 10.78.0.2")]), "than 65536"),
    "duplicate node id": Refusal(conf(nodes=[ONE, TWO, (*THREE, "nodeid: 2")]), "Nodeid 2 appears twice"),
    "duplicate derived id": Refusal(
        conf(UDPU, nodes=[(*ONE, f"nodeid: {0x0A4E0002}"), ("ring0_addr: 10.78.0.2",)]),
        "appears twice",
        logged="appears twice",
    ),
    "IPv6 without node id": Refusal(
        conf(UDPU, nodes=[ONE_WITH_IPV6, ("ring0_addr: fd00:78::2",)]), "An IPV6 network requires"
    ),
    "no nodes": Refusal(conf(nodes=[]), "No interfaces defined"),
    "node without name or address": Refusal(
        conf(interface("mcastport: 5405"), nodes=[("nodeid: 1",)]),
        "No valid name found",
        "give each node a ring0_addr",
    ),
    "members instead of nodes": Refusal(
        conf(UDPU, interface("bindnetaddr: 10.77.0.0", section("member", "memberaddr: 10.77.0.1")), nodes=[]),
        "No valid name found",
    ),
    "invalid member": Refusal(
        conf(UDPU, interface(section("member", "memberaddr: 10.77.0.1/24")), nodes=[]), "failed to parse"
    ),
    "first node without address": Refusal(conf(nodes=[("nodeid: 3",), ONE]), "Assertion", needs_start=True),
    "bindnetaddr and ignored list": Refusal(
        conf(interface("bindnetaddr: 10.77.0.0"), nodes=[("nodeid: 3",), ONE]), "No valid name found"
    ),
    "members on one of two links": Refusal(
        conf(interface(section("member", "memberaddr: 10.77.0.1"), link=1), nodes=[("nodeid: 3",), ONE]),
        "same number of links",
    ),
    # Multicast
    "multicast without cluster_name": Refusal(
        conf(UDP, head=["version: 2"]), "No multicast address", "add a cluster_name"
    ),
    "second link with multicast": Refusal(
        conf(UDP, nodes=[ONE, (*TWO, "ring1_addr: 10.78.1.2")]), "No multicast address", "only one link"
    ),
    "second link with broadcast": Refusal(
        conf(UDP, interface("broadcast: yes"), nodes=[ONE, (*TWO, "ring1_addr: 10.78.1.2")]),
        "No multicast address",
    ),
    "invalid mcastaddr": Refusal(conf(UDP, interface("mcastaddr: 239.1.1.1/8")), "failed to parse mcast"),
    "unicast mcastaddr": Refusal(conf(UDP, interface("mcastaddr: 223.1.1.1")), "not a correct multicast"),
    "reserved mcastaddr": Refusal(conf(UDP, interface("mcastaddr: 240.0.0.1")), "not a correct multicast"),
    "unicast IPv6 mcastaddr": Refusal(
        conf(UDP, "ip_version: ipv6", interface("mcastaddr: fe00::9"), nodes=[ONE_WITH_IPV6]),
        "not a correct multicast",
        needs_start=True,
        logged="join ipv6 multicast group failed",
    ),
    "disabled broadcast": Refusal(
        conf(UDP, interface("broadcast: no", "mcastaddr: 10.77.0.9")), "not a correct multicast"
    ),
    "mcastaddr of another family": Refusal(
        conf(UDP, "ip_version: ipv4-6", interface("mcastaddr: ff15::1")), "family does not match"
    ),
    # The quorum section. corosync starts faster with udpu.
    "unknown provider": Refusal(conf(UDPU, quorum=["provider: x"]), "Invalid quorum", needs_start=True),
    "device with two_node": Refusal(
        conf(UDPU, quorum=["two_node: 1", device()]), "two_node and quorum device", needs_start=True
    ),
    "device with tie breaker": Refusal(
        conf(UDPU, quorum=["auto_tie_breaker: 1", device()]), "not compatible", needs_start=True
    ),
    "device with too many votes": Refusal(
        conf(UDPU, quorum=["expected_votes: 3", device("votes: 2")]), "votes is too high", needs_start=True
    ),
    "device with expected_votes": Refusal(
        conf(UDPU, quorum=["expected_votes: 3", device()]), "votes must be specified", needs_start=True
    ),
    "device with unequal votes": Refusal(
        conf(UDPU, nodes=[ONE, (*TWO, "quorum_votes: 2")], quorum=[device()]),
        "votes must be specified",
        needs_start=True,
    ),
    "tie breaker with odd votes": Refusal(
        conf(UDPU, nodes=[ONE, TWO, THREE], quorum=["auto_tie_breaker: 1", "last_man_standing: 1"]),
        "odd sized cluster",
        needs_start=True,
    ),
}

STARTED = {
    "shortest key": conf("secauth: on", "key: " + 127 * "k"),
    "largest node id": conf(nodes=[ONE, ("nodeid: 65535", "ring0_addr: 10.78.0.2")]),
    "eighth link": conf(nodes=[(*ONE, "ring7_addr: 10.77.1.1")]),
    "ttl with multicast": conf(UDP, interface("ttl: 2", "mcastaddr: 239.1.1.1")),
    "broadcast without cluster_name": conf(UDP, interface("broadcast: yes"), head=["version: 2"]),
    "broadcast with unicast mcastaddr": conf(UDP, interface("broadcast: yes", "mcastaddr: 10.77.0.9")),
    "numeric priority": with_section("system", "priority: -1"),
    "lowest priority": with_section("system", "priority: min"),
    "empty priority": with_section("system", "priority:"),
    "highest priority": with_section("system", "priority: max"),
}
"""The accepted files that `corosync -t` can't judge completely."""

ACCEPTED = {
    **STARTED,
    "longest line": conf(510 * "#"),
    "longest last line": conf() + 510 * b"#",
    "line that starts with NUL": conf("\0junk"),
    "CRLF": conf().replace(b"\n", b"\r\n"),
    "colon before brace": conf().replace(b"totem {", b"totem: {"),
    "longest paths": conf(section(248 * "s"), 248 * "k" + ": 1"),
    "largest numbers": conf(
        f"config_version: {2**64 - 1}", interface("mcastport: 65535", "knet_link_priority: 255")
    ),
    "smallest numbers": conf(f"config_version: -{2**64 - 1}", f"knet_compression_level: -{2**31}"),
    "longest subsys": with_logger("subsys: " + 63 * "S"),
    "uppercase log levels": with_section(
        "logging", "syslog_level: INFO", "syslog_priority: INFO", "logfile_priority: INFO"
    ),
    "hash without cipher": conf("crypto_hash: sha1"),
    "unused short key": conf("key: k"),
    "short key beside keyfile": conf("secauth: on", "key: k", "keyfile: /etc/corosync/authkey"),
    "active links": conf("link_mode: active", interface("knet_transport: sctp")),
    "round-robin links": conf("link_mode: rr", interface("knet_transport: udp")),
    "largest token_warning": conf("token_warning: 100"),
    "shortest timeouts": conf(
        "max_network_delay: 30",
        "token: 30",
        "token_retransmit: 30",
        "hold: 14",
        "join: 30",
        "consensus: 30",
        "merge: 30",
        "downcheck: 30",
    ),
    "shortest derived timeouts": conf("token: 126"),
    "timeouts of 0": conf("token: 0", "join: 0"),
    "link priority 0 with udpu": conf(UDPU, interface("knet_link_priority: 0")),
    "port 0 on a local link": conf(interface("mcastport: 0")),
    "one family per link": conf(nodes=[(*ONE, "ring1_addr: fd00:77::1"), (*TWO, "ring1_addr: fd00:78::2")]),
    "host name beside address": with_peer("host2"),
    "IPv6 with zone": conf(nodes=[ONE_WITH_IPV6, ("nodeid: 2", "ring0_addr: fe80::2%lo")]),
    "large node id with udpu": conf(UDPU, nodes=[ONE, ("nodeid: 65536", "ring0_addr: 10.78.0.2")]),
    "derived node id with udp": conf(UDP, nodes=[("ring0_addr: 10.77.0.1",)]),
    "host names without ids": conf(UDPU, nodes=[("ring0_addr: host1",), ("ring0_addr: host2",)]),
    "first node without link 0": conf(
        interface("bindnetaddr: 10.77.0.0", link=1),
        nodes=[("nodeid: 1", "name: 10.77.0.1", "ring1_addr: 10.77.1.1")],
    ),
    "unused member": conf(UDPU, interface(section("member", "memberaddr: 10.77.0.1/24"))),
    "unused bindnetaddr": conf(interface("bindnetaddr: 10.77.0.0/24")),
    "unused interface with udp": conf(UDP, interface("mcastport: 5500", link=1)),
    "lowest mcastaddr": conf(UDP, interface("mcastaddr: 224.0.0.1")),
    "mcastaddr with host name": with_peer("host2", UDP, interface("mcastaddr: 239.1.1.1")),
    "IPv6 mcastaddr": conf(UDP, "ip_version: ipv6", interface("mcastaddr: ff15::1"), nodes=[ONE_WITH_IPV6]),
}

HIGH_ADDRESS = [ONE, ("ring0_addr: 192.0.2.2",)]
OTHER_DAEMON = with_section("logging", section("logging_daemon", "name: other", "subsys: A"))

STORED = {
    "derived id": (conf(UDPU, nodes=HIGH_ADDRESS), "nodelist.node.1.nodeid", 0xC0000202),
    "cleared high bit": (
        conf(UDPU, "clear_node_high_bit: yes", nodes=HIGH_ADDRESS),
        "nodelist.node.1.nodeid",
        0x40000202,
    ),
    "negative uint64": (conf(UDPU, "config_version: -1"), "totem.config_version", 2**64 - 1),
    "negative int32": (conf(UDPU, "knet_compression_level: -1"), "totem.knet_compression_level", -1),
    "last subsys": (with_logger("subsys: A", "subsys: B"), "logging.logger_subsys.B.subsys", "B"),
    "other daemon": (OTHER_DAEMON, "logging.logging_daemon.other.A.name", "other"),
}
"""Accepted files, each with a cmap key that corosync doesn't store as written, and that key's value."""
