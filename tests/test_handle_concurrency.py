"""Calls that tasks make concurrently on one handle have the same results as calls made one at a time.

corosync's C libraries have one request in flight, so its handlers are not tested with pipelined requests.
Each generated operation is independent of the others in its batch, which makes their order irrelevant.
"""

import asyncio
from collections import Counter

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from harness.waiting import DEADLINE
from votequorum_ipc import (
    Cfg,
    Cmap,
    Cpg,
    CpgMessage,
    CsError,
    Quorum,
    RingId,
    TrackFlags,
    TrackType,
    Votequorum,
)


async def write_and_read(cmap, index, size):
    key = f"concurrent.{index}.value"
    await cmap.set(key, bytes([index]) * size)
    items = await cmap.items(f"concurrent.{index}.")
    await cmap.delete(key)
    return items


async def read_missing_keys(cmap, index, count):
    return await cmap.get_all([f"missing.{index}.{number}" for number in range(count)])


async def track_and_untrack(cmap, index, key):
    await cmap.track_delete(await cmap.track_add(f"{key}{index}", TrackType.ADD))


async def send(cpg, index, size):
    await cpg.mcast(bytes([index]) * size)


def operation(function, *arguments):
    """A method name or one of the functions above, with strategies for its arguments."""
    return st.tuples(st.just(function), st.tuples(*arguments))


NODES = st.sampled_from([0, 1, 99])
PREFIXES = st.sampled_from(["nodelist.", "totem.", "quorum.provider", "logging.", "missing."])
KEYS = st.sampled_from(["totem.version", "nodelist.node.0.name", "missing.key"])
SIZES = st.sampled_from([0, 1, 257, 16000])

OPERATIONS = {
    Votequorum: [
        operation("getinfo", NODES),
        operation("getinfo_all", st.lists(NODES, max_size=40)),
        operation("setvotes", st.just(99), st.just(1)),
        operation("trackstart", st.integers(0, 9), st.just(TrackFlags.CURRENT)),
        operation("trackstop"),
        operation("qdevice_poll", st.just("missing"), st.booleans(), st.just(RingId(1, 1))),
        operation("qdevice_update", st.just("missing"), st.just("other")),
    ],
    Quorum: [
        operation("getquorate"),
        operation("trackstart", st.just(TrackFlags.CURRENT)),
        operation("trackstop"),
    ],
    Cmap: [
        operation("keys", PREFIXES),
        operation("items", PREFIXES),
        operation("get_typed", KEYS),
        operation(write_and_read, SIZES),
        operation(read_missing_keys, st.sampled_from([1, 300])),
        operation(track_and_untrack, KEYS),
    ],
    Cfg: [
        operation("local_get"),
        operation("get_node_addrs", NODES),
        operation("node_status_get", NODES),
        operation("node_status_get_all", st.lists(NODES, max_size=8)),
        operation("ring_status_get"),
        operation("ring_reenable"),
        operation("kill_node", st.just(99), st.just("not a member")),
        operation("replyto_shutdown", st.booleans()),
    ],
    Cpg: [
        operation("local_get"),
        operation("groups"),
        operation("members"),
        operation("membership_get", st.sampled_from(["concurrent", "missing"])),
        operation("join", st.just("second")),
        operation(send, SIZES),
    ],
}


async def outcome(handle, index, delay, function, arguments):
    """Run one operation after `delay` turns of the event loop, and return its result or error."""
    for _ in range(delay):
        await asyncio.sleep(0)
    try:
        if isinstance(function, str):
            return repr(await getattr(handle, function)(*arguments))
        return repr(await function(handle, index, *arguments))
    except CsError as error:
        return repr(error)


async def events_so_far(handle):
    if not isinstance(handle, Cpg):
        return Counter(iter(handle.next_event_nowait, None))
    messages = Counter()
    await handle.mcast(b"end")
    while b"end" not in messages:
        event = await handle.next_event()
        if isinstance(event, CpgMessage):
            messages[event.message] += 1
    return messages


async def compare(client, batch):
    async with asyncio.timeout(DEADLINE), client.initialize() as handle:
        if client is Cpg:
            await handle.join("concurrent")
            await handle.next_event()
        calls = [(handle, index, delay, *call) for index, (delay, call) in enumerate(batch)]
        sequential = [await outcome(*call) for call in calls]
        sequential_events = await events_so_far(handle)
        concurrent = await asyncio.gather(*(outcome(*call) for call in calls))
        assert concurrent == sequential
        assert await events_so_far(handle) == sequential_events


@pytest.mark.extended
@pytest.mark.parametrize("client", OPERATIONS, ids=lambda client: client.__name__)
@settings(
    suppress_health_check=[HealthCheck.function_scoped_fixture], max_examples=settings().max_examples // 2
)
@given(data=st.data())
def test_concurrency_does_not_change_results(daemon, client, data):
    delayed_operations = st.tuples(st.integers(0, 3), st.one_of(OPERATIONS[client]))
    asyncio.run(compare(client, data.draw(st.lists(delayed_operations, min_size=2, max_size=10))))


def test_cmap_keys_can_be_listed_under_load(daemon):
    """The prefix of an iteration survives other requests that fill the request buffer."""
    batch = [(0, ("keys", ("nodelist.",)))] + [(0, (write_and_read, (16000,)))] * 8
    asyncio.run(compare(Cmap, batch))
