"""Tests a `Lease` that outlives one `trio.run`, as in a program that restarts its device after an error."""

from pathlib import Path

import pytest

from tests.support import trio_run_with_offset
from votequorum_ipc.qdevice import Lease, View, lease
from votequorum_ipc.types import RingId

LONG = 10_000.0


@pytest.fixture(autouse=True)
def slow_store_is_allowed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease, "MAX_VOTE_AGE", LONG)


def alone(node: int) -> View:
    return View(RingId(node, 4), (node,), node, True, 3, 2, deadline=0, vote_life=LONG)


def test_new_run_does_not_expire_lease(tmp_path: Path) -> None:
    assert trio_run_with_offset(0, Lease(tmp_path), alone(1))
    other = Lease(tmp_path, silence=LONG)
    for offset in (0, 10 * LONG, 20 * LONG):
        assert not trio_run_with_offset(offset, other, alone(2))
        assert "held by node 1" in other.reason


def test_new_run_does_not_shorten_takeover(tmp_path: Path) -> None:
    assert trio_run_with_offset(0, Lease(tmp_path), alone(1))
    other = Lease(tmp_path, silence=0)
    for offset in (0, 0, 10 * LONG):
        assert not trio_run_with_offset(offset, other, alone(2))
    assert "the previous holder's votes" in other.reason
