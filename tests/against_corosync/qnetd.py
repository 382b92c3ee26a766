"""A real corosync-qnetd, and clients that speak corosync-qdevice's protocol to it.

Each node is just a connection. It reports the members of its ring as corosync-qdevice does, and remembers the
last vote that it received. A decision therefore takes only milliseconds, and we don't need a cluster. The
protocol is defined in qdevices/msg.c and tlv.c in corosync-qdevice 3.0.3.
"""

from __future__ import annotations

import contextlib
import random
import shutil
import socket
import struct
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from types import TracebackType

from harness.waiting import eventually

PREINIT, INIT, SET_OPTION, NODE_LIST, ASK_FOR_VOTE, VOTE_INFO_REPLY = 0, 3, 6, 10, 12, 15
SERVER_ERROR, ECHO_REQUEST, ECHO_REPLY, NODE_LIST_REPLY, ASK_FOR_VOTE_REPLY, VOTE_INFO = 5, 8, 9, 11, 13, 14
SEQ, CLUSTER, MESSAGES, OPTIONS, NODE_ID, ALGORITHM, HEARTBEAT, RING = 0, 1, 4, 5, 9, 11, 12, 13
NODE_INFO, LIST_TYPE, VOTE, QUORATE, TIE_BREAKER, KEEP_ACTIVE = 17, 18, 19, 20, 21, 23
ACK, NACK, ASK_LATER, WAIT_FOR_REPLY = 1, 2, 3, 4
ALGORITHMS = {"ffsplit": 1, "2nodelms": 2, "lms": 3}

why_unavailable = "" if shutil.which("corosync-qnetd") else "corosync-qnetd is not installed"


def option(kind: int, value: bytes) -> bytes:
    return struct.pack(">HH", kind, len(value)) + value


class Client:
    """Emulates corosync-qdevice on one node."""

    def __init__(
        self,
        port: int,
        cluster: str,
        nodeid: int,
        ring: tuple[int, int],
        nodes: Sequence[int],
        algorithm: str,
        tie_breaker: str,
        keep: bool,
    ):
        self.nodeid, self.nodes, self.members = nodeid, nodes, ()
        self.vote = NACK
        self.is_waiting = False
        self._seq, self._ring = 0, option(RING, struct.pack(">IQ", *ring))
        self._connection = socket.create_connection(("127.0.0.1", port), timeout=10)
        self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._stream = self._connection.makefile("rb")
        self._send(PREINIT, option(CLUSTER, cluster.encode()))
        mode = {"lowest": (1, 0), "highest": (2, 0)}.get(tie_breaker) or (3, int(tie_breaker))
        self._send(
            INIT,
            option(MESSAGES, struct.pack(">18H", *range(18))),
            option(OPTIONS, struct.pack(">24H", *range(24))),
            option(NODE_ID, struct.pack(">I", nodeid)),
            option(ALGORITHM, struct.pack(">H", ALGORITHMS[algorithm])),
            option(HEARTBEAT, struct.pack(">I", 60000)),
            option(TIE_BREAKER, struct.pack(">BI", *mode)),
            self._ring,
        )
        if keep:
            self._send(SET_OPTION, option(KEEP_ACTIVE, b"\1"))
        self._send(NODE_LIST, option(LIST_TYPE, b"\0"), *self._infos(nodes))

    def joins(self, members: tuple[int, ...], ring: int) -> None:
        """Report a new membership to qnetd."""
        self.members = members
        self._ring = option(RING, struct.pack(">IQ", min(members), ring))
        self._send(NODE_LIST, option(LIST_TYPE, b"\2"), self._ring, *self._infos(members))

    def decided(self, quorate: bool) -> None:
        """Report votequorum's quorum decision to qnetd."""
        infos = self._infos(self.members, state=option(16, b"\1"))
        self._send(NODE_LIST, option(LIST_TYPE, b"\3"), option(QUORATE, bytes([quorate])), *infos)

    def close(self) -> None:
        self._stream.close()
        self._connection.close()

    def echoed(self) -> bool:
        """Send an echo request, and process all messages up to the reply. Return whether there were any."""
        self._send(ECHO_REQUEST)
        found = False
        while (message := self._read())[0] != ECHO_REPLY:
            found = True
            kind, options = message
            assert kind != SERVER_ERROR, f"corosync-qnetd returned an error: {options}"
            if kind in (NODE_LIST_REPLY, ASK_FOR_VOTE_REPLY, VOTE_INFO) and options[RING] == self._ring[4:]:
                if options[VOTE][0] in (ACK, NACK):
                    self.vote = options[VOTE][0]
                    self.is_waiting = False
                elif options[VOTE][0] == WAIT_FOR_REPLY:
                    self.is_waiting = True
                elif options[VOTE][0] == ASK_LATER and kind == ASK_FOR_VOTE_REPLY:
                    self._send(ASK_FOR_VOTE)
            if kind == VOTE_INFO:
                self._reply(VOTE_INFO_REPLY, option(SEQ, options[SEQ]))
        return found

    def _read(self) -> tuple[int, dict[int, bytes]]:
        # qnetd holds back a small message until the previous one is acknowledged.
        self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        kind, length = struct.unpack(">HI", self._stream.read(6))
        return kind, dict(_options(self._stream.read(length)))

    def _infos(self, nodes: Iterable[int], state: bytes = b"") -> Iterator[bytes]:
        return (option(NODE_INFO, option(NODE_ID, struct.pack(">I", nodeid)) + state) for nodeid in nodes)

    def _send(self, kind: int, *options: bytes) -> None:
        self._seq += 1
        self._reply(kind, option(SEQ, struct.pack(">I", self._seq)), *options)

    def _reply(self, kind: int, *options: bytes) -> None:
        body = b"".join(options)
        self._connection.sendall(struct.pack(">HI", kind, len(body)) + body)


def _options(body: bytes) -> Iterator[tuple[int, bytes]]:
    while body:
        kind, length = struct.unpack(">HH", body[:4])
        yield kind, body[4 : 4 + length]
        body = body[4 + length :]


class Qnetd:
    """corosync-qnetd, and the nodes of one cluster."""

    def __init__(
        self, directory: Path, nodes: Sequence[int], algorithm: str, tie_breaker: str, keep: bool = True
    ):
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]
        files = [f"-S{name}_file={directory / name}" for name in ("lock", "local_socket")]
        self._process = subprocess.Popen(
            ["corosync-qnetd", "-f", "-s", "off", "-l", "127.0.0.1", "-p", str(self.port), *files],
            stderr=subprocess.DEVNULL,
        )
        self._how = nodes, algorithm, tie_breaker, keep
        self._clients: dict[int, Client] = {}
        self._ring = 0
        self._cluster = 0

    def __enter__(self) -> Qnetd:
        eventually(self._answers, otherwise="corosync-qnetd listens")
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.forget()
        self._process.terminate()
        self._process.wait()

    def _answers(self) -> bool:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port)):
            return True
        return False

    def forget(self) -> None:
        """Disconnect all nodes. To qnetd, they are a new cluster from now on, as they are after a restart."""
        for client in self._clients.values():
            client.close()
        self._clients.clear()
        self._cluster += 1

    def votes_in(self, groups: Iterable[tuple[int, ...]]) -> frozenset[int]:
        """Form these rings, and return the nodes that get qnetd's vote.

        Unchanged rings are not reported again.
        """
        changed = self._begin_change(list(groups))
        for nodeid in (nodeid for group in changed for nodeid in group if nodeid not in self._clients):
            self._connect(nodeid, (nodeid, 0))
        for group in changed:
            ring = self._next_ring()
            for nodeid in group:
                self._report_ring(nodeid, group, ring)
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
            ring = self._next_ring()
            for nodeid in group:
                queue: list[Callable[[], None]] = []
                if is_running and nodeid not in self._clients and len(group) > 1 and rng.random() < 0.5:
                    # A node that starts is alone at first, and its device may connect that early.
                    queue.append(partial(self._report_ring, nodeid, (nodeid,), self._next_ring()))
                queue.append(partial(self._report_ring, nodeid, group, ring))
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
        for gone in sorted(self._clients.keys() - {nodeid for group in groups for nodeid in group}):
            self._clients.pop(gone).close()
        self._settle()
        unchanged = {client.members for client in self._clients.values()}
        return [group for group in groups if group not in unchanged]

    def _next_ring(self) -> int:
        self._ring += 4
        return self._ring

    def _connect(self, nodeid: int, ring: tuple[int, int]) -> None:
        self._clients[nodeid] = Client(self.port, f"test{self._cluster}", nodeid, ring, *self._how)
        self._settle()

    def _report_ring(self, nodeid: int, members: tuple[int, ...], ring: int) -> None:
        if nodeid not in self._clients:
            self._connect(nodeid, (min(members), ring))
        self._clients[nodeid].joins(members, ring)
        # A node can miss its vote if it hasn't yet replied to an earlier message from qnetd.
        self._settle()

    def _report_quorum(self, nodeid: int) -> None:
        client = self._clients[nodeid]
        client.decided(client.vote == ACK)
        self._settle()

    def _votes(self) -> frozenset[int]:
        return frozenset(nodeid for nodeid, client in self._clients.items() if client.vote == ACK)

    def _settle(self) -> None:
        """Drain in-flight messages, by reading until two consecutive rounds of echoes yield nothing else."""
        quiet = 0
        while quiet < 2:
            news = [client.echoed() for client in self._clients.values()]
            quiet = 0 if any(news) else quiet + 1
