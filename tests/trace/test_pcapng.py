"""Recordings in pcapng files with several interfaces or sections."""

from __future__ import annotations

import contextlib
import shutil
import struct
import subprocess
from pathlib import Path

import pytest

from harness.skipping import skip_unavailable
from votequorum_ipc.errors import MessageError
from votequorum_ipc.trace.recording import read

from .recordings import VERSION_1, summary

ETHERNET = 1
USER0 = 147
TROUBLE = struct.pack("=BBBBI12s32s", 2, 3, 0, 0, 7, b"cpg", b"tool") + b"text"


def block(order, kind, body):
    size = struct.pack(order + "I", len(body) + 12)
    return struct.pack(order + "I", kind) + size + body + size


def section(order, link_type, ticks, options=b""):
    """A section with one interface and one packet."""
    packet = struct.pack(order + "5I", 0, *divmod(ticks, 2**32), len(TROUBLE), len(TROUBLE)) + TROUBLE
    return (
        block(order, 0x0A0D0D0A, struct.pack(order + "IHHq", 0x1A2B3C4D, 1, 0, -1))
        + block(order, 1, struct.pack(order + "HHI", link_type, 0, 0) + options)
        + block(order, 6, packet)
    )


def written(directory: Path, data: bytes) -> Path:
    path = directory / "file"
    path.write_bytes(data)
    return path


@pytest.mark.extended
def test_mergecap_output_is_readable(tmp_path):
    """The interfaces differ in link type and timestamp resolution."""
    if not shutil.which("mergecap"):
        skip_unavailable("mergecap is not installed (apt install tshark)")
    network = written(tmp_path, section("<", ETHERNET, 1))
    nanoseconds, merged = tmp_path / "nanoseconds", tmp_path / "merged"
    subprocess.run(["editcap", "-F", "nsecpcap", VERSION_1, nanoseconds], check=True)
    subprocess.run(["mergecap", "-a", "-w", merged, network, nanoseconds, VERSION_1], check=True)
    assert summary(read(merged)) == summary(read(VERSION_1)) * 2


def test_file_sections_are_parsed_independently(tmp_path):
    """Link type, byte order, time resolution and time offset do not carry over between sections."""
    binary_resolution = struct.pack(">HHB3x", 9, 1, 0x80 | 10)
    offset = struct.pack(">HHq", 14, 8, 100)
    data = (
        section("<", ETHERNET, 1)
        + section(">", USER0, 1536, binary_resolution + offset)
        + section("<", USER0, 5_000_250_000)
    )
    assert [seen.at for seen in read(written(tmp_path, data))] == [101.5, 5000.25]


def test_timestamp_rounded_out_of_range(tmp_path):
    """`--write` could not store it."""
    nanoseconds = struct.pack("<HHB3x", 9, 1, 9)
    with pytest.raises(MessageError, match="corrupt"):
        list(read(written(tmp_path, section("<", USER0, 2**32 * 10**9 - 1, nanoseconds))))


def test_network_only_capture_is_rejected(tmp_path):
    with pytest.raises(MessageError, match="the link type is 1, not USER0"):
        list(read(written(tmp_path, section("<", ETHERNET, 1))))


@pytest.mark.parametrize("missing", [1, len(TROUBLE) + 20, len(TROUBLE) + 21])
def test_truncated_block_raises(tmp_path, missing):
    with pytest.raises(MessageError, match="truncated"):
        list(read(written(tmp_path, section("<", USER0, 1)[:-missing])))


def test_corrupt_byte_does_not_crash(tmp_path):
    data = section("<", USER0, 1, struct.pack("<HHB3xHHq", 9, 1, 6, 14, 8, 0))
    for index in range(len(data)):
        for value in (b"\0", b"\x7f", b"\xff"):
            with contextlib.suppress(MessageError):
                list(read(written(tmp_path, data[:index] + value + data[index + 1 :])))


@pytest.mark.parametrize(
    ("offset", "value"),
    [(8, 0), (12, 2), (24, 32), (56, 1), (68, len(TROUBLE) + 1)],
    ids=["byte order", "version", "block length", "interface", "packet length"],
)
def test_invalid_field_is_corrupt(tmp_path, offset, value):
    data = bytearray(section("<", USER0, 1))
    data[offset] = value
    with pytest.raises(MessageError, match="the file is corrupt"):
        list(read(written(tmp_path, data)))


def test_negative_timestamp_is_corrupt(tmp_path):
    offset = struct.pack("<HHq", 14, 8, -1)
    with pytest.raises(MessageError, match="corrupt"):
        list(read(written(tmp_path, section("<", USER0, 1, offset))))
