"""Coverage-guided fuzzing of an instrumented daemon.

The daemon records which control-flow edges it has taken. It writes them to the file named by
`COROSYNC_EDGES`; README.md describes the format. A guided run saves the input of every case that reaches a
new edge, and mutates saved inputs to create new ones. An input is a byte string, which hypothesis's
`fuzz_one_input` turns into a case.
"""

from __future__ import annotations

import contextlib
import hashlib
import mmap
import os
import random
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

EDGES: Final = 1 << 16
"""The size of the coverage file in bytes. This must match `tools/edges.c`."""

VARIABLE: Final = "COROSYNC_EDGES"
"""The environment variable that passes the file's path to the daemon."""

MAX_INPUT_SIZE: Final = 4096

_RANDOM_FRACTION: Final = 0.1
"""The fraction of inputs that are random instead of mutated."""


class Edges:
    """The edge coverage of all daemons started inside `edges_of_daemons`."""

    def __init__(self, map_: mmap.mmap) -> None:
        self._map = map_
        self._seen = 0

    def take(self) -> int:
        """Return the number of new edges that the daemons have reached since the previous call."""
        taken = int.from_bytes(self._map, "little")
        new = (taken & ~self._seen).bit_count()
        self._seen |= taken
        return new

    @property
    def reached(self) -> int:
        """The number of distinct edges seen so far. It stays 0 if the daemon is not instrumented."""
        return self._seen.bit_count()


@contextlib.contextmanager
def edges_of_daemons() -> Iterator[Edges]:
    """Collect edge coverage from every instrumented daemon that is started inside the block."""
    before = os.environ.get(VARIABLE)
    with tempfile.NamedTemporaryFile(prefix="fuzz-edges-") as file:
        file.truncate(EDGES)
        with mmap.mmap(file.fileno(), EDGES) as map_:
            os.environ[VARIABLE] = file.name
            try:
                yield Edges(map_)
            finally:
                os.environ.pop(VARIABLE)
                if before is not None:
                    os.environ[VARIABLE] = before


class Guide:
    """Chooses the inputs for a guided run.

    Whenever an input reaches a new edge, we save it in `directory`. Most new inputs are mutations of saved
    inputs.
    """

    def __init__(self, edges: Edges, directory: Path, seed: int) -> None:
        self._edges = edges
        self._directory = directory
        self._random = random.Random(seed)
        directory.mkdir(parents=True, exist_ok=True)
        self._untried = [path.read_bytes() for path in sorted(directory.iterdir())]
        self._stored: list[bytes] = []

    def step(self, fuzz_one_input: Callable[[bytes], bytes | None]) -> None:
        """Run the test on the next input, and save the input if it reaches a new edge.

        `fuzz_one_input` is hypothesis's `fuzz_one_input`. If the test fails, its exception propagates.
        """
        self._edges.take()
        choices = fuzz_one_input(self._next())
        if choices is not None and self._edges.take():
            self._stored.append(choices)
            name = hashlib.sha256(choices).hexdigest()[:16]
            (self._directory / name).write_bytes(choices)

    def _next(self) -> bytes:
        if self._untried:
            # Stored data: the strategy may need more bytes than were saved. hypothesis ignores any surplus.
            return self._untried.pop() + bytes(MAX_INPUT_SIZE)
        if not self._stored or self._random.random() < _RANDOM_FRACTION:
            return self._random.randbytes(self._random.randrange(16, 1024))
        candidates = self._stored
        if self._random.random() < 0.5:
            # Favor recent inputs, because we have spent the least time exploring the code that they reach.
            candidates = self._stored[-16:]
        choices = bytearray(self._random.choice(candidates))
        mutations = (self._flip, self._replace, self._insert, self._remove, self._splice)
        for _ in range(self._random.choice((1, 1, 2, 4, 8))):
            mutate = self._random.choice(mutations)
            mutate(choices)
        return bytes(choices[:MAX_INPUT_SIZE])

    def _random_offset(self, choices: bytearray) -> int:
        return self._random.randrange(len(choices) + 1)

    def _flip(self, choices: bytearray) -> None:
        if choices:
            choices[self._random.randrange(len(choices))] ^= 1 << self._random.randrange(8)

    def _replace(self, choices: bytearray) -> None:
        start = self._random_offset(choices)
        length = self._random.choice((1, 1, 2, 4, 16))
        choices[start : start + length] = self._random.randbytes(length)

    def _insert(self, choices: bytearray) -> None:
        start = self._random_offset(choices)
        choices[start:start] = self._random.randbytes(self._random.choice((1, 4, 16, 64)))

    def _remove(self, choices: bytearray) -> None:
        start = self._random_offset(choices)
        del choices[start : start + self._random.choice((1, 4, 16, 64))]

    def _splice(self, choices: bytearray) -> None:
        other = self._random.choice(self._stored)
        choices[self._random_offset(choices) :] = other[self._random.randrange(len(other) + 1) :]
