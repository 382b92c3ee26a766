"""Strategies for the values that `conforming` allows, including those that depend on each other.

We adjust an arbitrary value where it breaks a rule, instead of filtering. Lists and strings therefore keep
their boundary lengths, and shrink like any others.
"""

from __future__ import annotations

import ipaddress
import itertools
import socket
import string
import struct
import sys
from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final

import construct as c
from hypothesis import strategies as st

from ..types import PROCESSOR_COUNT_MAX, QDEVICE_MAX_NAME_LEN, CpgReason, RingId, TrackType, ValueType
from ..wire import cfg, cmap, cpg, setup
from ..wire.cpg import MarCpgAddress
from ..wire.fields import MarName
from ..wire.parts import offset_of, pieces
from ..wire.values import NUMBERS
from ..wire.votequorum import QUORUM_NOTIFICATION, NodeEntry
from .boundaries import integers_between, lengths
from .combinators import RARELY, weighted
from .values import RANGES, byte_strings, integers, lists_of, named_fields, texts, values_of

_, _MAX_UINT32 = RANGES["L"]

BOOLEANS: Final = st.sampled_from([0, 1])
BYTES: Final = integers("B")


def _non_empty_texts(max_bytes: int) -> st.SearchStrategy[str]:
    return texts(max_bytes).map(lambda text: text or "a")


def _uninitialized(size: int) -> st.SearchStrategy[bytes]:
    return values_of(c.Bytes(size))


def _distinct(numbers: Iterable[int], taken: Collection[int] = ()) -> tuple[int, ...]:
    """Replace each number that is 0, repeated or in `taken` with the smallest one that is still free."""
    used = {0, *taken}
    free = itertools.filterfalse(used.__contains__, itertools.count(1))
    result = []
    for number in numbers:
        result.append(next(free) if number in used else number)
        used.add(result[-1])
    return tuple(result)


@st.composite
def _often_empty[T](draw: st.DrawFn, lists: st.SearchStrategy[tuple[T, ...]]) -> tuple[T, ...]:
    """Generate the entries that left a membership. Many real changes have none."""
    items = draw(lists)
    return () if draw(RARELY) else items


_JOINED_COUNTS: Final = weighted((3, lengths(PROCESSOR_COUNT_MAX)), (1, st.sampled_from([0, 0, 1])))


# --- setup ---

_PATHS: Final = _non_empty_texts(setup.PATH_MAX - 1)


def transports() -> st.SearchStrategy[tuple[int, str, str, str]]:
    """Generate a connection type and its three paths."""
    sockets = st.tuples(st.just(setup.TRANSPORT_SOCKET), _PATHS, _PATHS, st.just(""))
    return sockets | st.tuples(st.just(setup.TRANSPORT_SHM), _PATHS, _PATHS, _PATHS)


# --- votequorum and quorum ---

NODE_IDS: Final = integers_between(1, _MAX_UINT32)
NODE_STATES: Final = st.sampled_from([1, 2, 3])
RING_IDS: Final = st.builds(RingId, NODE_IDS, integers("Q"))
DEVICE_NAMES: Final = _non_empty_texts(QDEVICE_MAX_NAME_LEN - 1)
MEMBERS: Final = st.builds(_distinct, lists_of(c.Int32un, PROCESSOR_COUNT_MAX))

_LEFT_NODES: Final = _often_empty(MEMBERS)
_NODE_TABLE: Final = named_fields(QUORUM_NOTIFICATION)["node_list"]
_NODES: Final = lists_of(_NODE_TABLE.subcon, _NODE_TABLE.most - 1)
"""The table has a slot for the device, even if there is none."""


@st.composite
def node_tables(draw: st.DrawFn) -> tuple[NodeEntry, ...]:
    """Generate the node list of a quorum notification. A device comes last, with id 0 and state 0."""
    has_device = draw(st.booleans())
    nodes = draw(_NODES)
    nodeids = _distinct(node.nodeid for node in nodes)
    entries = [NodeEntry(nodeid, 1 + node.state % 3) for nodeid, node in zip(nodeids, nodes, strict=True)]
    if has_device:
        entries.append(NodeEntry(0, 0))
    return tuple(entries)


def quorum_states() -> st.SearchStrategy[tuple[int, RingId, tuple[int, ...]]]:
    """Generate `quorate`, a ring id and the members."""
    without_provider = st.just((1, RingId(0, 0), ()))
    return weighted((19, st.tuples(BOOLEANS, RING_IDS, MEMBERS)), (1, without_provider))


@st.composite
def node_changes(draw: st.DrawFn) -> tuple[tuple[int, ...], ...]:
    """Generate the members, the nodes that joined, and those that left. A node may leave and rejoin."""
    members = draw(MEMBERS)
    stayed_count = max(len(members) - draw(_JOINED_COUNTS), 0)
    left = _distinct(draw(_LEFT_NODES), taken=members[:stayed_count])
    return members, members[stayed_count:], left


# --- cmap ---

_KEY_CHARACTERS: Final = (string.ascii_letters + string.digits + "._-/:").encode()
_MIN_KEY_LENGTH: Final = 3
"""corosync's ICMAP_KEYNAME_MINLEN."""


def _key_name(raw: bytes) -> str:
    characters = _KEY_CHARACTERS
    return bytes(byte if byte in characters else characters[byte % len(characters)] for byte in raw).decode()


KEY_PREFIXES: Final = byte_strings(MarName.LONGEST).map(_key_name)
KEYS: Final = KEY_PREFIXES.map(lambda name: name.ljust(_MIN_KEY_LENGTH, "a"))
BUFFER_SIZES: Final = lengths(cmap.VALUE_MAXLEN)


@st.composite
def tracked_keys(draw: st.DrawFn, track_types: st.SearchStrategy[int]) -> tuple[int, str]:
    """Generate the flags of a tracker, and its key or prefix. A prefix may be shorter than a key."""
    track_type = draw(track_types)
    if track_type & TrackType.PREFIX:
        return track_type, draw(KEY_PREFIXES) or "a"
    return track_type, draw(KEYS)


def _values_of_type(value_type: ValueType) -> st.SearchStrategy[tuple[int, bytes]]:
    raw: st.SearchStrategy[bytes]
    if value_type is ValueType.BINARY:
        raw = byte_strings(cmap.VALUE_MAXLEN)
    elif value_type is ValueType.STRING:
        raw = texts(cmap.VALUE_MAXLEN - 1).map(lambda text: text.encode("utf-8", "surrogateescape") + b"\0")
    elif value_type in (ValueType.FLOAT, ValueType.DOUBLE):
        # A parser's result must equal the expected one, which a NaN doesn't.
        floats = st.floats(width=32 if value_type is ValueType.FLOAT else 64, allow_nan=False)
        raw = floats.map(NUMBERS[value_type].pack)
    else:
        size = NUMBERS[value_type].size
        edges = integers_between(0, (1 << 8 * size) - 1).map(lambda bits: bits.to_bytes(size, sys.byteorder))
        raw = weighted((1, edges), (1, st.binary(min_size=size, max_size=size)))
    return raw.map(lambda value: (int(value_type), value))


_VALUES: Final = weighted(*[(1 if each in NUMBERS else 4, _values_of_type(each)) for each in ValueType])
"""Pairs of a type and an encoded value."""


@st.composite
def values_to_set(draw: st.DrawFn) -> tuple[int, bytes]:
    """Generate a type and a value. A string may lack its NUL."""
    value_type, value = draw(_VALUES)
    if draw(st.booleans()) and value_type == ValueType.STRING:
        return value_type, value[:-1]
    return value_type, value


def value_descriptions() -> st.SearchStrategy[tuple[int, int]]:
    """Generate the length and the type of a value."""
    return _VALUES.map(lambda pair: (len(pair[1]), pair[0]))


@st.composite
def values_in_buffers(draw: st.DrawFn) -> tuple[int, int, bytes]:
    """Generate the length and the type of a value, and the buffer that the client has requested."""
    buffer_size = draw(weighted((7, BUFFER_SIZES), (1, st.none())))
    value_type, value = draw(_VALUES)
    if buffer_size is None:  # The client only requested the length and the type.
        return len(value), value_type, b""
    return len(value), value_type, value.ljust(buffer_size, b"\0")


@st.composite
def key_changes(draw: st.DrawFn) -> tuple[int, int, bytes, int, bytes]:
    """Generate the kind of a change, the new type and value, and the old type and value."""
    change = draw(st.sampled_from([TrackType.DELETE, TrackType.ADD, TrackType.MODIFY]))
    new = draw(_VALUES)
    old = draw(_VALUES)
    if change == TrackType.DELETE:
        new = (0, b"")
    if change == TrackType.ADD:
        old = (0, b"")
    return int(change), *new, *old


# --- cfg ---

_IPV4_LENGTH: Final = 4


def _host_address(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> tuple[int, bytes]:
    """Return the family and the bytes of an address. An IPv6 host doesn't end in 12 zero bytes."""
    if address.version == 4:
        return int(socket.AF_INET), address.packed
    if not any(address.packed[_IPV4_LENGTH:]):
        address += 1
    return int(socket.AF_INET6), address.packed


_ADDRESSES: Final = (st.ip_addresses(v=4) | st.ip_addresses(v=6)).map(_host_address)
_ADDRESS_TEXTS: Final = _ADDRESSES.map(lambda address: socket.inet_ntop(*address))


@st.composite
def address_tables(draw: st.DrawFn) -> tuple[int, int, bytes]:
    """Generate the family of a node's first link, the number of addresses, and the slots that hold them."""
    addresses = draw(st.lists(_ADDRESSES, min_size=1, max_size=cfg.MAX_LINKS))
    unused_slots = min(draw(st.sampled_from([0, 0, 0, 1, 2])), cfg.MAX_LINKS - len(addresses))
    slots = [packed.ljust(cfg.ADDRESS_LENGTH, b"\0") for _, packed in addresses]
    family, _ = addresses[0]
    return family, len(addresses), b"".join(slots) + bytes(unused_slots * cfg.ADDRESS_LENGTH)


_LINK_SUMMARIES: Final = st.just("OK") | lengths(PROCESSOR_COUNT_MAX - 1).map(lambda peers: "n" + "3" * peers)
"""Either "OK", or one character per node."""

_STATUSES_OFFSET: Final = offset_of(cfg.INTERFACES, "interface_status")


@st.composite
def interface_tables(draw: st.DrawFn) -> tuple[int, bytes]:
    """Generate the number of links, and the arrays with their names and statuses. Links may have gaps."""
    count = draw(lengths(cfg.MAX_INTERFACES))
    unused_number = draw(st.sampled_from([count, count, 1, 0]))
    links = draw(st.lists(st.tuples(_ADDRESS_TEXTS, _LINK_SUMMARIES), min_size=1, max_size=3))
    table = bytearray(draw(_uninitialized(cfg.INTERFACES.sizeof())))
    for index in range(count):
        address, status = links[index % len(links)]
        number = index if index < unused_number else index + 1
        _write_string(table, index * cfg.INTERFACE_NAME_MAX_LEN, f"{number} {address}")
        _write_string(table, _STATUSES_OFFSET + index * cfg.INTERFACE_STATUS_MAX_LEN, status)
    return count, bytes(table)


def _write_string(buffer: bytearray, start: int, text: str) -> None:
    raw = text.encode() + b"\0"
    buffer[start : start + len(raw)] = raw


@st.composite
def _enabled_links(draw: st.DrawFn) -> dict[str, Any]:
    return {
        "enabled": 1,
        "connected": draw(BOOLEANS),
        "dynconnected": draw(BOOLEANS),
        "mtu": draw(integers("L")),
        "src_ipaddr": draw(_ADDRESS_TEXTS),
        "dst_ipaddr": draw(st.just("") | _ADDRESS_TEXTS),  # udp and udpu leave it empty.
    }


def _link_entry(link: dict[str, Any], old_data: bytes) -> bytes:
    """Encode a link, with old data in the padding and after the end of each address."""
    encoded = cfg.LINK_STATUS.build(link)
    entry = bytearray(old_data)
    for piece in pieces(cfg.LINK_STATUS, encoded):
        used = slice(piece.start, piece.start + piece.used)
        entry[used] = encoded[used]
    return bytes(entry)


_LINKS: Final = st.lists(st.none() | _enabled_links(), max_size=cfg.MAX_LINKS)


@st.composite
def link_tables(draw: st.DrawFn) -> tuple[int, bytes]:
    """Generate `reachable`, and the array of a node's links. Any of them may be disabled."""
    links = draw(_LINKS)
    is_reachable = any(link["connected"] for link in links if link)
    size = cfg.LINK_STATUS.sizeof()
    old_data = draw(_uninitialized(size))
    entries = [_link_entry(link, old_data) if link else bytes(size) for link in links]
    return int(is_reachable), b"".join(entries).ljust(cfg.MAX_LINKS * size, b"\0")


@st.composite
def kill_reasons(draw: st.DrawFn) -> tuple[int, str]:
    """Generate the length of a reason, and the reason. libcfg counts the NUL, and our client doesn't."""
    reason = draw(texts(cfg.REASON_LENGTH - 1))
    return len(reason.encode("utf-8", "surrogateescape")) + draw(BOOLEANS), reason


# --- cpg ---

GUARANTEES: Final = st.sampled_from([cpg.AGREED, 0, 1, 3])
"""The values of `cpg_guarantee_t`."""

PROCESSES: Final = st.tuples(NODE_IDS, integers("L"))

_PROCESS_LISTS: Final = values_of(named_fields(cpg.CONFCHG_CALLBACK)["member_list"])
_LEFT_PROCESSES: Final = _often_empty(_PROCESS_LISTS)
_PID_OFFSET: Final = offset_of(cpg.ADDRESS, "pid")
_JOIN_REASONS: Final = (CpgReason.JOIN, CpgReason.NODEUP)
_LEAVE_REASONS: Final = (CpgReason.LEAVE, CpgReason.NODEDOWN, CpgReason.PROCDOWN)


def _distinct_processes(entries: Sequence[MarCpgAddress]) -> list[MarCpgAddress]:
    """Replace each node id that is 0, and the pid of each process that is repeated."""
    processes: dict[tuple[int, int], MarCpgAddress] = {}
    other_pids = itertools.count(1)
    for entry in entries:
        nodeid = entry.nodeid or 1
        pid = entry.pid
        while (nodeid, pid) in processes:
            pid = next(other_pids)
        processes[nodeid, pid] = MarCpgAddress(nodeid, pid, entry.reason)
    return list(processes.values())


def _with_reason(entry: MarCpgAddress, reasons: Sequence[int]) -> MarCpgAddress:
    return MarCpgAddress(entry.nodeid, entry.pid, int(reasons[entry.reason % len(reasons)]))


@st.composite
def group_changes(draw: st.DrawFn) -> tuple[tuple[MarCpgAddress, ...], ...]:
    """Generate a group's members, the processes that left, and the members that joined."""
    drawn_members = draw(_PROCESS_LISTS)
    processes = _distinct_processes(drawn_members + draw(_LEFT_PROCESSES))
    members = processes[: len(drawn_members)]
    left = processes[len(members) :]
    stayed_count = max(len(members) - draw(_JOINED_COUNTS), 0)
    return (
        tuple(_with_reason(entry, [0]) for entry in members),
        tuple(_with_reason(entry, _LEAVE_REASONS) for entry in left),
        tuple(_with_reason(entry, _JOIN_REASONS) for entry in members[stayed_count:]),
    )


@st.composite
def member_tables(draw: st.DrawFn) -> tuple[int, bytes]:
    """Generate the number of members, and their array. Only their node ids and pids are initialized."""
    members = _distinct_processes(draw(_PROCESS_LISTS))
    size = cpg.ADDRESS.sizeof()
    table = bytearray(draw(_uninitialized(PROCESSOR_COUNT_MAX * size)))
    for index, member in enumerate(members):
        struct.pack_into("=I", table, index * size, member.nodeid)
        struct.pack_into("=I", table, index * size + _PID_OFFSET, member.pid)
    return len(members), bytes(table)


def iterations() -> st.SearchStrategy[tuple[int, bytes]]:
    """Generate the type of an iteration, and the group name, which only one type initializes."""
    without_group = st.tuples(
        st.sampled_from([cpg.ITERATION_NAME_ONLY, cpg.ITERATION_ALL]), _uninitialized(cpg.GROUP_NAME.sizeof())
    )
    names = values_of(cpg.GROUP_NAME).map(cpg.GROUP_NAME.build)
    return without_group | st.tuples(st.just(cpg.ITERATION_ONE_GROUP), names)


_FRAGMENTS: Final = values_of(named_fields(cpg.PARTIAL_MCAST)["message"])


@st.composite
def fragments(draw: st.DrawFn) -> tuple[int, int, bytes]:
    """Generate the type of a fragment, the length of the whole message, and the fragment."""
    fragment_type = draw(st.sampled_from([cpg.PARTIAL_FIRST, cpg.PARTIAL_CONTINUED, cpg.PARTIAL_LAST]))
    other_bytes = draw(integers_between(1, _MAX_UINT32))
    fragment = draw(_FRAGMENTS)
    return fragment_type, min(len(fragment) + other_bytes, _MAX_UINT32), fragment
