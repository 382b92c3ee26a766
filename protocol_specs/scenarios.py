"""Scenarios in which the C clients send and receive every message at least once.

Each function drives one client through a series of steps. A step consists of a short label for its frames, a
caption for the specification, the C call, and the number of events to wait for. Scenarios that need a
membership change run on a three-node cluster.
"""

from __future__ import annotations

import ctypes
import functools
import threading
from collections.abc import Callable
from typing import Any, Final, Self

from harness.cluster import Cluster
from harness.cref import CS_OK, CCpg, CMap, CQuorum, CVotequorum
from harness.cref.cpg import group_name
from harness.daemon import Daemon
from harness.waiting import eventually
from votequorum_ipc.wire import cpg as cpg_wire
from votequorum_ipc.wire import reply_error
from votequorum_ipc.wire.cfg import REPLYTOSHUTDOWN, RINGREENABLE, TRACKSTART
from votequorum_ipc.wire.votequorum import QDEVICE_GET_EXTRA_INFO

from .frames import Frame
from .tape import Tape, taped

# --- scenarios: votequorum ------------------------------------------------------------------------------

_VQ: Final = "libvotequorum's "
_CONTEXT: Final = 0x1122334455667788


def votequorum_one_node(daemon: Daemon) -> list[Frame]:
    """Call every libvotequorum function.

    The cluster consists of a single node and a quorum device, with one vote each.
    """
    opening = ("opening", "The client connects.", _VQ + "votequorum_initialize")
    with taped(daemon, "votequorum", CVotequorum, opening) as (c, tape):
        _information(c, tape)
        _tracking(c, tape)
        _device(c, tape, daemon)
        frames: list[Frame] = tape.frames
    return frames


def _information(c: CVotequorum, tape: Tape) -> None:
    call = _VQ + "votequorum_getinfo"
    tape.step(
        "this node", "The client queries the local node by passing node id 0.", call, lambda: c.getinfo(0)
    )
    context = "The client queries the local node again, this time with the explicit node id 1."
    tape.step("by its id", context, call, lambda: c.getinfo(1))
    context = (
        "Node 99 does not exist, so the request fails with `CS_ERR_NOT_EXIST` (12). The body of the "
        "response is uninitialized."
    )
    tape.step("unknown node", context, call, lambda: c.getinfo(99))
    call = _VQ + "votequorum_setexpected"
    context = (
        "The client tries to set the expected votes to 0. The cluster already has 1 vote, so the request "
        "fails with `CS_ERR_INVALID_PARAM` (7)."
    )
    tape.step("too few", context, call, lambda: c.setexpected(0))
    call = _VQ + "votequorum_setvotes"
    context = "Node 99 does not exist, so the request fails with `CS_ERR_NAME_NOT_FOUND` (17)."
    tape.step("unknown node 99", context, call, lambda: c.setvotes(99, 1))


def _tracking(c: CVotequorum, tape: Tape) -> None:
    start, stop = _VQ + "votequorum_trackstart", _VQ + "votequorum_trackstop"
    context = "The client has not started tracking, so the request fails with `CS_ERR_NOT_EXIST` (12)."
    tape.step("trackstop too early", context, stop, c.trackstop)
    context = (
        "The client starts tracking. Before the daemon responds, it sends a node list notification and a "
        "quorum notification. The node has only one of the two expected votes, so it is not quorate."
    )
    tape.step("trackstart", context, start, lambda: c.trackstart(_CONTEXT, 2), events=2)
    context = (
        "The client is already tracking, so the request fails with `CS_ERR_EXIST` (14). The daemon still "
        "sends the current state, and those events carry the new context."
    )
    tape.step("second trackstart", context, start, lambda: c.trackstart(8, 2), events=2)
    context = (
        "The client sets the expected votes to 4. It has enabled tracking, so it is also notified of the "
        "change."
    )
    call = _VQ + "votequorum_setexpected"
    tape.step("four votes", context, call, lambda: c.setexpected(4), events=1)
    context = (
        "The client sets the node's votes to 3. The cluster expects 4 votes, so the node is now quorate."
    )
    call = _VQ + "votequorum_setvotes"
    tape.step("becoming quorate", context, call, lambda: c.setvotes(1, 3), events=1)


def _device(c: CVotequorum, tape: Tape, daemon: Daemon) -> None:
    ring = (daemon.status() or _no_status()).ring_id
    poll, register = _VQ + "votequorum_qdevice_poll", _VQ + "votequorum_qdevice_register"
    context = "No device is registered, so the poll fails with `CS_ERR_NOT_EXIST` (12)."
    tape.step("without device", context, poll, lambda: c.qdevice_poll(b"Example", 1, ring))
    context = "The client registers a device. The daemon multicasts the registration before it responds."
    tape.step("register", context, register, lambda: c.qdevice_register(b"Example"))
    eventually(lambda: _flags(c) & 64, otherwise="expected the device to be registered")
    tape.skip()
    context = (
        "A device with a different name is already registered, so the request fails with `CS_ERR_EXIST` (14)."
    )
    tape.step("another device", context, register, lambda: c.qdevice_register(b"Another"))
    context = "The device polls with the wrong ring id, so the poll fails with `CS_ERR_MESSAGE_ERROR` (22)."
    tape.step("wrong ring id", context, poll, lambda: c.qdevice_poll(b"Example", 1, (1, 0xDEAD)))
    context = "The device polls and casts its vote."
    tape.step("poll with a vote", context, poll, lambda: c.qdevice_poll(b"Example", 1, ring))
    context = (
        "The client calls `trackstart` while a device is registered, and the quorum notification lists the "
        "device as node 0. The call itself fails with `CS_ERR_EXIST` (14), because the client is already "
        "tracking."
    )
    start = _VQ + "votequorum_trackstart"
    tape.step("with a device", context, start, lambda: c.trackstart(9, 1), events=2)
    eventually(lambda: _flags(c) & 256, otherwise="expected the device's vote to be counted")
    tape.skip()
    context = "The client queries the local node while the quorum device is casting its vote."
    tape.step("with a device's vote", context, _VQ + "votequorum_getinfo", lambda: c.getinfo(0))
    call = _VQ + "votequorum_qdevice_master_wins"
    context = "The device enables `master_wins`."
    tape.step("master wins", context, call, lambda: c.qdevice_master_wins(b"Example", 1))
    call = _VQ + "votequorum_qdevice_update"
    tape.step(
        "rename", "The client renames the device.", call, lambda: c.qdevice_update(b"Example", b"Renamed")
    )
    call = _VQ + "votequorum_qdevice_unregister"
    eventually(lambda: c.getinfo(0)[1]["qdevice_name"] == b"Renamed", otherwise="expected the new name")
    tape.skip()
    context = "The client passes the device's old name, so the request fails with `CS_ERR_INVALID_PARAM` (7)."
    tape.step("wrong name", context, call, lambda: c.qdevice_unregister(b"Example"))
    context = "The client unregisters the device."
    tape.step("unregister", context, call, lambda: c.qdevice_unregister(b"Renamed"))
    tape.step("trackstop", "The client stops tracking.", _VQ + "votequorum_trackstop", c.trackstop)


def _flags(c: CVotequorum) -> int:
    return int(c.getinfo(0)[1]["flags"])


def _no_status() -> Any:
    raise AssertionError("could not read the daemon's quorum status")


def votequorum_membership(nodes: Cluster) -> list[Frame]:
    """Isolate node 1 from a three-node cluster, reconnect it, and record the events that it receives."""
    opening = ("opening", "The client connects.", _VQ + "votequorum_initialize")
    with taped(nodes[1], "votequorum", CVotequorum, opening) as (c, tape):
        start, tracking = _VQ + "votequorum_trackstart", _VQ + "change tracking"
        tape.step("three nodes", "The client starts tracking.", start, lambda: c.trackstart(7, 2), events=2)
        context = "Node 1 has lost its connection to the other two nodes."
        tape.step("one node left", context, tracking, _isolate_node_1(nodes), events=2)
        context = "Node 1 has rejoined the cluster."
        tape.step("three nodes again", context, tracking, _heal(nodes), events=2)
        _isolate_node_3(nodes)()
        tape.skip()
        context = "The client queries node 3, which is unreachable."
        tape.step("a dead node", context, _VQ + "votequorum_getinfo", lambda: c.getinfo(3))
        _heal(nodes)()
        frames: list[Frame] = tape.frames
    return frames


def _network_change(nodes: Cluster, change: Callable[[], None]) -> Callable[[], None]:
    """Return a function that changes the network and waits until all nodes have noticed."""

    def act() -> None:
        change()
        nodes.wait_agreed()

    return act


def _isolate_node_1(nodes: Cluster) -> Callable[[], None]:
    return _network_change(nodes, lambda: nodes.partition((1,), (2, 3)))


def _isolate_node_3(nodes: Cluster) -> Callable[[], None]:
    return _network_change(nodes, lambda: nodes.isolate(3))


def _heal(nodes: Cluster) -> Callable[[], None]:
    return _network_change(nodes, nodes.heal)


def refusal(daemon: Daemon) -> list[Frame]:
    """Use libqb directly to send a request whose id the daemon doesn't know."""
    message = QDEVICE_GET_EXTRA_INFO.encode(nodeid=1)
    opening = ("opening", "The client connects.", "libqb's qb_ipcc_connect")
    with taped(daemon, "votequorum", QbClient, opening) as (c, tape):
        context = (
            "This version of corosync does not support request 11, so it responds with a bare header and "
            "the error `CS_ERR_INVALID_PARAM` (7)."
        )
        call = "libqb's qb_ipcc_send and qb_ipcc_recv"
        tape.step("unknown message", context, call, lambda: c.exchange(message), refused=True)
        frames: list[Frame] = tape.frames
    return frames


class QbClient:
    """A plain libqb connection. We use it for requests that we can't send with corosync's C libraries."""

    def __init__(self, service: str = "votequorum") -> None:
        self._qb = ctypes.CDLL("libqb.so.100")
        self._qb.qb_ipcc_connect.restype = ctypes.c_void_p
        self._qb.qb_ipcc_connect.argtypes = [ctypes.c_char_p, ctypes.c_size_t]
        self._qb.qb_ipcc_send.argtypes = [ctypes.c_void_p, ctypes.c_char_p, ctypes.c_size_t]
        self._qb.qb_ipcc_recv.argtypes = [ctypes.c_void_p, ctypes.c_char_p, ctypes.c_size_t, ctypes.c_int32]
        self._qb.qb_ipcc_disconnect.argtypes = [ctypes.c_void_p]
        self._connection = self._qb.qb_ipcc_connect(service.encode(), 1 << 20)
        assert self._connection, "libqb could not connect"

    def exchange(self, message: bytes) -> bytes:
        """Send a message, and return the response."""
        answer = ctypes.create_string_buffer(1 << 16)
        sent = self._qb.qb_ipcc_send(self._connection, message, len(message))
        received = self._qb.qb_ipcc_recv(self._connection, answer, len(answer), 10_000)
        assert sent == len(message), sent
        assert received > 0, received
        return answer.raw[:received]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._qb.qb_ipcc_disconnect(self._connection)


# --- scenarios: quorum ----------------------------------------------------------------------------------

_Q: Final = "libquorum's "


def quorum(nodes: Cluster) -> list[Frame]:
    """Record both of libquorum's notification models while a three-node cluster splits and heals.

    The client runs on node 1.
    """
    return [
        *_quorum_model(nodes, 0, "quorum_initialize"),
        *_quorum_model(nodes, 1, "quorum_model_initialize"),
    ]


def _quorum_model(nodes: Cluster, model: int, call: str) -> list[Frame]:
    name = f"model {model}"
    # On a membership change, model 0 sends one notification. Model 1 also sends a node list.
    events = model + 1
    start, tracking, getquorate = _Q + "quorum_trackstart", _Q + "change tracking", _Q + "quorum_getquorate"
    opening = (name, f"A {name} client queries the quorum type as soon as it connects.", _Q + call)
    with taped(nodes[1], "quorum", lambda: CQuorum(model), opening) as (c, tape):
        tape.step(name, "The client asks whether the node is quorate.", getquorate, c.getquorate)
        context = "The response is `CS_OK` (1) even though the client was not tracking."
        tape.step(f"{name}, too early", context, _Q + "quorum_trackstop", c.trackstop)
        context = "The client starts tracking. The daemon sends the current state before it responds."
        tape.step(name, context, start, lambda: c.trackstart(2), events=events)
        context = (
            "The client is already tracking, so the request fails with `CS_ERR_EXIST` (14). The daemon "
            "still sends the current state."
        )
        tape.step(f"{name}, again", context, start, lambda: c.trackstart(2), events=events)
        context = "Node 3 has become unreachable, so only nodes 1 and 2 remain."
        tape.step(f"{name}, two nodes left", context, tracking, _isolate_node_3(nodes), events=events)
        context = "Node 3 has rejoined the cluster."
        tape.step(f"{name}, three again", context, tracking, _heal(nodes), events=events)
        context = "Node 1 has lost its connection to the other two nodes."
        tape.step(f"{name}, one node left", context, tracking, _isolate_node_1(nodes), events=events)
        context = "The node is isolated, so it reports that it is not quorate."
        tape.step(f"{name}, no quorum", context, getquorate, c.getquorate)
        _heal(nodes)()
        tape.skip()
        tape.step(name, "The client stops tracking.", _Q + "quorum_trackstop", c.trackstop)
        frames: list[Frame] = tape.frames
    return frames


# --- scenarios: cmap and cfg ----------------------------------------------------------------------------

_CMAP: Final = "libcmap's "
_Notify = ctypes.CFUNCTYPE(None)


def cmap(daemon: Daemon) -> list[Frame]:
    """Read, list, track and write keys with libcmap. A second client changes the tracked key."""
    opening = ("opening", "The client connects.", _CMAP + "cmap_initialize")
    with taped(daemon, "cmap", CMap, opening) as (c, tape), daemon.namespace(), CMap() as other:
        get = _CMAP + "cmap_get"
        length, kind, room = ctypes.c_size_t(), ctypes.c_int(), ctypes.create_string_buffer(64)
        key = b"nodelist.node.0.name"
        about = (ctypes.byref(length), ctypes.byref(kind))
        context = "The client passes no buffer, so it receives only the type and length of the value."
        tape.step("length only", context, get, lambda: c.call("get", key, None, *about))
        length.value = len(room)
        context = "The client reads a 6-byte value into a 64-byte buffer. The response contains all 64 bytes."
        tape.step("with room", context, get, lambda: c.call("get", key, room, *about))
        length.value = 2
        context = (
            "The 6-byte value does not fit in the client's 2-byte buffer, so the request fails with "
            "`CS_ERR_INVALID_PARAM` (7)."
        )
        tape.step("too little room", context, get, lambda: c.call("get", key, room, *about))
        context = "The key does not exist, so the request fails with `CS_ERR_NOT_EXIST` (12)."
        tape.step("unknown key", context, get, lambda: c.call("get", b"no.such.key", None, *about))
        _iterate(c, tape)
        _track(c, other, tape)
        _write(c, tape)
        frames: list[Frame] = tape.frames
    return frames + _another_map(daemon)


def _iterate(c: CMap, tape: Tape) -> None:
    iterator, name = ctypes.c_uint64(), ctypes.create_string_buffer(256)
    length, kind = ctypes.c_size_t(), ctypes.c_int()

    def init() -> int:
        return c.call("iter_init", b"quorum.provider", ctypes.byref(iterator))

    def get_next() -> int:
        return c.call("iter_next", iterator, name, ctypes.byref(length), ctypes.byref(kind))

    context = "The client starts an iteration with a prefix that matches one key."
    tape.step("a prefix", context, _CMAP + "cmap_iter_init", init)
    tape.step("the key", "The client fetches the first key.", _CMAP + "cmap_iter_next", get_next)
    context = "There are no more keys, so the request fails with `CS_ERR_NO_SECTIONS` (27)."
    tape.step("the end", context, _CMAP + "cmap_iter_next", get_next)
    finalize = lambda: c.call("iter_finalize", iterator)  # noqa: E731
    tape.step("the iteration", "The client releases the iterator.", _CMAP + "cmap_iter_finalize", finalize)


def _track(c: CMap, other: CMap, tape: Tape) -> None:
    handle, callback = ctypes.c_uint64(), _Notify(lambda: None)

    def add() -> int:
        every = 1 | 2 | 4 | 8  # CMAP_TRACK_DELETE, _MODIFY, _ADD and _PREFIX
        return c.call("track_add", b"example.", every, callback, None, ctypes.byref(handle))

    context = "The client tracks every change to the keys that start with `example.`."
    tape.step("a prefix", context, _CMAP + "cmap_track_add", add)
    call = _CMAP + "cmap_set and cmap_delete, called by a second client"
    tape.step("added", "A tracked key is added.", call, lambda: other.set("example.key", "one"), events=1)
    context = "The value of a tracked key changes."
    tape.step("modified", context, call, lambda: other.set("example.key", "three"), events=1)
    context = "A tracked key is deleted."
    tape.step("deleted", context, call, lambda: other.call("delete", b"example.key"), events=1)
    context = "The client removes its tracker."
    tape.step("the prefix", context, _CMAP + "cmap_track_delete", lambda: c.call("track_delete", handle))


def _write(c: CMap, tape: Tape) -> None:
    key, number = b"example.number", ctypes.c_uint32(41)
    context = "The client creates a key with the value 41."
    tape.step("a number", context, _CMAP + "cmap_set_uint32", lambda: c.call("set_uint32", key, number))
    context = "This key can only be set in corosync.conf, so the request fails with `CS_ERR_ACCESS` (11)."
    rename = lambda: c.set("totem.cluster_name", "another")  # noqa: E731
    tape.step("read-only key", context, _CMAP + "cmap_set_string", rename)
    context = "The client increments a value from 41 to 42."
    tape.step("one more", context, _CMAP + "cmap_inc", lambda: c.call("inc", key))
    context = "The client tries to increment a string, so the request fails with `CS_ERR_INVALID_PARAM` (7)."
    increment_string = lambda: c.call("inc", b"quorum.provider")  # noqa: E731
    tape.step("no number", context, _CMAP + "cmap_inc", increment_string)
    tape.step("a key", "The client deletes a key.", _CMAP + "cmap_delete", lambda: c.call("delete", key))
    context = "The key has already been deleted, so the request fails with `CS_ERR_NOT_EXIST` (12)."
    tape.step("no key", context, _CMAP + "cmap_delete", lambda: c.call("delete", key))


class StatisticsMap(CMap):
    """A handle on the statistics map."""

    def _open(self) -> int:
        return int(self._library.cmap_initialize_map(ctypes.byref(self._handle), 1))  # CMAP_MAP_STATS


def _another_map(daemon: Daemon) -> list[Frame]:
    opening = ("statistics", "The client switches to the statistics map.", _CMAP + "cmap_initialize_map")
    with taped(daemon, "cmap", StatisticsMap, opening) as (_, tape):
        frames: list[Frame] = tape.frames
    return frames


class CCfg:
    """A libcfg handle."""

    def __init__(self) -> None:
        self._cfg = ctypes.CDLL("libcfg.so.7")
        self._handle = ctypes.c_uint64()
        assert self._cfg.corosync_cfg_initialize(ctypes.byref(self._handle), None) == CS_OK

    def call(self, name: str, *args: Any) -> int:
        """Call `corosync_cfg_<name>`, passing the handle as the first argument."""
        return int(getattr(self._cfg, f"corosync_cfg_{name}")(self._handle, *args))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.call("finalize")


_CFG: Final = "libcfg's "
_QB: Final = "libqb's qb_ipcc_send and qb_ipcc_recv"


def cfg(daemon: Daemon) -> list[Frame]:
    """Query links and addresses, reload the configuration, and request shutdowns that get vetoed."""
    opening = ("opening", "The client connects.", _CFG + "corosync_cfg_initialize")
    with taped(daemon, "cfg", CCfg, opening) as (c, tape):
        _nodes(c, tape)
        _daemon(c, tape)
        with daemon.namespace(), QbClient("cfg") as other:
            _refused_shutdown(c, other, tape)
        frames: list[Frame] = tape.frames
    return frames + _without_libcfg(daemon)


def _nodes(c: CCfg, tape: Tape) -> None:
    number, addresses = ctypes.c_int(), ctypes.create_string_buffer(8 * 128)
    local = lambda: c.call("local_get", ctypes.byref(number))  # noqa: E731
    tape.step("this node", "The client asks for the local node's id.", _CFG + "corosync_cfg_local_get", local)

    def get_addresses(nodeid: int) -> Callable[[], int]:
        about = (ctypes.c_uint(nodeid), ctypes.c_size_t(8), ctypes.byref(number), addresses)
        return lambda: int(c.call("get_node_addrs", *about))

    call = _CFG + "corosync_cfg_get_node_addrs"
    context = "The client queries the local node's addresses by passing node id 0."
    tape.step("this node", context, call, get_addresses(0))
    context = "Node 99 does not exist, so the request fails with `CS_ERR_NOT_EXIST` (12)."
    tape.step("unknown node", context, call, get_addresses(99))
    status = ctypes.create_string_buffer(1 << 13)

    def get_status(nodeid: int, version: int = 1) -> Callable[[], int]:
        about = (ctypes.c_uint(nodeid), ctypes.c_int(version), status)
        return lambda: int(c.call("node_status_get", *about))

    call = _CFG + "corosync_cfg_node_status_get"
    tape.step("this node", "The client queries the link status of the local node.", call, get_status(1))
    names, statuses = ctypes.c_void_p(), ctypes.c_void_p()
    about = (ctypes.byref(names), ctypes.byref(statuses), ctypes.byref(number))
    call = _CFG + "corosync_cfg_ring_status_get"
    context = "The client requests the status strings of the local node, which has one link."
    tape.step("one link", context, call, lambda: c.call("ring_status_get", *about))
    call = _CFG + "corosync_cfg_kill_node"
    kill = lambda: c.call("kill_node", ctypes.c_uint(99), b"example")  # noqa: E731
    context = "Node 99 is not a member, so the request fails with `CS_ERR_NOT_EXIST` (12)."
    tape.step("unknown node", context, call, kill)


def _daemon(c: CCfg, tape: Tape) -> None:
    call = _CFG + "corosync_cfg_reload_config"
    context = "The client requests a reload, although corosync.conf has not changed."
    tape.step("reload", context, call, lambda: c.call("reload_config"))
    call = _CFG + "corosync_cfg_reopen_log_files"
    tape.step("reopen", "The daemon reopens its log files.", call, lambda: c.call("reopen_log_files"))


def _refused_shutdown(c: CCfg, other: QbClient, tape: Tape) -> None:
    start, stop = _CFG + "corosync_cfg_trackstart", _CFG + "corosync_cfg_trackstop"
    tape.step(
        "shutdowns", "The client starts tracking.", start, lambda: c.call("trackstart", ctypes.c_uint8(0))
    )
    tape.step("shutdowns", "The client stops tracking.", stop, lambda: c.call("trackstop"))
    other.exchange(TRACKSTART.encode(track_flags=0))

    def refused() -> bool:
        return reply_error(other.exchange(REPLYTOSHUTDOWN.encode(response=0))) == CS_OK

    def request_shutdown() -> None:
        asking = threading.Thread(target=lambda: c.call("try_shutdown", 0))
        asking.start()
        eventually(refused, otherwise="expected a shutdown to be pending")
        asking.join()

    context = "A second client refuses the shutdown, so the request fails with `CS_ERR_BUSY` (10)."
    tape.step("refused", context, _CFG + "corosync_cfg_try_shutdown", request_shutdown)


def _without_libcfg(daemon: Daemon) -> list[Frame]:
    """Send `ringreenable` and `replytoshutdown` directly through libqb.

    libcfg has no function for `ringreenable`. It does have one for `replytoshutdown`, but that function leaks
    a reference to the handle, so the connection would never be closed.
    """
    opening = ("opening", "The client connects.", "libqb's qb_ipcc_connect")
    with taped(daemon, "cfg", lambda: QbClient("cfg"), opening) as (c, tape), daemon.namespace():
        context = "The daemon rejects this obsolete request with `CS_ERR_NOT_SUPPORTED` (19)."
        tape.step("re-enable", context, _QB, lambda: c.exchange(RINGREENABLE.encode()))
        context = "No shutdown is pending, so the request fails with `CS_ERR_ACCESS` (11)."
        tape.step("too early", context, _QB, lambda: c.exchange(REPLYTOSHUTDOWN.encode(response=1)))
        c.exchange(TRACKSTART.encode(track_flags=0))
        tape.skip()
        with CCfg() as other:
            asking = threading.Thread(target=lambda: other.call("try_shutdown", 0))
            context = "A second client requests a shutdown."
            call = _CFG + "corosync_cfg_try_shutdown, called by the second client"
            tape.step("asked", context, call, asking.start, events=1)
            refuse = lambda: c.exchange(REPLYTOSHUTDOWN.encode(response=0))  # noqa: E731
            tape.step("refused", "The client refuses the shutdown.", _QB, refuse)
            asking.join()
        frames: list[Frame] = tape.frames
    return frames


# --- scenarios: cpg -------------------------------------------------------------------------------------

_CPG: Final = "libcpg's "


def cpg(daemon: Daemon) -> list[Frame]:
    """Join a group, send a message, run each query, and leave."""
    opening = ("opening", "The client connects.", _CPG + "cpg_model_initialize")
    with taped(daemon, "cpg", CCpg, opening) as (c, tape):
        context = (
            "The client joins a group. It sets `flags` to 1 to request an initial notification of the "
            "cluster's membership."
        )
        tape.step("join", context, _CPG + "cpg_join", lambda: c.join(b"example"), events=2)
        context = "The client multicasts a message. As a member of the group, it also receives the message."
        tape.step("a message", context, _CPG + "cpg_mcast_joined", lambda: c.mcast(b"Hello"), events=1)
        _groups(c, tape)
        context = "The client leaves the group, and is notified of its own departure."
        tape.step("leave", context, _CPG + "cpg_leave", lambda: c.leave(b"example"), events=1)
        frames: list[Frame] = tape.frames
    return frames + _fragments(daemon)


def _groups(c: CCpg, tape: Tape) -> None:
    number, members = ctypes.c_int(), ctypes.create_string_buffer(12 * 384)
    call = _CPG + "cpg_local_get"
    tape.step(
        "this node",
        "The client asks for the local node's id.",
        call,
        lambda: c.call("local_get", ctypes.byref(number)),
    )
    about = (ctypes.byref(group_name(b"example")), members, ctypes.byref(number))
    call = _CPG + "cpg_membership_get"
    context = "The client queries a group in which it is the only member."
    tape.step("one member", context, call, lambda: c.call("membership_get", *about))
    handle, found = ctypes.c_uint64(), ctypes.create_string_buffer(140)
    begin = lambda: c.call("iteration_initialize", 3, None, ctypes.byref(handle))  # noqa: E731
    context = (
        "The client starts iterating over the members of all groups. This type of iteration does not use "
        "the request's `group_name` field, so libcpg leaves it uninitialized."
    )
    tape.step("all members", context, _CPG + "cpg_iteration_initialize", begin)
    call = _CPG + "cpg_iteration_next"
    get_next = lambda: c.iteration("next", handle, found)  # noqa: E731
    tape.step(
        "a member", "The client fetches the first entry, which describes its own process.", call, get_next
    )
    context = "There are no more members, so the request fails with `CS_ERR_NO_SECTIONS` (27)."
    tape.step("the end", context, call, get_next)
    call = _CPG + "cpg_iteration_finalize"
    tape.step(
        "the iteration", "The client releases the iterator.", call, lambda: c.iteration("finalize", handle)
    )


def _fragments(daemon: Daemon) -> list[Frame]:
    """Send small fragments and `finalize` through libqb.

    We can't use libcpg here. Its fragments are about 1 MiB each, which is too large for a hex dump. It also
    closes the connection right after `finalize`, before we can read the messages from the rings.
    """
    opening = ("opening", "The client connects.", "libqb's qb_ipcc_connect")
    with taped(daemon, "cpg", lambda: QbClient("cpg"), opening) as (c, tape), daemon.namespace():
        join = cpg_wire.JOIN.encode(group_name="example", pid=4242, flags=0)
        context = "The client joins a group, claiming that its process id is 4242."
        tape.step("another process", context, _QB, lambda: c.exchange(join), events=1)
        for type_, case, message in ((1, "first", b"Hello, "), (3, "last", b"world")):
            fragment = cpg_wire.PARTIAL_MCAST.encode(
                guarantee=cpg_wire.AGREED, msglen=12, type=type_, message=message
            )
            context = f"The client sends the {case} fragment of a message."
            send = functools.partial(c.exchange, fragment)
            tape.step(f"{case} fragment", context, _QB, send, events=1)
        context = "The client is about to disconnect."
        tape.step("the end", context, _QB, lambda: c.exchange(cpg_wire.FINALIZE.encode()))
        frames: list[Frame] = tape.frames
    return frames
