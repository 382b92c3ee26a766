"""One connection to a libqb service on which everything can be done wrong.

Strategy: the handshake is honest, and opens the files and sockets that the server names. After that each part
can be used alone: a chunk without a doorbell, a doorbell without a chunk, any word of the shared files, any
file cut short. Programs use `ipc`.
"""

from __future__ import annotations

import contextlib
import os
import sys
from pathlib import Path
from typing import Any, Final

from ..errors import CsError
from ..ipc.blocking_backend import run_blocking
from ..ipc.handshake import set_up
from ..ring.buffer import Ring
from ..ring.memory import WORD, open_memory
from ..ring.sockets import datagram_socket
from ..strategies.steps import WAYS
from ..wire.parts import offset_of, parts
from ..wire.setup import CONTROL_BLOCK, RING_HEADER, TRANSPORT_SHM

_ANSWERED_WITHIN: Final = 0.5
"""Seconds that the server has for the handshake. Another client finds out whether it hangs."""

_CONTROL_OFFSETS = {part.name: part.start for part in parts(CONTROL_BLOCK) if part.name}
_RING_OFFSETS = {part.name: part.start for part in parts(RING_HEADER) if part.name}


class SharedFiles:
    """The files that both ends of a connection use. Either end can damage them."""

    def __init__(self, response: Any) -> None:
        """`response` is the decoded `CONNECTION_RESPONSE`, which names the files."""
        self._response = response
        self._are_rings = response.connection_type == TRANSPORT_SHM

    def overwrite(self, way: str, where: str | int, value: int) -> None:
        """Overwrite a word of the "request", "response" or "event" ring: a field of its header, or a word of
        its data by number. Over sockets, the control block has some of the fields. Does nothing if there is
        no such word."""
        part, offset = "header", _CONTROL_OFFSETS.get(f"{way}.{where}")
        if self._are_rings and isinstance(where, str):
            offset = _RING_OFFSETS.get(where)
        elif self._are_rings:
            part, offset = "data", int(where) * WORD
        path = Path(self._path(way, part))
        if offset is not None and path.exists() and offset + WORD <= path.stat().st_size:
            with path.open("r+b") as file:
                file.seek(offset)
                file.write((value & 0xFFFFFFFF).to_bytes(WORD, sys.byteorder))

    def resize(self, way: str, part: str, size: int) -> None:
        """Cut a ring's "header" or "data" file, or make it longer. Over sockets, it is the control file."""
        with contextlib.suppress(FileNotFoundError):
            os.truncate(self._path(way, part), size)

    def _path(self, way: str, part: str) -> str:
        return f"{getattr(self._response, way)}-{part}" if self._are_rings else str(self._response.request)


class RawConnection:
    """An open connection, until `close`."""

    def __init__(self, service: str, address: str | None, max_msg_size: int) -> None:
        """Shake hands. Raises as `ipc.connect` does, and `Timeout` if the server does not answer."""
        setup = run_blocking(set_up(service, max_msg_size, address), _ANSWERED_WITHIN)
        self.files = SharedFiles(setup.response)
        self._socket = setup.socket
        self._rings: dict[str, Ring] = {}
        with contextlib.ExitStack() as undo:
            undo.enter_context(setup.socket)
            size, base = setup.response.max_msg_size, setup.response.response
            if setup.response.connection_type == TRANSPORT_SHM:
                for way in WAYS:
                    self._rings[way] = Ring.open(getattr(setup.response, way), size)
                    undo.callback(self._rings[way].close, count_out=False)
            else:
                self._control = open_memory(setup.response.request, CONTROL_BLOCK.sizeof(), trusted=False)
                undo.callback(self._control.close)
                self._requests = datagram_socket(size, f"{base}-response", f"{base}-request")
                undo.enter_context(self._requests)
                undo.enter_context(datagram_socket(size, f"{base}-event", f"{base}-event-tx"))
            self._undo = undo.pop_all()

    def send(self, message: bytes, posts: int, bells: int, chunk_size: int | None) -> None:
        """Send a request, or something similar: see `strategies.steps.Send`. It is dropped if there is no
        room for it."""
        if not self._rings:
            self.post("request", posts)
            with contextlib.suppress(OSError):
                self._requests.send(message)
            return
        with contextlib.suppress(CsError):
            ring = self._rings["request"]
            where = ring.files[0].words[offset_of(RING_HEADER, "write_pt") // WORD]
            if ring.put([message]) and chunk_size is not None:
                self.files.overwrite("request", where, chunk_size)
        self.post("request", posts)
        self.bell(bells)

    def post(self, way: str, times: int) -> None:
        """Announce `times` more messages."""
        with contextlib.suppress(CsError):
            if self._rings:
                self._rings[way].publish(times)
            else:
                count = offset_of(CONTROL_BLOCK, f"{way}.sent") // WORD
                self._control.words[count] = (self._control.words[count] + times) & 0xFFFFFFFF

    def bell(self, times: int) -> None:
        """Send `times` bytes on the setup socket, as far as there is room."""
        with contextlib.suppress(OSError):
            self._socket.send(bytes(times))

    def close(self) -> None:
        """Close everything, without a farewell."""
        self._undo.close()
