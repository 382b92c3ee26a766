"""Recordings of a trace, as capture files that Wireshark can also open.

protocol_specs/test-data.md specifies the format, and `cli/trace/wireshark.lua` decodes it too.

Stored data: `_parse_packets` reads every version of the format, and each packet has its own.

A user may save any subset of the packets with Wireshark, so the reader must not assume that any particular
packet is present.
"""

from __future__ import annotations

import enum
import json
import os
import stat
import struct
from collections.abc import Iterable, Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Final, NamedTuple

from ..errors import MessageError
from .capture_files import MAX_PACKET_SIZE, MAX_READ_SIZE, file_header, packet_record, read_packets
from .messages import Client, Program, Seen, SeenCall, SeenEvent, Trouble

VERSION: Final = 3
_SHORT_SERVICE_VERSION: Final = 2

HEADER: Final = struct.Struct("=BBBBI12s32s")
"""The format version, `PacketKind`, `PacketFlags`, call number, pid, service and program name."""

_MAX_NAME_BYTES: Final = 31
_MAX_SHORT_SERVICE_BYTES: Final = 11
_MAX_SERVICE_BYTES: Final = 255
"""NAME_MAX, which limits the name of a libqb service."""

_CALL_NUMBERS: Final = 256


class PacketKind(enum.IntEnum):
    REQUEST = 0
    RESPONSE = 1
    EVENT = 2
    TROUBLE = 3
    """A problem that the tracer noticed. The payload is a description in UTF-8."""
    PROGRAM = 4
    """Information about a client process. The payload is a `Program` encoded as JSON."""


class PacketFlags(enum.IntFlag):
    NONE = 0
    MORE_FRAGMENTS = 1
    """The payload continues in the next packet."""
    CONTINUATION = 2
    """The payload is continued from the previous packet."""
    ANSWERED = 4
    """A response to this request was recorded."""


class Recorder:
    """Writes a recording.

    Recordings may contain passwords, so we set the file's permissions to let only its owner read it.

    Raises:
        OSError: If the file cannot be written.
    """

    def __init__(self, path: Path) -> None:
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        if stat.S_ISREG(os.fstat(fd).st_mode):
            os.fchmod(fd, 0o600)  # If the file already existed, os.open() didn't set its mode.
        self._file = os.fdopen(fd, "wb")
        self._file.write(file_header())
        self._programs: dict[int, Program] = {}
        self._call_number = 0

    def add(self, *records: Seen) -> None:
        """Append records and flush the file."""
        for seen in records:
            program = seen.client.program
            if self._programs.get(program.pid) != program:
                self._programs[program.pid] = program
                self._write(seen.at, seen.client, PacketKind.PROGRAM, json.dumps(asdict(program)).encode())
            if isinstance(seen, SeenCall):
                self._write_call(seen)
            elif isinstance(seen, SeenEvent):
                self._write(seen.at, seen.client, PacketKind.EVENT, seen.data)
            else:
                self._write(seen.at, seen.client, PacketKind.TROUBLE, seen.text.encode())
        self._file.flush()

    def close(self) -> None:
        self._file.close()

    def _write_call(self, call: SeenCall) -> None:
        self._call_number = (self._call_number + 1) % _CALL_NUMBERS
        flags = PacketFlags.NONE
        if call.answer or call.answer_omitted:
            flags = PacketFlags.ANSWERED
        self._write(call.at - call.seconds, call.client, PacketKind.REQUEST, call.request, flags)
        self._write(call.at, call.client, PacketKind.RESPONSE, call.answer)

    def _write(
        self,
        at: float,
        client: Client,
        kind: PacketKind,
        payload: bytes,
        flags: PacketFlags = PacketFlags.NONE,
    ) -> None:
        """Write a payload as one packet, or as several if it is large. An empty payload is skipped."""
        pid = client.program.pid
        name = _truncated_name(client.program)
        service = client.service.encode(errors="replace")
        version = _SHORT_SERVICE_VERSION
        long_service = b""
        if len(service) > _MAX_SHORT_SERVICE_BYTES:
            version = VERSION
            long_service = service + b"\0"
        fragment_size = MAX_PACKET_SIZE - HEADER.size - len(long_service)
        for start in range(0, len(payload), fragment_size):
            end = start + fragment_size
            fragment_flags = flags
            if start > 0:
                fragment_flags |= PacketFlags.CONTINUATION
            if end < len(payload):
                fragment_flags |= PacketFlags.MORE_FRAGMENTS
            header = HEADER.pack(version, kind, fragment_flags, self._call_number, pid, service, name)
            self._file.write(packet_record(at, header + long_service + payload[start:end]))


def _truncated_name(program: Program) -> bytes:
    return program.name.encode(errors="replace")[:_MAX_NAME_BYTES]


class _Packet(NamedTuple):
    at: float
    kind: PacketKind
    flags: PacketFlags
    call_number: int
    client: Client
    payload: bytes


def read(path: Path) -> Iterator[Seen]:
    """Yield the records of a recording, in order.

    Args:
        path: A file written by `Recorder`, or converted or filtered by Wireshark or editcap.

    Raises:
        OSError: If the file cannot be read.
        MessageError: If it is not a valid recording.
        NotSupported: If dpkt is not installed.
    """
    try:
        yield from _to_records(_reassemble(_parse_packets(path)))
    except MessageError as error:
        raise MessageError(str(error), field=str(path)) from error


def _parse_packets(path: Path) -> Iterator[_Packet]:
    """Yield the packets in a recording.

    PROGRAM packets are not yielded. We consume them here to fill in the `client` of later packets.
    """
    programs: dict[tuple[int, bytes], Program] = {}
    clients: dict[tuple[Program, bytes], Client] = {}
    for number, at, data in read_packets(path):
        try:
            version, kind, flags, call_number, pid, service, name = HEADER.unpack_from(data)
            if version > VERSION:
                raise MessageError(f"unsupported format version {version}; upgrade votequorum-ipc")
            name = name.rstrip(b"\0")
            payload = data[HEADER.size :]
            if version > _SHORT_SERVICE_VERSION:
                service, payload = payload.split(b"\0", 1)
            if len(service) > _MAX_SERVICE_BYTES:
                raise ValueError("the service name is too long")
            if kind == PacketKind.PROGRAM:
                programs[pid, name] = _parse_program(pid, payload)
                continue
            program = programs.get((pid, name)) or Program(pid, name.decode(errors="replace"))
            if (program, service) not in clients:
                clients[program, service] = Client(program, service.rstrip(b"\0").decode())
            client = clients[program, service]
            packet = _Packet(at, PacketKind(kind), PacketFlags(flags), call_number, client, payload)
        except (struct.error, ValueError) as error:
            raise MessageError(f"packet {number} is truncated or corrupt") from error
        yield packet


def _parse_program(pid: int, payload: bytes) -> Program:
    """Parse the payload of a PROGRAM packet. Raise `ValueError` unless it describes the process `pid`."""
    try:
        fields = json.loads(payload)
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None
    match fields:
        case {"pid": int(described), "name": str(name), "command": str(command), "origin": str(origin)}:
            if described == pid:
                return Program(pid, name, command, origin)
    raise ValueError(f"not a description of process {pid}")


def _reassemble(packets: Iterable[_Packet]) -> Iterator[_Packet]:
    """Join the fragments of large payloads. Incomplete payloads are replaced by TROUBLE packets."""
    partial: _Packet | None = None
    for packet in packets:
        is_continuation = PacketFlags.CONTINUATION in packet.flags
        if partial and is_continuation and _is_same_call(partial, packet) and partial.kind is packet.kind:
            if len(partial.payload) > MAX_READ_SIZE:
                raise MessageError(f"a message exceeds {MAX_READ_SIZE >> 20} MiB")
            flags = partial.flags
            if PacketFlags.MORE_FRAGMENTS not in packet.flags:
                flags &= ~PacketFlags.MORE_FRAGMENTS
            packet = partial._replace(flags=flags, payload=partial.payload + packet.payload)
        elif partial:
            yield _incomplete(partial)
        partial = None
        if PacketFlags.MORE_FRAGMENTS in packet.flags:
            partial = packet
        elif PacketFlags.CONTINUATION in packet.flags:
            yield _incomplete(packet)
        else:
            yield packet
    if partial:
        yield _incomplete(partial)


def _incomplete(packet: _Packet) -> _Packet:
    return packet._replace(kind=PacketKind.TROUBLE, payload=b"part of a large message is not in this file")


def _is_same_call(first: _Packet, second: _Packet) -> bool:
    return first.client is second.client and first.call_number == second.call_number


def _to_records(packets: Iterable[_Packet]) -> Iterator[Seen]:
    request: _Packet | None = None
    for packet in packets:
        if request and packet.kind is PacketKind.RESPONSE and _is_same_call(request, packet):
            yield SeenCall(packet.at, packet.client, request.payload, packet.payload, packet.at - request.at)
            request = None
            continue
        if request:
            yield _call_without_response(request)
            request = None
        if packet.kind is PacketKind.REQUEST:
            request = packet
        elif packet.kind is PacketKind.RESPONSE:
            yield SeenCall(packet.at, packet.client, b"", packet.payload)
        elif packet.kind is PacketKind.EVENT:
            yield SeenEvent(packet.at, packet.client, packet.payload)
        else:
            yield Trouble(packet.at, packet.client, packet.payload.decode(errors="replace"))
    if request:
        yield _call_without_response(request)


def _call_without_response(request: _Packet) -> SeenCall:
    was_answered = PacketFlags.ANSWERED in request.flags
    return SeenCall(request.at, request.client, request.payload, answer_omitted=was_answered)
