"""Send the connection response, which a script can replace, truncate or point at the wrong files."""

from __future__ import annotations

import contextlib
import os
import shutil
import socket
from pathlib import Path

import trio

from ...daemon.handshake import accepted
from ...daemon.service import status
from ...daemon.transport import ServerTransport
from ...ring.sockets import send_all
from ...strategies import ServerScript, handshakes
from ...strategies.steps import WAYS
from ...wire.setup import CONNECTION_RESPONSE
from .._hostile_client.raw_connection import SharedFiles
from .generic_responses import Disconnect


async def send_refusal(sock: socket.socket, error: int) -> None:
    """Refuse a connection. `error` is a negative errno."""
    await send_all(sock, status(CONNECTION_RESPONSE, error), trio.lowlevel.wait_writable)


def prepare_response(
    transport: ServerTransport, script: ServerScript, stack: contextlib.ExitStack
) -> tuple[bytes, SharedFiles]:
    """Return a connection response with the script's paths, and the files that the transport really uses.

    Closing `stack` removes the files at those paths.
    """
    correct = CONNECTION_RESPONSE.decode(accepted(transport))
    directory = Path(correct.request).parent
    stack.callback(shutil.rmtree, directory, ignore_errors=True)
    fields = correct._asdict()
    for way, kind in zip(WAYS, script.paths, strict=True):
        fields[way] = _substitute_path(kind, fields[way], f"{directory}/{way}")
    return CONNECTION_RESPONSE.encode(**fields), SharedFiles(correct)


async def send_response(sock: socket.socket, data: bytes, script: ServerScript) -> None:
    """Send `script.response`, or else `data`. Raise `Disconnect` after `script.cut` bytes."""
    if script.response is not None:
        data = bytes(script.response)
    cut = script.cut
    if cut is None:
        # libqb clients expect the whole response in one read.
        await send_all(sock, data, trio.lowlevel.wait_writable)
        return
    for part in (data[: cut // 2], data[cut // 2 : cut]):
        await send_all(sock, part, trio.lowlevel.wait_writable)
        await trio.lowlevel.checkpoint()
    raise Disconnect


def _substitute_path(kind: handshakes.Path, original: str, substitute: str) -> str:
    """Create the file that `kind` describes, and return the path to send in place of `original`."""
    header = Path(f"{substitute}-header")
    original_header = Path(f"{original}-header")
    match kind:
        case handshakes.Path.GOOD:
            return original
        case handshakes.Path.OUTSIDE:
            return "/proc/self/fuzz"
        case handshakes.Path.DIRECTORY:
            header.mkdir()
        case handshakes.Path.LINK:
            header.symlink_to(original_header)
        case handshakes.Path.PIPE:
            os.mkfifo(header)
        case handshakes.Path.SHORT:
            header.write_bytes(bytes(100))
        case handshakes.Path.LONG:
            content = original_header.read_bytes() if original_header.exists() else b""
            header.write_bytes(content + bytes(8192))
    return substitute
