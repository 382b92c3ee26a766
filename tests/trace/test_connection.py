"""Tests that responses are paired with the right requests, even if parts of the rings were overwritten."""

from __future__ import annotations

import itertools
import json
import os
import random
import re
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest

from votequorum_ipc.cli.trace.report import TraceLines, TraceObjects, TraceSummary
from votequorum_ipc.errors import MessageError
from votequorum_ipc.ring.buffer import chunk_words
from votequorum_ipc.trace.connection import WatchedConnection
from votequorum_ipc.trace.messages import Client, Program, SeenCall, SeenEvent
from votequorum_ipc.trace.ring import WatchedRing, _parse_chunks
from votequorum_ipc.wire import cfg, cpg
from votequorum_ipc.wire.setup import CHUNK_COMMITTED
from votequorum_ipc.wire.votequorum import (
    EXPECTEDVOTES_NOTIFICATION,
    GETINFO,
    GETINFO_RESPONSE,
    QDEVICE_REGISTER,
)

from .fake_connection import FakeConnection


@pytest.fixture
def fake() -> Iterator[FakeConnection]:
    with FakeConnection() as fake:
        yield fake


def watched(fake: FakeConnection, *, is_new: bool = True, service: str = "votequorum") -> WatchedConnection:
    client = Client(Program(1, "test"), service)
    paths = [path for ring in (fake.requests, fake.responses, fake.events) for path in ring.paths]
    return WatchedConnection(client, [os.open(path, os.O_RDONLY) for path in paths], is_new=is_new)


def pairs(seen) -> list[tuple[int, int]]:
    """Return the node ids in the request and the response of each call."""
    calls = [each for each in seen if isinstance(each, SeenCall)]
    return [(GETINFO.decode(c.request).nodeid, GETINFO_RESPONSE.decode(c.answer).nodeid) for c in calls]


def test_calls_are_paired_after_ring_buffer_wraps(fake):
    connection = watched(fake)
    for first in range(0, 3000, 10):
        for nodeid in range(first, first + 10):
            fake.call(nodeid)
        assert pairs(connection.poll(1)) == [(n, n) for n in range(first, first + 10)]


def test_stalled_call_is_reported_once(fake):
    connection = watched(fake)
    fake.request(7)
    assert not [*connection.poll(10)]
    [trouble] = connection.stalls(11)
    assert trouble.text == "no response to getinfo after 1.0 s"
    assert not [*connection.stalls(12)]
    fake.requests.read()
    fake.respond(7)
    [call] = connection.poll(13)
    assert (pairs([call]), call.seconds) == ([(7, 7)], 3)


@pytest.mark.parametrize("layout", [GETINFO_RESPONSE, GETINFO], ids=["response ring", "both rings"])
def test_calls_lost_to_buffer_overrun_are_reported(fake, layout):
    """The remaining calls are still paired with the right responses."""
    capacity = fake.requests.words // chunk_words(layout.fixed_size)
    count = capacity * 5 // 2
    connection = watched(fake)
    for nodeid in range(count):
        fake.call(nodeid)
    trouble, *calls = connection.poll(1)
    least = int(re.fullmatch(r".* is missing at least (\d+) calls?", trouble.text)[1])
    assert 0 < least <= count - len(calls)
    assert pairs(calls) == [(n, n) for n in range(count - len(calls), count)]
    fake.call(count)
    assert pairs(connection.poll(2)) == [(count, count)]


def test_calls_made_before_tracing_are_shown(fake):
    for nodeid in range(5):
        fake.call(nodeid)
    fake.events.write(EXPECTEDVOTES_NOTIFICATION.encode(context=0, expected_votes=3))
    connection = watched(fake, is_new=False)
    seen = [*connection.poll(1)]
    assert pairs(seen) == [(n, n) for n in range(5)]
    assert {each.at for each in seen} == {0}
    fake.call(5)
    [call] = connection.poll(2)
    assert (call.at, pairs([call])) == (2, [(5, 5)])


def test_tracing_can_start_during_a_call(fake):
    """If tracing starts during a call, earlier calls are not reported until that call is answered."""
    fake.call(1)
    fake.request(2)
    connection = watched(fake, is_new=False)
    assert not [*connection.poll(1)]
    fake.requests.read()
    fake.respond(2)
    assert pairs(connection.poll(2)) == [(1, 1), (2, 2)]


def test_old_response_is_not_paired_with_new_call(fake):
    """qdevice_register has left the request ring, but its response waits for the cluster."""
    fake.call(1)
    fake.requests.write(QDEVICE_REGISTER.encode(name="device"))
    fake.requests.read()
    assert not pairs(watched(fake, is_new=False).poll(1))


def test_client_that_stops_reading_events_is_reported(fake):
    """The report stops when the client makes progress."""
    connection = watched(fake)
    event = EXPECTEDVOTES_NOTIFICATION.encode(context=0, expected_votes=3)
    fake.events.write(event)
    fake.events.write(event)
    assert all(isinstance(each, SeenEvent) for each in connection.poll(1))
    assert not [*connection.stalls(1)]
    [trouble] = connection.stalls(2)
    assert trouble.text == "does not read its events: 2 unread"
    fake.events.read()
    assert not [*connection.stalls(3)]


def test_full_event_ring_buffer_is_reported(fake):
    """The report warns that corosync queues further events in memory."""
    connection = watched(fake)
    while fake.events.write(EXPECTEDVOTES_NOTIFICATION.encode(context=0, expected_votes=3)):
        pass
    [*connection.poll(1), *connection.stalls(1)]
    [trouble] = connection.stalls(2)
    assert "corosync queues further events in memory" in trouble.text


@pytest.mark.parametrize("size", [0, 2])
def test_truncated_ring_buffer_header_raises(fake, size):
    connection = watched(fake)
    fake.call()
    os.truncate(fake.requests.paths[0], size)
    with pytest.raises(MessageError, match="ring header"):
        [*connection.poll(1)]


GARBAGE = {
    "ones": b"\xff" * 6400,
    "chunk magic": b"\xa1" * 6400,
    **{f"seed {seed}": random.Random(seed).randbytes(6400) for seed in range(3)},
}


def overwrite(fake: FakeConnection, file: int, garbage: bytes, rings=()) -> None:
    """Overwrite the start of the header (0) or data (1) file of each ring."""
    for ring in rings or (fake.requests, fake.responses, fake.events):
        with Path(ring.paths[file]).open("r+b") as stream:
            stream.write(garbage)


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE)
def test_corrupt_ring_buffer_header_raises(fake, garbage):
    connection = watched(fake)
    fake.call()
    overwrite(fake, 0, garbage[:8])
    with pytest.raises(MessageError, match="ring header"):
        [*connection.poll(1)]


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE)
def test_corrupt_ring_buffer_data_is_skipped(fake, garbage):
    """The loss is reported, and the next call is traced."""
    connection = watched(fake)
    fake.call(1)
    overwrite(fake, 1, garbage)
    [trouble] = connection.poll(1)
    assert trouble.text == "the ring was overwritten, so the trace is missing at least 1 call"
    fake.call(2)
    assert pairs(connection.poll(2)) == [(2, 2)]


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE)
def test_corrupt_message_is_shown_as_unknown(fake, garbage, capsys):
    connection = watched(fake)
    fake.events.write(garbage[:64])
    [event] = connection.poll(1)
    for report in (TraceLines(), TraceObjects(), TraceSummary()):
        report.show(event)
        report.finish()
    line, as_json, _, summary = capsys.readouterr().out.splitlines()
    assert line.endswith("< votequorum.unknown message")
    assert json.loads(as_json)["fields"] is None
    assert summary.split() == ["1", "0", "test", "votequorum.unknown", "message"]


def test_crafted_ring_buffer_cannot_stall_the_tracer(fake, monkeypatch):
    """A client must not be able to slow down the scan with forged chunks."""
    invented = struct.pack("=II16x", 16, CHUNK_COMMITTED)
    Path(fake.events.paths[1]).write_bytes((bytes(4) + invented * 512)[:-4])
    parsed = []

    def messages(raw, start):
        found = _parse_chunks(raw, start)
        parsed.extend(found[0])
        return found

    monkeypatch.setattr("votequorum_ipc.trace.ring._parse_chunks", messages)
    descriptors = [os.open(path, os.O_RDONLY) for path in fake.events.paths]
    # The last message is truncated, so no sequence of chunks ends at the write pointer.
    assert WatchedRing(*descriptors, None).history(0) == []
    assert 0 < len(parsed) <= 512


EVENT = EXPECTEDVOTES_NOTIFICATION.encode(context=0, expected_votes=3)


def pass_through(ring, *messages):
    for message in messages:
        assert ring.write(message)
        ring.read()


def stall_times(connection, times):
    return [trouble.at for now in times for trouble in connection.stalls(now)]


@pytest.mark.parametrize("is_new", [True, False])
def test_mcast_does_not_take_a_response(fake, is_new):
    mcast = cpg.MCAST.encode(guarantee=2, message=b"text")
    unknown = struct.pack("=i4xi4x", 99, 16)
    response = cpg.FINALIZE_RESPONSE.encode()
    pass_through(fake.requests, mcast, unknown, mcast)
    pass_through(fake.responses, response)
    calls = watched(fake, is_new=is_new, service="cpg").poll(1)
    assert [(call.request, call.answer) for call in calls if call.answer] == [(unknown, response)]


@pytest.mark.parametrize(
    "deferred", [cfg.TRYSHUTDOWN.encode(flags=0), cfg.RELOAD_CONFIG.encode()], ids=["shutdown", "reload"]
)
def test_pending_cfg_call_gets_no_old_response(fake, deferred):
    pass_through(fake.requests, cfg.LOCAL_GET.encode(), deferred)
    pass_through(fake.responses, cfg.LOCAL_GET_RESPONSE.encode(local_nodeid=1))
    assert not [*watched(fake, is_new=False, service="cfg").poll(1)]


def test_history_is_paired_from_the_end(fake):
    fake.respond(1)
    fake.call(2)
    assert pairs(watched(fake, is_new=False).poll(1)) == [(2, 2)]


def test_pending_call_counts_as_lost(fake):
    connection = watched(fake)
    fake.request(1)
    assert not [*connection.poll(1)]
    fake.requests.read()
    fake.respond(1)
    fake.call(2)
    overwrite(fake, 1, GARBAGE["ones"], [fake.responses])
    fake.call(3)
    trouble, call = connection.poll(2)
    assert trouble.text.endswith("missing at least 2 calls")
    assert (call.at, pairs([call])) == (2, [(3, 3)])
    fake.request(4)
    assert not [*connection.poll(3)]
    [pending] = connection.unanswered(5)
    assert (pending.request, pending.seconds) == (GETINFO.encode(nodeid=4), 2)


def test_lost_mcast_is_reported(fake):
    connection = watched(fake, service="cpg")
    pass_through(fake.requests, cpg.MCAST.encode(guarantee=2, message=b"text"))
    overwrite(fake, 1, GARBAGE["ones"])
    [trouble] = connection.poll(1)
    assert trouble.text.endswith("missing at least 1 call")


def test_lost_events_are_reported(fake):
    connection = watched(fake)
    pass_through(fake.events, EVENT)
    overwrite(fake, 1, GARBAGE["ones"])
    pass_through(fake.events, EVENT)
    trouble, event = connection.poll(1)
    assert trouble.text == "events were overwritten before they could be traced"
    assert (event.at, event.data) == (1, EVENT)


def test_too_many_pending_calls_are_dropped(fake, monkeypatch):
    monkeypatch.setattr("votequorum_ipc.trace.connection._MAX_PENDING", 2)
    connection = watched(fake)
    request = GETINFO.encode(nodeid=1)
    pass_through(fake.requests, request, request)
    assert not [*connection.poll(1)]
    pass_through(fake.requests, request)
    [trouble] = connection.poll(2)
    assert trouble.text.endswith("missing at least 3 calls")


@pytest.mark.parametrize("catches_up", [True, False])
def test_tracing_starts_on_busy_client(fake, monkeypatch, catches_up):
    """A response arrives while the tracer samples the rings. Calls are only paired if none is in flight."""
    monkeypatch.setattr("votequorum_ipc.trace.connection._IDLE_POINT_SAMPLES", 4)
    fake.call(1)
    pass_through(fake.requests, GETINFO.encode(nodeid=2))
    connection = watched(fake, is_new=False)
    write_pointer = connection._responses.write_pointer
    looks = itertools.count(1)

    def progress():
        if next(looks) == 4:
            fake.respond(2)
            if not catches_up:
                pass_through(fake.requests, GETINFO.encode(nodeid=3))
        return write_pointer()

    monkeypatch.setattr(connection._responses, "write_pointer", progress)
    assert pairs(connection.poll(1)) == ([(1, 1), (2, 2)] if catches_up else [])


def test_unknown_service_keeps_causal_order(fake):
    pass_through(fake.events, EVENT)
    fake.call()
    assert [each.name for each in watched(fake, service="shop").poll(1)] == ["request", "response", "event"]


def test_stall_reports_back_off_and_reset(fake):
    connection = watched(fake)
    fake.events.write(EVENT)
    fake.events.write(EVENT)
    assert stall_times(connection, [10, 10.4, 10.5, 14.9, 15, 16]) == [10.5, 15]
    fake.events.read()
    assert stall_times(connection, [20, 21]) == [21]


def test_stall_names_the_oldest_call(fake):
    connection = watched(fake)
    fake.request()
    assert not [*connection.poll(1)]
    fake.requests.write(QDEVICE_REGISTER.encode(name="device"))
    assert not [*connection.poll(2)]
    assert [trouble.text for trouble in connection.stalls(3)] == ["no response to getinfo after 2.0 s"]


def test_full_ring_of_unknown_service(fake):
    """The unread events wrap around the end of the ring."""
    pass_through(fake.events, bytes(4000))
    while fake.events.write(EVENT):
        pass
    connection = watched(fake, service="shop")
    [trouble] = [*connection.stalls(1), *connection.stalls(2)]
    assert trouble.text.endswith("; the ring is full")


def test_stray_response_is_not_a_loss(fake):
    connection = watched(fake)
    fake.respond()
    assert not [*connection.poll(1)]


def test_call_in_flight_is_not_an_idle_point(fake, monkeypatch):
    """Between any two samples, the client gets a response and sends its next request."""
    pass_through(fake.requests, GETINFO.encode(nodeid=0))
    connection = watched(fake, is_new=False)
    pointers = connection._requests.pointers
    nodeids = itertools.count()

    def progress():
        nodeid = next(nodeids)
        fake.respond(nodeid)
        pass_through(fake.requests, GETINFO.encode(nodeid=nodeid + 1))
        return pointers()

    monkeypatch.setattr(connection._requests, "pointers", progress)
    monkeypatch.setattr(connection._requests, "write_pointer", lambda: pointers()[0])
    assert not [*connection.poll(1)]
