"""A user's target file behaves like an imported module."""

import sys
from unittest import mock

import pytest

from fuzz.target import load_target

SOURCE = """
import dataclasses, pickle
from unittest import mock

@dataclasses.dataclass
class Vote:
    node: int

CASES = None
LIMIT = 1

def check(case):
    assert pickle.loads(pickle.dumps(Vote(1))) == Vote(1)
    with mock.patch(f"{__name__}.LIMIT", 2):
        assert LIMIT == 2
"""


@pytest.fixture
def load(tmp_path, monkeypatch):
    def load(name):
        path = tmp_path / f"{name}.py"
        path.write_text(SOURCE)
        return load_target(path)

    monkeypatch.syspath_prepend(tmp_path)
    with mock.patch.dict(sys.modules):
        yield load


@pytest.mark.parametrize("name", ["votes", "pickle"], ids=["free name", "taken name"])
def test_target_finds_own_names(name, load):
    for _ in range(2):
        load(name).names["check"](None)


def test_target_is_importable(load):
    for _ in range(2):
        assert load("votes").names["Vote"] is sys.modules["votes"].Vote


def test_target_hides_no_module(load):
    assert load("pytest").name == "pytest"
    assert sys.modules["pytest"] is pytest
