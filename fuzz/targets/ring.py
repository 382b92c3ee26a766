"""Check that a ring delivers every message once, intact and in order.

This must hold no matter how reads and writes are interleaved. Messages can have any size and start at any
position, which exercises every wraparound. The ring must refuse a write if and only if libqb would refuse it.
After any corruption of the header, chunks, pointers or semaphore, each operation must return a message,
report that the ring is empty or full, or raise a `CsError`. No operation may crash the process.
"""

from __future__ import annotations

import collections
import contextlib
import os
import struct
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from hypothesis import strategies as st

from fuzz.target import Target
from votequorum_ipc.errors import CsError
from votequorum_ipc.ring.buffer import Ring, chunk_words, ring_words
from votequorum_ipc.ring.memory import WORD
from votequorum_ipc.strategies.rings import (
    Fill,
    Publish,
    Put,
    Read,
    RingLie,
    RingScript,
    RingStep,
    Write,
    damaged_ring_scripts,
    ring_scripts,
)
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.setup import RING_HEADER

_WORD: Final = struct.Struct("=I")


class Model:
    """A reference model of libqb's ring: its contents and its free space."""

    def __init__(self, words: int) -> None:
        self.words = words
        self.published: collections.deque[bytes] = collections.deque()
        self.put: collections.deque[bytes] = collections.deque()

    def capacity(self) -> int:
        """Return the size of the largest message that still fits, or a negative number if the ring is full.

        libqb keeps one word free between the write and read pointers unless the ring is empty. In addition,
        it only accepts a chunk if there is space for another word after it.
        """
        used = sum(chunk_words(len(message)) for message in (*self.published, *self.put))
        free = self.words - used - 1 if used else self.words
        return (free - 3) * WORD

    def write(self, message: bytes) -> bool:
        """Write a message without publishing it. Return False if it doesn't fit."""
        if len(message) > self.capacity():
            return False
        self.put.append(message)
        return True

    def publish(self) -> int:
        """Publish the pending messages, and return how many there were."""
        count = len(self.put)
        self.published.extend(self.put)
        self.put.clear()
        return count


class Rings:
    """A fuzzing session that creates a new ring in `directory` for each case."""

    def __init__(self, directory: Path) -> None:
        self.stem = str(directory / "ring")

    def check(self, case: RingScript) -> None:
        """Run the script on a new ring."""
        with contextlib.ExitStack() as stack:
            writer = Ring.create(self.stem, case.max_msg_size)
            stack.callback(writer.unlink)
            stack.callback(writer.close)
            self._poke_start(case)
            reader = Ring.open(self.stem, case.max_msg_size)
            stack.callback(reader.close)
            self._compare_with_model(case, writer, reader)
            for corruption in case.lies:
                self._poke(corruption)
            for step in case.after:
                with contextlib.suppress(CsError):
                    _apply(step, writer, reader)

    def _compare_with_model(self, case: RingScript, writer: Ring, reader: Ring) -> None:
        model = Model(ring_words(case.max_msg_size))
        for step in case.steps:
            _apply_with_model(step, writer, reader, model)
            assert reader.queued() == len(model.published), "wrong queue length"
        if not case.lies:
            writer.publish(model.publish())
            while model.published:
                assert reader.read() == model.published.popleft(), "wrong result of read"
            assert reader.read() is None, "wrong result of read"

    def _poke_start(self, case: RingScript) -> None:
        start = case.start % ring_words(case.max_msg_size)
        for field in ("write_pt", "read_pt"):
            self._poke(RingLie("header", field, start))

    def _poke(self, corruption: RingLie) -> None:
        if isinstance(corruption.where, str):
            offset = offset_of(RING_HEADER, corruption.where)
        else:
            offset = corruption.where * WORD
        path = f"{self.stem}-{corruption.part}"
        descriptor = os.open(path, os.O_RDWR)
        try:
            if offset + WORD <= os.fstat(descriptor).st_size:
                os.pwrite(descriptor, _WORD.pack(corruption.value & 0xFFFFFFFF), offset)
        finally:
            os.close(descriptor)


def _apply(step: RingStep, writer: Ring, reader: Ring) -> bytes | bool | None:
    match step:
        case Read():
            message = reader.read()
            assert message is None or len(message) <= reader.max_msg_size, "oversized message"
            return message
        case Publish():
            writer.publish(1)
            return None
        case Fill():
            return writer.write(Write(abs(step.slack), step.fill).data)
        case Put():
            return bool(writer.put([step.data]))
    return writer.write(step.data)


def _apply_with_model(step: RingStep, writer: Ring, reader: Ring, model: Model) -> None:
    if isinstance(step, Fill):
        step = Write(max(0, model.capacity() - step.slack), step.fill)
    match step:
        case Read():
            expected = model.published.popleft() if model.published else None
            assert reader.read() == expected, "wrong result of read"
        case Publish():
            writer.publish(model.publish())
        case _ if step.size > reader.max_msg_size:
            pass  # The connection rejects oversized messages before they reach the ring.
        case Put():
            assert writer.put([step.data]) == model.write(step.data), "wrong result of put"
        case Write():
            # `write` publishes exactly one message, so publish any pending ones first.
            writer.publish(model.publish())
            assert writer.write(step.data) == model.write(step.data), "wrong result of write"
            model.publish()


@contextlib.contextmanager
def _session() -> Iterator[Rings]:
    with tempfile.TemporaryDirectory(prefix="fuzz-ring-", dir="/dev/shm") as directory:
        yield Rings(Path(directory))


TARGETS = [
    Target(
        name="ring",
        property=__doc__ or "",
        cases=st.one_of(ring_scripts(), damaged_ring_scripts()),
        session=_session,
        examples=200,
    )
]
