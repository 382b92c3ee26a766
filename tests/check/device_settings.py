"""Settings of corosync-qdevice, as pairs of a key below `quorum.device.` and its value.

tests/against_corosync/test_corosync_qdevice.py checks that the real device treats them as listed here.
"""

BASE = {
    "net.host": "127.0.0.1",
    "net.tls": "off",
    "heuristics.mode": "on",
    "heuristics.exec_a": "/bin/true",
}

ALWAYS_REJECTED = [
    ("heuristics.interval", "30"),
    ("heuristics.interval", "249"),
    ("heuristics.interval", "4294967296"),
    ("heuristics.sync_timeout", "-5000"),
    ("heuristics.timeout", ""),
    ("heuristics.timeout", "5s"),
    ("heuristics.timeout", "5_000"),
    ("heuristics.timeout", "5000\N{NO-BREAK SPACE}"),
    ("heuristics.mode", "true"),
    ("heuristics.mode", ""),
    ("heuristics.exec_b", ""),
    ("net.port", "5403\N{NO-BREAK SPACE}"),
]

REJECTED_BY_DEFAULT = [
    ("heuristics.interval", "250"),
    ("heuristics.interval", "3600001"),
    ("heuristics.timeout", "999"),
    ("heuristics.timeout", "120001"),
    ("heuristics.sync_timeout", "120001"),
]

ACCEPTED = [
    ("heuristics.interval", "1000"),
    ("heuristics.interval", "3600000"),
    ("heuristics.timeout", "+5000"),
    ("heuristics.sync_timeout", "0120000"),
    ("heuristics.mode", "SYNC"),
    ("heuristics.mode", "No"),
    ("net.port", "+5403"),
]
