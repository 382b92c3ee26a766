"""The sections and keys that corosync recognizes, with the type or the allowed values of each key.

Sources:

- `main_config_parser_cb` in exec/coroparse.c (corosync 3.1.7)
- exec/logconfig.c (corosync 3.1.7)
- corosync.conf(5) and corosync-qdevice(8)
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final, NamedTuple, get_args

from ...types import TransportName, ValueType
from ..config import DEVICE_OPTIONS, QUORUM_OPTIONS
from .releases import FLAT_SECTIONS, Release

_MAX_LISTED_CHOICES: Final = 20


def _c_number(text: str) -> int | None:
    """Parse a decimal, hexadecimal or octal number as strtol does. An empty string is 0."""
    if not text:
        return 0
    for pattern, base in ((r"0[xX][0-9a-fA-F]+", 16), (r"0[0-7]*", 8), (r"[1-9][0-9]*", 10)):
        if re.fullmatch(rf"\s*[+-]?{pattern}", text, re.ASCII):
            return int(text, base)
    return None


class Choice(NamedTuple):
    """Describes a string setting that must have one of a fixed set of values."""

    values: tuple[str, ...]
    reason: str
    """corosync's error message for any other value."""
    ignore_case: bool = False
    since: Release = ()
    """The first release that recognizes and validates the key."""
    numbers: range = range(0)
    """The numbers that are also valid, in any notation that strtol accepts in base 0."""

    def accepts(self, value: str) -> bool:
        if self.ignore_case:
            value = value.lower()
        return value in self.values or _c_number(value) in self.numbers

    def __str__(self) -> str:
        if len(self.values) > _MAX_LISTED_CHOICES:
            return f"a value such as {self.values[0]} or {self.values[1]}"
        return f"{', '.join(self.values[:-1])} or {self.values[-1]}"


KeyTypes = Mapping[str, ValueType | Choice]

_YES_NO: Final = ("yes", "no")

CIPHER_ALIASES: Final = {"aes-256-cbc": "aes256", "aes-192-cbc": "aes192", "aes-128-cbc": "aes128"}
"""Maps the additional cipher names of knet 1.35 to corosync's names. Hashes and models have no aliases."""


def _dscp_values() -> tuple[str, ...]:
    """Return the DSCP class names."""
    values = ["ef", "af41"]  # Listed first because error messages use them as examples.
    for selector in range(8):
        values.append(f"cs{selector}")
    for traffic_class in range(1, 5):
        for drop_precedence in range(1, 4):
            values.append(f"af{traffic_class}{drop_precedence}")
    return tuple(values)


_TOTEM: Final[KeyTypes] = {
    "version": ValueType.UINT32,
    "nodeid": ValueType.UINT32,
    "threads": ValueType.UINT32,
    "token": ValueType.UINT32,
    "token_coefficient": ValueType.UINT32,
    "token_retransmit": ValueType.UINT32,
    "token_warning": ValueType.UINT32,
    "hold": ValueType.UINT32,
    "token_retransmits_before_loss_const": ValueType.UINT32,
    "join": ValueType.UINT32,
    "send_join": ValueType.UINT32,
    "consensus": ValueType.UINT32,
    "merge": ValueType.UINT32,
    "downcheck": ValueType.UINT32,
    "fail_recv_const": ValueType.UINT32,
    "seqno_unchanged_const": ValueType.UINT32,
    "heartbeat_failures_allowed": ValueType.UINT32,
    "max_network_delay": ValueType.UINT32,
    "window_size": ValueType.UINT32,
    "max_messages": ValueType.UINT32,
    "miss_count_const": ValueType.UINT32,
    "knet_pmtud_interval": ValueType.UINT32,
    "knet_mtu": ValueType.UINT32,
    "knet_compression_threshold": ValueType.UINT32,
    "netmtu": ValueType.UINT32,
    "rrp_token_expired_timeout": ValueType.UINT32,
    "rrp_problem_count_timeout": ValueType.UINT32,
    "rrp_problem_count_threshold": ValueType.UINT32,
    "rrp_problem_count_mcast_threshold": ValueType.UINT32,
    "rrp_autorecovery_check_timeout": ValueType.UINT32,
    "knet_compression_level": ValueType.INT32,
    "config_version": ValueType.UINT64,
    "ip_version": Choice(("ipv4", "ipv6", "ipv6-4", "ipv4-6"), "Invalid ip_version type"),
    "crypto_model": Choice(("nss", "openssl"), "Invalid crypto model"),
    "crypto_cipher": Choice(("none", "aes256", "aes192", "aes128"), "Invalid cipher type"),
    "crypto_hash": Choice(("none", "md5", "sha1", "sha256", "sha384", "sha512"), "Invalid hash type"),
    "ip_dscp": Choice(
        _dscp_values(),
        "totem.ip_dscp is expected to be number (0..63) or symbolical dscp value",
        since=FLAT_SECTIONS,
        numbers=range(64),
    ),
    "knet_compression_model": Choice(
        ("zlib", "lz4", "lz4hc", "lzo2", "lzma", "bzip2", "zstd"), "Invalid compression model"
    ),
    "cluster_uuid": ValueType.STRING,  # only used by pcs
    "clear_node_high_bit": ValueType.STRING,
    "secauth": ValueType.STRING,
    "keyfile": ValueType.STRING,
    "key": ValueType.STRING,
    "link_mode": ValueType.STRING,
    "transport": ValueType.STRING,
    "cluster_name": ValueType.STRING,
    "block_unlisted_ips": ValueType.STRING,
    "cancel_token_hold_on_retransmit": ValueType.STRING,
}

_INTERFACE: Final[KeyTypes] = {
    "linknumber": ValueType.UINT8,
    "ttl": ValueType.UINT8,
    "knet_link_priority": ValueType.UINT8,
    "mcastport": ValueType.UINT16,
    "knet_ping_interval": ValueType.UINT32,
    "knet_ping_timeout": ValueType.UINT32,
    "knet_ping_precision": ValueType.UINT32,
    "knet_pong_count": ValueType.UINT32,
    "bindnetaddr": ValueType.STRING,
    "mcastaddr": ValueType.STRING,
    "broadcast": ValueType.STRING,
    "knet_transport": ValueType.STRING,
}

_BOOLEAN: Final = ("yes", "on", "no", "off")
_ON_OFF: Final = ("on", "off")
_PRIORITIES: Final = ("alert", "crit", "debug", "emerg", "err", "error", "info", "notice", "warning")
_FACILITIES: Final = (
    "auth",
    "authpriv",
    "cron",
    "daemon",
    "ftp",
    "kern",
    "lpr",
    "mail",
    "news",
    "syslog",
    "user",
    "uucp",
    "local0",
    "local1",
    "local2",
    "local3",
    "local4",
    "local5",
    "local6",
    "local7",
)

LOGGER: Final[KeyTypes] = {
    "to_stderr": Choice(_BOOLEAN, "unknown value for to_stderr"),
    "to_syslog": Choice(_BOOLEAN, "unknown value for to_syslog"),
    "to_file": Choice(_BOOLEAN, "unknown value for to_file"),
    "to_logfile": Choice(_BOOLEAN, "unknown value for to_logfile"),
    "syslog_facility": Choice(_FACILITIES, "unknown syslog facility specified"),
    "syslog_level": Choice(_PRIORITIES, "unknown syslog level specified", ignore_case=True),
    "syslog_priority": Choice(_PRIORITIES, "unknown syslog priority specified", ignore_case=True),
    "logfile_priority": Choice(_PRIORITIES, "unknown logfile priority specified", ignore_case=True),
    "debug": Choice(("trace", *_ON_OFF), "unknown value for debug"),
    "logfile": ValueType.STRING,
}
"""The keys that are valid both in the logging section and in its `logger_subsys` subsections."""

LOGGING: Final[KeyTypes] = {
    "fileline": Choice(_ON_OFF, "unknown value for fileline"),
    "function_name": Choice(_ON_OFF, "unknown value for function_name"),
    "timestamp": Choice(("on", "hires", "off"), "unknown value for timestamp"),
    "blackbox": Choice(_ON_OFF, "unknown value for blackbox"),
    **LOGGER,
}

_SYSTEM: Final[KeyTypes] = {
    "qb_ipc_type": Choice(("native", *get_args(TransportName)), "Invalid system.qb_ipc_type"),
    "sched_rr": Choice(_YES_NO, "Invalid system.sched_rr value"),
    "move_to_root_cgroup": Choice((*_YES_NO, "auto"), "Invalid system.move_to_root_cgroup"),
    "allow_knet_handle_fallback": Choice(_YES_NO, "Invalid system.allow_knet_handle_fallback"),
    "priority": ValueType.STRING,
    "state_dir": ValueType.STRING,
}

KNOWN_KEYS: Final[Mapping[str, KeyTypes]] = {
    "totem": _TOTEM,
    "totem.interface": _INTERFACE,
    "totem.interface.member": {"memberaddr": ValueType.STRING},
    "quorum": {
        **{option.name: option.type for option in QUORUM_OPTIONS},
        "votes": ValueType.UINT32,
        "leaving_timeout": ValueType.UINT32,
        "auto_tie_breaker_node": ValueType.STRING,
    },
    "quorum.device": {
        **{option.name: option.type for option in DEVICE_OPTIONS},
        "master_wins": ValueType.UINT8,
    },
    "quorum.device.net": {
        "host": ValueType.STRING,
        "port": ValueType.STRING,
        "tls": ValueType.STRING,
        "algorithm": ValueType.STRING,
        "tie_breaker": ValueType.STRING,
        "connect_timeout": ValueType.STRING,
        "force_ip_version": ValueType.STRING,
        "keep_active_partition_tie_breaker": ValueType.STRING,
    },
    "quorum.device.heuristics": {
        "mode": ValueType.STRING,
        "interval": ValueType.STRING,
        "timeout": ValueType.STRING,
        "sync_timeout": ValueType.STRING,
    },
    "nodelist": {},
    "nodelist.node": {"nodeid": ValueType.UINT32, "quorum_votes": ValueType.UINT32, "name": ValueType.STRING},
    "logging": LOGGING,
    "logging.logger_subsys": {"subsys": ValueType.STRING, **LOGGER},
    "logging.logging_daemon": {"subsys": ValueType.STRING, "name": ValueType.STRING, **LOGGER},
    "system": _SYSTEM,
    "uidgid": {"uid": ValueType.STRING, "gid": ValueType.STRING},
    "pload": {"count": ValueType.UINT32, "size": ValueType.UINT32},
    "resources": {"watchdog_timeout": ValueType.UINT32, "watchdog_device": ValueType.STRING},
    "resources.system": {"poll_period": ValueType.UINT64},
    "resources.system.memory_used": {
        "poll_period": ValueType.UINT64,
        "max": ValueType.STRING,
        "recovery": ValueType.STRING,
    },
    "resources.system.load_15min": {
        "poll_period": ValueType.UINT64,
        "max": ValueType.STRING,
        "recovery": ValueType.STRING,
    },
    "resources.process": {"poll_period": ValueType.UINT64},
    "resources.process.memory_used": {
        "poll_period": ValueType.UINT64,
        "max": ValueType.STRING,
        "recovery": ValueType.STRING,
    },
    "nozzle": {
        "name": ValueType.STRING,
        "ipaddr": ValueType.STRING,
        "ipprefix": ValueType.STRING,
        "macaddr": ValueType.STRING,
    },
}
"""The keys of each section, by section path. Keys with variable names are in `_KEY_PATTERNS`."""

_KEY_PATTERNS: Final = {
    "nodelist.node": re.compile(r"ring[0-7]_addr"),
    "quorum.device.heuristics": re.compile(r"exec_.+"),
}


def is_section(section: str) -> bool:
    """Return whether corosync or corosync-qdevice reads this section. "" is the top level."""
    # Each quorum device model defines its own subsection.
    return not section or section in KNOWN_KEYS or section.startswith("quorum.device.")


def is_known(section: str, key: str) -> bool:
    """Return whether corosync or corosync-qdevice reads this key in this section."""
    if section not in KNOWN_KEYS:
        # If we don't recognize the device model, accept any key in its subsection.
        return section.startswith("quorum.device.")
    if key in KNOWN_KEYS[section]:
        return True
    pattern = _KEY_PATTERNS.get(section)
    return pattern is not None and pattern.fullmatch(key) is not None


def first_release(section: str, key: str) -> Release:
    """Return the first release that supports a key.

    The result is () if the key is unknown, or if all releases support it.
    """
    kind = KNOWN_KEYS.get(section, {}).get(key)
    if isinstance(kind, Choice):
        return kind.since
    return ()
