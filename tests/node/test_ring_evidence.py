"""What `RingCheck` accepts as evidence that a ring is intact. The tests supply the statistics and joins."""

import time
from unittest import mock

import pytest
import trio

from tests.node.support import RECOVERY_COUNT, RING_COUNT, TOKEN_AGE, TOKEN_COUNT
from votequorum_ipc import BadHandle, Library, RingId
from votequorum_ipc.node._config.failover_times import FailoverTimes
from votequorum_ipc.node._following import ring_check

FAILOVER = FailoverTimes(token=3, consensus=4, device=0, decision=0)
RING = RingId(1, 4)
NEXT_RING = RingId(1, 8)


class Node:
    """A healthy node with a `RingCheck`. Its cpg joins stay pending until `complete_joins`."""

    def __init__(self):
        self.statistics = {TOKEN_AGE: 0, TOKEN_COUNT: 1, RING_COUNT: 1, RECOVERY_COUNT: 1}
        self.joins = {}
        """Whether the join of each probe has completed."""
        self.cpg_error = None
        services = mock.Mock()
        services.statistics.call.side_effect = lambda function: function(self)
        with mock.patch.object(ring_check, "TokenProbe", side_effect=lambda services: Probe(self)):
            self.check = ring_check.RingCheck(services)

    async def get_all(self, keys):
        return {key: self.statistics[key] for key in keys if key in self.statistics}

    def complete_joins(self):
        assert self.joins
        self.joins = dict.fromkeys(self.joins, True)

    async def is_intact(self, ring=RING):
        self.health = await self.check.run(ring, FAILOVER)
        return self.health.is_intact


class Probe:
    def __init__(self, node):
        self.node = node

    async def has_seen_token(self):
        if self.node.cpg_error:
            raise self.node.cpg_error
        return self.node.joins.setdefault(self, False)

    async def reset(self):
        self.node.joins.pop(self, None)


@pytest.fixture
async def node():
    node = Node()
    assert await node.is_intact()
    return node


# --- Probes ---


async def test_probe_from_before_pause_does_not_count(autojump_clock, node):
    node.statistics[RECOVERY_COUNT] += 1
    assert not await node.is_intact()
    node.complete_joins()
    node.check.pauses.on_resume(trio.current_time(), FAILOVER)
    for _ in range(3):
        await trio.sleep(1)
        node.statistics[TOKEN_COUNT] += 1  # A neighbor retransmits its token.
        assert not await node.is_intact()
    node.complete_joins()
    assert await node.is_intact()


@pytest.mark.parametrize("ring", [RING, NEXT_RING], ids=["same ring", "next ring"])
async def test_probe_from_before_recovery_does_not_count(autojump_clock, node, ring):
    node.statistics[RECOVERY_COUNT] += 1
    assert not await node.is_intact()
    node.complete_joins()
    node.statistics[RECOVERY_COUNT] += 1
    assert not await node.is_intact(ring)


async def test_wakeup_join_is_no_proof(autojump_clock, node):
    """The second check after a pause sends a join, but only to make an idle token move."""
    node.check.pauses.on_resume(-1, FAILOVER)
    for _ in range(2):
        assert not await node.is_intact()
    node.complete_joins()
    node.statistics[TOKEN_COUNT] += 1
    assert not await node.is_intact()


async def test_new_ring_ends_doubt_without_cpg(autojump_clock, node):
    node.cpg_error = Library("cpg is not running")
    node.statistics[RECOVERY_COUNT] += 1
    assert not await node.is_intact()
    assert await node.is_intact(NEXT_RING)


async def test_failed_recovery_needs_no_probe(autojump_clock, node):
    node.statistics |= {RECOVERY_COUNT: 3, RING_COUNT: 2, "stats.srp.recovery_token_lost": 1}
    assert await node.is_intact(NEXT_RING)


async def test_token_after_pause_has_to_settle(autojump_clock, node):
    """The token may belong to a ring that corosync is about to announce."""
    node.cpg_error = Library("cpg is not running")
    node.check.pauses.on_resume(-1, FAILOVER)
    assert not await node.is_intact()
    node.statistics[TOKEN_COUNT] += 1
    assert await node.is_intact()
    assert trio.current_time() > 0


# --- The token's age ---


@pytest.mark.parametrize("overflow", [0, 2**32], ids=["plain", "after 50 days"])
@pytest.mark.parametrize(("age", "is_lost"), [(3000, False), (3001, True)])
async def test_token_is_lost_after_timeout(autojump_clock, node, overflow, age, is_lost):
    node.statistics[TOKEN_AGE] = overflow + age
    assert await node.is_intact() is not is_lost
    assert node.health.has_lost_token is is_lost


@pytest.mark.parametrize(("interval", "is_intact"), [(3, True), (4, False)])
async def test_new_ring_dates_from_previous_poll(autojump_clock, node, interval, is_intact):
    node.statistics[TOKEN_AGE] = 9000
    assert not await node.is_intact()
    await trio.sleep(interval)
    node.statistics[RING_COUNT] += 1
    assert await node.is_intact(NEXT_RING) is is_intact


@pytest.mark.parametrize("ring_count", [4, 5], ids=["cleared", "unchanged"])
async def test_token_stays_lost_without_new_ring(autojump_clock, node, ring_count):
    node.statistics |= {TOKEN_AGE: 9000, RING_COUNT: 5}
    assert not await node.is_intact()
    node.statistics[RING_COUNT] = ring_count
    assert not await node.is_intact()


async def test_ring_before_next_loss_is_no_evidence(autojump_clock, node):
    node.statistics[TOKEN_AGE] = 9000
    assert not await node.is_intact()
    node.statistics |= {TOKEN_AGE: 0, RING_COUNT: 2}
    assert await node.is_intact(NEXT_RING)
    node.statistics[TOKEN_AGE] = 9000
    assert not await node.is_intact(NEXT_RING)


async def test_loss_since_boot_is_no_stats_reset(autojump_clock, node, monkeypatch):
    monkeypatch.setattr(time, "monotonic", lambda: 10)
    node.statistics[TOKEN_AGE] = 9000
    assert not await node.is_intact()


# --- Failed reads ---


async def test_statistics_are_read_again_after_error(autojump_clock, node):
    node.statistics[TOKEN_AGE] = 9000
    with mock.patch.object(node, "get_all", side_effect=Library):
        assert await node.is_intact()
    assert not node.health.has_statistics
    assert not await node.is_intact()
    assert node.health.has_statistics


async def test_closed_connection_is_no_evidence(autojump_clock, node):
    with mock.patch.object(node, "get_all", side_effect=BadHandle), pytest.raises(BadHandle):
        await node.is_intact()
