"""Tests a `Lease` or a `QuorumDevice` that outlives one `trio.run`."""

import contextlib
import dataclasses
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from harness.waiting import DEADLINE
from tests.support import trio_run_with_offset
from votequorum_ipc import Timeout
from votequorum_ipc._runtime.backend import steady_time
from votequorum_ipc.qdevice import Lease, QuorumDevice, View, lease, voter
from votequorum_ipc.testing import DeviceConfig, simulated_cluster_in_thread
from votequorum_ipc.types import RingId

LONG = 10_000.0


@pytest.fixture(autouse=True)
def busy_machine_is_allowed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease, "MAX_VOTE_AGE", LONG)
    monkeypatch.setattr(voter, "MAX_VOTE_AGE", LONG)


@pytest.fixture
def registered() -> Iterator[QuorumDevice]:
    """A device that was registered in a run with offset 0."""
    config = DeviceConfig(votes=1, timeout=int(LONG * 1000), sync_timeout=int(LONG * 1000))
    with simulated_cluster_in_thread(2, device=config) as cluster:
        stack = contextlib.AsyncExitStack()
        yield trio_run_with_offset(0, stack.enter_async_context, QuorumDevice("d", address=cluster.address()))
        trio.run(stack.aclose)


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


@pytest.mark.parametrize("step", [-10 * LONG, 10 * LONG])
def test_device_votes_in_later_runs(registered: QuorumDevice, step: float) -> None:
    async def next_view() -> View:
        with trio.fail_after(DEADLINE):
            view = await registered.next_view(0.01)
        assert 0 < view.deadline - trio.current_time() <= LONG
        return view

    trio_run_with_offset(step, registered.cast, True)
    view = trio_run_with_offset(2 * step, next_view)
    trio_run_with_offset(3 * step, registered.cast, True, view)


def test_late_vote_in_later_run_is_not_sent(
    registered: QuorumDevice, monkeypatch: pytest.MonkeyPatch
) -> None:
    view = trio_run_with_offset(0, registered.next_view)
    monkeypatch.setattr(voter, "steady_time", lambda: steady_time() + 2 * LONG)
    with pytest.raises(Timeout, match="missed its deadline"):
        trio_run_with_offset(-10 * LONG, registered.cast, True, dataclasses.replace(view))


@pytest.mark.parametrize("step", [-10 * LONG, 10 * LONG])
def test_replaced_deadline_uses_running_clock(registered: QuorumDevice, step: float) -> None:
    """A program's tests may record a view, and replay it with a new deadline."""
    recorded = trio_run_with_offset(0, registered.next_view)

    async def replay(seconds: float) -> None:
        view = dataclasses.replace(recorded, deadline=trio.current_time() + seconds)
        assert seconds - DEADLINE < view.time_left <= seconds
        await registered.cast(True, view)

    trio_run_with_offset(step, replay, LONG)
    with pytest.raises(Timeout, match="missed its deadline"):
        trio_run_with_offset(step, replay, -1)
