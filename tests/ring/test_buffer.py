"""A ring preserves messages and their order when it wraps around, and reports corruption precisely."""

from __future__ import annotations

import contextlib
import functools
import mmap
import os
import random
import shutil
import struct
import subprocess
import sys
import tempfile
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest

from tests.support import assert_no_leaks
from votequorum_ipc.errors import Library, MessageError, NotSupported
from votequorum_ipc.ring import buffer, platform
from votequorum_ipc.ring.buffer import Ring, chunk_words, ring_words
from votequorum_ipc.ring.memory import GuardedMemory, MappedMemory
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.setup import CHUNK_COMMITTED, CHUNK_HEADER, RING_HEADER

MESSAGE_SIZE = 8192
WORDS = ring_words(MESSAGE_SIZE)
"""The size of the rings in these tests, which depends on the machine's page size."""


@pytest.fixture
def stem(directory: Path) -> str:
    """A path at which a test may create a ring."""
    return f"{directory}/ring"


@pytest.fixture(params=[False, True], ids=["guarded", "trusted"])
def ends(request: pytest.FixtureRequest, stem: str) -> Iterator[tuple[Ring, Ring]]:
    """Both ends of a ring: the creator writes, the other reads, through system calls or through a mapping."""
    writer = Ring.create(stem, MESSAGE_SIZE)
    reader = Ring.open(stem, MESSAGE_SIZE, trusted=request.param)
    yield writer, reader
    reader.close()
    writer.close()
    writer.unlink()


def poke(stem: str, field: str, value: int) -> None:
    """Write a word of the ring's header, as the peer could at any time."""
    with Path(stem + "-header").open("r+b") as header:
        header.seek(offset_of(RING_HEADER, field))
        header.write(struct.pack("=I", value))


def test_wraparound_preserves_messages(ends: tuple[Ring, Ring]) -> None:
    writer, reader = ends
    chance = random.Random(1)
    queued: deque[bytes] = deque()
    for _ in range(8_000):
        message = os.urandom(chance.choice([0, 1, 2, 3, 4, 5, 24, 320, 4093, MESSAGE_SIZE]))
        if writer.write(message):
            queued.append(message)
        else:
            assert reader.read() == queued.popleft()
        if chance.random() < 0.4 and queued:
            assert reader.read() == queued.popleft()
        assert reader.queued() == len(queued)
    while queued:
        assert reader.read() == queued.popleft()
    assert reader.read() is None


def test_read_frees_space_in_full_ring_buffer(
    ends: tuple[Ring, Ring],
) -> None:
    writer, reader = ends
    message = b"m" * 320
    count = 0
    while writer.write(message):
        count += 1
    # libqb keeps one word free between the pointers, and needs one word more than the chunk takes.
    assert count == (writer.words - 2) // chunk_words(len(message))
    assert reader.read() == message
    assert writer.write(message)
    assert not writer.write(message)


def test_batch_is_written_until_ring_is_full(
    ends: tuple[Ring, Ring],
) -> None:
    """The messages become visible only after `publish`, and are read one at a time."""
    writer, reader = ends
    messages = [os.urandom(size) for size in (0, 1, 2, 3, 4, 4000, 4093)]
    only_fits_alone = bytes(WORDS * 4 - 4096)
    for _ in range(20):  # enough to wrap around
        assert writer.put([*messages, only_fits_alone]) == len(messages)
        assert reader.read() is None
        writer.publish(len(messages))
        assert [reader.read() for _ in messages] == messages


@pytest.mark.parametrize(("page_size", "words"), [(4 << 10, 3072), (16 << 10, 4096), (64 << 10, 16384)])
def test_ring_size_matches_libqb(page_size: int, words: int) -> None:
    assert ring_words(8192, page_size) == words
    assert ring_words(1 << 20, page_size) * 4 == (1 << 20) + page_size


def test_refcount_includes_reader_and_writer(stem: str) -> None:
    writer = Ring.create(stem, MESSAGE_SIZE)
    assert writer.ref_count == 1
    reader = Ring.open(stem, MESSAGE_SIZE)
    assert writer.ref_count == 2
    reader.close()
    assert writer.ref_count == 1
    writer.close()
    writer.unlink()
    assert list(Path(stem).parent.iterdir()) == []


def test_close_and_unlink_are_idempotent(stem: str) -> None:
    ring = Ring.create(stem, MESSAGE_SIZE)
    assert all(map(os.path.exists, ring.paths))
    for _ in range(2):
        ring.close()
        ring.unlink()
        assert not any(map(os.path.exists, ring.paths))


@pytest.mark.parametrize("field", ["write_pt", "read_pt"])
@pytest.mark.parametrize("value", [WORDS, 0xFFFFFFFF])
def test_out_of_range_pointer_raises(ends: tuple[Ring, Ring], stem: str, field: str, value: int) -> None:
    writer, reader = ends
    assert writer.write(b"message")
    poke(stem, field, value)
    with pytest.raises(MessageError, match=field):
        reader.read()
    with pytest.raises(MessageError, match=field):
        writer.write(b"message")


def test_reading_chunk_with_wrong_magic_raises(ends: tuple[Ring, Ring], stem: str) -> None:
    """The magic number marks the chunk as allocated, but not yet committed."""
    writer, reader = ends
    assert writer.write(b"message")
    with Path(stem + "-data").open("r+b") as data:
        data.seek(4)
        data.write(struct.pack("=I", 0xA110CED0))
    with pytest.raises(MessageError, match=r"chunk\.magic: expected 0xa1a1a1a1, got 0xa110ced0"):
        reader.read()


@pytest.mark.parametrize("size", [8, MESSAGE_SIZE + 1, 0xFFFFFFFF])
def test_oversized_chunk_raises(ends: tuple[Ring, Ring], stem: str, size: int) -> None:
    writer, reader = ends
    assert writer.write(b"mess")
    with Path(stem + "-data").open("r+b") as data:
        data.write(struct.pack("=II", size, CHUNK_COMMITTED))
    with pytest.raises(MessageError, match=r"chunk\.size"):
        reader.read()


def test_spurious_semaphore_post_is_detected(
    ends: tuple[Ring, Ring],
) -> None:
    """The reader must not return an earlier message again."""
    writer, reader = ends
    assert writer.write(b"message")
    assert reader.read() == b"message"
    writer.publish(1)
    with pytest.raises(MessageError, match="the semaphore is positive, but the ring is empty"):
        reader.read()


def test_reader_does_not_modify_data(ends: tuple[Ring, Ring], stem: str) -> None:
    """Nothing reads libqb's "reclaimed" mark, and on aarch64 it could overwrite the writer's next chunk."""
    writer, reader = ends
    for size in (0, 5, 4000, 4000):
        assert writer.write(b"m" * size)
    before = Path(stem + "-data").read_bytes()
    while reader.read() is not None:
        pass
    assert Path(stem + "-data").read_bytes() == before


def test_chunk_is_freed_after_memory_barrier(ends: tuple[Ring, Ring], stem: str) -> None:
    """x86 never reorders these accesses, so we check where the barrier is instead."""
    writer, reader = ends
    assert writer.write(b"message")
    given_back = []

    class Barrier:
        def release(self) -> None:
            given_back.append(reader._header[offset_of(RING_HEADER, "read_pt") // 4])
            # The message must have been copied by now, so overwriting its first word does no harm.
            writer._data[CHUNK_HEADER.sizeof() // 4] = 0

        def acquire(self) -> None:
            self.release()

    reader._barrier = Barrier()  # type: ignore[assignment]
    assert reader.read() == b"message"
    assert given_back == [0, 0]
    assert reader._header[offset_of(RING_HEADER, "read_pt") // 4] == chunk_words(7)


TRUNCATE_PROGRAM = """
import os, sys
from votequorum_ipc import MessageError
from votequorum_ipc.ring import buffer
from votequorum_ipc.ring.buffer import Ring
stem, part, step = sys.argv[1:]
ring = Ring.open(stem, 8192)
os.truncate(f"{stem}-{part}", 0)
steps = {
    "read": ring.read,
    "write": lambda: ring.write(b"message"),
    "publish": lambda: ring.publish(1),
    "queued": ring.queued,
    "ref_count": lambda: ring.ref_count,
    "flow_control": lambda: ring.flow_control,
}
try:
    print(steps[step]())
except MessageError as error:
    print("MessageError", error)
ring.close()
"""


@pytest.mark.extended
@pytest.mark.parametrize(
    ("part", "steps"),
    [
        ("header", ["read", "write", "publish", "queued", "ref_count", "flow_control"]),
        ("data", ["read", "write"]),
    ],
)
@pytest.mark.slow
def test_truncation_raises_without_sigbus(stem: str, part: str, steps: list[str]) -> None:
    for step in steps:
        writer = Ring.create(stem, MESSAGE_SIZE)
        assert writer.write(b"message")
        argv = [sys.executable, "-c", TRUNCATE_PROGRAM, stem, part, step]
        done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
        assert (done.returncode, done.stdout[:12], done.stderr) == (0, "MessageError", ""), (step, done)
        writer.close()
        writer.unlink()


def test_opening_buffer_of_wrong_size_raises(stem: str) -> None:
    ring = Ring.create(stem, MESSAGE_SIZE)
    with pytest.raises(MessageError, match=f"word_size: expected {ring_words(1 << 20)}, got {WORDS}"):
        Ring.open(stem, 1 << 20)
    poke(stem, "word_size", 1024)
    with pytest.raises(MessageError, match=f"word_size: expected {WORDS}, got 1024"):
        Ring.open(stem, MESSAGE_SIZE)
    ring.close()
    ring.unlink()


@pytest.mark.skipif(mmap.PAGESIZE > 16 << 10, reason="libqb's forced alignment is less than a page")
def test_open_accepts_ring_buffer_with_extra_pages(stem: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """libqb may round the size of a ring up to more than one page."""
    monkeypatch.setattr(buffer, "ring_words", functools.partial(ring_words, alignment=16 << 10))
    writer = Ring.create(stem, MESSAGE_SIZE)
    monkeypatch.undo()
    reader = Ring.open(stem, MESSAGE_SIZE)
    assert (reader.words, writer.write(b"message"), reader.read()) == (4096, True, b"message")
    reader.close()
    writer.close()
    writer.unlink()


def test_open_requires_regular_file(stem: str) -> None:
    with pytest.raises(Library, match="shared memory is gone"):
        Ring.open(stem, MESSAGE_SIZE)
    Path(stem + "-header").symlink_to("/etc/passwd")
    with pytest.raises(Library, match="cannot open"):
        Ring.open(stem, MESSAGE_SIZE)
    Path(stem + "-header").unlink()
    Path(stem + "-header").mkdir()
    with pytest.raises(Library, match="cannot open"):
        Ring.open(stem, MESSAGE_SIZE)


@pytest.mark.parametrize("path", ["/etc/ring", "ring", "/dev/shm/../etc/ring", "/dev/shm//ring", ""])
def test_path_outside_shm_is_rejected(path: str) -> None:
    with pytest.raises(MessageError, match="is not under /dev/shm"):
        Ring.open(path, MESSAGE_SIZE)


def test_data_file_must_be_next_to_header_file(stem: str) -> None:
    """The file would belong to another connection. We would write requests to it, and later remove it."""
    ring = Ring.create(stem, MESSAGE_SIZE)
    with tempfile.TemporaryDirectory(prefix="qb-test-", dir="/dev/shm") as elsewhere:
        foreign = shutil.copy(stem + "-data", elsewhere)
        with Path(stem + "-header").open("r+b") as header:
            header.seek(offset_of(RING_HEADER, "data_path"))
            header.write(os.fsencode(foreign) + b"\0")
        with pytest.raises(MessageError, match="data_path"):
            Ring.open(stem, MESSAGE_SIZE)
    ring.close()


@pytest.mark.parametrize("data_path", [b"/etc/passwd\0", b"\0", b"x" * 4096])
def test_data_path_outside_shm_is_rejected(stem: str, data_path: bytes) -> None:
    ring = Ring.create(stem, MESSAGE_SIZE)
    with Path(stem + "-header").open("r+b") as header:
        header.seek(offset_of(RING_HEADER, "data_path"))
        header.write(data_path)
    with pytest.raises(MessageError, match="data_path"):
        Ring.open(stem, MESSAGE_SIZE)
    ring.close()
    ring.unlink()


def test_failed_create_leaves_no_file(stem: str) -> None:
    Path(stem + "-data").touch()
    with pytest.raises(Exception, match="cannot create"):
        Ring.create(stem, MESSAGE_SIZE)
    assert [path.name for path in Path(stem).parent.iterdir()] == ["ring-data"]


def test_unterminated_data_path_is_rejected(ends, stem):
    writer, _ = ends
    offset = offset_of(RING_HEADER, "data_path")
    writer.files[0].content[offset : offset + 4096] = os.fsencode(stem).ljust(4096, b"x")
    with assert_no_leaks(), pytest.raises(MessageError, match="not NUL-terminated"):
        Ring.open(stem, MESSAGE_SIZE)


@pytest.mark.parametrize("make", [Ring.create, Ring.open])
def test_unsupported_platform_is_rejected(stem, monkeypatch, make):
    monkeypatch.setattr(platform, "MACHINE", "sparc64")
    with pytest.raises(NotSupported):
        make(stem, MESSAGE_SIZE)


@pytest.mark.parametrize(("machine", "has_barrier"), [("x86_64", False), ("aarch64", True)])
def test_only_x86_omits_barrier(stem, monkeypatch, machine, has_barrier):
    monkeypatch.setattr(buffer, "MACHINE", machine)
    with contextlib.closing(Ring.create(stem, MESSAGE_SIZE)) as ring:
        assert (ring._barrier is not None) == has_barrier


def test_late_failure_leaks_nothing(ends, stem, monkeypatch):
    """Both files are open by the time that mapping the semaphore fails."""
    monkeypatch.setattr(buffer, "guarded_semaphore", mock.Mock(side_effect=Library("cannot map")))
    for make, path in [(Ring.open, stem), (Ring.create, f"{stem}2")]:
        with assert_no_leaks(), pytest.raises(Library, match="cannot map"):
            make(path, MESSAGE_SIZE)
    assert sorted(path.name for path in Path(stem).parent.iterdir()) == ["ring-data", "ring-header"]


# --- limits ---


def test_ring_has_space_for_largest_message():
    """libqb adds 13 bytes before it rounds up."""
    assert ring_words(4096 - 13, 4096) == 1024
    assert ring_words(4096 - 12, 4096) == 2048


@pytest.mark.parametrize(
    ("earlier", "free_words"), [([], WORDS), ([b"abcd"], WORDS - 4)], ids=["empty", "used"]
)
def test_message_must_fit_free_space(ends, earlier, free_words):
    """A message also needs two words for its header, and one that keeps the pointers apart."""
    writer, _ = ends
    assert writer.put(earlier) == len(earlier)
    largest = (free_words - 3) * 4
    assert not writer.write(bytes(largest + 1))
    assert writer.write(bytes(largest))


def test_batch_counts_padding(ends):
    """One byte takes up a whole word, so the second message is one byte too long."""
    writer, _ = ends
    assert writer.put([b"a", bytes((WORDS - 7) * 4 + 1)]) == 1


def test_batch_stops_at_first_misfit(ends):
    """Otherwise, a short message would overtake a long one."""
    writer, _ = ends
    assert writer.put([b"a", bytes(WORDS * 4), b"b"]) == 1


def test_message_above_limit_is_rejected(ends):
    """The ring has space for more than the limit."""
    writer, reader = ends
    assert writer.write(bytes(MESSAGE_SIZE))
    assert reader.read() == bytes(MESSAGE_SIZE)
    assert writer.write(bytes(MESSAGE_SIZE + 1))
    with pytest.raises(MessageError, match=f"exceeds the limit of {MESSAGE_SIZE} bytes"):
        reader.read()


def test_pointers_may_be_at_last_word(ends, stem):
    writer, reader = ends
    poke(stem, "write_pt", WORDS - 1)
    poke(stem, "read_pt", WORDS - 1)
    assert writer.write(b"message")
    assert reader.read() == b"message"


def test_only_unread_chunk_can_be_unpublished(ends):
    writer, reader = ends
    assert writer.write(b"read")
    assert reader.read() == b"read"
    assert not writer.unpublish()
    assert writer.write(b"withdrawn")
    assert writer.unpublish()
    assert reader.read() is None


def test_shared_words_wrap_around(ends, stem):
    """The peer may store any reference count, and we must still be able to add to it."""
    writer, reader = ends
    poke(stem, "ref_count", 0xFFFFFFFF)
    with contextlib.closing(Ring.open(stem, MESSAGE_SIZE)):
        assert reader.ref_count == 0
    assert reader.ref_count == 0xFFFFFFFF
    writer.flow_control = -1
    assert reader.flow_control == 0xFFFFFFFF


# --- trust ---


@pytest.mark.parametrize(
    ("arguments", "memory"),
    [({}, GuardedMemory), ({"trusted": False}, GuardedMemory), ({"trusted": True}, MappedMemory)],
)
def test_only_trusted_peer_gets_direct_access(stem, monkeypatch, arguments, memory):
    """With a mapping or with the C library's semaphore, the peer could crash this process."""
    trusted_semaphore = mock.Mock(wraps=buffer.trusted_semaphore)
    monkeypatch.setattr(buffer, "trusted_semaphore", trusted_semaphore)
    with contextlib.closing(Ring.create(stem, MESSAGE_SIZE)) as created:
        assert [type(file) for file in created.files] == [GuardedMemory] * 2
        assert not trusted_semaphore.called
        with contextlib.closing(Ring.open(stem, MESSAGE_SIZE, **arguments)) as opened:
            assert [type(file) for file in opened.files] == [memory] * 2
            assert trusted_semaphore.called == (memory is MappedMemory)


def test_failed_post_raises(stem, monkeypatch):
    """`sem_post` fails if the peer has set the count to its maximum."""
    semaphore = mock.Mock(post=lambda: -1)
    monkeypatch.setattr(buffer, "guarded_semaphore", lambda *_: semaphore)
    with (
        contextlib.closing(Ring.create(stem, MESSAGE_SIZE)) as ring,
        pytest.raises(MessageError, match="sem_post"),
    ):
        ring.publish(1)


# --- closing ---


def test_closed_ring_is_not_accessed(ends):
    _, reader = ends
    reader.close()
    for call in (reader.read, reader.unpublish, lambda: reader.publish(1)):
        with pytest.raises(ValueError, match="the ring is closed"):
            call()


def test_close_can_keep_reference_count(ends):
    writer, reader = ends
    reader.close(count_out=False)
    assert writer.ref_count == 2


@pytest.mark.parametrize("part", ["header", "data"])
def test_close_does_not_write_to_truncated_ring(ends, stem, part):
    _, reader = ends
    os.truncate(f"{stem}-{part}", 0)
    before = Path(f"{stem}-header").read_bytes()
    reader.close()
    assert Path(f"{stem}-header").read_bytes() == before
