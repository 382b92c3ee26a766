"""Tests how the devices of a simulated cluster notice that their leases are in different stores."""

from __future__ import annotations

from functools import partial
from unittest import mock

import pytest
import trio

from votequorum_ipc import Cpg, NoMemory, TryAgain
from votequorum_ipc.daemon.service import Route
from votequorum_ipc.daemon.services.cpg import CpgService
from votequorum_ipc.qdevice import Lease, run_qdevice
from votequorum_ipc.qdevice.lease_group import GROUP
from votequorum_ipc.testing import DeviceConfig, simulated_cluster
from votequorum_ipc.wire import cpg as wire

from .support import CONFIRMED, REGISTERED, Store

INTERVAL = 2
TWO_ROUNDS = 2 * INTERVAL + 0.1


class Devices:
    """Starts and stops the devices of a cluster, and keeps their last ballots."""

    def __init__(self, cluster, nursery):
        self.cluster = cluster
        self.ballots = {}
        self._nursery = nursery
        self._scopes = {}

    async def start(self, node, store):
        await self._nursery.start(self._run, node, store)

    async def _run(self, node, store, task_status):
        options = {"address": self.cluster.address(node), "report": partial(self.ballots.__setitem__, node)}
        with trio.CancelScope() as self._scopes[node]:
            await run_qdevice("lease", Lease(store), INTERVAL, task_status=task_status, **options)
        del self.ballots[node]

    async def stop(self, *nodes):
        for node in nodes:
            self._scopes[node].cancel()
        await trio.sleep(0.1)

    async def voters_after(self, seconds):
        await trio.sleep(seconds)
        return {node for node, ballot in self.ballots.items() if ballot.vote}


@pytest.fixture
async def devices(autojump_clock):
    async with simulated_cluster(3, device=DeviceConfig()) as cluster, trio.open_nursery() as nursery:
        yield Devices(cluster, nursery)
        nursery.cancel_scope.cancel()


@pytest.fixture
async def records(devices):
    """The records of the shared store, in which node 1 has held the lease for a while."""
    shared = {2: CONFIRMED}
    await devices.start(1, Store(shared))
    await trio.sleep(30.5)
    return shared


async def test_private_store_gets_no_vote(autojump_clock, devices, records):
    await devices.start(2, Store(records))
    await devices.start(3, Store({}))
    assert await devices.voters_after(TWO_ROUNDS) == {1, 2}
    assert "lacks the newest lease record" in devices.ballots[3].reason


async def test_isolated_private_store_gets_no_vote(autojump_clock, devices, records):
    """The node has already used that store while it was a member, and no other device ran."""
    private = {}
    await devices.stop(1)
    await devices.start(2, Store(private))
    assert await devices.voters_after(30) == {2}
    await devices.stop(2)
    devices.cluster.partition({1, 3}, {2})
    await devices.start(1, Store(records))
    await devices.start(2, Store(private))
    assert await devices.voters_after(60) == {1}
    assert "no other node has used the store" in devices.ballots[2].reason


async def test_second_node_confirms_new_store(autojump_clock, devices):
    shared = {}
    devices.cluster.partition({1}, {2, 3})
    await devices.start(1, Store(shared))
    assert await devices.voters_after(30) == set()
    await devices.start(2, Store(shared))
    assert await devices.voters_after(TWO_ROUNDS) == {1}


async def test_late_mount_confirms_new_store(autojump_clock, devices):
    shared = {}
    store = Store({})
    await devices.start(1, Store(shared))
    await devices.start(2, store)
    await trio.sleep(30)
    store.records = shared
    assert await devices.voters_after(TWO_ROUNDS) == {1, 2}


async def test_vote_returns_with_shared_store(autojump_clock, devices, records):
    store = Store({})
    await devices.start(2, store)
    assert await devices.voters_after(TWO_ROUNDS) == {1}
    store.records = records
    assert await devices.voters_after(INTERVAL) == {1, 2}


@pytest.mark.parametrize("delay", [0, 0.5, 1.9, 2])
@pytest.mark.parametrize(("first", "second"), [(1, 2), (2, 1)])
async def test_one_of_two_new_stores_keeps_vote(autojump_clock, devices, first, second, delay):
    """The devices join the group before they have a record, and the numbers then rise in step."""
    await devices.start(first, Store({}, read_delay=0.01))
    await trio.sleep(delay)
    await devices.start(second, Store({}, read_delay=0.01))
    voters = await devices.voters_after(TWO_ROUNDS)
    assert len(voters) == 1
    assert await devices.voters_after(30) == voters


async def test_new_member_is_told_immediately(autojump_clock, devices, records):
    """The split comes before the holder's next round."""
    await devices.start(2, Store({}))
    await trio.sleep(0.1)
    devices.cluster.partition({1, 3}, {2})
    assert await devices.voters_after(30) == {1}


async def test_record_is_known_until_all_devices_stop(autojump_clock, devices, records):
    new_store = Store({})
    await devices.start(2, new_store)
    await trio.sleep(TWO_ROUNDS)
    await devices.stop(1)
    await devices.start(1, new_store)
    assert await devices.voters_after(TWO_ROUNDS) == set()

    await devices.stop(1, 2)
    await devices.start(1, new_store)
    await devices.start(2, new_store)
    assert await devices.voters_after(TWO_ROUNDS) == {1, 2}


async def test_group_is_rejoined_after_restart(autojump_clock, devices, records):
    devices.cluster.kill(1)
    await trio.sleep(1)
    devices.cluster.up(1)
    await devices.start(2, Store({}))
    assert await devices.voters_after(30) == {1}


async def test_failed_connection_is_retried(autojump_clock, devices, records):
    with mock.patch.object(Cpg, "initialize", side_effect=TryAgain("busy")):
        await devices.start(2, Store({}))
        assert await devices.voters_after(TWO_ROUNDS) == {1, 2}
    assert await devices.voters_after(TWO_ROUNDS) == {1}


async def test_refused_connection_is_logged_once(autojump_clock, devices, records, caplog):
    with mock.patch.object(Cpg, "initialize", side_effect=NoMemory("/dev/shm is full")):
        await devices.start(2, Store(records))
        assert await devices.voters_after(30) == {1, 2}
    assert caplog.text.count("cannot compare the lease store") == 1


@pytest.mark.parametrize("call", ["initialize", "join", "mcast"])
async def test_hung_cpg_delays_nothing(autojump_clock, devices, records, monkeypatch, call):
    async def hang(*args, **kwargs):
        await trio.sleep_forever()

    monkeypatch.setattr(Cpg, call, hang)
    store = Store(records)
    await devices.start(2, store)
    assert await devices.voters_after(0.1) == {1, 2}
    store.records = {}
    assert await devices.voters_after(INTERVAL) == {1}
    await devices.stop(2)
    async with await devices.cluster.connect(2) as votequorum:
        assert REGISTERED not in (await votequorum.getinfo()).flags


async def test_silent_cpg_delays_no_withdrawal(autojump_clock, devices, records, monkeypatch):
    """The daemon stops responding to cpg's requests, including the one that closes a handle."""
    for layout in (wire.MCAST, wire.FINALIZE):
        monkeypatch.setitem(CpgService.routes, layout.id, Route(layout, lambda *_: None))
    assert await devices.voters_after(30) == {1}
    await devices.stop(1)
    async with await devices.cluster.connect(1) as votequorum:
        assert REGISTERED not in (await votequorum.getinfo()).flags


async def test_renewal_during_read_is_no_error(autojump_clock, devices, records):
    await trio.sleep(1)  # Each read now begins half a second before a renewal.
    await devices.start(2, Store(records, read_delay=0.9))
    assert await devices.voters_after(30) == {1, 2}


@pytest.mark.parametrize("message", [b"", b"99", b"99 2 3", b"\xff 1"])
async def test_unknown_message_is_ignored(autojump_clock, devices, records, message):
    async with Cpg.initialize(address=devices.cluster.address(2)) as cpg:
        await cpg.join(GROUP)
        await cpg.mcast(message)
    assert await devices.voters_after(TWO_ROUNDS) == {1}
