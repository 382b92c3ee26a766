"""Tests for coverage-guided runs, which save and mutate the inputs that reach new edges."""

from __future__ import annotations

import contextlib
import mmap
import os
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fuzz import __main__ as command
from fuzz.edges import EDGES, VARIABLE, Edges, Guide, edges_of_daemons
from fuzz.runner import NoCoverage, fuzz
from fuzz.target import Target

CASE_SIZE = 16
"""The number of bytes in a case. Without guidance, only one case in 65,536 opens the lock."""


class Lock:
    """A fake program that reaches a new edge for each leading odd byte, and fails if every byte is odd."""

    def __init__(self, edges: Edges, map_: mmap.mmap) -> None:
        self.edges = edges
        self._map = map_
        self._map[0] = 1

    def check(self, case: bytes) -> None:
        for index, byte in enumerate(case, 1):
            if byte % 2 == 0:
                return
            self._map[index] = 1
        raise AssertionError("open")


@contextlib.contextmanager
def lock() -> Iterator[Lock]:
    with mmap.mmap(-1, EDGES) as map_:
        yield Lock(Edges(map_), map_)


LOCK = Target(
    name="lock",
    property="It cannot be opened.",
    cases=st.binary(min_size=CASE_SIZE, max_size=CASE_SIZE),
    session=lock,
)


@pytest.mark.extended
@pytest.mark.parametrize("guided", [True, False])
def test_coverage_guidance_finds_hard_to_reach_bug(tmp_path: Path, guided: bool) -> None:
    """The same number of cases without coverage guidance does not find the bug."""
    report = fuzz(LOCK, minutes=1, cases=1000, first_seed=1, directory=tmp_path, guided=guided)
    assert len(report.failures) == guided
    assert (tmp_path / "lock" / "guided").exists() == guided


def test_guided_fuzzing_starts_with_corpus(tmp_path: Path) -> None:
    (tmp_path / "one").write_bytes(b"first")
    tried: list[bytes] = []

    def fuzz_one_input(choices: bytes) -> None:
        tried.append(choices)

    with lock() as session:
        Guide(session.edges, tmp_path, seed=1).step(fuzz_one_input)
    assert [each.rstrip(b"\0") for each in tried] == [b"first"]


def test_corpus_survives_a_longer_case(tmp_path: Path) -> None:
    """A saved input is too short if its strategy has gained choices since."""
    (tmp_path / "one").write_bytes(b"first")
    cases = []

    @given(st.binary(min_size=5, max_size=5), st.binary(), st.booleans())
    def test(case: bytes, later: bytes, last: bool) -> None:
        cases.append(case)

    with lock() as session:
        Guide(session.edges, tmp_path, seed=1).step(test.hypothesis.fuzz_one_input)
    assert cases == [b"first"]


def test_coverage_guided_mode_needs_instrumented_build(tmp_path: Path) -> None:
    with pytest.raises(NoCoverage, match="set COROSYNC to an instrumented daemon"):
        fuzz(
            Target("plain", "", st.none(), lambda: contextlib.nullcontext(SimpleNamespace(check=print))),
            minutes=1,
            directory=tmp_path,
            guided=True,
        )


def test_guided_fuzzing_needs_instrumented_corosync(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    with pytest.raises(SystemExit) as exit_:
        command.main(["client", "--guided", "--corpus", str(tmp_path)])
    assert exit_.value.code == command.USAGE
    assert "set COROSYNC to an instrumented daemon" in capsys.readouterr().err


def test_fuzzer_counts_each_covered_edge_once() -> None:
    """The daemons report their coverage through a shared file."""
    with edges_of_daemons() as edges:
        with Path(os.environ[VARIABLE]).open("r+b") as file:
            file.seek(EDGES - 1)
            file.write(b"\1")
        assert edges.take() == 1
        assert edges.take() == 0
        assert edges.reached == 1
    assert VARIABLE not in os.environ
