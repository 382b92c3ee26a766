"""Conversion between a `ClusterConfig` and cmap keys.

The keys are derived from the fields of `ClusterConfig` and `DeviceConfig`. The only quorum option that needs
special handling is the tie breaker, because it is spread over two keys.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from ..types import TieBreaker, TypedValue, Value, ValueType, parse_tie_breaker
from .config import DEVICE_OPTIONS, QUORUM_OPTIONS, ClusterConfig, DeviceConfig, NodeConfig, Option

TIE_BREAKER: Final = "quorum.auto_tie_breaker"
TIE_BREAKER_NODE: Final = "quorum.auto_tie_breaker_node"

KEY_NAME: Final = re.compile(r"[a-zA-Z0-9._/:-]{3,255}")
"""A valid cmap key name, from ICMAP_KEYNAME_MINLEN to ICMAP_KEYNAME_MAXLEN characters long."""

KEY_TYPES: Final[Mapping[str, ValueType]] = {
    **{f"quorum.{option.name}": option.type for option in QUORUM_OPTIONS},
    **{f"quorum.device.{option.name}": option.type for option in DEVICE_OPTIONS},
    TIE_BREAKER_NODE: ValueType.STRING,
}
"""The keys that votequorum reads, and their cmap types."""

KEYS_AT_START: Final = frozenset(
    {TIE_BREAKER_NODE, *(f"quorum.{option.name}" for option in QUORUM_OPTIONS if option.at_start)}
)
"""The keys that votequorum reads only at startup. They are read-only in cmap."""

_NODE_KEY: Final = re.compile(r"nodelist\.node\.([0-9]+)\.(nodeid|name|quorum_votes|ring[0-9]_addr)")
_NODEID_KEY: Final = re.compile(r"nodelist\.node\.([0-9]+)\.nodeid")

QuorumKeys = dict[str, TypedValue]
"""Maps cmap key names to their values."""


def quorum_keys(config: ClusterConfig) -> QuorumKeys:
    """Return the keys of a configuration's quorum section, omitting those with default values."""
    keys = _option_keys("quorum.", QUORUM_OPTIONS, config)
    if config.device is not None:
        keys |= _option_keys("quorum.device.", DEVICE_OPTIONS, config.device)
    if TIE_BREAKER in keys:
        keys[TIE_BREAKER] = TypedValue(ValueType.UINT8, 1)
        tie_breaker = config.auto_tie_breaker
        if not isinstance(tie_breaker, TieBreaker):
            keys[TIE_BREAKER_NODE] = TypedValue(ValueType.STRING, " ".join(map(str, tie_breaker)))
        elif tie_breaker is not TieBreaker.LOWEST:
            keys[TIE_BREAKER_NODE] = TypedValue(ValueType.STRING, tie_breaker.name.lower())
    return keys


def _option_keys(prefix: str, options: tuple[Option, ...], section: object) -> QuorumKeys:
    keys = {}
    for option in options:
        value = getattr(section, option.name)
        if value == option.absent:
            continue
        if isinstance(value, bool):
            value = int(value)
        keys[prefix + option.name] = TypedValue(option.type, value)
    return keys


def file_keys(config: ClusterConfig) -> QuorumKeys:
    """Return the cmap keys that a corosync.conf with this configuration would set.

    If the configuration was read from a file, we start from that file's keys, and only replace the parts that
    have changed since: the quorum options, the cluster name, the node list or the token timeout.
    """
    keys = dict(config.file_keys)
    values = {name: value for name, (_, value) in keys.items()}
    if not values or replace(config, **quorum_settings(values)) != config:
        keys = {name: typed for name, typed in keys.items() if name not in KEY_TYPES}
        if config.device is None:
            keys = _without_prefix(keys, "quorum.device.")
        keys |= quorum_keys(config)
    if config.cluster_name:
        keys["totem.cluster_name"] = TypedValue(ValueType.STRING, config.cluster_name)
    elif values.get("totem.cluster_name"):
        del keys["totem.cluster_name"]
    node_keys = _node_keys(config)
    if not values or _listed_nodes(keys) != _listed_nodes(node_keys):
        keys = _without_prefix(keys, "nodelist.node.") | node_keys
    if config.token is not None:
        keys["totem.token"] = TypedValue(ValueType.UINT32, config.token)
    return keys


def _without_prefix(keys: QuorumKeys, prefix: str) -> QuorumKeys:
    return {name: typed for name, typed in keys.items() if not name.startswith(prefix)}


def _listed_nodes(keys: QuorumKeys) -> list[dict[str, Value]]:
    """Return the settings of each node that a `NodeConfig` holds, including the defaults."""
    nodes: dict[int, dict[str, Value]] = {}
    for name, (_, value) in keys.items():
        if match := _NODE_KEY.fullmatch(name):
            node = nodes.setdefault(int(match[1]), {"name": "", "quorum_votes": 1})
            node[match[2]] = value
    return [nodes[number] for number in sorted(nodes)]


def _node_keys(config: ClusterConfig) -> QuorumKeys:
    keys = {}
    for index, node in enumerate(config.nodes):
        prefix = f"nodelist.node.{index}"
        for link, address in node.links.items():
            keys[f"{prefix}.ring{link}_addr"] = TypedValue(ValueType.STRING, address)
        if node.name:
            keys[f"{prefix}.name"] = TypedValue(ValueType.STRING, node.name)
        keys[f"{prefix}.nodeid"] = TypedValue(ValueType.UINT32, node.nodeid)
        if node.votes != 1:
            keys[f"{prefix}.quorum_votes"] = TypedValue(ValueType.UINT32, node.votes)
    return keys


def node_numbers(keys: QuorumKeys, config: ClusterConfig) -> list[tuple[int, NodeConfig]]:
    """Pair each node with the N of its `nodelist.node.N` keys. `keys` must come from `file_keys`."""
    indexes = {}
    for name, (_, nodeid) in keys.items():
        match = _NODEID_KEY.fullmatch(name)
        if match:
            indexes[nodeid] = int(match[1])
    return [(indexes[node.nodeid], node) for node in config.nodes]


def quorum_settings(keys: Mapping[str, Value]) -> dict[str, Any]:
    """Return the `ClusterConfig` fields that `keys` define. Values of the wrong type are ignored."""
    settings = _option_values("quorum.", QUORUM_OPTIONS, keys)
    is_enabled = bool(_typed_value(keys, TIE_BREAKER, ValueType.UINT8))
    tie_breaker_node = _typed_value(keys, TIE_BREAKER_NODE, ValueType.STRING)
    settings["auto_tie_breaker"] = parse_tie_breaker(is_enabled, tie_breaker_node)
    settings["device"] = None
    device = _option_values("quorum.device.", DEVICE_OPTIONS, keys)
    if device["model"]:
        settings["device"] = DeviceConfig(**device, _is_parsed=True)
    return settings


def _option_values(prefix: str, options: tuple[Option, ...], keys: Mapping[str, Value]) -> dict[str, Any]:
    values = {}
    for option in options:
        value = _typed_value(keys, prefix + option.name, option.type)
        if value is None:
            value = option.absent
        values[option.name] = value
    return values


def _typed_value(keys: Mapping[str, Value], key: str, type_: ValueType) -> Any:
    """Return the value of a key, or None if it is missing or has the wrong type."""
    value = keys.get(key)
    if type_ is ValueType.STRING:
        return value if isinstance(value, str) else None
    if not isinstance(value, int):
        return None
    if type_ is ValueType.UINT8:
        return bool(value)
    return value


def quorum_lines(config: ClusterConfig) -> list[str]:
    """Format a configuration's quorum section as lines of a corosync.conf."""
    lines = ["quorum {"]
    device_lines = []
    for key, (_, value) in quorum_keys(config).items():
        section, _, name = key.rpartition(".")
        if section == "quorum.device":
            device_lines.append(f"        {name}: {value!s}")
        else:
            lines.append(f"    {name}: {value!s}")
    if device_lines:
        lines += ["    device {", *device_lines, "    }"]
    lines.append("}")
    return lines
