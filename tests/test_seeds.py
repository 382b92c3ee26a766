"""A seeded search must generate the same cases, whichever tests its worker has run before."""

import importlib

from hypothesis import strategies as st

from tests.strategies.sampling import sample


def test_imports_do_not_change_cases(tmp_path, monkeypatch):
    before = sample(st.integers(), 300)

    (tmp_path / "many_numbers.py").write_text(f"NUMBERS = {list(range(10**6, 10**6 + 500))}")
    monkeypatch.syspath_prepend(tmp_path)
    importlib.import_module("many_numbers")

    assert sample(st.integers(), 300) == before
