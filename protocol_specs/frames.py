"""Load and save the recorded frames in `vectors/`. `test-data.md` specifies the format of the files."""

from __future__ import annotations

import functools
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final

from votequorum_ipc.wire import SERVICES, Layout
from votequorum_ipc.wire.setup import CHUNK_HEADER, CONTROL_BLOCK, RING_HEADER

VECTORS: Final = Path(__file__).parent / "vectors"

REFUSAL: Final = "refusal"
"""The value of `Frame.message` for the bare header that the daemon sends to reject an unknown request."""

STRUCTURES: Final = {"ring header": RING_HEADER, "chunk header": CHUNK_HEADER, "control block": CONTROL_BLOCK}
"""The shared-memory structures that we record, by name."""

_ROW: Final = 16


@dataclass(frozen=True)
class Origin:
    """The software versions and the platform that were used for a recording."""

    corosync: str
    libqb: str
    machine: str


@dataclass(frozen=True)
class Frame:
    """One recorded message, or a structure in shared memory."""

    message: str
    """The name of the message or structure in this frame.

    This is usually the title of a layout, such as "getinfo response". It can also be `REFUSAL`, or a key of
    `STRUCTURES`.
    """
    case: str
    """A short label that distinguishes this frame from other recordings of the same message."""
    context: str
    """A caption that explains what was happening when the frame was recorded."""
    client: str
    """The C library or program that acted as the client, and the function that was called."""
    transport: str
    """Either "shm" or "socket"."""
    data: bytes
    fields: Mapping[str, Any] = field(default_factory=dict, hash=False)
    """The values of the fields. Empty in a new recording, until `protocol_specs.fields` has run."""

    def __str__(self) -> str:
        return f"{self.message}, {self.case}"


def layout_of(service: str, frame: Frame) -> Layout | None:
    """Return a frame's layout, or None if its `message` is `REFUSAL` or one of `STRUCTURES`."""
    return next((layout for layout in SERVICES[service] if str(layout) == frame.message), None)


@functools.cache
def load(service: str) -> tuple[Frame, ...]:
    """Return the frames of a service. Pass "setup" to get the handshake, which all services share."""
    document = tomllib.loads(_path(service).read_text())
    return tuple(_frame(entry) for entry in document["frame"])


def origin(service: str) -> Origin:
    """Return the software versions and the platform that were used to record a service's frames."""
    return Origin(**tomllib.loads(_path(service).read_text())["recorded_with"])


def find(service: str, message: str, case: str) -> Frame:
    """Return the frame with the given `message` and `case`. Raises `KeyError` if there is no such frame."""
    for frame in load(service):
        if (frame.message, frame.case) == (message, case):
            return frame
    raise KeyError(f"{service}: no recorded frame {message!r}, {case!r}")


def save(service: str, origin: Origin, frames: Iterable[Frame]) -> None:
    """Write a service's frames to its TOML file in `vectors/`."""
    parts = [
        f"# The {service} frames, captured from corosync and its C clients by protocol_specs/record.py.",
        "# protocol_specs/fields.py adds the field values, and protocol_specs/test-data.md has the format.",
        "",
        "[recorded_with]",
        *_pairs(asdict(origin)),
    ]
    for frame in frames:
        parts += ["", "[[frame]]"]
        parts += _pairs({key: value for key, value in asdict(frame).items() if isinstance(value, str)})
        parts += [f"size = {len(frame.data)}", "bytes = '''", *hex_lines(frame.data), "'''"]
        parts += ["[frame.fields]", *_pairs(frame.fields)]
    _path(service).write_text("\n".join(parts) + "\n")


def hex_lines(data: bytes) -> list[str]:
    """Return a hex dump of `data`, omitting lines that contain only zeros."""
    starts = range(0, len(data), _ROW)
    rows = [(start, data[start : start + _ROW]) for start in starts]
    return [f"{start:04x}  {row.hex(' ')}" for start, row in rows if any(row)]


def from_hex_lines(size: int, lines: Sequence[str]) -> bytes:
    """Convert the result of `hex_lines` back to bytes.

    Raises:
        ValueError: If a line is malformed, or extends past `size` bytes.
    """
    data = bytearray(size)
    for line in lines:
        offset, _, row = line.partition(" ")
        raw = bytes.fromhex(row)
        start = int(offset, 16)
        if not raw or start + len(raw) > size:
            raise ValueError(f"the line {line!r} is empty or extends past the frame's {size} bytes")
        data[start : start + len(raw)] = raw
    return bytes(data)


def _path(service: str) -> Path:
    return VECTORS / f"{service}.toml"


def _frame(entry: dict[str, Any]) -> Frame:
    data = from_hex_lines(int(entry.pop("size")), entry.pop("bytes").splitlines())
    return Frame(**entry, data=data)


def _pairs(table: Mapping[str, Any]) -> list[str]:
    return [f"{key} = {_toml(value)}" for key, value in table.items()]


def _toml(value: Any) -> str:
    match value:
        case str():
            return _quoted(value)
        case dict():
            return "{ " + ", ".join(_pairs(value)) + " }"
        case [dict(), _, *_]:
            return "[\n" + "".join(f"    {_toml(item)},\n" for item in value) + "]"
        case list():
            return "[" + ", ".join(map(_toml, value)) + "]"
    return str(value)


def _quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
