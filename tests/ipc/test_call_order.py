"""Calls on one handle that change something take effect in the order in which they began."""

import contextlib
import itertools
import random
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from harness.backends import fail_after, settled, task_group, with_tasks
from harness.config import Config, Device
from harness.waiting import DEADLINE, eventually
from tests.cpg_members import WHOLE, member
from tests.ipc.signals import Raised, signal_at
from votequorum_ipc import (
    BadHandle,
    Cmap,
    Cpg,
    CpgMessage,
    NodelistNotification,
    NotExist,
    Timeout,
    TrackType,
    ValueType,
    Votequorum,
    blocking,
)
from votequorum_ipc._runtime.backend import checkpoint, current, move_on_after
from votequorum_ipc.cmap import VALUE_MAXLEN
from votequorum_ipc.ipc.transport import FLOW_CONTROL_PAUSED, FLOW_CONTROL_TRY_AGAIN

pytestmark = pytest.mark.sweep

KEY = "order.counter"

NUMBER_SIZE = 8
"""The size of the number at the start of each message, in bytes."""

FRAGMENTED_SIZE = WHOLE + 1
"""The size of the smallest message that is sent in fragments."""

FLOW_CONTROL_OFF = 0


def transport_of(cpg):
    """Return the transport of an async or blocking handle, so that a test can replace its methods."""
    return connection_of(cpg)._transport


def connection_of(handle):
    if isinstance(handle, blocking.Cpg | blocking.Cmap):
        handle = handle._handle
    return handle.connection


def waiting_threads(handle):
    """Return the number of threads that are blocked in a call on a blocking handle."""
    return len(handle._lock.sleepers)


class FlowControl:
    """Replaces the flow control level that a handle sees."""

    def __init__(self, cpg, level=FLOW_CONTROL_PAUSED):
        self.level = level
        self.reads = 0
        transport_of(cpg).flow_control = self.read

    def read(self):
        self.reads += 1
        return self.level


async def run_in_order(*calls, turns=lambda: 0):
    """Begin each call in its own task, `turns()` loop iterations after the previous one.

    Return the results in the same order.
    """
    unstarted = enumerate(calls)
    results = [None] * len(calls)

    async def run_next():  # trio starts tasks in any order
        index, call = next(unstarted)
        results[index] = await call()

    async with task_group() as group:
        for _ in calls:
            group.start(run_next)
            for _ in range(turns()):
                await checkpoint()
    return results


async def received_numbers(cpg, count):
    numbers = []
    while len(numbers) < count:
        event = await cpg.next_event()
        if isinstance(event, CpgMessage):
            numbers.append(int(event.message[:NUMBER_SIZE]))
    return numbers


def numbered(number, size=NUMBER_SIZE):
    """Return a message of `size` bytes that starts with `number`."""
    return str(number).encode().ljust(NUMBER_SIZE) + bytes(size - NUMBER_SIZE)


async def check_order(cpg, sizes, turns=lambda: 0):
    """Multicast a message of each size from its own task, and check that they arrive in order."""
    calls = [partial(cpg.mcast, numbered(number, size)) for number, size in enumerate(sizes)]

    async def receive():
        assert await received_numbers(cpg, len(calls)) == list(range(len(calls)))

    async with task_group() as group:
        group.start(receive)
        await run_in_order(*calls, turns=turns)


# --- Cpg ---


@with_tasks
async def test_mcasts_stay_in_order_across_sync(start_daemon):
    """corosync refuses messages until the quorum device has voted for the new ring."""
    with start_daemon(Config(device=Device())).namespace():
        async with member() as cpg, Votequorum.initialize() as vq, Cmap.initialize() as cmap:
            await vq.qdevice_register("disk")
            await vq.trackstart()
            await vq.qdevice_poll("disk", True, (await vq.next_event()).ring_id)
            await cmap.set("runtime.force_gather", "yes")
            async for nodelist in vq:
                if isinstance(nodelist, NodelistNotification):
                    break
            calls = [partial(cpg.mcast, numbered(number)) for number in range(100)]
            await run_in_order(*calls, partial(vq.qdevice_poll, "disk", True, nodelist.ring_id))
            assert await received_numbers(cpg, 100) == list(range(100))


@with_tasks
@pytest.mark.parametrize("level", [FLOW_CONTROL_PAUSED, FLOW_CONTROL_TRY_AGAIN])
async def test_refused_mcasts_stay_in_order(any_daemon, level):
    """A new call can begin between a refusal and the moment at which the refused task resumes."""
    rng = random.Random(0)
    async with member() as cpg:
        transport = transport_of(cpg)
        flow_control = transport.flow_control
        transport.flow_control = lambda: level if rng.random() < 0.1 else flow_control()
        await check_order(cpg, [NUMBER_SIZE] * 300, turns=lambda: rng.randrange(3))


@with_tasks
async def test_fragmented_mcasts_stay_in_order(any_daemon):
    async with member() as cpg:
        await check_order(
            cpg, [NUMBER_SIZE, FRAGMENTED_SIZE, NUMBER_SIZE, FRAGMENTED_SIZE, FRAGMENTED_SIZE, NUMBER_SIZE]
        )


@with_tasks
async def test_refused_mcasts_precede_fragments_and_leave(any_shm_daemon):
    """A message that is retried can be queued behind a full ring, and then be refused again."""
    rng = random.Random(0)
    sizes = [NUMBER_SIZE] * 40 + [FRAGMENTED_SIZE] + [NUMBER_SIZE] * 40
    async with member() as cpg:
        transport = transport_of(cpg)
        flow_control = transport.flow_control
        send = transport.send
        transport.flow_control = lambda: FLOW_CONTROL_PAUSED if rng.random() < 0.3 else flow_control()
        transport.send = lambda messages: send(messages[:1])
        calls = [partial(cpg.mcast, numbered(number, size)) for number, size in enumerate(sizes)]

        async def receive():
            assert await received_numbers(cpg, len(calls)) == list(range(len(calls)))

        await run_in_order(receive, *calls, cpg.leave)


@with_tasks
async def test_fragments_wait_for_refused_mcast(any_shm_daemon):
    """The first message is refused after the second call has begun, and fragments ignore the pause."""

    async def pause_and_send_fragments():
        levels = iter([FLOW_CONTROL_PAUSED] * 8)
        transport.flow_control = lambda: next(levels, FLOW_CONTROL_OFF)
        del transport.send  # restore the real method
        await cpg.mcast(numbered(1, FRAGMENTED_SIZE))

    async with member() as cpg:
        transport = transport_of(cpg)
        transport.send = lambda messages: 0  # the ring is full
        await run_in_order(partial(cpg.mcast, numbered(0)), pause_and_send_fragments)
        assert await received_numbers(cpg, 2) == [0, 1]


@with_tasks
async def test_new_members_mcasts_stay_in_order(any_daemon):
    """A new member checks corosync's send queue before it sends much."""
    with fail_after(DEADLINE):
        async with Cpg.initialize() as cpg:
            await cpg.join("group")
            await check_order(cpg, [NUMBER_SIZE, 2000, NUMBER_SIZE, 300_000, NUMBER_SIZE])


@with_tasks
async def test_join_event_is_read_during_queue_check(any_shm_daemon):
    """No other event follows, so `mcast` must not wait for one."""
    with fail_after(DEADLINE):
        async with Cpg.initialize() as cpg:
            await cpg.join("group")
            await cpg.connection.wait_for_news()

            async def check_while_another_task_reads():
                del cpg.connection.has_news
                await cpg.next_event()
                return False

            cpg.connection.has_news = lambda: False
            cpg._send_queue_has_space = check_while_another_task_reads
            await cpg.mcast(numbered(0, 2000))
            assert await received_numbers(cpg, 1) == [0]


@with_tasks
@pytest.mark.parametrize("reads_first_event", [True, False])
async def test_mcasts_start_without_waiting(any_daemon, reads_first_event):
    """A program may close the handle as soon as its tasks have begun."""
    async with task_group() as group, Cpg.initialize() as cpg:
        await cpg.join("group")
        await (cpg.next_event() if reads_first_event else cpg.connection.wait_for_news())
        for number in range(20):
            group.start(cpg.mcast, numbered(number, 100))
        await checkpoint()
        await checkpoint()


@with_tasks
@pytest.mark.parametrize("cancelled", [0, 1])
async def test_cancelled_mcast_gives_up_its_turn(any_shm_daemon, cancelled):
    scopes = []

    async def send(number):
        with move_on_after(DEADLINE) as scope:
            scopes.append(scope)
            await cpg.mcast(numbered(number))

    async with member() as cpg, task_group() as group:
        flow_control = FlowControl(cpg)
        for number in range(3):
            group.start(send, number)
            await settled()
        scopes[cancelled].cancel()
        await settled()
        flow_control.level = FLOW_CONTROL_OFF
        assert await received_numbers(cpg, 2) == [number for number in range(3) if number != cancelled]


@with_tasks
async def test_closing_ends_waiting_mcasts(any_shm_daemon):
    async def send():
        with pytest.raises(BadHandle):
            await cpg.mcast(b"refused")

    with fail_after(DEADLINE):
        async with task_group() as group, member() as cpg:
            FlowControl(cpg)
            for _ in range(100):
                group.start(send)
            await settled()


@with_tasks
async def test_leave_waits_for_earlier_mcasts(any_daemon):
    async def send_too_late():
        with pytest.raises(NotExist):
            await cpg.mcast(numbered(2))

    async with member() as cpg:
        earlier = [partial(cpg.mcast, numbered(0, FRAGMENTED_SIZE)), partial(cpg.mcast, numbered(1))]
        await run_in_order(*earlier, cpg.leave, send_too_late)
        assert await received_numbers(cpg, 2) == [0, 1]
        assert cpg.member in (await cpg.next_event()).left


@with_tasks
async def test_leave_waits_for_queued_mcast(any_shm_daemon):
    """The message is refused after `leave` has begun."""

    async def pause_and_leave():
        levels = iter([FLOW_CONTROL_PAUSED] * 4)
        transport.flow_control = lambda: next(levels, FLOW_CONTROL_OFF)
        del transport.send  # restore the real method
        group.start(cpg.local_get)  # A real ring would report that it has space again.
        await cpg.leave()

    async with member() as cpg, task_group() as group:
        transport = transport_of(cpg)
        transport.send = lambda messages: 0  # the ring is full
        await run_in_order(partial(cpg.mcast, numbered(0)), pause_and_leave)
        assert await received_numbers(cpg, 1) == [0]


@with_tasks
async def test_cancelled_leave_refuses_later_mcasts(any_shm_daemon):
    async with member() as cpg, task_group() as group:
        flow_control = FlowControl(cpg)
        for message in [numbered(0), numbered(1, FRAGMENTED_SIZE)]:
            group.start(cpg.mcast, message)
            await settled()
        with move_on_after(0.01) as scope:
            await cpg.leave()
        assert scope.cancelled_caught
        flow_control.level = FLOW_CONTROL_OFF
        with pytest.raises(NotExist):
            await cpg.mcast(numbered(2))
        assert await received_numbers(cpg, 2) == [0, 1]
        await cpg.leave()
        assert cpg.member in (await cpg.next_event()).left


@pytest.fixture
def blocking_member(any_shm_daemon):
    with blocking.Cpg.initialize() as cpg:
        cpg.join("group")
        cpg.next_event(timeout=DEADLINE)
        yield cpg


def test_threads_mcast_in_order(blocking_member):
    cpg = blocking_member
    flow_control = FlowControl(cpg)
    with ThreadPoolExecutor(8) as pool:
        try:
            pool.submit(cpg.mcast, numbered(0), timeout=DEADLINE)
            eventually(lambda: flow_control.reads)
            for number in range(1, 8):
                pool.submit(cpg.mcast, numbered(number), timeout=DEADLINE)
                eventually(lambda waiting=number: waiting_threads(cpg) == waiting)
            with pytest.raises(Timeout):
                cpg.mcast(b"gives up its turn", timeout=0.01)
        finally:
            flow_control.level = FLOW_CONTROL_OFF
    cpg.mcast(numbered(8), timeout=DEADLINE)
    assert [int(cpg.next_event(timeout=DEADLINE).message) for _ in range(9)] == list(range(9))


def test_timed_out_leave_refuses_later_mcasts(blocking_member):
    cpg = blocking_member
    flow_control = FlowControl(cpg)
    with ThreadPoolExecutor(1) as pool:
        try:
            pool.submit(cpg.mcast, numbered(0), timeout=DEADLINE)
            eventually(lambda: flow_control.reads)
            with pytest.raises(Timeout):
                cpg.leave(timeout=0.01)
        finally:
            flow_control.level = FLOW_CONTROL_OFF
    with pytest.raises(NotExist):
        cpg.mcast(numbered(1), timeout=DEADLINE)
    assert cpg.next_event(timeout=DEADLINE).message == numbered(0)


# --- Cmap ---


@pytest.fixture
def counter(any_daemon):
    with blocking.Cmap.initialize() as cmap:
        cmap.set(KEY, 7, ValueType.UINT32)
        yield cmap
        cmap.delete(KEY)


@with_tasks
async def test_inc_follows_set_during_listing(counter):
    async with Cmap.initialize() as cmap:
        await run_in_order(cmap.items, partial(cmap.set, KEY, 0, ValueType.UINT32), partial(cmap.inc, KEY))
    assert counter.get(KEY) == 1


@with_tasks
async def test_writes_stay_in_order_as_listing_ends(counter):
    counter.track_add(KEY, TrackType.MODIFY)
    values = range(100, 200)
    async with Cmap.initialize() as cmap:
        calls = []
        for value in values:
            if value % 25 == 0:
                calls.append(partial(cmap.keys, KEY))
            calls.append(partial(cmap.set, KEY, value, ValueType.UINT32))
        await run_in_order(*calls, turns=lambda: 1)
    assert [counter.next_event(timeout=DEADLINE).new for _ in values] == list(values)


@with_tasks
async def test_tracking_follows_writes_during_listing(counter):
    async with Cmap.initialize() as cmap:
        first = await cmap.track_add(KEY, TrackType.MODIFY)
        await run_in_order(
            cmap.items,
            partial(cmap.set, KEY, 8, ValueType.UINT32),
            partial(cmap.track_delete, first),
            partial(cmap.track_add, KEY, TrackType.MODIFY),
            partial(cmap.inc, KEY),
        )
        changes = iter(cmap.next_event_nowait, None)
        assert [(change.track, change.new) for change in changes] == [(first, 8), (first + 1, 9)]


def test_threads_write_in_order_during_listing(counter, any_daemon):
    calls = [counter.keys, partial(counter.set, KEY, 0, ValueType.UINT32), partial(counter.inc, KEY)]
    with ThreadPoolExecutor(3) as pool, any_daemon.frozen():
        for count, call in enumerate(calls, 1):
            pool.submit(call, timeout=DEADLINE)
            eventually(lambda waiting=count: waiting_threads(counter) == waiting)
    assert counter.get(KEY) == 1


@with_tasks
@pytest.mark.parametrize("turns", [0, 1])
async def test_reads_follow_writes_during_listing(counter, turns):
    async with Cmap.initialize() as cmap:
        results = await run_in_order(
            cmap.items,
            partial(cmap.get, KEY),
            partial(cmap.inc, KEY),
            partial(cmap.get, KEY),
            partial(cmap.inc, KEY),
            partial(cmap.get_all, ["no.such.key", KEY]),
            partial(cmap.delete, KEY),
            partial(cmap.get_or_none, KEY),
            partial(cmap.set, KEY, "long" * 100),
            partial(cmap.get_all, [KEY]),
            turns=lambda: turns,
        )
    assert results[0][KEY] == 7
    reads = results[1::2]
    assert reads == [7, 8, {KEY: 9}, None, {KEY: "long" * 100}]


@with_tasks
async def test_long_values_precede_later_writes(counter):
    old = b"o" * VALUE_MAXLEN
    new = b"n" * VALUE_MAXLEN
    counter.set(KEY, old)
    async with Cmap.initialize() as cmap:
        results = await run_in_order(
            partial(cmap.items, KEY),
            partial(cmap.set, KEY, new),
            partial(cmap.get, KEY),
            partial(cmap.get_all, [KEY]),
            partial(cmap.set, KEY, "later"),
        )
    assert results == [{KEY: old}, None, new, {KEY: new}, None]


def test_thread_reads_write_during_listing(counter, any_daemon):
    calls = [counter.items, partial(counter.inc, KEY), partial(counter.get, KEY), partial(counter.inc, KEY)]
    futures = []
    with ThreadPoolExecutor(4) as pool, any_daemon.frozen():
        for call in calls:
            futures.append(pool.submit(call, timeout=DEADLINE))
            eventually(lambda: waiting_threads(counter) == len(futures))
    assert futures[0].result()[KEY] == 7
    assert futures[2].result() == 8


@with_tasks
async def test_unrelated_read_overtakes_listing(counter):
    """Neither a write to another key nor a cancelled write delays a read."""

    async def list_slowly(*args, **kwargs):
        await may_finish.wait()
        return []

    may_finish = current().event()
    with fail_after(DEADLINE):
        async with Cmap.initialize() as cmap, task_group() as group:
            cmap._iteration = list_slowly
            group.start(cmap.keys)
            await settled()
            with move_on_after(0.01):
                await cmap.inc(KEY)
            assert await cmap.get(KEY) == 7
            group.start(cmap.inc, KEY)
            await settled()
            assert await cmap.get("totem.version") == 2
            may_finish.set()


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_interrupted_call_gives_up_its_turn(shm_daemon):
    """A signal interrupts the call at each possible point in turn, until the call completes."""
    for point in itertools.count(1):
        with blocking.Cmap.initialize() as cmap:
            with contextlib.suppress(Raised), signal_at(point):
                cmap.keys("no.such.key")
                break
            if not connection_of(cmap).has_failed:
                with pytest.raises(NotExist):
                    cmap.delete("no.such.key", timeout=DEADLINE)
    assert point > 30, "the call has too few points of interruption"
