"""Check that the client returns a value or raises a `CsError` for any corrupted message or ring.

The client's memory use must be proportional to the input, and the memory must be freed afterwards.

Each case is a burst: 1,000 corrupted variants of one message or ring. For example,
`python -m fuzz client --cases 10000` checks ten million variants. The summary calls each variant a "state".

To exercise the same code as a real client, we decode messages the way a handle does, and access rings the way
a connection does.

This target does not truncate files. The `hostile-server` target does, but it uses real connections and is
about 100 times slower.
"""

from __future__ import annotations

import collections
import contextlib
import functools
import gc
import mmap
import sys
import tempfile
import time
import tracemalloc
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

from hypothesis import strategies as st

from fuzz.target import Target
from votequorum_ipc import quorum, votequorum
from votequorum_ipc.errors import CsError, CsErrorCode
from votequorum_ipc.ring.buffer import Ring
from votequorum_ipc.ring.memory import WORD
from votequorum_ipc.strategies.bursts import FrameBurst, RingBurst, frame_bursts, ring_bursts
from votequorum_ipc.wire import SERVICES, Kind, Layout, message_id, reply_error
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.setup import RING_HEADER

MAX_BASE_MEMORY: Final = 64 * 1024
"""How many bytes the client may allocate regardless of the size of the input.

This allows for fixed costs, such as a result tuple, a copy of a chunk, or an exception's traceback.
"""

MAX_MEMORY_PER_BYTE: Final = 130
"""How many bytes the client may allocate for each byte of input, on top of `MAX_BASE_MEMORY`.

For comparison, each 8-byte entry in a member list takes up about 120 bytes once it is decoded.
"""

MAX_RETAINED_MEMORY: Final = 64 * 1024
"""How many bytes may remain allocated after a case. This allows for the interpreter's free lists."""

MAX_READS: Final = 4
"""The maximum number of chunks to read from each variant of a ring."""

_SEMAPHORE: Final = offset_of(RING_HEADER, "posted_sem")

EVENT_DECODERS: Final[dict[str, dict[int, Callable[[bytes], Any]]]] = {
    "votequorum": dict(votequorum.EVENT_DECODERS),
    "quorum": dict(quorum.EVENT_DECODERS),
}
"""The handles' event decoders, by service and event id."""


class ClientFailed(AssertionError):
    """The client raised an unexpected exception or used too much memory."""


class ClientSession:
    """A fuzzing session that feeds corrupted messages and rings to the client's code."""

    def __init__(self, directory: Path) -> None:
        self._stem = str(directory / "ring")
        self.counts: collections.Counter[str] = collections.Counter()
        """How many times each outcome occurred, such as "frames: read" or "frames: MessageError"."""
        self.peak_memory = 0
        self.longest = 0.0

    def check(self, case: FrameBurst | RingBurst) -> None:
        """Feed each corrupted message or ring to the client. Raise `ClientFailed` at the first failure."""
        tracemalloc.start()
        try:
            before, _ = tracemalloc.get_traced_memory()
            if isinstance(case, FrameBurst):
                self._frames(case)
            else:
                with contextlib.ExitStack() as stack:
                    self._rings(case, stack)
            gc.collect()
            kept = tracemalloc.get_traced_memory()[0] - before
        finally:
            tracemalloc.stop()
        if kept > MAX_RETAINED_MEMORY:
            raise ClientFailed(f"{kept} bytes are still allocated after the burst")

    def _check_variant(self, kind: str, act: Callable[[], object], size: int, variant: object) -> None:
        """Call `act`, and check that it raises nothing but `CsError` and doesn't use too much memory.

        `act` processes one corrupted message or ring, which is `size` bytes long. `variant` describes that
        input, and is only used in error messages.
        """
        tracemalloc.reset_peak()
        before, _ = tracemalloc.get_traced_memory()
        start = time.perf_counter()
        try:
            outcome = act()
            result = "nothing" if outcome is None else "read"
        except CsError as error:
            result = type(error).__name__
        except Exception as error:
            raise ClientFailed(f"{type(error).__name__}: {error} (input: {variant!r})") from error
        self.longest = max(self.longest, time.perf_counter() - start)
        memory = tracemalloc.get_traced_memory()[1] - before
        self.peak_memory = max(self.peak_memory, memory)
        self.counts[f"{kind}: {result}"] += 1
        if memory > MAX_BASE_MEMORY + MAX_MEMORY_PER_BYTE * size:
            raise ClientFailed(f"{memory} bytes were allocated for an input of {size} bytes: {variant!r}")

    # --- messages ---

    def _frames(self, case: FrameBurst) -> None:
        read = receiver(case.frame.service, case.frame.layout)
        with contextlib.suppress(CsError):
            read(case.frame.data)  # Fill lazy caches before measuring memory.
        for data in case.variants():
            self._check_variant("frames", functools.partial(read, data), len(data), data)

    # --- rings ---

    def _rings(self, case: RingBurst, stack: contextlib.ExitStack) -> None:
        server = Ring.create(self._stem, case.max_msg_size)
        stack.callback(server.unlink)
        stack.callback(server.close)
        client = Ring.open(self._stem, case.max_msg_size)
        stack.callback(client.close)
        for size in case.sizes:
            server.write(bytes(size))
        shared = {
            part: _map(stack, path) for part, path in zip(("header", "data"), server.paths, strict=True)
        }
        original = {part: bytes(mapping) for part, mapping in shared.items()}
        for corruptions in case.variants(client.words):
            for part, mapping in shared.items():
                mapping[:] = original[part]
            for corruption in corruptions:
                _overwrite(shared, corruption)
            self._check_variant("rings", functools.partial(use, client), client.max_msg_size, corruptions)
        for part, mapping in shared.items():
            mapping[:] = original[part]

    def summary(self) -> str:
        """Report how many variants were checked, their outcomes, and the worst memory use and run time."""
        kinds: collections.Counter[str] = collections.Counter()
        for outcome, count in self.counts.items():
            kinds[outcome.partition(":")[0]] += count
        outcomes = ", ".join(f"{outcome} {count:,}" for outcome, count in sorted(self.counts.items()))
        return (
            f"{kinds.total():,} states: {kinds['frames']:,} frames and {kinds['rings']:,} rings\n"
            f"{outcomes}\n"
            f"worst case for a single input: {self.peak_memory:,} bytes, {self.longest * 1000:.1f} ms"
        )


def receiver(service: str, layout: Layout) -> Callable[[bytes], Any]:
    """Return a function that decodes this type of message the same way a handle does."""
    if service == "setup":
        return layout.decode
    if layout.kind is not Kind.EVENT:
        return lambda data: layout.decode(data) if reply_error(data) == CsErrorCode.OK else None
    events = (other for other in SERVICES[service] if other.kind is Kind.EVENT)
    decoders = {other.id: other.decode for other in events} | EVENT_DECODERS.get(service, {})

    def event(data: bytes) -> Any:
        decode = decoders.get(message_id(data))
        return decode(data) if decode else None

    return event


def use(ring: Ring) -> bytes | None:
    """Read from and write to a ring the way a connection would. Return the last message read."""
    ring.check_length()
    ring.queued()
    last = None
    for _ in range(MAX_READS):
        message = ring.read()
        if message is None:
            break
        assert len(message) <= ring.max_msg_size
        last = message
    ring.put([b"x" * min(24, ring.max_msg_size)])
    return last


def _map(stack: contextlib.ExitStack, path: str) -> mmap.mmap:
    with Path(path).open("r+b") as file:
        return stack.enter_context(contextlib.closing(mmap.mmap(file.fileno(), 0)))


def _overwrite(shared: dict[str, mmap.mmap], corruption: tuple[str, int, int]) -> None:
    part, word, value = corruption
    start = word * WORD
    if part == "semaphore":
        part = "header"
        start += _SEMAPHORE
    shared[part][start : start + WORD] = value.to_bytes(WORD, sys.byteorder)


@contextlib.contextmanager
def _session() -> Iterator[ClientSession]:
    frozen = gc.get_freeze_count()  # The test suite may have frozen objects already.
    gc.freeze()  # Make each collection scan only the objects that a burst created.
    with tempfile.TemporaryDirectory(prefix="fuzz-client-", dir="/dev/shm") as directory:
        yield ClientSession(Path(directory))
    if not frozen:
        gc.unfreeze()


TARGETS = [
    Target(
        name="client",
        property=__doc__ or "",
        cases=st.one_of(frame_bursts(), ring_bursts()),
        session=_session,
        examples=10,
    )
]
