"""The cmap keys derived from a node's configuration and membership, with corosync's names and types.

As in corosync, a setting only gets a configuration key if it appears in corosync.conf. The effective totem
settings, including the defaults, are under `runtime.config.totem.`.

Sources: cmap_keys(7). The types come from `main_config_parser_cb` in exec/coroparse.c of corosync 3.1.7.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from socket import inet_ntoa
from typing import Final, NamedTuple

from ... import cluster
from ...cluster.options import KEY_TYPES, KEYS_AT_START, file_keys, node_numbers, quorum_settings
from ...cluster.totem import runtime_keys
from ...types import TypedValue, Value, ValueType
from ...wire.values import decode_value, encode_value

_LOOPBACK_SIZE: Final = 1 << 24
"""The number of addresses in 127.0.0.0/8."""


class Key(NamedTuple):
    """A value as stored in cmap."""

    type: ValueType
    raw: bytes

    @classmethod
    def of(cls, type_: ValueType, value: Value) -> Key:
        """Create a `Key` by encoding a Python value as `type_`."""
        return cls(type_, encode_value(type_, value))


CmapKeys = dict[str, Key]

KeyChanges = Mapping[str, Key | None]
"""The new value of each changed key, or None if the key was deleted."""


def addresses(node: cluster.NodeConfig) -> dict[int, str]:
    """Return a node's addresses by link number.

    If the node has no configured address, it gets a loopback address that is derived from its id.
    """
    if node.links:
        return node.links
    host = node.nodeid % _LOOPBACK_SIZE
    return {0: inet_ntoa(b"\x7f" + host.to_bytes(3))}


def config_keys(
    config: cluster.ClusterConfig, nodeid: int, transport: str, totem_changes: KeyChanges
) -> CmapKeys:
    """Return the cmap keys that a node derives from its configuration.

    `totem_changes` holds the `totem.*` keys that clients have changed. They affect the runtime settings.
    """
    keys = {
        "totem.transport": TypedValue(ValueType.STRING, "knet"),
        "totem.version": TypedValue(ValueType.UINT32, 2),
    }
    keys |= file_keys(config)
    keys["system.qb_ipc_type"] = TypedValue(ValueType.STRING, transport)
    for index, node in node_numbers(keys, config):
        for link, address in addresses(node).items():
            value = TypedValue(ValueType.STRING, address)
            keys.setdefault(f"nodelist.node.{index}.ring{link}_addr", value)
            if node.nodeid == nodeid:
                keys[f"totem.interface.{link}.bindnetaddr"] = value
        if node.nodeid == nodeid:
            keys["nodelist.local_node_pos"] = TypedValue(ValueType.UINT32, index)
    keys |= runtime_keys(keys, len(config.nodes), links=addresses(config.node(nodeid)))
    if totem_changes:
        # Link settings only change on a reload (`totem_change_notify` in exec/totemconfig.c).
        keys |= runtime_keys(_with_changes(keys, totem_changes), len(config.nodes), links=())
    return {name: Key.of(*value) for name, value in keys.items()}


def _with_changes(keys: Mapping[str, TypedValue], changes: KeyChanges) -> dict[str, TypedValue]:
    changed = dict(keys)
    for name, key in changes.items():
        if key is None:
            changed.pop(name, None)
        else:
            changed[name] = TypedValue(key.type, decode_value(key.type, key.raw))
    return changed


class Members:
    """The keys under `runtime.members.`: each past or present member's address, join count and status.

    Source: `member_object_joined` and `member_object_left` in exec/main.c.
    """

    def __init__(self) -> None:
        # Each node's configuration at the time it last joined.
        self._configs: dict[int, cluster.NodeConfig] = {}
        self._join_counts: dict[int, int] = {}
        self._present: frozenset[int] = frozenset()

    def update(self, config: cluster.ClusterConfig, present: frozenset[int]) -> None:
        """Record the current membership."""
        joined = present - self._present
        for node in config.nodes:
            if node.nodeid in joined:
                self._configs[node.nodeid] = node
                self._join_counts[node.nodeid] = self._join_counts.get(node.nodeid, 0) + 1
        self._present = present

    def keys(self) -> CmapKeys:
        keys: CmapKeys = {}
        for nodeid, node in self._configs.items():
            prefix = f"runtime.members.{nodeid}."
            links = [f"r({index}) ip({address}) " for index, address in enumerate(addresses(node).values())]
            status = "joined" if nodeid in self._present else "left"
            keys[prefix + "config_version"] = Key.of(ValueType.UINT64, 0)
            keys[prefix + "ip"] = Key.of(ValueType.STRING, "".join(links))
            keys[prefix + "join_count"] = Key.of(ValueType.UINT32, self._join_counts[nodeid])
            keys[prefix + "status"] = Key.of(ValueType.STRING, status)
        return keys


def config_from_keys(
    config: cluster.ClusterConfig, get_key: Callable[[str], Key | None]
) -> cluster.ClusterConfig:
    """Return a copy of `config`, updated with the quorum settings from a running node's cmap.

    Keys that are only read at startup are ignored. As in `votequorum_readconfig`, a key of the wrong type is
    treated as missing.
    """
    values = {}
    for name, type_ in KEY_TYPES.items():
        key = get_key(name)
        if key is not None and key.type is type_:
            values[name] = decode_value(*key)
    settings = quorum_settings(values)
    changes = {name: value for name, value in settings.items() if f"quorum.{name}" not in KEYS_AT_START}
    return replace(config, **changes)
