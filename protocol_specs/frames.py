"""Load and save the recorded frames in `vectors/`.

There is one TOML file per service. A frame's bytes are stored as a hex dump with up to 16 bytes per line.
Lines of zeros are omitted, and `size` gives the total length. Each frame also records the circumstances, the
C function that sent it, and the transport.
"""

from __future__ import annotations

import functools
import tomllib
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from votequorum_ipc.wire import SERVICES, Layout
from votequorum_ipc.wire.setup import CHUNK_HEADER, CONTROL_BLOCK, RING_HEADER

VECTORS: Final = Path(__file__).parent / "vectors"

REFUSAL: Final = "refusal"
"""The `message` of a bare response header with id 0, with which the daemon rejects an unknown request."""

STRUCTURES: Final = {"ring header": RING_HEADER, "chunk header": CHUNK_HEADER, "control block": CONTROL_BLOCK}
"""The recorded structures of shared memory."""

_ROW: Final = 16


@dataclass(frozen=True)
class Origin:
    """The versions and the machine that a file was recorded with."""

    corosync: str
    libqb: str
    machine: str


@dataclass(frozen=True)
class Frame:
    """One recorded message, or a structure in shared memory."""

    message: str
    """A layout's name and kind, such as "getinfo response"; `REFUSAL`; or one of `STRUCTURES`."""
    case: str
    """Distinguishes it from other frames of the same message."""
    context: str
    """A description of the circumstances."""
    client: str
    """The C client, and its call."""
    transport: str
    """"shm" or "socket"."""
    data: bytes

    def __str__(self) -> str:
        return f"{self.message}, {self.case}"


def layout_of(service: str, frame: Frame) -> Layout | None:
    """Return a frame's layout, or None for a refusal or a shared memory structure."""
    return next((layout for layout in SERVICES[service] if str(layout) == frame.message), None)


@functools.cache
def load(service: str) -> tuple[Frame, ...]:
    """Return the frames of a service. "setup" has the handshake, which is the same for all services."""
    document = tomllib.loads(_path(service).read_text())
    return tuple(_frame(entry) for entry in document["frame"])


def origin(service: str) -> Origin:
    """Return the versions and the machine that a service's frames were recorded with."""
    return Origin(**tomllib.loads(_path(service).read_text())["recorded_with"])


def find(service: str, message: str, case: str) -> Frame:
    """Return one frame, or raise `KeyError`."""
    for frame in load(service):
        if (frame.message, frame.case) == (message, case):
            return frame
    raise KeyError(f"{service}: no recorded frame {message!r}, {case!r}")


def save(service: str, origin: Origin, frames: Iterable[Frame]) -> None:
    """Write a service's file."""
    parts = [
        f"# Frames of {service}, recorded between corosync and its C clients by protocol_specs/record.py.",
        "# Lines of `bytes` that contain only zeros are omitted; `size` includes them.",
        "",
        "[recorded_with]",
        *(f"{key} = {_quoted(value)}" for key, value in asdict(origin).items()),
    ]
    for frame in frames:
        parts += ["", "[[frame]]"]
        parts += [f"{key} = {_quoted(value)}" for key, value in asdict(frame).items() if key != "data"]
        parts += [f"size = {len(frame.data)}", "bytes = '''", *hex_lines(frame.data), "'''"]
    _path(service).write_text("\n".join(parts) + "\n")


def hex_lines(data: bytes) -> list[str]:
    """Return a hex dump of `data`, without the lines that are all zero."""
    starts = range(0, len(data), _ROW)
    rows = [(start, data[start : start + _ROW]) for start in starts]
    return [f"{start:04x}  {row.hex(' ')}" for start, row in rows if any(row)]


def from_hex_lines(size: int, lines: Sequence[str]) -> bytes:
    """Convert the result of `hex_lines` back to bytes. Raise `ValueError` if a line does not fit."""
    data = bytearray(size)
    for line in lines:
        offset, _, row = line.partition(" ")
        raw = bytes.fromhex(row)
        start = int(offset, 16)
        if not raw or start + len(raw) > size:
            raise ValueError(f"not within {size} bytes: {line!r}")
        data[start : start + len(raw)] = raw
    return bytes(data)


def _path(service: str) -> Path:
    return VECTORS / f"{service}.toml"


def _frame(entry: dict[str, str]) -> Frame:
    data = from_hex_lines(int(entry.pop("size")), entry.pop("bytes").splitlines())
    return Frame(**entry, data=data)


def _quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
