"""How long `QuorumPermit` lets work run."""

from contextlib import aclosing

import pytest
import trio

from votequorum_ipc import Access, QuorumWatcher
from votequorum_ipc._running import permit as permit_module
from votequorum_ipc._running.permit import QuorumPermit
from votequorum_ipc.node._watching import poller

FAILOVER = pytest.approx(3.65 + 4.38 + 2)
"""The token and consensus timeouts of three nodes, and a margin."""


@pytest.fixture
async def permit(autojump_clock, cluster, monkeypatch):
    """Node 1's permit, on a clock that starts at 0."""
    for module in (permit_module, poller):
        monkeypatch.setattr(module, "boottime", autojump_clock.current_time)
    async with aclosing(QuorumPermit(cluster.address(1))) as permit:
        yield permit


async def test_deadline_is_extended_every_second(autojump_clock, permit):
    for now in range(3):
        assert (await permit.next_permission()).deadline - now == FAILOVER


async def test_deadline_counts_from_start_of_query(autojump_clock, permit, monkeypatch):
    current = QuorumWatcher.current

    async def delayed(watcher):
        view = await current(watcher)
        await trio.sleep(2)
        return view

    monkeypatch.setattr(QuorumWatcher, "current", delayed)
    assert (await permit.next_permission()).deadline == FAILOVER


async def test_quorum_loss_revokes_permit(autojump_clock, cluster, permit):
    await permit.next_permission()
    cluster.kill(2, 3)
    assert (await permit.next_permission()).deadline is None
    cluster.kill(1)
    assert (await permit.next_permission()).deadline is None


async def test_unknown_quorum_lets_deadline_pass(autojump_clock, cluster, permit):
    await permit.next_permission()
    cluster.kill(1)
    await trio.sleep(5)
    assert (await permit.next_permission()).deadline == FAILOVER
    assert permit.failover_time() == FAILOVER
    await trio.sleep(6)
    assert (await permit.next_permission()).deadline is None


async def test_restart_is_no_quorum_loss(autojump_clock, cluster, permit):
    await permit.next_permission()
    cluster.kill(1, 2, 3)
    cluster.up(1)
    permission = await permit.next_permission()
    assert (permission.reason, permission.deadline) == ("no quorum", FAILOVER)


async def test_refusal_at_startup_raises(autojump_clock, cluster, permit):
    cluster.deny_access(1)
    with pytest.raises(Access):
        await permit.next_permission()


async def test_later_refusal_keeps_deadline(autojump_clock, cluster, permit):
    await permit.next_permission()
    cluster.kill(1)
    await permit.next_permission()
    cluster.up(1)
    cluster.deny_access(1)
    assert (await permit.next_permission()).deadline == FAILOVER
