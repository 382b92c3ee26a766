"""Compute a corosync.conf's effective settings, and work out how to change each one in a running cluster.

We compare files by their effective settings. That way, a line doesn't count as a difference if it only spells
out a default, or if it has no effect in its file.

The defaults and the `Method` of each key come from corosync 3.1.7: `remove_ro_entries` in exec/cfg.c;
`totem_config_read`, `totem_volatile_config_read`, `get_interface_params` and `check_things_have_not_changed`
in exec/totemconfig.c; and `votequorum_readconfig` in exec/votequorum.c. A successful reload does not prove
that a change took effect: corosync accepts a new `mcastport`, for example, but keeps using the old one.
"""

from __future__ import annotations

import enum
import ipaddress
import re
from collections.abc import Sequence
from typing import Final

from ...cluster import ClusterConfig, effective_rules
from ...cluster.config import MAX_UINT32
from ...cluster.corosync_conf import CorosyncConf
from ...cluster.corosync_conf.keys import FileKey
from ...cluster.corosync_conf.totem import crypto
from ...types import Value

Settings = dict[str, Value]
"""Maps cmap key names to their values."""

DEFAULT_PORT: Final = 5405
"""The default port of link 0. Link N defaults to this port plus N."""


class Method(enum.Enum):
    """How to apply a changed setting to a running cluster."""

    RELOAD = enum.auto()
    """Reload the file."""
    RESTART_DEVICE = enum.auto()
    """Stop the quorum device, reload the file and start the device again."""
    ROLLING_RESTART = enum.auto()
    """Restart one node at a time."""
    RECREATE_LINK = enum.auto()
    """Remove the link and add it again, which requires a second link."""
    FULL_STOP = enum.auto()
    """Stop all nodes, then start them again with the new file."""


_TOTEM_DEFAULTS: Final[Settings] = {
    "totem.block_unlisted_ips": "yes",
    "totem.cancel_token_hold_on_retransmit": "no",
    "totem.config_version": 0,
    "totem.heartbeat_failures_allowed": 0,
    "totem.knet_compression_level": 0,
    "totem.knet_compression_model": "none",
    "totem.knet_compression_threshold": 0,
    "totem.knet_mtu": 0,
    "totem.send_join": 0,
    "totem.token_coefficient": 650,
    "totem.token_warning": 75,
}
"""Reloadable keys and their defaults."""

_NONZERO_TOTEM_DEFAULTS: Final = {
    "totem.downcheck": 1000,
    "totem.fail_recv_const": 2500,
    "totem.join": 50,
    "totem.knet_pmtud_interval": 30,
    "totem.max_messages": 17,
    "totem.max_network_delay": 50,
    "totem.merge": 200,
    "totem.miss_count_const": 5,
    "totem.seqno_unchanged_const": 30,
    "totem.token": 3000,
    "totem.token_retransmits_before_loss_const": 4,
    "totem.window_size": 50,
}
"""The defaults of the reloadable keys for which a value of 0 means "use the default"."""

_STARTUP_DEFAULTS: Final[Settings] = {
    "system.allow_knet_handle_fallback": "no",
    "system.move_to_root_cgroup": "auto",
    "system.qb_ipc_type": "native",
    "system.sched_rr": "yes",
    "system.state_dir": "/var/lib/corosync",
    "totem.clear_node_high_bit": "no",
    "totem.link_mode": "passive",
    "totem.threads": 0,
    "totem.transport": "knet",
}

_KNET_LINK_DEFAULTS: Final[Settings] = {
    "knet_link_priority": 1,
    "knet_ping_precision": 2048,
    "knet_pong_count": 2,
    "knet_transport": "udp",
}

_QDEVICE_DEFAULTS: Final[Settings] = {
    "quorum.device.heuristics.mode": "off",
    "quorum.device.net.algorithm": "ffsplit",
    "quorum.device.net.force_ip_version": "0",
    "quorum.device.net.keep_active_partition_tie_breaker": "on",
    "quorum.device.net.port": "5403",
    "quorum.device.net.tie_breaker": "lowest",
    "quorum.device.net.tls": "on",
}

_METHODS: Final = {
    r"totem\.(consensus|hold|token_retransmit|cluster_uuid)": Method.RELOAD,
    r"totem\.(crypto_cipher|crypto_hash|crypto_model|key|keyfile)": Method.RELOAD,
    r"totem\.interface\.\d\.knet_(link_priority|pong_count)": Method.RELOAD,
    r"totem\.interface\.\d\.knet_ping_(interval|timeout|precision)": Method.RELOAD,
    r"quorum\.(expected_votes|two_node)": Method.RELOAD,
    r"(logging|nozzle|uidgid)\..+": Method.RELOAD,
    r"quorum\.device\..+": Method.RESTART_DEVICE,
    r"quorum\.(wait_for_all|allow_downscale|expected_votes_tracking)": Method.ROLLING_RESTART,
    r"quorum\.(last_man_standing(_window)?|auto_tie_breaker(_node)?)": Method.ROLLING_RESTART,
    r"system\.(allow_knet_handle_fallback|move_to_root_cgroup)": Method.ROLLING_RESTART,
    r"system\.(priority|qb_ipc_type|sched_rr|state_dir)": Method.ROLLING_RESTART,
    r"totem\.(link_mode|threads)": Method.ROLLING_RESTART,
    r"totem\.interface\.\d\.(mcastport|knet_transport)": Method.RECREATE_LINK,
    r"totem\.interface\.\d\.(bindnetaddr|broadcast|mcastaddr|ttl)": Method.FULL_STOP,
    r"totem\.(version|transport|cluster_name|ip_version|netmtu|clear_node_high_bit)": Method.FULL_STOP,
    r"quorum\.provider": Method.FULL_STOP,
}

_NODE_KEY: Final = re.compile(r"nodelist\.node\.\d+\.(nodeid|name|quorum_votes|ring\d_addr)")
_LINK_KEY: Final = re.compile(r"totem\.interface\.(\d+)\..+")


def method_for(key: str) -> Method | None:
    """Return how to change `key` in a running cluster, or None if we don't know how."""
    if key in _TOTEM_DEFAULTS or key in _NONZERO_TOTEM_DEFAULTS:
        return Method.RELOAD
    for pattern, method in _METHODS.items():
        if re.fullmatch(pattern, key):
            return method
    return None


def effective_settings(conf: CorosyncConf) -> Settings:
    """Return the settings of a file with defaults filled in.

    Node ids, names, votes and addresses are omitted; use `conf.cluster.nodes` for those.
    """
    settings = _TOTEM_DEFAULTS | _STARTUP_DEFAULTS
    for key, value in conf.keys.items():
        if not _NODE_KEY.fullmatch(key):
            settings[key] = value
    settings["uidgid.uid"] = " ".join(sorted(set(conf.uids)))
    settings["uidgid.gid"] = " ".join(sorted(set(conf.gids)))
    _resolve_transport(settings)
    _resolve_timers(settings, len(conf.cluster.nodes))
    _resolve_crypto(settings, conf)
    for link in link_numbers(conf.cluster):
        _resolve_link(settings, link)
    _resolve_quorum(settings, conf.cluster)
    _resolve_device(settings, conf.cluster)
    return settings


def differing_keys(confs: Sequence[CorosyncConf]) -> list[str]:
    """Return the sorted keys whose effective values differ between the files.

    When we compare a link's settings, we ignore any files that don't have that link.
    """
    files = [(effective_settings(conf), link_numbers(conf.cluster)) for conf in confs]
    all_keys: set[str] = set()
    for settings, _ in files:
        all_keys.update(settings)
    if _has_one_address_family(confs):
        all_keys.discard("totem.ip_version")

    differing = []
    for key in sorted(all_keys):
        compared = [settings for settings, _ in files]
        if match := _LINK_KEY.fullmatch(key):
            with_link = [settings for settings, links in files if int(match[1]) in links]
            compared = with_link or compared
        if len({settings.get(key) for settings in compared}) > 1:
            differing.append(key)
    return differing


def link_numbers(config: ClusterConfig) -> set[int]:
    """Return the link numbers that are used in the node list."""
    links: set[int] = set()
    for node in config.nodes:
        links.update(node.links)
    return links


def token_timeout(settings: Settings, node_count: int) -> int:
    """Return the token timeout in milliseconds, if `node_count` nodes have an address on link 0."""
    extra = max(0, node_count - 2) * int(settings["totem.token_coefficient"])
    return (int(settings["totem.token"]) + extra) & MAX_UINT32


def heartbeat_timeout(conf: CorosyncConf) -> int:
    """Return the heartbeat timeout in milliseconds, or 0 if the heartbeat is disabled.

    corosync only computes it at startup (`totemsrp_initialize` in exec/totemsrp.c), although a reload updates
    its inputs in `runtime.config`.
    """
    settings = effective_settings(conf)
    failures = int(settings["totem.heartbeat_failures_allowed"])
    timeout = failures * int(settings["totem.token_retransmit"]) + int(settings["totem.max_network_delay"])
    if not failures or timeout >= token_timeout(settings, len(conf.cluster.nodes)):
        return 0
    return timeout


def derives_ping_timers(conf: CorosyncConf) -> bool:
    """Return whether the file leaves it to corosync to derive a knet ping timer from the token timeout."""
    settings = effective_settings(conf)
    if settings["totem.transport"] != "knet":
        return False
    for link in link_numbers(conf.cluster):
        for timer in ("knet_ping_interval", "knet_ping_timeout"):
            if not settings.get(f"totem.interface.{link}.{timer}"):
                return True
    return False


def canonical_address(address: str) -> str:
    """Return the standard spelling of an IP address. Host names are returned unchanged."""
    try:
        return str(ipaddress.ip_address(address))
    except ValueError:
        return address


def _has_one_address_family(confs: Sequence[CorosyncConf]) -> bool:
    """Return whether all node addresses are literal IP addresses of the same family.

    If they are, the ip_version setting has no effect.
    """
    versions = set()
    for conf in confs:
        for node in conf.cluster.nodes:
            for address in node.links.values():
                try:
                    versions.add(ipaddress.ip_address(address).version)
                except ValueError:
                    return False
    return len(versions) == 1


def _set_default_if_zero(settings: Settings, key: str, default: int) -> int:
    value = int(settings.get(key) or default)
    settings[key] = value
    return value


def _resolve_transport(settings: Settings) -> None:
    transport = settings["totem.transport"]
    settings.setdefault("totem.ip_version", "ipv4" if transport == "udp" else "ipv6-4")
    _set_default_if_zero(settings, "totem.netmtu", 65536 if transport == "knet" else 1500)
    if transport == "knet":
        # This option only affects automatically generated node ids, and knet doesn't allow those.
        settings["totem.clear_node_high_bit"] = "no"
    # corosync 3 takes the node id from the node list.
    settings.pop("totem.nodeid", None)


def _resolve_timers(settings: Settings, node_count: int) -> None:
    for key, default in _NONZERO_TOTEM_DEFAULTS.items():
        _set_default_if_zero(settings, key, default)
    token = token_timeout(settings, node_count)
    attempts = int(settings["totem.token_retransmits_before_loss_const"])
    retransmit = _set_default_if_zero(settings, "totem.token_retransmit", int(token / (attempts + 0.2)))
    _set_default_if_zero(settings, "totem.hold", int(retransmit * 0.8 - 10))
    _set_default_if_zero(settings, "totem.consensus", int(1.2 * token))


def _resolve_crypto(settings: Settings, conf: CorosyncConf) -> None:
    entries = {key: FileKey(value, 0) for key, value in conf.keys.items() if isinstance(value, str)}
    cipher, digest = crypto(entries, conf.release)
    settings["totem.crypto_cipher"] = cipher
    settings["totem.crypto_hash"] = digest
    settings.pop("totem.secauth", None)
    if digest == "none":
        for key in ("totem.crypto_model", "totem.key", "totem.keyfile"):
            settings.pop(key, None)
        return
    settings.setdefault("totem.crypto_model", "nss")
    if "totem.keyfile" in settings:
        settings.pop("totem.key", None)
    elif "totem.key" not in settings:
        settings["totem.keyfile"] = "/etc/corosync/authkey"


def _resolve_link(settings: Settings, link: int) -> None:
    prefix = f"totem.interface.{link}."
    transport = settings["totem.transport"]
    settings.setdefault(prefix + "mcastport", DEFAULT_PORT + link)
    settings.setdefault(prefix + "broadcast", "no")
    settings.setdefault(prefix + "ttl", 1)
    # The addresses in the node list take precedence over bindnetaddr and member sections.
    unused = [prefix + "bindnetaddr", prefix + "member."]
    if transport == "knet":
        for name, default in _KNET_LINK_DEFAULTS.items():
            settings.setdefault(prefix + name, default)
    else:
        unused.append(prefix + "knet_")
    if transport != "udp":
        unused.append(prefix + "mcastaddr")
    _remove_prefixes(settings, *unused)


def _resolve_quorum(settings: Settings, config: ClusterConfig) -> None:
    rules = effective_rules(config)
    settings["quorum.two_node"] = int(config.two_node)
    settings["quorum.wait_for_all"] = int(rules.wait_for_all)
    settings["quorum.allow_downscale"] = int(config.allow_downscale)
    settings["quorum.expected_votes_tracking"] = int(rules.expected_votes_tracking)
    settings["quorum.last_man_standing"] = int(config.last_man_standing)
    settings["quorum.auto_tie_breaker"] = int(bool(config.auto_tie_breaker))
    if not config.expected_votes:
        settings.pop("quorum.expected_votes", None)
    if config.last_man_standing:
        settings["quorum.last_man_standing_window"] = config.last_man_standing_window
    else:
        settings.pop("quorum.last_man_standing_window", None)
    if config.auto_tie_breaker:
        settings.setdefault("quorum.auto_tie_breaker_node", "lowest")
    else:
        settings.pop("quorum.auto_tie_breaker_node", None)


def _resolve_device(settings: Settings, config: ClusterConfig) -> None:
    if config.device is None:
        _remove_prefixes(settings, "quorum.device.")
        return
    settings["quorum.device.timeout"] = config.device.timeout
    settings["quorum.device.sync_timeout"] = config.device.sync_timeout
    if config.device.model == "net":
        for key, default in _QDEVICE_DEFAULTS.items():
            settings.setdefault(key, default)


def _remove_prefixes(settings: Settings, *prefixes: str) -> None:
    for key in list(settings):
        if key.startswith(prefixes):
            del settings[key]
