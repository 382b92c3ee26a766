"""Reads the node list from cmap by key name.

Listing the keys is unsafe. corosync's iterator holds a reference to its current key, and reloads that delete
that key can lose it or crash the daemon. Every reload deletes `nodelist.local_node_pos`. See "Valid requests
that harm corosync" in protocol_specs/cmap.md.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from ...cmap import COROSYNC_2_KEY, Cmap
from ...types import Value
from .nodelist import ADDRESS_FIELDS, LOCAL_POSITION

_NODE_PREFIX: Final = "nodelist.node."

_RELOAD_COUNT: Final = "runtime.services.cfg.3.rx"
"""The number of reload requests that this node has received (MESSAGE_REQ_EXEC_CFG_RELOAD_CONFIG in
exec/cfg.c). corosync handles no client requests during a reload."""

_ENTRY_FIELDS: Final = ("nodeid", "name", "quorum_votes", "ring0_addr")
"""The fields by which we find an entry. votequorum counts an entry even if it has only one of them."""

_MAX_GAP: Final = 16
"""Maximum number of consecutive empty `node` sections. Each leaves a position unused, and no key has the
number of positions."""


async def read_nodelist(cmap: Cmap, other_keys: Sequence[str] = ()) -> dict[str, Value]:
    """Return the `nodelist.` keys and `other_keys`, all from the same version of corosync.conf."""
    while True:
        before = await cmap.get_all([_RELOAD_COUNT, COROSYNC_2_KEY])
        keys = await cmap.get_all([LOCAL_POSITION, *other_keys])
        if COROSYNC_2_KEY in before:
            # corosync 2.x lets an operator add a node at any position, so only a listing finds them all.
            keys |= await cmap.items(_NODE_PREFIX)
        else:
            keys |= await _read_entries(cmap)
        if await cmap.get_or_none(_RELOAD_COUNT) == before.get(_RELOAD_COUNT):
            return keys


async def _read_entries(cmap: Cmap) -> dict[str, Value]:
    keys: dict[str, Value] = {}
    positions: list[int] = []
    unread = range(_MAX_GAP + 1)
    while found := await cmap.get_all(_key_names(unread, _ENTRY_FIELDS)):
        keys |= found
        positions += sorted({_position_of(key) for key in found})
        unread = range(unread.stop, positions[-1] + _MAX_GAP + 2)

    other_links = [field for field in await _address_fields(cmap, positions) if field not in _ENTRY_FIELDS]
    return keys | await cmap.get_all(_key_names(positions, other_links))


async def _address_fields(cmap: Cmap, positions: Iterable[int]) -> list[str]:
    """Return the address fields that are in use. corosync requires the same links on all nodes."""
    for position in positions:
        if found := await cmap.get_all(_key_names([position], ADDRESS_FIELDS)):
            return [key.rpartition(".")[2] for key in found]
    return []


def _key_names(positions: Iterable[int], fields: Sequence[str]) -> list[str]:
    return [f"{_NODE_PREFIX}{position}.{field}" for position in positions for field in fields]


def _position_of(key: str) -> int:
    return int(key.removeprefix(_NODE_PREFIX).partition(".")[0])
