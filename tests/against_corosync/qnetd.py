"""A real corosync-qnetd, and clients that speak corosync-qdevice's protocol to it.

Each node is just a connection. It reports the members of its ring as corosync-qdevice does, and remembers the
last vote that it received. A decision therefore takes only milliseconds, and we don't need a cluster. The
protocol is defined in qdevices/msg.c and tlv.c in corosync-qdevice 3.0.3.
"""

from __future__ import annotations

import contextlib
import enum
import random
import shutil
import socket
import struct
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import NamedTuple

from harness.waiting import eventually


class MessageType(enum.IntEnum):
    """The types of the messages that we send or handle."""

    PREINIT = 0
    INIT = 3
    SERVER_ERROR = 5
    SET_OPTION = 6
    ECHO_REQUEST = 8
    ECHO_REPLY = 9
    NODE_LIST = 10
    NODE_LIST_REPLY = 11
    ASK_FOR_VOTE = 12
    ASK_FOR_VOTE_REPLY = 13
    VOTE_INFO = 14
    VOTE_INFO_REPLY = 15


class Option(enum.IntEnum):
    """The types of the options that make up a message's body."""

    SEQ = 0
    CLUSTER = 1
    MESSAGES = 4
    OPTIONS = 5
    NODE_ID = 9
    ALGORITHM = 11
    HEARTBEAT = 12
    RING = 13
    NODE_STATE = 16
    NODE_INFO = 17
    LIST_TYPE = 18
    VOTE = 19
    QUORATE = 20
    TIE_BREAKER = 21
    HEURISTICS = 22
    KEEP_ACTIVE = 23


class Vote(enum.IntEnum):
    """The values of `Option.VOTE` that we handle."""

    ACK = 1
    NACK = 2
    ASK_LATER = 3
    WAIT_FOR_REPLY = 4


class Message(NamedTuple):
    """A message from qnetd."""

    kind: int
    options: dict[int, bytes]


class Ring(NamedTuple):
    """A ring id."""

    nodeid: int
    seq: int


class Settings(NamedTuple):
    """The configuration that all nodes of a cluster share."""

    nodes: Sequence[int]
    algorithm: str
    tie_breaker: str
    keep_active_partition: bool


MESSAGE_HEADER = struct.Struct(">HI")
OPTION_HEADER = struct.Struct(">HH")
"""Each header has a type and a length."""

SUPPORTED_MESSAGES = struct.pack(">18H", *range(18))
SUPPORTED_OPTIONS = struct.pack(">24H", *range(24))
"""We claim to support all types of messages and options."""

MESSAGES_WITH_VOTE = (MessageType.NODE_LIST_REPLY, MessageType.ASK_FOR_VOTE_REPLY, MessageType.VOTE_INFO)

# The values of `Option.LIST_TYPE`.
INITIAL_CONFIG_LIST = b"\0"
MEMBERSHIP_LIST = b"\2"
QUORUM_LIST = b"\3"

NODE_STATE_MEMBER = b"\1"
ENABLED = b"\1"
HEURISTICS_PASS = b"\1"
HEURISTICS_FAIL = b"\2"
HEARTBEAT_MS = 60_000

ALGORITHMS = {"ffsplit": 1, "2nodelms": 2, "lms": 3}
TIE_BREAKER_MODES = {"lowest": 1, "highest": 2}
TIE_BREAKER_NODE_ID = 3

RING_SEQ_STEP = 4
"""totem increases the sequence number of each new ring by this much."""

why_unavailable = "" if shutil.which("corosync-qnetd") else "corosync-qnetd is not installed"


def encode_option(kind: Option, value: bytes) -> bytes:
    return OPTION_HEADER.pack(kind, len(value)) + value


def decode_options(body: bytes) -> dict[int, bytes]:
    options = {}
    while body:
        kind, length = OPTION_HEADER.unpack_from(body)
        end = OPTION_HEADER.size + length
        options[kind] = body[OPTION_HEADER.size : end]
        body = body[end:]
    return options


def encode_ring(ring: Ring) -> bytes:
    return struct.pack(">IQ", ring.nodeid, ring.seq)


def encode_tie_breaker(tie_breaker: str) -> bytes:
    """Encode "lowest", "highest" or a node id."""
    if tie_breaker in TIE_BREAKER_MODES:
        return struct.pack(">BI", TIE_BREAKER_MODES[tie_breaker], 0)
    return struct.pack(">BI", TIE_BREAKER_NODE_ID, int(tie_breaker))


def encode_node_infos(nodes: Iterable[int], state: bytes = b"") -> Iterator[bytes]:
    """Yield an option for each node. `state` is an encoded `Option.NODE_STATE`, or empty."""
    for nodeid in nodes:
        yield encode_option(
            Option.NODE_INFO, encode_option(Option.NODE_ID, struct.pack(">I", nodeid)) + state
        )


class Client:
    """Emulates corosync-qdevice on one node."""

    def __init__(self, port: int, cluster: str, nodeid: int, ring: Ring, settings: Settings):
        self.members: tuple[int, ...] = ()
        self.vote = Vote.NACK
        self.is_waiting = False
        """Whether qnetd has postponed its decision."""
        self._seq = 0
        self._ring = ring
        self._connection = socket.create_connection(("127.0.0.1", port), timeout=10)
        self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._stream = self._connection.makefile("rb")
        self._send_request(MessageType.PREINIT, encode_option(Option.CLUSTER, cluster.encode()))
        self._send_request(
            MessageType.INIT,
            encode_option(Option.MESSAGES, SUPPORTED_MESSAGES),
            encode_option(Option.OPTIONS, SUPPORTED_OPTIONS),
            encode_option(Option.NODE_ID, struct.pack(">I", nodeid)),
            encode_option(Option.ALGORITHM, struct.pack(">H", ALGORITHMS[settings.algorithm])),
            encode_option(Option.HEARTBEAT, struct.pack(">I", HEARTBEAT_MS)),
            encode_option(Option.TIE_BREAKER, encode_tie_breaker(settings.tie_breaker)),
            encode_option(Option.RING, encode_ring(ring)),
        )
        if settings.keep_active_partition:
            self._send_request(MessageType.SET_OPTION, encode_option(Option.KEEP_ACTIVE, ENABLED))
        self._send_node_list(INITIAL_CONFIG_LIST, *encode_node_infos(settings.nodes))

    def report_membership(self, members: tuple[int, ...], ring_seq: int, heuristics: bytes | None) -> None:
        """Report a new membership to qnetd, with the result of the heuristics if there are any."""
        self.members = members
        self._ring = Ring(min(members), ring_seq)
        options = [encode_option(Option.RING, encode_ring(self._ring))]
        if heuristics is not None:
            options.append(encode_option(Option.HEURISTICS, heuristics))
        self._send_node_list(MEMBERSHIP_LIST, *options, *encode_node_infos(members))

    def report_quorum(self, quorate: bool) -> None:
        """Report votequorum's quorum decision to qnetd."""
        infos = encode_node_infos(self.members, state=encode_option(Option.NODE_STATE, NODE_STATE_MEMBER))
        self._send_node_list(QUORUM_LIST, encode_option(Option.QUORATE, bytes([quorate])), *infos)

    def close(self) -> None:
        self._stream.close()
        self._connection.close()

    def drain(self) -> bool:
        """Send an echo request, and process all messages up to the reply. Return whether there were any."""
        self._send_request(MessageType.ECHO_REQUEST)
        has_received = False
        while (message := self._read()).kind != MessageType.ECHO_REPLY:
            has_received = True
            self._handle(message)
        return has_received

    def _handle(self, message: Message) -> None:
        kind, options = message
        assert kind != MessageType.SERVER_ERROR, f"corosync-qnetd returned an error: {options}"
        if kind in MESSAGES_WITH_VOTE and options[Option.RING] == encode_ring(self._ring):
            [vote] = options[Option.VOTE]
            if vote in (Vote.ACK, Vote.NACK):
                self.vote = Vote(vote)
                self.is_waiting = False
            elif vote == Vote.WAIT_FOR_REPLY:
                self.is_waiting = True
            elif vote == Vote.ASK_LATER and kind == MessageType.ASK_FOR_VOTE_REPLY:
                self._send_request(MessageType.ASK_FOR_VOTE)
        if kind == MessageType.VOTE_INFO:
            self._send(MessageType.VOTE_INFO_REPLY, encode_option(Option.SEQ, options[Option.SEQ]))

    def _read(self) -> Message:
        # qnetd holds back a small message until the previous one is acknowledged.
        self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        kind, length = MESSAGE_HEADER.unpack(self._stream.read(MESSAGE_HEADER.size))
        return Message(kind, decode_options(self._stream.read(length)))

    def _send_node_list(self, list_type: bytes, *options: bytes) -> None:
        self._send_request(MessageType.NODE_LIST, encode_option(Option.LIST_TYPE, list_type), *options)

    def _send_request(self, kind: MessageType, *options: bytes) -> None:
        """Send a message with the next sequence number."""
        self._seq += 1
        self._send(kind, encode_option(Option.SEQ, struct.pack(">I", self._seq)), *options)

    def _send(self, kind: MessageType, *options: bytes) -> None:
        body = b"".join(options)
        self._connection.sendall(MESSAGE_HEADER.pack(kind, len(body)) + body)


class Qnetd:
    """corosync-qnetd, and the nodes of one cluster.

    Attributes:
        heuristics: The result that each node reports with its next membership. Empty without heuristics.
    """

    def __init__(
        self,
        directory: Path,
        nodes: Sequence[int],
        algorithm: str,
        tie_breaker: str,
        keep_active_partition: bool = True,
    ):
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = probe.getsockname()[1]
        files = [f"-S{name}_file={directory / name}" for name in ("lock", "local_socket")]
        self._process = subprocess.Popen(
            ["corosync-qnetd", "-f", "-s", "off", "-l", "127.0.0.1", "-p", str(self.port), *files],
            stderr=subprocess.DEVNULL,
        )
        self.heuristics: dict[int, bytes] = {}
        self._settings = Settings(nodes, algorithm, tie_breaker, keep_active_partition)
        self._clients: dict[int, Client] = {}
        self._ring_seq = 0
        self._cluster_number = 0

    def __enter__(self) -> Qnetd:
        eventually(self._is_listening, otherwise="corosync-qnetd listens")
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.disconnect_all()
        self._process.terminate()
        self._process.wait()

    def _is_listening(self) -> bool:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port)):
            return True
        return False

    def disconnect_all(self) -> None:
        """Disconnect all nodes. To qnetd, they are a new cluster from now on, as they are after a restart."""
        for client in self._clients.values():
            client.close()
        self._clients.clear()
        self._cluster_number += 1

    def votes_in(self, groups: Iterable[tuple[int, ...]]) -> frozenset[int]:
        """Form these rings, and return the nodes that get qnetd's vote.

        Unchanged rings are not reported again.
        """
        changed = self._begin_change(list(groups))
        for group in changed:
            for nodeid in group:
                if nodeid not in self._clients:
                    self._connect(nodeid, Ring(nodeid, 0))
        for group in changed:
            ring_seq = self._next_ring_seq()
            for nodeid in group:
                self._report_ring(nodeid, group, ring_seq)
        for group in changed:
            for nodeid in group:
                self._report_quorum(nodeid)
        return self._votes()

    def votes_after_race(self, groups: Iterable[tuple[int, ...]], seed: int) -> frozenset[int]:
        """Like `votes_in`, but the messages of different nodes arrive in an order that depends on `seed`."""
        rng = random.Random(seed)
        changed = self._begin_change(list(groups))
        is_running = bool(self._clients)
        queues: list[list[Callable[[], None]]] = []
        for group in changed:
            ring_seq = self._next_ring_seq()
            for nodeid in group:
                queue: list[Callable[[], None]] = []
                if is_running and nodeid not in self._clients and len(group) > 1 and rng.random() < 0.5:
                    # A node that starts is alone at first, and its device may connect that early.
                    queue.append(partial(self._report_ring, nodeid, (nodeid,), self._next_ring_seq()))
                queue.append(partial(self._report_ring, nodeid, group, ring_seq))
                queue.append(partial(self._report_quorum, nodeid))
                queues.append(queue)
        while queues := [queue for queue in queues if queue]:
            rng.choice(queues).pop(0)()
        # qnetd would repeat a postponed decision after a few seconds. A report has the same effect.
        for nodeid, client in self._clients.items():
            if client.is_waiting:
                self._report_quorum(nodeid)
        return self._votes()

    def _begin_change(self, groups: Sequence[tuple[int, ...]]) -> list[tuple[int, ...]]:
        """Disconnect the nodes that are in none of the groups, and return the groups that are new."""
        for departed in sorted(self._clients.keys() - {nodeid for group in groups for nodeid in group}):
            self._clients.pop(departed).close()
        self._settle()
        unchanged = {client.members for client in self._clients.values()}
        return [group for group in groups if group not in unchanged]

    def _next_ring_seq(self) -> int:
        self._ring_seq += RING_SEQ_STEP
        return self._ring_seq

    def _connect(self, nodeid: int, ring: Ring) -> None:
        self._clients[nodeid] = Client(self.port, f"test{self._cluster_number}", nodeid, ring, self._settings)
        self._settle()

    def _report_ring(self, nodeid: int, members: tuple[int, ...], ring_seq: int) -> None:
        if nodeid not in self._clients:
            self._connect(nodeid, Ring(min(members), ring_seq))
        self._clients[nodeid].report_membership(members, ring_seq, self.heuristics.get(nodeid))
        # A node can miss its vote if it hasn't yet replied to an earlier message from qnetd.
        self._settle()

    def _report_quorum(self, nodeid: int) -> None:
        client = self._clients[nodeid]
        client.report_quorum(client.vote == Vote.ACK)
        self._settle()

    def _votes(self) -> frozenset[int]:
        return frozenset(nodeid for nodeid, client in self._clients.items() if client.vote == Vote.ACK)

    def _settle(self) -> None:
        """Drain in-flight messages, by reading until two consecutive rounds of echoes yield nothing else."""
        idle_rounds = 0
        while idle_rounds < 2:
            received = [client.drain() for client in self._clients.values()]
            if any(received):
                idle_rounds = 0
            else:
                idle_rounds += 1
