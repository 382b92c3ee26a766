"""Strategies for bursts: many corrupted variants of one message or ring, derived from one seed.

hypothesis generates only the original and the seed. The variants come from `random.Random`, because
generating millions of variants with hypothesis would take days. Each variant differs from the original in a
few bytes or words. We usually overwrite them with boundary values, such as zero, integer limits, message
sizes and maximum counts.
"""

from __future__ import annotations

import functools
import random
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from hypothesis import strategies as st

from ..types import PROCESSOR_COUNT_MAX
from ..wire import Kind, Layout
from ..wire.header import CS_OK
from ..wire.setup import CHUNK_ALLOCATED, CHUNK_COMMITTED, CHUNK_RECLAIMED
from .constructs import CACHE_SIZE
from .messages import Frame, frames_of, layouts, one_layout
from .rings import MESSAGE_SIZES

STATES: Final = 1000
"""How many corrupted variants of a message or ring a burst contains by default."""

_BOUNDARY_VALUES: Final = (
    0, 1, 2, 3, 4, 7, 8, 15, 16, 23, 24, 31, 32, 255, 256, 4095, 4096, 8191, 8192, 0xFFFF, 0x10000,
    0x7FFFFFFF, 0x80000000, 0xFFFFFFF0, 0xFFFFFFFC, 0xFFFFFFFF, PROCESSOR_COUNT_MAX, PROCESSOR_COUNT_MAX + 1,
    PROCESSOR_COUNT_MAX + 3, 200_000, CHUNK_ALLOCATED, CHUNK_COMMITTED, CHUNK_RECLAIMED,
)  # fmt: skip
_LENGTHS: Final = (0, 8, 16, 24, 28, 40, 48, 56, 320, 3120, 8192, 65536)
_SIZE_OFFSET: Final = 8
_WORD: Final = struct.Struct("=I")


@dataclass(frozen=True)
class FrameBurst:
    """A response or event, and a seed for generating corrupted variants of it."""

    frame: Frame
    seed: int
    count: int = STATES

    def variants(self) -> Iterator[bytes]:
        """Yield the variants. The same seed always gives the same sequence."""
        rng = random.Random(self.seed)
        original = self.frame.data
        for _ in range(self.count):
            yield _mutate_message(original, rng)


@dataclass(frozen=True)
class RingBurst:
    """A ring that holds a few messages, and a seed for generating corrupted variants of that ring.

    Attributes:
        sizes: The sizes in bytes of the messages in the ring.
    """

    max_msg_size: int
    sizes: tuple[int, ...]
    seed: int
    count: int = STATES

    def variants(self, words: int) -> Iterator[tuple[tuple[str, int, int], ...]]:
        """Yield each variant as a tuple of changes to apply to the original ring.

        Each change is a `(part, word index, value)` tuple, where `part` is "header" (libqb's
        `qb_ringbuffer_shared_s`), "data" or "semaphore".

        Args:
            words: The length of the ring, in words.
        """
        rng = random.Random(self.seed)
        for _ in range(self.count):
            yield tuple(_ring_corruption(rng, words) for _ in range(rng.randrange(1, 4)))


# Stored failures contain only a seed, so the order of the calls to `rng` below must not change.


def _mutate_message(original: bytes, rng: random.Random) -> bytes:
    data = bytearray(original)
    if rng.random() < 0.3:
        if rng.random() < 0.5:
            length = rng.choice(_LENGTHS)
        else:
            length = rng.randrange(len(data) + 64)
        data = data[:length].ljust(length, rng.choice((b"\0", b"\x01", b"\xff")))
        if len(data) >= _SIZE_OFFSET + _WORD.size and rng.random() < 0.9:
            _WORD.pack_into(data, _SIZE_OFFSET, len(data))
    if len(data) < _WORD.size:
        return bytes(data)

    for _ in range(rng.randrange(4)):
        if rng.random() < 0.7:
            end = len(data)
            if rng.random() < 0.8:
                end = min(end, 64)  # Sizes and counts are near the start.
            offset = rng.randrange(end // _WORD.size) * _WORD.size
            _WORD.pack_into(data, offset, _random_word(rng))
        else:
            data[rng.randrange(len(data))] = rng.randrange(256)
    return bytes(data)


def _ring_corruption(rng: random.Random, words: int) -> tuple[str, int, int]:
    part = rng.choice(("header", "header", "header", "semaphore", "data", "data"))
    value = (words + rng.randrange(-3, 4)) & 0xFFFFFFFF
    if rng.random() >= 0.2:
        value = _random_word(rng)

    if part == "header":
        index = rng.randrange(3)  # The header starts with the write pointer, read pointer and ring length.
    elif part == "semaphore":
        index = 0  # The semaphore's first word is the number of queued messages.
    elif rng.random() < 0.8:
        index = rng.randrange(8)
    else:
        index = rng.randrange(words)
    return part, index, value


def _random_word(rng: random.Random) -> int:
    if rng.random() < 0.7:
        return rng.choice(_BOUNDARY_VALUES)
    return rng.getrandbits(32)


def frame_bursts() -> st.SearchStrategy[FrameBurst]:
    """Generate bursts of corrupted responses and events for corosync's services."""
    messages = one_layout(layouts(kinds=[Kind.RESPONSE, Kind.EVENT]))
    return st.builds(FrameBurst, messages.flatmap(lambda pair: _successful(pair[0].name, pair[1])), _seeds)


def ring_bursts() -> st.SearchStrategy[RingBurst]:
    """Generate `RingBurst` cases, varying the size of the ring and the messages that it contains."""

    def bursts_for(max_msg_size: int) -> st.SearchStrategy[RingBurst]:
        sizes = st.lists(st.integers(0, max_msg_size), max_size=3).map(tuple)
        return st.builds(RingBurst, st.just(max_msg_size), sizes, _seeds)

    return st.sampled_from(MESSAGE_SIZES).flatmap(bursts_for)


@functools.lru_cache(CACHE_SIZE)
def _successful(service: str, layout: Layout) -> st.SearchStrategy[Frame]:
    """Generate messages that report success, because clients ignore the body of an error response."""
    if "error" not in layout.fields:
        return frames_of(service, layout)
    # The connection response uses errno values, where 0 means success.
    success = 0 if service == "setup" else CS_OK
    return frames_of(service, layout, error=st.just(success))


_seeds = st.integers(0, (1 << 32) - 1)
