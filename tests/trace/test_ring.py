"""Reading a ring buffer that other processes are changing."""

import os
import struct

import pytest

from votequorum_ipc.errors import MessageError
from votequorum_ipc.trace.ring import WatchedRing
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.setup import CHUNK_ALLOCATED, CHUNK_COMMITTED, RING_HEADER

WORDS = 2048
MESSAGE = b"m" * 16


def chunk(message, magic=CHUNK_COMMITTED):
    return struct.pack("=II", len(message), magic) + message + bytes(-len(message) % 4)


@pytest.fixture
def store(tmp_path):
    """A function that replaces the ring's data. By default, the write pointer is at the end of the data."""

    def store(data, **pointers):
        header = bytearray(64)
        for name, value in {"write_pt": len(data) // 4, **pointers}.items():
            struct.pack_into("=I", header, offset_of(RING_HEADER, name), value)
        (tmp_path / "header").write_bytes(header)
        (tmp_path / "data").write_bytes(data.ljust(WORDS * 4, b"\0"))

    return store


@pytest.fixture
def ring(tmp_path, store):
    store(b"")
    ring = WatchedRing(os.open(tmp_path / "header", os.O_RDONLY), os.open(tmp_path / "data", os.O_RDONLY), 0)
    yield ring
    ring.close()


def test_short_and_unaligned_messages(ring, store):
    messages = [b"m" * size for size in (17, 18, 19, 16)]
    store(b"".join(map(chunk, messages)))
    assert ring.take() == messages


def test_uncommitted_message_is_read_later(ring, store):
    store(chunk(MESSAGE) + chunk(bytes(16), CHUNK_ALLOCATED))
    assert ring.take() == [MESSAGE]
    store(chunk(MESSAGE) + chunk(b"n" * 16))
    assert ring.take() == [b"n" * 16]


@pytest.mark.parametrize("data", [chunk(b"m" * 15), chunk(b"m" * 20)[:-4]], ids=["too short", "too long"])
def test_invalid_size_is_a_loss(ring, store, data):
    store(data)
    assert ring.take() is None


def test_writer_may_have_wrapped(ring, store):
    """A second message of this size would overwrite the first before the write pointer shows it."""
    store(chunk(b"m" * 5000))
    assert ring.take() is None


def test_writer_advances_during_copy(ring, store):
    store(chunk(MESSAGE), write_pt=WORDS - 1)
    end = len(chunk(MESSAGE)) // 4
    assert ring.take(end) is None
    assert ring.history(end) == []


def test_history_skips_false_chunk(ring, store):
    store(chunk(b"x" * 16) + bytes(4) + chunk(MESSAGE))
    assert ring.history(ring.write_pointer()) == [MESSAGE]


@pytest.mark.parametrize("pointer", ["write_pt", "read_pt"])
def test_pointer_past_the_end_raises(ring, store, pointer):
    store(b"", **{pointer: WORDS})
    with pytest.raises(MessageError, match="ring header"):
        ring.take()


def test_truncated_header_is_not_flow_control(ring):
    assert not ring.is_flow_controlled()
