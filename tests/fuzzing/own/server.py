"""A one-node server for votequorum's getinfo and setvotes, with bugs.

It follows protocol_specs/libqb-ipc.md, and uses the socket transport. Its arguments are the name of the
socket to listen on, and a directory in /dev/shm for its files.

There are two bugs. It lets a client set the only node's votes to 0, which corosync refuses to do. It also
crashes if a request is too short to contain a header.
"""

import contextlib
import select
import socket
import struct
import sys
import tempfile
from pathlib import Path

OK, INVALID_PARAM, NOT_EXIST = 1, 7, 12


def abstract(name):
    return b"\0" + name.encode().ljust(107, b"\0")


class Connection:
    """A connection to one client."""

    def __init__(self, setup):
        """Perform the handshake."""
        self.setup = setup
        with contextlib.suppress(OSError):
            setup.recv(24)
        self.size = 1 << 20
        directory = tempfile.mkdtemp(prefix="qb-", dir=sys.argv[2])
        control, self.base = f"{directory}/control", f"{directory}/votequorum"
        Path(control).write_bytes(bytes(24))
        self.requests, self.events = (self.bound(name) for name in ("request", "event-tx"))
        paths = control.encode(), self.base.encode(), b""
        with contextlib.suppress(OSError):
            setup.send(struct.pack("=i4xi4xi4xiIQ4096s4096s4096s", -1, 12328, 0, 0, self.size, 0, *paths))

    def bound(self, name):
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        sock.bind(abstract(f"{self.base}-{name}"))
        return sock

    def serve(self):
        """Respond to one request."""
        response = answer(self.requests.recv(self.size))
        with contextlib.suppress(OSError):
            self.requests.sendto(response, abstract(f"{self.base}-response"))


votes = 1


def answer(request):
    global votes
    (id_,) = struct.unpack_from("=i12x", request)
    if id_ == 0:  # getinfo
        (node,) = struct.unpack_from("=I", request, 16)
        numbers = 1, 1, votes, votes, votes, votes, votes // 2 + 1, 2, 0
        return struct.pack("=i4xi4xi4x9I260x", 1, 320, OK if node in (0, 1) else NOT_EXIST, *numbers)
    if id_ == 2:  # setvotes
        wanted, node = struct.unpack_from("=II", request, 16)
        if node not in (0, 1):
            return struct.pack("=i4xi4xi4x", 0, 24, NOT_EXIST)
        votes = wanted
        return struct.pack("=i4xi4xi4x", 0, 24, OK)
    return struct.pack("=i4xi4xi4x", 0, 24, INVALID_PARAM)


listener = socket.socket(socket.AF_UNIX)
listener.bind(abstract(sys.argv[1]))
listener.listen()
accepted = []
connections = []
while True:
    sockets = [sock for connection in connections for sock in (connection.setup, connection.requests)]
    ready, _, _ = select.select([listener, *accepted, *sockets], [], [])
    if listener in ready:
        accepted.append(listener.accept()[0])
    for connection in [*connections]:
        if connection.setup in ready:
            connections.remove(connection)
        elif connection.requests in ready:
            connection.serve()
    for setup in [*accepted]:
        if setup in ready:
            accepted.remove(setup)
            connections.append(Connection(setup))
