"""Tests how a device corrects an old vote that the simulator has restored.

In each scenario, the link breaks, and node 1's device changes its vote before the nodes notice.
"""

from __future__ import annotations

from functools import partial

import pytest
import trio
import trio.testing

from votequorum_ipc import NotExist, Votequorum
from votequorum_ipc.qdevice import QuorumDevice, run_qdevice
from votequorum_ipc.qdevice.last_vote import LastVote
from votequorum_ipc.testing import DeviceConfig, simulated_cluster

from .support import REGISTERED, no, yes

NEVER = 600
"""Seconds. A timeout or an interval that doesn't elapse during a test."""

both_votes = pytest.mark.parametrize("old_vote", [True, False])


@pytest.fixture
async def cluster(mock_clock):
    device = DeviceConfig(timeout=NEVER * 1000, sync_timeout=NEVER * 1000)
    async with simulated_cluster(2, device=device, detection_delay=True) as cluster:
        yield cluster


@pytest.fixture
async def device(cluster):
    async with QuorumDevice("device", address=cluster.address(1)) as device:
        yield device


@pytest.fixture
def requests(monkeypatch):
    """The names of the `getinfo` and `qdevice_poll` requests that have been made."""
    names = []

    def record(name):
        method = getattr(Votequorum, name)

        async def recorded(*args):
            names.append(name)
            return await method(*args)

        monkeypatch.setattr(Votequorum, name, recorded)

    record("getinfo")
    record("qdevice_poll")
    return names


async def split_after(cluster, device, old_vote):
    """Leave `old_vote` in totem's queue, and return once the new ring waits for the device."""
    view = await device.next_view()
    await device.cast(not old_vote, view)
    cluster.partition({1}, {2})
    async with await cluster.connect(1) as vq:
        await vq.qdevice_poll("device", old_vote, view.ring_id)  # `cast` would hold back a yes.
    cluster.advance(10)


async def keep_voting(device, vote, views):
    while True:
        views.append(await device.next_view(NEVER))
        await device.cast(vote, views[-1])


async def run_until_blocked(function, *args):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(function, *args)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()


def is_quorate(cluster):
    return cluster.model.node(1).quorate


async def is_registered(cluster):
    async with await cluster.connect(1) as vq:
        return REGISTERED in (await vq.getinfo()).flags


@both_votes
async def test_next_view_corrects_old_vote(mock_clock, cluster, device, old_vote):
    await split_after(cluster, device, old_vote)
    views = []
    await run_until_blocked(keep_voting, device, not old_vote, views)
    assert is_quorate(cluster) is not old_vote
    assert len(views) == 1


@both_votes
async def test_changed_corrects_old_vote(mock_clock, cluster, device, old_vote):
    await split_after(cluster, device, old_vote)
    await device.cast(not old_vote, await device.next_view())
    assert is_quorate(cluster) is old_vote
    await run_until_blocked(device.changed)
    assert is_quorate(cluster) is not old_vote


async def test_old_yes_is_withdrawn_before_next_decision(mock_clock, cluster, device):
    await split_after(cluster, device, old_vote=True)
    await device.cast(False, await device.next_view())
    mock_clock.jump(2)
    await device.next_view(interval=2)
    assert not is_quorate(cluster)


async def test_old_no_is_corrected_before_next_decision(mock_clock, cluster, device):
    """After a slow decision, the next round is already due."""
    await split_after(cluster, device, old_vote=False)
    await device.cast(True, await device.next_view())
    await device.next_view(interval=0)
    assert is_quorate(cluster)


async def test_yes_is_not_repeated_after_one_second(mock_clock, cluster, device):
    """The poll would extend the vote beyond `vote_life`, so the device needs a new decision."""
    await split_after(cluster, device, old_vote=False)
    await device.cast(True, await device.next_view())
    mock_clock.jump(1.1)
    await device.next_view(NEVER)
    assert not is_quorate(cluster)


@both_votes
async def test_stop_removes_old_vote(mock_clock, cluster, old_vote):
    async with QuorumDevice("device", address=cluster.address(1)) as device:
        await split_after(cluster, device, old_vote)
    assert not await is_registered(cluster)
    assert not is_quorate(cluster)
    assert not device.left_behind


@pytest.mark.parametrize("has_voted", [True, False])
async def test_stop_waits_for_other_device(autojump_clock, has_voted):
    """Node 2's device prolongs the synchronization: by five seconds, or for longer than we wait."""
    async with (
        simulated_cluster(3, device=DeviceConfig(), detection_delay=True) as cluster,
        QuorumDevice("device", address=cluster.address(2)) as other,
        trio.open_nursery() as nursery,
    ):

        async def vote_late():
            await trio.sleep(5)
            await other.cast(False, await other.next_view())

        await other.cast(False)
        async with QuorumDevice("device", address=cluster.address(1)) as device:
            await device.cast(False)
            cluster.partition({1, 2}, {3})
            async with await cluster.connect(1) as vq:
                await vq.qdevice_poll("device", True, device.ring_id)
            cluster.advance(9)
            if has_voted:
                nursery.start_soon(vote_late)
            stopped_at = trio.current_time()
        assert trio.current_time() - stopped_at == pytest.approx(5 if has_voted else 31, abs=0.5)
        assert not await is_registered(cluster)


async def test_waiting_stop_is_logged(mock_clock, caplog):
    """The clock stands still, so only the other device can end the wait."""
    async with simulated_cluster(3, device=DeviceConfig()) as cluster:
        other = QuorumDevice("device", address=cluster.address(2))

        async def stop_early():
            async with QuorumDevice("device", address=cluster.address(1)):
                cluster.kill(3)

        async with trio.open_nursery() as nursery, other:
            await other.cast(False)
            nursery.start_soon(stop_early)
            await trio.testing.wait_all_tasks_blocked()
            assert caplog.text.count("waits up to 31 s for the other nodes' devices") == 1
        assert not await is_registered(cluster)


@pytest.mark.extended
@both_votes
@pytest.mark.parametrize("steps", range(12))
async def test_correction_survives_cancellation(mock_clock, cluster, device, old_vote, steps):
    await split_after(cluster, device, old_vote)
    await device.cast(not old_vote, await device.next_view())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(device.changed)
        for _ in range(steps):
            await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
    await run_until_blocked(device.changed)
    assert is_quorate(cluster) is not old_vote


async def test_correction_waits_for_busy_daemon(mock_clock, cluster, device):
    await split_after(cluster, device, old_vote=True)
    await device.cast(False, await device.next_view())
    cluster.set_busy(1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(device.changed)
        await trio.testing.wait_all_tasks_blocked()
        cluster.set_busy(1, False)
        mock_clock.jump(0.1)
        await trio.testing.wait_all_tasks_blocked()
        assert not is_quorate(cluster)
        nursery.cancel_scope.cancel()


async def test_unregistration_is_reported_by_cast(mock_clock, cluster, device):
    """It also ends quorum against a yes, but `next_view` has never raised `NotExist`."""
    cluster.partition({1}, {2})
    cluster.advance(10)
    await device.cast(True, await device.next_view())
    async with await cluster.connect(1) as other:
        await other.qdevice_unregister("device")
    view = await device.next_view(0)
    with pytest.raises(NotExist):
        await device.cast(True, view)


async def test_predecessor_vote_is_kept(mock_clock, cluster):
    """A device that has not decided yet must not take a running cluster's quorum for an old vote."""
    cluster.partition({1}, {2})
    cluster.advance(10)
    async with QuorumDevice("device", address=cluster.address(1), leave_registered=True) as first:
        await first.cast(True)
    async with QuorumDevice("device", address=cluster.address(1)) as second:
        await second.next_view()
        await run_until_blocked(second.changed)
        assert is_quorate(cluster)


@pytest.mark.parametrize("vote", [yes, no])
async def test_healthy_round_makes_two_requests(mock_clock, cluster, requests, vote):
    async with trio.open_nursery() as nursery:
        await nursery.start(partial(run_qdevice, "device", vote, address=cluster.address(1)))
        await trio.testing.wait_all_tasks_blocked()
        requests.clear()
        cluster.partition({1}, {2})
        cluster.advance(10)
        await trio.testing.wait_all_tasks_blocked()
        assert requests == ["getinfo", "qdevice_poll"]
        nursery.cancel_scope.cancel()


# --- The record of the last vote ---


@pytest.fixture
def last_yes():
    """A yes that expires at time 10, in a partition that has since lost quorum."""
    last = LastVote()
    last.on_vote(True, decided_at=0, expires_at=10)
    last.on_quorum(True, now=0)
    last.on_quorum(False, now=1)
    assert last.needs_check
    return last


def test_new_ring_forgets_vote(last_yes):
    last_yes.on_new_ring()
    assert not last_yes.is_yes(now=2)
    assert not last_yes.needs_check


@pytest.mark.parametrize(("regained_at", "needs_check"), [(9, False), (10, True)])
def test_quorum_after_expiry_needs_new_check(last_yes, regained_at, needs_check):
    """Quorum returns while the loss is being checked."""
    changes = last_yes.changes
    last_yes.on_quorum(True, now=regained_at)
    last_yes.on_checked(changes)
    assert last_yes.needs_check == needs_check
