"""The main key-value store behind a node's cmap service. It holds derived keys and keys set by clients.

Derived keys come from the configuration, the membership and votequorum. We compute them lazily, when a client
reads or tracks a key. We only update a key in the store if its derived value has changed. So if a client
overwrites a derived key, the client's value stays until the derived value changes. corosync behaves the same
way, because its modules only write a key when they have a new value for it. A reload restores the keys from
corosync.conf.

Sources: exec/icmap.c, exec/cfg.c, and `set_icmap_ro_keys_flag` in exec/main.c of corosync 3.1.7.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterator
from typing import Final

from ...cluster.options import KEY_NAME
from ...errors import CsErrorCode
from ...types import ValueType
from ...wire.cmap import VALUE_MAXLEN
from ...wire.values import NUMBERS
from ..limits import MAX_ADDED_KEYS
from .keys import CmapKeys, Key, KeyChanges

ChangeCallback = Callable[[str, Key | None, Key | None], None]
"""Called with a key's name, old value and new value. None means that the key does not exist."""

READ_ONLY_PREFIXES: Final = (
    "internal_configuration.",
    "nodelist.",
    "runtime.config.",
    "runtime.services.",
    "runtime.totem.",
    "system.",
    "uidgid.config.",
)

READ_ONLY: Final = frozenset(
    {
        "config.reload_in_progress",
        "config.totemconfig_reload_in_progress",
        "totem.clear_node_high_bit",
        "totem.cluster_name",
        "totem.crypto_cipher",
        "totem.crypto_hash",
        "totem.crypto_model",
        "totem.ip_version",
        "totem.key",
        "totem.keyfile",
        "totem.netmtu",
        "totem.nodeid",
        "totem.rrp_mode",
        "totem.secauth",
        "totem.threads",
        "totem.transport",
        "totem.version",
    }
)

_RELOADED_PREFIXES: Final = ("logging.", "totem.", "nodelist.", "quorum.", "uidgid.config.", "nozzle.")
"""Keys with these prefixes are reread from corosync.conf on a reload.

Any of these keys that don't appear in the file are deleted.
"""

_NOT_RELOADED: Final = READ_ONLY | {"quorum.provider"}
"""A reload does not change these keys, even if the file has new values for them (`remove_ro_entries`)."""


class Icmap:
    """One node's main key-value store.

    Args:
        derive: A function that computes the keys that depend on the node's configuration and state. Its
            argument holds the `totem.*` keys that clients have changed since the last reload.
        read_only: Keys that clients cannot change, in addition to `READ_ONLY` and `READ_ONLY_PREFIXES`.
    """

    def __init__(self, derive: Callable[[KeyChanges], CmapKeys], read_only: Collection[str]) -> None:
        self._on_change: ChangeCallback | None = None
        self._read_only = READ_ONLY.union(read_only)
        self._derive = derive
        self._derived: CmapKeys = {}
        self._keys: CmapKeys = {}
        self._totem_changes: dict[str, Key | None] = {}
        self._is_stale = True

    def get(self, name: str) -> Key | None:
        """Return the value of a key, or None if it does not exist."""
        self._refresh()
        return self._keys.get(name)

    def number(self, name: str, type_: ValueType) -> int | None:
        """Return the value of an integer key, or None if it does not exist or has a different type."""
        key = self.get(name)
        if key is None or key.type is not type_:
            return None
        return int(NUMBERS[type_].unpack(key.raw)[0])

    def names(self, prefix: str = "") -> Iterator[str]:
        """Iterate over a sorted snapshot of the key names that start with `prefix`."""
        self._refresh()
        return iter(sorted(name for name in self._keys if name.startswith(prefix)))

    def watch(self, callback: ChangeCallback | None) -> None:
        """Set or remove the function that is called for each change."""
        if callback is not None:
            self._refresh()
        self._on_change = callback

    def invalidate(self) -> None:
        """Mark the derived keys as stale. If the map is being watched, they are recomputed immediately."""
        self._is_stale = True
        if self._on_change is not None:
            self._refresh()

    def reload(self) -> None:
        """Restore the keys from the configuration file, discarding changes made by clients."""
        self._totem_changes.clear()
        self._is_stale = True
        self._refresh()
        for name in list(self._keys):
            if name.startswith(_RELOADED_PREFIXES) and name not in self._derived:
                self._store(name, None)
        for name, key in self._derived.items():
            if name.startswith(_RELOADED_PREFIXES):
                self._store(name, key)

    def _refresh(self) -> None:
        if not self._is_stale:
            return
        self._is_stale = False
        old = self._derived
        new = self._derive(self._totem_changes)
        for name in _NOT_RELOADED & new.keys() & old.keys():
            new[name] = old[name]
        self._derived = new
        for name in sorted(old.keys() | new.keys()):
            if old.get(name) != new.get(name):
                self._store(name, new.get(name))

    def is_read_only(self, name: str) -> bool:
        """Return whether a key is read-only for clients."""
        return name in self._read_only or name.startswith(READ_ONLY_PREFIXES)

    def put(self, name: str, key: Key | None) -> None:
        """Set a key on behalf of the daemon, without validation. If `key` is None, delete the key."""
        self._refresh()
        self._store(name, key)

    def set(self, name: str, type_: int, raw: bytes) -> CsErrorCode:
        """Set a key on behalf of a client (`icmap_set_r`)."""
        key = _validate(type_, raw)
        if key is None:
            return CsErrorCode.INVALID_PARAM
        if self.get(name) is None:
            if not KEY_NAME.fullmatch(name):
                return CsErrorCode.NAME_TOO_LONG
            if len(self._keys) >= len(self._derived) + MAX_ADDED_KEYS:
                return CsErrorCode.NO_MEMORY
        self._store_for_client(name, key)
        return CsErrorCode.OK

    def delete(self, name: str) -> CsErrorCode:
        """Delete a key on behalf of a client (`icmap_delete_r`)."""
        if self.get(name) is None:
            return CsErrorCode.NOT_EXIST
        self._store_for_client(name, None)
        return CsErrorCode.OK

    def adjust_int(self, name: str, step: int) -> CsErrorCode:
        """Add `step` to an integer key on behalf of a client, with wraparound (`icmap_adjust_int_r`)."""
        key = self.get(name)
        if key is None:
            return CsErrorCode.NOT_EXIST
        if key.type > ValueType.UINT64:
            return CsErrorCode.INVALID_PARAM
        size = len(key.raw)
        value = (int.from_bytes(key.raw, sys.byteorder) + step) % 256**size
        self._store_for_client(name, Key(key.type, value.to_bytes(size, sys.byteorder)))
        return CsErrorCode.OK

    def _store_for_client(self, name: str, key: Key | None) -> None:
        self._store(name, key)
        if not name.startswith("totem."):
            return
        if key is None and name not in self._derived:
            self._totem_changes.pop(name, None)
        else:
            self._totem_changes[name] = key
        self.invalidate()

    def _store(self, name: str, key: Key | None) -> None:
        old = self._keys.get(name)
        if key == old:
            return
        if key is None:
            del self._keys[name]
        else:
            self._keys[name] = key
        if self._on_change is not None:
            self._on_change(name, old, key)


def _validate(type_: int, raw: bytes) -> Key | None:
    """Return a value as cmap stores it, or None if it is invalid for its type (`icmap_check_value_len`)."""
    if type_ not in list(ValueType) or len(raw) > VALUE_MAXLEN:
        return None
    value_type = ValueType(type_)
    if value_type is ValueType.STRING:
        text, _, trailing = raw.partition(b"\0")
        if trailing:
            return None
        return Key(value_type, text + b"\0")
    if value_type is not ValueType.BINARY and len(raw) != NUMBERS[value_type].size:
        return None
    return Key(value_type, raw)
