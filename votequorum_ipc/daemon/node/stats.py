"""A node's "stats" map, which the cmap service offers alongside its default map.

A statistic's name consists of a group and a field. For example, `stats.srp.mcast_tx` is the field `mcast_tx`
in the group `stats.srp`. The `stat_types` module lists the fields in each group.

We compute values on demand from the link counters, the client counters and the rings that the node has
joined. A test can also override a value. Any statistic that we don't simulate is 0.

Sources: exec/stats.c and exec/ipc_glue.c of corosync 3.1.7.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from ...errors import CsErrorCode, InvalidParam
from ...types import ValueType
from ..connection import ServerConnection
from . import stat_types
from .keys import CmapKeys, Key
from .knet import Links

MAX_SCHEDMISS: Final = 10
"""The number of scheduling misses that are kept (MAX_SCHEDMISS_EVENTS)."""

_UNMEASURED_MINIMUMS: Final = {
    name: 2**64 - 1 for name in stat_types.KNET_HANDLE if name.endswith("time_min")
}
"""If knet has never measured a duration, it reports the minimum as UINT64_MAX."""

_CLEAR_PREFIX: Final = "stats.clear."


class _Group(NamedTuple):
    types: Mapping[str, ValueType]
    read: Callable[[], Mapping[str, Any]] = dict
    """A function that returns the current values, keyed by field name. Missing fields default to 0."""


class NodeStatistics:
    """The statistics of one node.

    Args:
        now: Returns the cluster's time, in seconds.
        links: The node's links.
        token_age: Returns the token's age, in milliseconds.

    Attributes:
        on_client: Called when a client connects or disconnects.
        has_token: Whether the token circulates in the node's ring.
        has_had_client: Whether any client has connected.
    """

    def __init__(self, now: Callable[[], float], links: Links, token_age: Callable[[], int]) -> None:
        self.on_client: Callable[[], None] = lambda: None
        self.has_token = True
        self.has_had_client = False
        self._now = now
        self._links = links
        self._token_age = token_age
        # Every connected client, keyed by the name of the group that holds the client's statistics.
        self._clients: dict[str, ServerConnection] = {}
        self._closed_count = 0
        self._fake_pointers = itertools.count(0x1000, 0x10)
        self._overrides: CmapKeys = {}
        self._schedule_misses: list[dict[str, float]] = []
        self._members: frozenset[int] = frozenset()
        self._ring_count = 0
        self._token_losses = 0
        self._token_count = 0

    def record_ring(self, members: frozenset[int]) -> None:
        """Record that the node has joined a new ring."""
        self._ring_count += 1
        if self._members - members:
            # corosync notices that a member is gone when the token times out.
            self._token_losses += 1
        self._members = members

    def add_client(self, service: int, client: ServerConnection) -> None:
        """Record that a client has connected. `service` is the service's number."""
        # In corosync, the last part of the name is a pointer to the connection object. We make one up.
        group = f"stats.ipcs.service{service}.{client.credentials.pid}.{next(self._fake_pointers):#x}"
        self._clients[group] = client
        self.has_had_client = True
        self.on_client()

    def remove_client(self, client: ServerConnection) -> None:
        self._clients = {group: other for group, other in self._clients.items() if other is not client}
        self._closed_count += 1
        self.on_client()

    def override(self, name: str, value: int) -> None:
        """Make a statistic report `value` until the statistic is cleared.

        Raises:
            ValueError: If the statistic does not exist or cannot be set, or the value does not fit its type.
        """
        key = self.get(name)
        if key is None or name.startswith(("stats.ipcs.", "stats.schedmiss.")):
            raise ValueError(f"{name!r} is not a settable statistic; see corosync-cmapctl -m stats")
        try:
            self._overrides[name] = Key.of(key.type, value)
        except InvalidParam as error:
            raise ValueError(f"{name}: {error}") from error

    def record_schedule_miss(self, delay: float) -> None:
        """Record that the node's process went `delay` milliseconds without being scheduled."""
        self._schedule_misses.insert(0, {"timestamp": time.time_ns() // 1_000_000, "delay": delay})
        del self._schedule_misses[MAX_SCHEDMISS:]

    def set(self, name: str, type_: int, raw: bytes) -> CsErrorCode:
        """Handle a write to `stats.clear.*`, which resets a group of statistics. The value is ignored."""
        actions = {
            "knet": self._clear_knet,
            "ipc": self._clear_clients,
            "totem": self._clear_totem,
            "schedmiss": self._schedule_misses.clear,
        }
        target = name.removeprefix(_CLEAR_PREFIX)
        result = CsErrorCode.NOT_SUPPORTED
        for group, clear in actions.items():
            if target.startswith((group, "all")):
                clear()
                result = CsErrorCode.OK
        return result

    def is_read_only(self, name: str) -> bool:
        """Return whether a key is read-only for clients. Only `stats.clear.*` is writable."""
        return not name.startswith(_CLEAR_PREFIX)

    def delete(self, name: str) -> CsErrorCode:
        return CsErrorCode.NOT_SUPPORTED

    def adjust_int(self, name: str, step: int) -> CsErrorCode:
        return CsErrorCode.NOT_SUPPORTED

    def _clear_knet(self) -> None:
        self._links.clear(self._now())
        self._clear_overrides("stats.knet.")

    def _clear_clients(self) -> None:
        self._closed_count = 0
        for client in self._clients.values():
            client.counts.clear()

    def _clear_totem(self) -> None:
        self._ring_count = 0
        self._token_losses = 0
        self._token_count = 0
        self._clear_overrides("stats.srp.")

    def _clear_overrides(self, prefix: str) -> None:
        self._overrides = {name: key for name, key in self._overrides.items() if not name.startswith(prefix)}

    def names(self, prefix: str = "") -> Iterator[str]:
        """Iterate over a sorted snapshot of the statistic names that start with `prefix`."""
        names: list[str] = []
        for group_name, group in self._groups().items():
            names += [f"{group_name}.{field}" for field in group.types]
        for group_name in self._links.by_prefix():
            names += [f"{group_name}.{field}" for field in stat_types.KNET]
        return iter(sorted(name for name in names if name.startswith(prefix)))

    def get(self, name: str) -> Key | None:
        """Return the value of a statistic, or None if it does not exist."""
        group_name, _, field = name.rpartition(".")
        group = self._find_group(group_name)
        if group is None or field not in group.types:
            return None
        if name in self._overrides:
            return self._overrides[name]
        return Key.of(group.types[field], group.read().get(field, 0))

    def _find_group(self, name: str) -> _Group | None:
        link = self._links.by_prefix().get(name)
        if link is not None:
            return _Group(stat_types.KNET, partial(self._links.counters, self._now(), *link))
        return self._groups().get(name)

    def _groups(self) -> dict[str, _Group]:
        """Return all groups except the per-link groups.

        A large cluster has too many links for us to build their groups on every lookup.
        """
        groups = {
            "stats.pg": _Group(stat_types.PG),
            "stats.srp": _Group(stat_types.SRP, self._totem_values),
            "stats.knet.handle": _Group(stat_types.KNET_HANDLE, _UNMEASURED_MINIMUMS.copy),
            "stats.ipcs.global": _Group(stat_types.IPCS_GLOBAL, self._ipc_values),
        }
        for name, client in self._clients.items():
            groups[name] = _Group(stat_types.IPCS, partial(_client_values, client))
        for index, miss in enumerate(self._schedule_misses):
            groups[f"stats.schedmiss.{index}"] = _Group(stat_types.SCHEDMISS, miss.copy)
        return groups

    def _totem_values(self) -> dict[str, int]:
        if self.has_token:
            # We don't simulate the token, and virtual time may stand still, so each read finds one more.
            self._token_count += 1
        return {
            "orf_token_rx": self._token_count,
            "gather_entered": self._ring_count,
            "commit_entered": self._ring_count,
            "recovery_entered": self._ring_count,
            "operational_entered": self._ring_count,
            "operational_token_lost": self._token_losses,
            "time_since_token_last_received": self._token_age(),
        }

    def _ipc_values(self) -> dict[str, int]:
        return {"active": len(self._clients), "closed": self._closed_count}


def _client_values(client: ServerConnection) -> dict[str, Any]:
    try:
        name = (
            Path(f"/proc/{client.credentials.pid}/comm")
            .read_text(encoding="utf-8", errors="replace")
            .rstrip("\n")
        )
    except OSError:
        name = ""  # The process has exited or is not visible.
    return {"procname": name, **client.counts}
