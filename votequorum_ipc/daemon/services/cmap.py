"""The cmap service: both maps of a node, to read, iterate over, write and follow.

Strategy: a client uses one of two maps, which answer the same requests; `icmap` and `stats` decide about keys
and who may change them. votequorum watches what clients write below `quorum.`, as in corosync. Source:
exec/cmap.c and exec/votequorum.c (`votequorum_refresh_config`) of corosync 3.1.7.
"""

from __future__ import annotations

import itertools
import logging
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final

from ..._util.printing import printable
from ...cluster import ConfigurationError
from ...errors import CsErrorCode
from ...types import ALL_TRACK_TYPES, TrackType, ValueType
from ...wire import Layout
from ...wire import cmap as wire
from ..connection import ServerConnection
from ..limits import MAX_HANDLES
from ..node.icmap import Icmap
from ..node.keys import CmapKeys, Key, rewritten
from ..node.local import LocalNode
from ..node.stats import NodeStatistics
from ..service import Handler, Route, routes
from .base import NodeService, Reply, reply

CANCEL_WAIT_FOR_ALL: Final = "quorum.cancel_wait_for_all"
"""The key that an operator sets to 1 to end waiting (votequorum(5))."""

_KNOWN_BITS: Final = int(ALL_TRACK_TYPES)
"""All known flags as a plain number. The complement of an enumeration would lack unknown bits."""

_COMES_AND_GOES: Final = TrackType.ADD | TrackType.DELETE

_log = logging.getLogger(__name__)


@dataclass
class _Tracker:
    """A key or prefix that a client follows. `number` is the id that the client has given it."""

    key: str
    kinds: TrackType
    number: int
    before: CmapKeys = field(default_factory=dict)
    """The statistics that it follows, as they were when the client was last told."""

    def rank(self) -> tuple[bool, int]:
        """Sort by who is told first: trackers of the key itself, then those of the longest prefixes. Of equal
        trackers, the latest is first (libqb's trie.c)."""
        return TrackType.PREFIX in self.kinds, -len(self.key)

    def follows(self, key: str, change: TrackType) -> bool:
        matches = key.startswith(self.key) if TrackType.PREFIX in self.kinds else key == self.key
        return matches and change in self.kinds


_Map = Icmap | NodeStatistics
"""The two maps have the same methods."""


@dataclass
class _Client:
    """A client's open iterators and trackers, and its current map."""

    map: _Map
    iterators: dict[int, Iterator[str]] = field(default_factory=dict)
    trackers: dict[int, _Tracker] = field(default_factory=dict)
    """The client's trackers, the latest first."""
    handles: Iterator[int] = field(default_factory=lambda: itertools.count(1))

    def full(self) -> bool:
        return len(self.iterators) + len(self.trackers) >= MAX_HANDLES


def _writes(layout: Layout, change: Callable[[_Map, Any], CsErrorCode]) -> tuple[Layout, Handler]:
    """Return a row for a request that changes a key."""
    return reply(layout, lambda service, client, request: service.write(client, request, change))


class CmapService(NodeService):
    name = "cmap"
    number = 0

    def __init__(self, local: LocalNode) -> None:
        super().__init__(local)
        self._icmap = local.icmap
        self._stats = local.statistics
        self._clients: dict[ServerConnection, _Client] = {}
        local.statistics.on_client = self.changed

    def connected(self, client: ServerConnection) -> None:
        super().connected(client)
        self._clients[client] = _Client(self._icmap)

    def disconnected(self, client: ServerConnection) -> None:
        super().disconnected(client)
        self._clients.pop(client, None)
        self._watch()

    # --- following changes ---

    def changed(self) -> None:
        """Tell clients which statistics have appeared, disappeared or changed. corosync looks once a
        second."""
        for client, tracker in self._trackers(self._stats):
            before, now = tracker.before, self._followed(tracker)
            tracker.before = now
            changes = dict.fromkeys(before.keys() - now.keys(), TrackType.DELETE)
            changes |= dict.fromkeys(now.keys() - before.keys(), TrackType.ADD)
            changes = {name: change for name, change in changes.items() if change in tracker.kinds}
            changes |= {name: TrackType.MODIFY for name in now if now[name] != before.get(name, _GONE)}
            for name, change in sorted(changes.items()):
                # corosync also sends the new value as the old one.
                value = self._stats.get(name) or _GONE
                client.notify(_notification(tracker.number, name, change, value, value))

    def _followed(self, tracker: _Tracker) -> CmapKeys:
        """Return the statistics that a tracker follows. For a prefix, only their names matter."""
        if TrackType.PREFIX in tracker.kinds:
            return dict.fromkeys(self._stats.names(tracker.key), _GONE)
        key = self._stats.get(tracker.key)
        return {tracker.key: key} if key else {}

    def _trackers(self, of: _Map) -> list[tuple[ServerConnection, _Tracker]]:
        """Return the trackers of a map, in the order in which they are told."""
        return [
            (client, tracker)
            for client, state in self._clients.items()
            if state.map is of
            for tracker in sorted(state.trackers.values(), key=_Tracker.rank)
        ]

    def _watch(self) -> None:
        """Watch the keys while a client follows them. Otherwise, they need not be computed at each change."""
        self._icmap.watch(self._tell if self._trackers(self._icmap) else None)

    def _tell(self, name: str, old: Key | None, new: Key | None) -> None:
        change = TrackType.ADD if old is None else TrackType.DELETE if new is None else TrackType.MODIFY
        for client, tracker in self._trackers(self._icmap):
            if tracker.follows(name, change):
                client.notify(_notification(tracker.number, name, change, old, new))

    def _track_add(self, client: ServerConnection, request: Any) -> Reply:
        state = self._clients[client]
        if request.track_type & ~_KNOWN_BITS:
            return CsErrorCode.INVALID_PARAM
        if state.full():
            return CsErrorCode.NO_RESOURCES
        kinds = TrackType(request.track_type)
        # For a prefix, corosync only reports that keys appear and disappear (`stats_map_track_add`).
        if state.map is self._stats and TrackType.PREFIX in kinds and _COMES_AND_GOES not in kinds:
            return CsErrorCode.NOT_SUPPORTED
        handle = next(state.handles)
        tracker = _Tracker(request.key_name, kinds, request.track_inst_handle)
        if state.map is self._stats:
            tracker.before = self._followed(tracker)
        state.trackers = {handle: tracker, **state.trackers}
        self._watch()
        return {"track_handle": handle}

    def _track_delete(self, client: ServerConnection, request: Any) -> Reply:
        tracker = self._clients[client].trackers.pop(request.track_handle, None)
        self._watch()
        return {"track_inst_handle": tracker.number} if tracker else CsErrorCode.BAD_HANDLE

    # --- reading ---

    def _get(self, client: ServerConnection, request: Any) -> Reply:
        # Some statistics depend on the time.
        self.engine.now()
        key = self._clients[client].map.get(request.key_name)
        room = request.value_len
        if wire.GET_RESPONSE.least_size + room > client.max_msg_size:
            return CsErrorCode.NO_MEMORY
        if key is None:
            return CsErrorCode.NOT_EXIST
        if 0 < room < len(key.raw):
            return CsErrorCode.INVALID_PARAM
        # The value is as long as the room that the client has offered, which may be zero.
        value = key.raw.ljust(room, b"\0")[:room]
        return {"value_len": len(key.raw), "type": key.type, "value": value}

    def _iter_init(self, client: ServerConnection, request: Any) -> Reply:
        state = self._clients[client]
        if state.full():
            return CsErrorCode.NO_RESOURCES
        handle = next(state.handles)
        state.iterators[handle] = iter([*state.map.names(request.prefix)])
        return {"iter_handle": handle}

    def _iter_next(self, client: ServerConnection, request: Any) -> Reply:
        state = self._clients[client]
        iterator = state.iterators.get(request.iter_handle)
        for name in iterator or ():
            if (key := state.map.get(name)) is not None:
                return {"key_name": name, "value_len": len(key.raw), "type": key.type}
        return CsErrorCode.BAD_HANDLE if iterator is None else CsErrorCode.NO_SECTIONS

    def _iter_finalize(self, client: ServerConnection, request: Any) -> Reply:
        iterator = self._clients[client].iterators.pop(request.iter_handle, None)
        return CsErrorCode.BAD_HANDLE if iterator is None else CsErrorCode.OK

    def _set_current_map(self, client: ServerConnection, request: Any) -> Reply:
        state = self._clients[client]
        maps: dict[int, _Map] = {wire.MAP_DEFAULT: self._icmap, wire.MAP_STATS: self._stats}
        if state.iterators or state.trackers:
            return CsErrorCode.BUSY
        if request.map not in maps:
            return CsErrorCode.NOT_EXIST
        state.map = maps[request.map]
        return CsErrorCode.OK

    # --- writing ---

    def write(
        self, client: ServerConnection, request: Any, change: Callable[[_Map, Any], CsErrorCode]
    ) -> CsErrorCode:
        """Change a key for a client, unless it is read-only."""
        name, written = request.key_name, self._clients[client].map
        if written.is_read_only(name):
            return CsErrorCode.ACCESS
        before = self._icmap.get(name)
        error = change(written, request)
        if name.startswith("quorum.") and self._icmap.get(name) != before and self.local.config.provider:
            self._refresh_votequorum(name, before)
        return error

    def _refresh_votequorum(self, name: str, before: Key | None) -> None:
        """Let votequorum read what a client has written.

        corosync announces a deletion before it deletes the key, so that votequorum still sees the key. A
        deletion has no effect until something else below `quorum.` changes.
        """
        if name == CANCEL_WAIT_FOR_ALL and self._icmap.number(name, ValueType.UINT8):
            # votequorum acts on any number above 0, and then sets it to 0.
            self._icmap.put(name, Key.of(ValueType.UINT8, 0))
            self.engine.apply(self.engine.model.cancel_wait_for_all, self.nodeid)
            return

        def read(key: str) -> Key | None:
            return self._icmap.get(key) or (before if key == name else None)

        try:
            self.engine.apply(self.engine.model.reconfigure, self.nodeid, rewritten(self.local.config, read))
        except ConfigurationError as error:
            _log.warning("node %d: %s: %s", self.nodeid, name, printable(str(error)))

    routes: ClassVar[dict[int, Route]] = routes(
        _writes(wire.SET, lambda it, m: it.set(m.key_name, m.type, m.value)),
        _writes(wire.DELETE, lambda it, m: it.delete(m.key_name)),
        _writes(wire.ADJUST_INT, lambda it, m: it.adjust_int(m.key_name, m.step)),
        reply(wire.GET, _get),
        reply(wire.ITER_INIT, _iter_init),
        reply(wire.ITER_NEXT, _iter_next),
        reply(wire.ITER_FINALIZE, _iter_finalize),
        reply(wire.TRACK_ADD, _track_add),
        reply(wire.TRACK_DELETE, _track_delete),
        reply(wire.SET_CURRENT_MAP, _set_current_map),
    )


_GONE: Final = Key.of(ValueType.UINT64, 0)
"""The value that is reported for a statistic that has disappeared."""


def _notification(number: int, key: str, change: TrackType, old: Key | None, new: Key | None) -> bytes:
    raw: bytes = wire.NOTIFY_CALLBACK.encode(
        track_inst_handle=number,
        key_name=key,
        event=change,
        new_value_type=new.type if new else 0,
        old_value_type=old.type if old else 0,
        new_value=new.raw if new else b"",
        old_value=old.raw if old else b"",
    )
    return raw
