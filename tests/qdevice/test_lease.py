"""When a `Lease` renews, takes over and votes."""

from __future__ import annotations

import contextlib
import json
import logging
import math
from functools import partial
from unittest import mock

import pytest
import trio
import trio.testing

from examples.qdevice.redis_lease import RedisStore
from votequorum_ipc import RingId, Timeout
from votequorum_ipc.qdevice import Lease, Timeouts, View, run_qdevice
from votequorum_ipc.testing import DeviceConfig, simulated_cluster

from .support import Store

INTERVAL = 2
TIME_FOR_ROUND = 9
SILENCE = 10
"""The default of `Lease`, in seconds."""


def view_of(node_id, members=None, **fields):
    """A node's view. By default, the node is alone in its partition."""
    deadline = trio.current_time() + TIME_FOR_ROUND
    return View(RingId(1, 4), members or (node_id,), node_id, True, 3, 2, deadline, **fields)


def newest_record(node):
    records = node.store.records
    return json.loads(records[max(records)])


class Node:
    """A node in a partition of its own."""

    def __init__(self, node_id, records):
        self.node_id = node_id
        self.store = Store(records)
        self.lease = Lease(self.store)
        self.votes = False

    async def decide(self):
        view = view_of(self.node_id)
        self.votes = False
        with trio.move_on_at(view.deadline), contextlib.suppress(OSError, Timeout):
            self.votes = await self.lease(view)

    async def run_until(self, end):
        while trio.current_time() < end:
            due = trio.current_time() + INTERVAL
            await self.decide()
            await trio.sleep_until(due)


async def run(*nodes, seconds):
    async with trio.open_nursery() as nursery:
        for node in nodes:
            nursery.start_soon(node.run_until, trio.current_time() + seconds)


@pytest.fixture
async def holder(monkeypatch):
    monkeypatch.setattr("votequorum_ipc.qdevice.lease.steady_time", trio.current_time)
    node = Node(1, {})
    await node.decide()
    return node


@pytest.fixture
async def other(holder):
    return Node(2, holder.store.records)


@pytest.fixture
def lease_time(monkeypatch):
    """Stop the clock of all leases, and return a function that advances it.

    A real store must respond within one second, which a busy machine can't guarantee.
    """
    clock = trio.testing.MockClock()
    monkeypatch.setattr("votequorum_ipc.qdevice.lease.steady_time", clock.current_time)
    return clock.jump


@pytest.fixture(params=["directory", pytest.param("redis", marks=pytest.mark.extended)])
def new_lease(request, lease_time, tmp_path):
    """A function that creates a `Lease`. All of them share one real store."""
    if request.param == "directory":
        return partial(Lease, tmp_path)
    port = request.getfixturevalue("redis")
    return lambda **options: Lease(RedisStore("127.0.0.1", port), **options)


async def test_only_partition_with_lease_gets_vote(new_lease):
    first, second, third = (new_lease() for _ in range(3))
    assert await first(view_of(1, members=(1, 2)))
    assert await second(view_of(2, members=(1, 2)))
    assert second.reason == "node 1 holds the lease"
    assert not await second(view_of(2, members=(2, 3)))
    assert not await third(view_of(3, members=(2, 3)))
    assert third.reason == "the lease is held by node 1, which is not in this partition"
    assert await first(view_of(1))


async def test_holder_keeps_lease_after_outage(tmp_path, lease_time):
    """No partition had a majority, so nobody renewed the lease. A takeover would delay the vote."""
    holder = Lease(tmp_path)
    other = Lease(tmp_path)
    assert await holder(view_of(1))
    for _ in range(10):
        lease_time(2)
        assert not await holder(view_of(1, _minority_reason="minority"))
        assert not await other(view_of(2, _minority_reason="minority"))
    assert await other(view_of(2, members=(1, 2)))
    assert await holder(view_of(1, members=(1, 2)))


async def test_unrenewed_lease_is_taken_over(lease_time, new_lease):
    async def take_over(lease, node):
        assert not await lease(view_of(node))
        lease_time(10.5)  # The holder has been silent for too long.
        assert not await lease(view_of(node))
        lease_time(42)  # Its votes have expired.
        assert await lease(view_of(node))

    first, second = new_lease(), new_lease()
    assert await first(view_of(1))
    await take_over(second, 2)
    assert not await first(view_of(1))
    # Now the first node waits, and gets the lease back.
    await take_over(first, 1)
    assert not await second(view_of(2))


async def test_new_lease_holder_waits_before_voting(lease_time, new_lease):
    """A new holder must not vote until the previous holder's votes have expired."""
    first, second = new_lease(), new_lease(silence=0.0)
    assert await first(view_of(1))
    assert not await second(view_of(2))  # The first call only reads the record.
    lease_time(0.5)
    assert not await second(view_of(2))  # The record hasn't changed, so this call takes over.
    assert second.reason.startswith("node 2 holds the lease, but the previous holder's votes may take")
    assert not await first(view_of(1))
    # Restarting the holder's process must not cut its waiting time short.
    assert not await new_lease()(view_of(2))


async def test_lease_race_has_one_winner(new_lease):
    answers = {}

    async def ask(node):
        answers[node] = await new_lease()(view_of(node))

    async with trio.open_nursery() as nursery:
        for node in range(1, 9):
            nursery.start_soon(ask, node)
    assert sum(answers.values()) == 1


@pytest.mark.parametrize(
    ("fault", "value"), [("read_delay", 1.2), ("write_delay", math.inf), ("loses_response", True)]
)
async def test_failing_holder_lets_lease_go(autojump_clock, holder, other, fault, value):
    setattr(holder.store, fault, value)
    await run(holder, other, seconds=100)
    assert (holder.votes, other.votes) == (False, True)


async def test_single_slow_rounds_keep_lease(autojump_clock, holder, other):
    for _ in range(20):
        holder.store.read_delay = 1.2
        await run(holder, other, seconds=1)
        assert not holder.votes
        holder.store.read_delay = 0
        await run(holder, other, seconds=1)
        assert holder.votes


async def test_holder_with_slow_writes_votes(autojump_clock, holder, other):
    holder.store.write_delay = 3
    await run(holder, other, seconds=100)
    assert (holder.votes, other.votes) == (True, False)


async def test_takeover_with_slow_writes(autojump_clock, other):
    """The time that the new holder spends in the store counts towards `vote_life`."""
    other.store.write_delay = 3
    await run(other, seconds=52)
    assert not other.votes
    await run(other, seconds=10)
    assert other.votes


async def test_takeover_during_slow_write(autojump_clock, holder, other):
    """The write succeeds, but the lease has moved by the time that it returns."""
    holder.store.write_delay = 8
    other.lease = Lease(other.store, silence=1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(holder.decide)
        await run(other, seconds=8)
    assert holder.lease.reason == "the lease is held by node 2, which is not in this partition"


async def test_recovered_holder_keeps_lease(autojump_clock, holder, other):
    """The store is slow for all nodes, and recovers after the holder has stopped renewing."""
    holder.store.read_delay = other.store.read_delay = 1.2
    await run(holder, other, seconds=14)
    holder.store.read_delay = other.store.read_delay = 0
    await run(holder, other, seconds=100)
    assert (holder.votes, other.votes) == (True, False)


async def test_slow_reads_during_takeover(autojump_clock, other):
    """Only a renewal updates the lease's age, so the survivor must resume renewing."""
    await run(other, seconds=30)
    other.store.read_delay = 1.2
    await run(other, seconds=14)
    other.store.read_delay = 0
    await run(other, seconds=14)
    assert other.votes


@pytest.mark.parametrize(("fault", "value"), [("read_delay", 1.2), ("loses_response", True)])
async def test_lone_holder_recovers(autojump_clock, holder, other, fault, value):
    """If no node has taken over, the holder votes immediately, and later defends the lease again."""
    setattr(holder.store, fault, value)
    await run(holder, seconds=20)
    setattr(holder.store, fault, 0)
    await holder.decide()
    assert holder.votes
    await run(holder, seconds=52)
    await run(holder, other, seconds=100)
    assert (holder.votes, other.votes) == (True, False)


async def test_rejected_writes_keep_lease(autojump_clock, holder, other):
    holder.store.is_full = True
    await run(holder, seconds=20)
    holder.store.is_full = False
    await run(holder, other, seconds=100)
    assert (holder.votes, other.votes) == (True, False)


async def test_restarted_holder_keeps_lease(autojump_clock, holder, other):
    await run(holder, other, seconds=20)
    holder.lease = Lease(holder.store)
    await run(holder, other, seconds=100)
    assert (holder.votes, other.votes) == (True, False)


async def test_slow_read_stops_every_node(autojump_clock, other):
    """The lease may have left the partition since the read began."""
    assert await other.lease(view_of(2, members=(1, 2)))
    other.store.read_delay = 1.2
    with pytest.raises(Timeout, match="took longer than 1 s"):
        await other.lease(view_of(2, members=(1, 2)))


async def test_silence_counts_from_first_read(autojump_clock, other):
    await trio.sleep(100)
    await other.decide()
    await trio.sleep(SILENCE)
    await other.decide()
    assert newest_record(other)["holder"] == 1
    await trio.sleep(0.1)
    await other.decide()
    assert newest_record(other)["holder"] == 2


async def test_slow_read_is_not_silence(autojump_clock, other):
    await other.decide()
    other.store.read_delay = SILENCE + 1
    with pytest.raises(Timeout):
        await other.lease(view_of(2))
    assert newest_record(other)["holder"] == 1


async def test_takeover_waits_for_vote_life(autojump_clock, holder, other):
    """The wait also applies to the other members, and the previous holder's age doesn't shorten it."""
    await run(holder, seconds=200)
    await other.decide()
    await trio.sleep(SILENCE + 1)
    member = Lease(other.store)
    for delay, votes in [(0, False), (99, False), (1, True)]:
        await trio.sleep(delay)
        assert await other.lease(view_of(2, members=(2, 3), vote_life=100)) == votes
        assert await member(view_of(3, members=(2, 3), vote_life=100)) == votes


async def test_regained_lease_starts_at_age_zero(autojump_clock, holder):
    """Another process on the holder's node has won the lease back, unseen by the first one."""
    await trio.sleep(100)
    holder.store.records[3] = b'{"format": 1, "holder": 1, "since": 3, "age": 0}'
    await holder.decide()
    assert holder.lease.reason.startswith("node 1 holds the lease, but the previous holder's votes")


async def test_restart_keeps_age(autojump_clock, holder):
    await trio.sleep(30)
    await holder.decide()
    await Lease(holder.store)(view_of(1))
    assert newest_record(holder)["age"] == 30


async def test_no_vote_without_record(autojump_clock):
    store = mock.AsyncMock(Store)
    store.read.return_value = None
    assert not await Lease(store)(view_of(1))


@pytest.mark.parametrize("kept", [0, 1], ids=["empty", "reverted"])
async def test_lost_record_raises(autojump_clock, holder, other, kept):
    await holder.decide()
    await other.decide()
    records = holder.store.records
    while len(records) > kept:
        records.popitem()
    for node in (holder, other):
        with pytest.raises(OSError, match="lacks the newest lease record"):
            await node.lease(view_of(node.node_id, members=(1, 2)))
    assert len(records) == kept


async def test_unknown_format_raises(autojump_clock):
    store = Store({1: b'{"format": 2, "holder": 1, "since": 1, "age": 0}'})
    with pytest.raises(OSError, match="unsupported lease format 2"):
        await Lease(store)(view_of(1))


async def test_large_record_raises(autojump_clock):
    store = Store({1: b'{"format": 1, "holder": 1, "since": 1, "age": 0}'.ljust(4097)})
    with pytest.raises(OSError, match="larger than 4096 bytes"):
        await Lease(store)(view_of(1))


@pytest.mark.parametrize(
    "text", ["{", "{}", "[]", '{"format": 1, "holder": 1e999}', pytest.param("[" * 4000, id="nested")]
)
async def test_corrupt_lease_file_raises_os_error(tmp_path, text):
    (tmp_path / "lease.7").write_text(text)
    with pytest.raises(OSError, match="record 7 is invalid"):
        await Lease(tmp_path)(view_of(1))


async def test_lease_raises_if_directory_is_missing(tmp_path):
    with pytest.raises(FileNotFoundError):
        await Lease(tmp_path / "gone")(view_of(1))


async def test_minority_does_not_renew(autojump_clock, holder):
    assert not await holder.lease(view_of(1, _minority_reason="too few votes"))
    assert list(holder.store.records) == [1]


async def test_time_in_minority_is_not_silence(autojump_clock, other):
    """The holder may have been in a minority too."""
    await other.decide()
    await trio.sleep(SILENCE + 1)
    await other.lease(view_of(2, _minority_reason="too few votes"))
    await other.decide()
    assert newest_record(other)["holder"] == 1


async def test_five_wasted_renewals_start_pause(autojump_clock, holder):
    holder.store.loses_response = True
    await run(holder, seconds=SILENCE + Timeouts().vote_life)
    assert len(holder.store.records) == 1 + 5


async def test_hung_store_is_logged_once(autojump_clock, caplog):
    lease = Lease(Store({}, read_delay=math.inf))
    sender, ballots = trio.open_memory_channel(math.inf)
    async with (
        simulated_cluster(2, device=DeviceConfig()) as cluster,
        trio.open_nursery() as nursery,
    ):
        options = {"address": cluster.address(1), "report": sender.send_nowait}
        await nursery.start(partial(run_qdevice, "disk", lease, **options))
        for _ in range(3):
            assert (await ballots.receive()).vote is None
        nursery.cancel_scope.cancel()
    [warning] = [record for record in caplog.records if record.levelno == logging.WARNING]
    assert warning.message.endswith("the decision took too long: the lease store is not responding")


async def test_loser_of_race_confirms_store(autojump_clock):
    """Once two nodes have each decided once, a failure of either must be survivable."""
    store = Store({})
    views = [view_of(node, members=(1, 2), _nodes=(1, 2)) for node in (1, 2)]
    leases = [Lease(store), Lease(store)]
    async with trio.open_nursery() as nursery:
        for lease, view in zip(leases, views, strict=True):
            nursery.start_soon(lease, view)
    assert max(store.records) == 2


async def test_removed_node_never_takes_over(autojump_clock, holder):
    for _ in range(2):
        assert await holder.lease(view_of(1, members=(1, 2), _nodes=(1, 2)))
        assert await Lease(holder.store)(view_of(2, members=(1, 2), _nodes=(1, 2)))
    removed = Lease(holder.store)
    for _ in range(3):
        assert not await removed(view_of(3, _nodes=(1, 2, 3)))
        await trio.sleep(60)
    assert "node list lacks this node" in removed.reason


async def test_removed_holder_loses_lease(autojump_clock, holder, other):
    await other.lease(view_of(2, _nodes=(2, 3)))
    assert await holder.lease(view_of(1)), "node 2 may have an old node list"
    await other.lease(view_of(2, members=(2, 3), _nodes=(2, 3)))
    assert not await holder.lease(view_of(1))


@pytest.mark.parametrize("nodes", [(1,), (1, 2, 3)])
async def test_other_cluster_leaves_renewed_lease_alone(autojump_clock, holder, other, nodes):
    """Node 2 now forms a cluster of its own, but still uses the store. The holder may still list it."""
    await holder.decide()
    for _ in range(3 * SILENCE):
        assert await holder.lease(view_of(1, _nodes=nodes))
        assert not await other.lease(view_of(2, _nodes=(2,)))
        await trio.sleep(INTERVAL)


async def test_new_ids_take_over_expired_lease(autojump_clock, holder, other):
    await holder.lease(view_of(1, _nodes=(1,)))
    for _ in range(2):
        await other.lease(view_of(2, members=(2, 3), _nodes=(2, 3)))
        await trio.sleep(SILENCE + 1)
    assert newest_record(other)["holder"] == 2


async def test_first_record_of_removed_node_is_not_confirmed(autojump_clock):
    store = Store({})
    removed = Lease(store)
    assert not await removed(view_of(3, _nodes=(1, 2, 3)))
    await Lease(store)(view_of(1, members=(1, 2), _nodes=(1, 2)))
    assert not await removed(view_of(3, _nodes=(1, 2, 3)))
