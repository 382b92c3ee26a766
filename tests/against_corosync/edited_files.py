"""Valid corosync.conf files, and typical edits to them.

An `Edit` consists of a name and two numbers, which select the position and the content. This keeps failing
examples short and reproducible.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

FILES: Final = (
    """\
# two nodes
totem {
    version: 2
    cluster_name: pair
    transport: knet
    crypto_cipher: aes256
    crypto_hash: sha256
}

nodelist {
    node {
        ring0_addr: 10.77.0.1
        name: one
        nodeid: 1
    }
    node {
        ring0_addr: 10.77.0.2
        name: two
        nodeid: 2
    }
}

quorum {
    provider: corosync_votequorum
    two_node: 1
}

logging {
    to_syslog: no
    timestamp: on
}
""",
    """\
totem {
    version: 2
    secauth: off
    transport: udpu
    interface {
        member {
            memberaddr: 10.77.0.1
        }
        member {
            memberaddr: 10.77.0.2
        }
        ringnumber: 0
        bindnetaddr: 10.77.0.0
        mcastport: 5405
        ttl: 1
    }
}
quorum {
    provider: corosync_votequorum
    expected_votes: 3
    wait_for_all: 1
    last_man_standing: 1
}
nodelist {
    node {
        ring0_addr: 10.77.0.1
    }
    node {
        ring0_addr: 10.77.0.2
    }
    node {
        ring0_addr: 10.77.0.3
        quorum_votes: 1
    }
}
logging {
    to_syslog: no
    logger_subsys {
        subsys: QUORUM
        debug: off
    }
}
""",
    """\
logging {
  debug: off
  to_syslog: no
}
nodelist {
  node {
    name: a
    nodeid: 1
    quorum_votes: 1
    ring0_addr: 10.77.0.1
    ring1_addr: 10.77.1.1
  }
  node {
    name: b
    nodeid: 2
    quorum_votes: 2
    ring0_addr: 10.77.0.2
    ring1_addr: 10.77.1.2
  }
  node {
    name: c
    nodeid: 3
    quorum_votes: 1
    ring0_addr: 10.77.0.3
    ring1_addr: 10.77.1.3
  }
}
quorum {
  provider: corosync_votequorum
  device {
    model: net
    votes: 1
    net {
      algorithm: ffsplit
      host: qnetd.example.com
    }
  }
}
totem {
  cluster_name: links
  config_version: 3
  interface {
    linknumber: 0
  }
  interface {
    linknumber: 1
    knet_link_priority: 5
  }
  ip_version: ipv4-6
  link_mode: passive
  secauth: on
  version: 2
}
""",
    """\
totem {
    version: 2
    cluster_name: many
    transport: udp
    token: 5000
    join: 60
    max_messages: 20
}
nodelist {
    node {
        ring0_addr: host1
        nodeid: 1
    }
    node {
        ring0_addr: host2
        nodeid: 2
    }
    node {
        ring0_addr: host3
        nodeid: 3
    }
    node {
        ring0_addr: host4
        nodeid: 4
    }
}
quorum {
    provider: corosync_votequorum
    auto_tie_breaker: 1
    auto_tie_breaker_node: lowest
}
logging {
    to_syslog: no
    to_logfile: yes
    logfile: /var/log/cluster/corosync.log
}
system {
    qb_ipc_type: shm
}
uidgid {
    uid: 0
}
""",
)
"""Valid files that use the addresses and host names from `real_parser`."""


def _listed(text: str) -> list[str]:
    return [part.strip(" \n") for part in text.split("|")]


_VALUES: Final = _listed(
    """
    0 | 1 | 2 | 3 | -1 | 01 | +1 | 255 | 256 | 300 | 65536 | 4294967295 | 4294967296 | 1.5 | 0x1 |  | yes |
    no | on | off | true | YES | '1' | "1" | none | lowest | highest | 1 2 | 2,1 | one | 10.77.0.1 |
    10.77.0.2 | 10.77.0.4 | 10.77.1.4 | 10.77.0.0 | 10.77.1 | 010.077.0.1 | 10.77.0.1/24 | fd00:77::1 |
    fd00:77::2 | host1 | host2 | host5 | HOST1 | localhost | 239.1.1.1 | 10.77.0.300 | knet | udp | udpu |
    KNET | aes256 | sha256 | sha1 | ipv4 | ipv6 | active | warn | warning | corosync_votequorum |
    votequorum | net | shm | socket | { | } | 1 } | 1 # one | 1; two | 1\u00a0
    """
)

_LINES: Final = _listed(
    """
    two_node: 1 | two_node: 0 | expected_votes: 2 | expected_votes: 5 | wait_for_all: 0 | wait_for_all: 1 |
    last_man_standing: 1 | auto_tie_breaker: 1 | auto_tie_breaker_node: 2 1 | allow_downscale: 1 |
    last_man_standing_window: 20000 | expected_votes_tracking: 1 | votes: 1 |
    provider: corosync_votequorum | quorum_votes: 0 | quorum_votes: 3 | nodeid: 1 | nodeid: 7 | name: a |
    ring1_addr: 10.77.1.1 | ring2_addr: 10.77.2.1 | ring9_addr: 10.77.2.1 | ring0_addr: 10.77.0.5 |
    ring0_addr: | ring_addr: 10.77.0.5 | version: 2 | version: 1 | transport: knet | transport: udpu |
    secauth: on | secauth: off | token: 10 | token: 1000 | consensus: 100 | join: 5000 | hold: 1 |
    merge: 1 | token_warning: 101 | netmtu: 1500 | token_retransmits_before_loss_const: 200 |
    crypto_hash: none | crypto_cipher: none | crypto_hash: md5 | crypto_model: nss | link_mode: active |
    link_mode: fast | ip_version: ipv6 | ip_version: ipv4 | cluster_name: x | clear_node_high_bit: yes |
    knet_compression_model: none | rrp_mode: passive | linknumber: 0 | linknumber: 1 | linknumber: 8 |
    ringnumber: 1 | bindnetaddr: 10.77.0.0 | ttl: 2 | mcastaddr: 239.1.1.1 | mcastaddr: 10.77.0.1 |
    mcastport: 0 | mcastport: 5410 | broadcast: yes | knet_transport: sctp | knet_transport: tcp |
    knet_link_priority: 1 | debug: on | debug: yes | subsys: X | syslog_priority: warn |
    syslog_facility: LOCAL0 | to_logfile: 1 | timestamp: yes | fileline: on | qb_ipc_type: native |
    qb_ipc_type: posix | sched_rr: no | priority: high | priority: 5 | uid: 0 | gid: 0 | model: net |
    model: | timeout: 5000 | { | } | node { | nodelist { | quorum { | totem { | interface { | device { |
    logging { | system { | resources { | # a note |   # a note: { | x | a: b | service: x
    """
)
"""Lines that an edit can add to any section."""

Lines = list[str]


def _replace_value(lines: Lines, at: int, what: int) -> Lines:
    key, colon, _ = lines[at].partition(":")
    return [*lines[:at], f"{key}: {_VALUES[what % len(_VALUES)]}" if colon else lines[at], *lines[at + 1 :]]


def _add_line(lines: Lines, at: int, what: int) -> Lines:
    return [*lines[:at], "    " + _LINES[what % len(_LINES)], *lines[at:]]


def _add_section(lines: Lines, at: int, what: int) -> Lines:
    """Duplicate one of the file's sections."""
    starts = [number for number, line in enumerate(lines) if line.rstrip().endswith("{")]
    if not starts:
        return lines
    start = end = starts[what % len(starts)]
    depth = 0
    for end in range(start, len(lines)):
        depth += lines[end].count("{") - lines[end].count("}")
        if depth == 0:
            break
    return [*lines[:at], *lines[start : end + 1], *lines[at:]]


def _on_line(change: Callable[[str], str]) -> Callable[[Lines, int, int], Lines]:
    return lambda lines, at, _: [*lines[:at], *change(lines[at]).split("\n"), *lines[at + 1 :]]


def _move_line(lines: Lines, at: int, what: int) -> Lines:
    rest, to = lines[:at] + lines[at + 1 :], what % len(lines)
    return [*rest[:to], lines[at], *rest[to:]]


def _join_lines(lines: Lines, at: int, what: int) -> Lines:
    return [*lines[:at], " ".join(lines[at : at + 2]), *lines[at + 2 :]]


EDITS: Final[Mapping[str, Callable[[Lines, int, int], Lines]]] = {
    "replace a value": _replace_value,
    "add a line": _add_line,
    "repeat a section": _add_section,
    "move a line": _move_line,
    "join a line with the next": _join_lines,
    "remove a line": lambda lines, at, _: lines[:at] + lines[at + 1 :],
    "repeat a line": lambda lines, at, _: [*lines[:at], lines[at], *lines[at:]],
    "comment a line out": _on_line(lambda line: "#" + line),
    "add a comment behind a line": _on_line(lambda line: line + "  # as agreed"),
    "write = for :": _on_line(lambda line: line.replace(":", " =", 1)),
    "leave the colon out": _on_line(lambda line: line.replace(":", "", 1)),
    "leave the space out": _on_line(lambda line: line.replace(": ", ":", 1)),
    "write a colon before a brace": _on_line(lambda line: line.replace(" {", ": {")),
    "put a brace on the next line": _on_line(lambda line: line.replace(" {", "\n{")),
    "write a key in another case": _on_line(str.title),
    "write a line in another case": _on_line(str.upper),
    "paste no-break spaces": _on_line(lambda line: line.replace("    ", "\u00a0" * 4)),
    "indent with tabs": _on_line(lambda line: line.replace("  ", "\t")),
    "leave blanks behind a line": _on_line(lambda line: line + " \t "),
    "write a long line": _on_line(lambda line: line + " " * 600),
}


SAVED_AS: Final[Mapping[str, Callable[[str], bytes]]] = {
    "plain": str.encode,
    "without a last line end": lambda text: text.rstrip("\n").encode(),
    "on Windows": lambda text: text.replace("\n", "\r\n").encode(),
    "with a byte order mark": lambda text: text.encode("utf-8-sig"),
    "as Latin-1": lambda text: text.encode("latin-1", "replace"),
    "as UTF-16": lambda text: text.encode("utf-16"),
    "as UTF-16 without a mark": lambda text: text.encode("utf-16-be"),
    "on an old Mac": lambda text: text.replace("\n", "\r").encode(),
}

Edit = tuple[str, int, int]


def edited(file: int, edits: list[Edit], saved: str = "plain") -> bytes:
    """Apply the edits to a file, and return the bytes that an editor would save."""
    lines = FILES[file].splitlines()
    for name, at, what in edits:
        if lines:
            lines = EDITS[name](lines, at % len(lines), what)
    return SAVED_AS[saved]("\n".join([*lines, ""]))
