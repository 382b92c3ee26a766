"""Record frames and save them in `vectors/`: `python -m protocol_specs.record [SERVICE...]`.

This program must run as root, and corosync must be installed. Most frames are recorded on single-node
clusters. To record membership changes, we also start a three-node cluster and partition it.

We read the messages from shared memory (see `tape`). The handshake goes over a socket instead, so we capture
it by putting a relay between the client and the daemon.

The new frames have no field values until you run `protocol_specs.fields`.
"""

from __future__ import annotations

import contextlib
import ctypes
import platform
import re
import select
import socket
import struct
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, Literal

from harness import requirements
from harness.cluster import Cluster, cluster, three_nodes
from harness.config import Config, Device
from harness.cref import CS_OK, CVotequorum
from harness.daemon import Daemon, one_node
from harness.host import Host, abstract_address
from votequorum_ipc.wire.setup import (
    CHUNK_HEADER,
    CONNECTION_REQUEST,
    CONNECTION_RESPONSE,
    CONTROL_BLOCK,
    RING_HEADER,
)

from . import scenarios
from .frames import Frame, Origin, save

_UCRED: Final = struct.Struct("=iII")
_NOBODY: Final = 65534
_ACCEPTED: Final = "The daemon accepts the connection."
_SETUP_SIZES: Final = {
    "request": CONNECTION_REQUEST.fixed_size or 0,
    "response": CONNECTION_RESPONSE.fixed_size or 0,
}


# --- The handshake, captured by a relay ------------------------------------------------------------------


class Relay(threading.Thread):
    """Relays one connection to a service, and stores the two handshake messages.

    The relay forwards the client's credentials, which the kernel allows because we run as root. The daemon
    therefore treats the connection as if it came directly from the client.
    """

    def __init__(self, host: Host, name: str, daemon: Daemon, service: str) -> None:
        """Listen on the abstract socket `name` on `host`, and relay to `service` on `daemon`."""
        super().__init__(daemon=True)
        self.request = b""
        self.response = b""
        with host.namespace():
            self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._listener.bind(abstract_address(name))
        self._listener.listen()
        self._listener.settimeout(10)
        self._server = daemon.connect(service, timeout=10)
        self.start()

    def run(self) -> None:
        client, _ = self._listener.accept()
        with self._listener, self._server, client:
            credentials = client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size)
            self._server.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
            client.settimeout(10)
            self.request = client.recv(_SETUP_SIZES["request"], socket.MSG_WAITALL)
            ancillary = [(socket.SOL_SOCKET, socket.SCM_CREDENTIALS, credentials)]
            self._server.sendmsg([self.request], ancillary)
            self.response, credentials = self._receive()
            ancillary = [(socket.SOL_SOCKET, socket.SCM_CREDENTIALS, credentials)]
            client.sendmsg([self.response], ancillary)
            self._forward(client)

    def _forward(self, client: socket.socket) -> None:
        """Forward notification bytes in both directions until either side closes the connection."""
        other = {client: self._server, self._server: client}
        while True:
            for ready in select.select(list(other), [], [])[0]:
                data = ready.recv(64)
                if not data:
                    return
                other[ready].sendall(data)

    def _receive(self) -> tuple[bytes, bytes]:
        received, credentials = b"", b""
        while len(received) < _SETUP_SIZES["response"]:
            remaining = _SETUP_SIZES["response"] - len(received)
            data, ancillary, _, _ = self._server.recvmsg(remaining, socket.CMSG_SPACE(_UCRED.size))
            assert data, "the daemon closed the connection"
            received += data
            credentials = ancillary[0][2] if ancillary else credentials
        return received, credentials


Transport = Literal["shm", "socket"]


def setup(shm: Daemon, sockets: Daemon, host: Host) -> list[Frame]:
    """Record the handshake and the shared-memory structures for each transport."""
    return [*_over_shared_memory(shm, host), *_over_sockets(sockets), *_refused(shm, host)]


def _over_shared_memory(daemon: Daemon, host: Host) -> list[Frame]:
    relay = Relay(host, "votequorum", daemon, "votequorum")
    with host.namespace():
        client = CVotequorum()
    with client:
        (directory,) = daemon.connections()
        assert client.getinfo()[0] == CS_OK
        header = (directory / "qb-request-votequorum-header").read_bytes()
        chunk = (directory / "qb-request-votequorum-data").read_bytes()[: CHUNK_HEADER.sizeof()]
    relay.join()
    assert len(header) == RING_HEADER.sizeof(), len(header)
    call = "libvotequorum's votequorum_getinfo"
    header_context = "This is the request ring's header file after the client has made one call."
    chunk_context = "This is the start of the request ring's data file after the daemon has read the request."
    return [
        *_handshake(relay, "shm", _ACCEPTED, "libvotequorum's votequorum_initialize"),
        Frame("ring header", "after one request", header_context, call, "shm", header),
        Frame("chunk header", "after it was read", chunk_context, call, "shm", chunk),
    ]


def _over_sockets(daemon: Daemon) -> list[Frame]:
    # The client must run in the daemon's network namespace to reach the daemon's datagram sockets. The name
    # "votequorum" is already taken in that namespace, so the relay listens on a different name.
    relay = Relay(daemon.host, "relay", daemon, "votequorum")
    with daemon.namespace(), scenarios.QbClient("relay"):
        (directory,) = daemon.connections()
        control = (directory / "qb-control-votequorum").read_bytes()
    relay.join()
    assert len(control) == CONTROL_BLOCK.sizeof(), len(control)
    call = "libqb's qb_ipcc_connect"
    context = "This is the control file of a new connection."
    return [
        *_handshake(relay, "socket", _ACCEPTED, call),
        Frame("control block", "new", context, call, "socket", control),
    ]


def _refused(daemon: Daemon, host: Host) -> list[Frame]:
    relay = Relay(host, "cmap", daemon, "cmap")
    host.run(["corosync-cmapctl"], uid=_NOBODY, gid=_NOBODY)
    relay.join()
    context = (
        "The client's user is not listed in the configuration, so the daemon refuses the connection with "
        "`-EACCES` (-13)."
    )
    return _handshake(relay, "shm", context, "corosync-cmapctl, running as uid 65534", "refused")


def _handshake(relay: Relay, transport: str, context: str, client: str, case: str = "") -> list[Frame]:
    assert relay.request, f"the client never connected to the relay ({client})"
    case = case or f"over {transport}"
    first = "The client sends this request as soon as it has connected."
    return [
        Frame("connection request", case, first, client, transport, relay.request),
        Frame("connection response", case, context, client, transport, relay.response),
    ]


# --- the program ----------------------------------------------------------------------------------------


def _versions() -> Origin:
    output = subprocess.run(["corosync", "-v"], capture_output=True, text=True, check=True).stdout
    found = re.search(r"version '([^']*)'", output)
    assert found, output
    libqb = ctypes.c_char_p.in_dll(ctypes.CDLL("libqb.so.100"), "qb_ver_str").value or b""
    c_library = " ".join(platform.libc_ver())
    return Origin(found[1], libqb.decode(), f"{platform.system()} {platform.machine()}, {c_library}")


class Daemons:
    """Starts daemons as the scenarios need them."""

    def __init__(self, directory: Path, stack: contextlib.ExitStack) -> None:
        self._directory = directory
        self._stack = stack
        self._cluster: Cluster | None = None

    def directory(self, name: str) -> Path:
        """Create a directory."""
        path = self._directory / name
        path.mkdir()
        return path

    def node(self, name: str, transport: Transport = "shm", device: Device | None = None) -> Daemon:
        """Start a single node."""
        config = Config(transport=transport, device=device, knet=True)
        return self._stack.enter_context(one_node(config, self.directory(name)))

    def cluster(self) -> Cluster:
        """Return the shared three-node cluster."""
        if self._cluster is None:
            nodes = cluster(Config(nodes=three_nodes(), knet=True), self.directory("cluster"))
            self._cluster = self._stack.enter_context(nodes)
        return self._cluster


def _votequorum(daemons: Daemons) -> list[Frame]:
    return [
        *scenarios.votequorum_one_node(daemons.node("device", device=Device(votes=1))),
        *scenarios.votequorum_membership(daemons.cluster()),
        *scenarios.refusal(daemons.node("refusal")),
    ]


def _setup(daemons: Daemons) -> list[Frame]:
    shm, sockets = daemons.node("shm"), daemons.node("socket", "socket")
    with contextlib.closing(Host(daemons.directory("relay"))) as host:
        return setup(shm, sockets, host)


RECORDINGS: Final[dict[str, Callable[[Daemons], list[Frame]]]] = {
    "setup": _setup,
    "votequorum": _votequorum,
    "quorum": lambda daemons: scenarios.quorum(daemons.cluster()),
    "cmap": lambda daemons: scenarios.cmap(daemons.node("cmap")),
    "cfg": lambda daemons: scenarios.cfg(daemons.node("cfg")),
    "cpg": lambda daemons: scenarios.cpg(daemons.node("cpg")),
}


@contextlib.contextmanager
def _daemons() -> Iterator[Daemons]:
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        yield Daemons(Path(directory), stack)


def main(services: list[str]) -> None:
    """Record the given services, or all services if the list is empty."""
    if reason := requirements.missing():
        sys.exit(reason)
    with _daemons() as daemons:
        for service in services or RECORDINGS:
            frames = RECORDINGS[service](daemons)
            save(service, _versions(), frames)
            print(f"{service}: {len(frames)} frames")


if __name__ == "__main__":
    main(sys.argv[1:])
