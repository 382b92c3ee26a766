"""Failures that earlier releases stored still replay, and produce the same bytes.

stored/README.md describes the files.
"""

import contextlib
import hashlib
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import strategies as st

from fuzz.failures import path_of, replay
from fuzz.target import Target
from votequorum_ipc.strategies import FrameBurst, RingBurst

FILES = sorted((Path(__file__).parent / "stored").glob("*/*.txt"))


def bytes_of(case):
    if isinstance(case, FrameBurst):
        return b"".join(case.variants())
    if isinstance(case, RingBurst):
        return repr(list(case.variants(3072))).encode()
    return getattr(case, "data", b"")  # For scripts and attacks, we only check that the file loads.


@pytest.mark.parametrize("file", FILES, ids=lambda file: f"{file.parent.name}-{file.stem}")
def test_failure_from_old_release_is_replayed(file, tmp_path):
    text = file.read_text()
    path = path_of("old", "failure", tmp_path)
    path.parent.mkdir(parents=True)
    path.write_text(text)
    cases = []
    session = SimpleNamespace(check=cases.append)
    replay(Target("old", "", st.nothing(), lambda: contextlib.nullcontext(session)), "failure", tmp_path, 1)
    [case] = cases
    assert text.startswith(f"# {hashlib.sha256(bytes_of(case)).hexdigest()}\n")
