"""The server's end of one connection, which a test operates by hand. It may break the protocol."""

import contextlib
import socket
import tempfile

from votequorum_ipc._addresses import abstract
from votequorum_ipc.ipc import connect
from votequorum_ipc.ring.buffer import Ring
from votequorum_ipc.ring.memory import WORD, create_memory
from votequorum_ipc.ring.sockets import datagram_socket
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.setup import CONNECTION_RESPONSE, CONTROL_BLOCK, TRANSPORT_SHM, TRANSPORT_SOCKET

MAX_MSG_SIZE = 8192


def handshake_response(**fields):
    """Return a handshake response. Unless `fields` say otherwise, it reports success and names no files."""
    defaults = {
        "error": 0,
        "connection_type": TRANSPORT_SHM,
        "max_msg_size": MAX_MSG_SIZE,
        "connection": 0,
        "request": "",
        "response": "",
        "event": "",
    }
    return CONNECTION_RESPONSE.encode(**(defaults | fields))


class ManualServer(contextlib.ExitStack):
    """A setup socket and a directory. The subclasses add a transport, and put its names into `fields`."""

    def __init__(self):
        super().__init__()
        self.directory = self.enter_context(tempfile.TemporaryDirectory(prefix="qb-test-", dir="/dev/shm"))
        self.socket, self.client_socket = map(self.enter_context, socket.socketpair())
        # Otherwise, a response that is sent before the request would carry no credentials.
        self.client_socket.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        self.fields = {}

    async def connect(self, **fields):
        """Connect a client. `fields` replace those of the correct handshake response."""
        self.socket.sendall(handshake_response(**(self.fields | fields)))
        connection = await connect("manual", address=self.client_socket)
        self.socket.recv(MAX_MSG_SIZE)  # the handshake request
        return connection


class ShmServer(ManualServer):
    def __init__(self):
        super().__init__()
        self.fields = {name: f"{self.directory}/{name}" for name in ("request", "response", "event")}
        self.rings = {}
        for name, stem in self.fields.items():
            self.rings[name] = Ring.create(stem, MAX_MSG_SIZE)
            self.callback(self.rings[name].close)

    def set_flow_control(self, level):
        self.rings["request"].flow_control = level

    def take_requests(self):
        requests = list(iter(self.rings["request"].read, None))
        if requests:
            self.socket.recv(len(requests), socket.MSG_DONTWAIT)
        return requests

    def respond(self, message):
        assert self.rings["response"].write(message)

    def notify(self, message):
        assert self.rings["event"].write(message)
        self.socket.send(b"\0")


class SocketServer(ManualServer):
    def __init__(self):
        super().__init__()
        self._base = f"{self.directory}/manual"
        control_path = f"{self.directory}/control"
        self.fields = {"connection_type": TRANSPORT_SOCKET, "request": control_path, "response": self._base}
        self.control = create_memory(control_path, CONTROL_BLOCK.sizeof())
        self.callback(self.control.close)
        self.request_socket = self.enter_context(datagram_socket(MAX_MSG_SIZE, f"{self._base}-request"))
        self.event_socket = self.enter_context(datagram_socket(MAX_MSG_SIZE, f"{self._base}-event-tx"))

    def set_flow_control(self, level):
        self.control.words[offset_of(CONTROL_BLOCK, "request.flow_control") // WORD] = level

    def take_requests(self):
        requests = []
        with contextlib.suppress(BlockingIOError):
            while True:
                requests.append(self.request_socket.recv(2 * MAX_MSG_SIZE))
        return requests

    def respond(self, message):
        self.request_socket.sendto(message, abstract(f"{self._base}-response"))

    def notify(self, message):
        self.event_socket.sendto(message, abstract(f"{self._base}-event"))


SERVERS = {"shm": ShmServer, "socket": SocketServer}
