"""Each call returns what the C library returns for the same daemon at the same moment."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from harness.backends import AsyncFixture, all_backends
from harness.config import MANY_VOTES
from harness.cref import CS_OK, CMap, CQuorum, CVotequorum
from harness.cref.votequorum import knows_extra_info
from harness.daemon import Daemon
from harness.waiting import eventually_async
from tests.support import as_c, error_code_of, wait_for_queued_events
from votequorum_ipc import (
    Cmap,
    CsErrorCode,
    InvalidParam,
    NodelistNotification,
    NotExist,
    Quorum,
    QuorumNodelistNotification,
    QuorumNotification,
    QuorumType,
    QuorumV0Notification,
    QuorumV1Notification,
    RingId,
    TrackFlags,
    TryAgain,
    Votequorum,
)
from votequorum_ipc.types import TrackType
from votequorum_ipc.wire import reply_error
from votequorum_ipc.wire.cmap import GET_RESPONSE

LONGEST = "n" * 254


@contextlib.asynccontextmanager
async def _both() -> AsyncIterator[tuple[Votequorum, CVotequorum]]:
    with CVotequorum() as theirs:
        async with Votequorum.initialize() as ours:
            yield ours, theirs


@pytest.fixture
def both(daemon: Daemon) -> AsyncFixture:
    """Our handle and the C library's, on the same daemon."""
    return AsyncFixture(_both)


@pytest.fixture
def both_of_many_votes(many_votes_daemon: Daemon) -> AsyncFixture:
    """Like `both`, but on a daemon whose expected votes can be changed."""
    return AsyncFixture(_both)


@pytest.mark.parametrize("nodeid", [0, 1])
@all_backends()
async def test_getinfo_matches_libvotequorum(both: tuple[Votequorum, CVotequorum], nodeid: int) -> None:
    ours, theirs = both
    assert (CS_OK, as_c(await ours.getinfo(nodeid))) == theirs.getinfo(nodeid)


@all_backends()
async def test_getinfo_all_matches_libvotequorum(both):
    ours, theirs = both
    unknown, known = await ours.getinfo_all([99, 1])
    assert unknown.code == theirs.getinfo(99)[0]
    assert (CS_OK, as_c(known)) == theirs.getinfo(1)


@all_backends()
async def test_getinfo_fails_for_unknown_node(both: tuple[Votequorum, CVotequorum]) -> None:
    ours, theirs = both
    with pytest.raises(NotExist, match="4294967295"):
        await ours.getinfo(0xFFFFFFFF)
    assert theirs.getinfo(0xFFFFFFFF)[0] == CsErrorCode.NOT_EXIST


REFUSED: dict[str, tuple[Callable[[Votequorum], Any], Callable[[CVotequorum], int], CsErrorCode]] = {
    "setexpected below the votes present": (
        lambda ours: ours.setexpected(0),
        lambda theirs: theirs.setexpected(0),
        CsErrorCode.INVALID_PARAM,
    ),
    "setvotes of an unknown node": (
        lambda ours: ours.setvotes(7, 1),
        lambda theirs: theirs.setvotes(7, 1),
        CsErrorCode.NAME_NOT_FOUND,
    ),
    "trackstop without trackstart": (
        lambda ours: ours.trackstop(),
        lambda theirs: theirs.trackstop(),
        CsErrorCode.NOT_EXIST,
    ),
    "poll before register": (
        lambda ours: ours.qdevice_poll("device", True, RingId(1, 1)),
        lambda theirs: theirs.qdevice_poll(b"device", 1, (1, 1)),
        CsErrorCode.NOT_EXIST,
    ),
    "update before register": (
        lambda ours: ours.qdevice_update("device", "other"),
        lambda theirs: theirs.qdevice_update(b"device", b"other"),
        CsErrorCode.NOT_EXIST,
    ),
    "unregister before register": (
        lambda ours: ours.qdevice_unregister("device"),
        lambda theirs: theirs.qdevice_unregister(b"device"),
        CsErrorCode.NOT_EXIST,
    ),
    "master_wins before register": (
        lambda ours: ours.qdevice_master_wins("device", True),
        lambda theirs: theirs.qdevice_master_wins(b"device", 1),
        CsErrorCode.NOT_EXIST,
    ),
}


@pytest.mark.parametrize("name", REFUSED)
@all_backends()
async def test_error_codes_match_libvotequorum(both: tuple[Votequorum, CVotequorum], name: str) -> None:
    ours, theirs = both
    our_call, their_call, code = REFUSED[name]
    assert (await error_code_of(our_call(ours)), their_call(theirs)) == (code, code)


@all_backends()
async def test_c_client_sees_changed_votes(
    both: tuple[Votequorum, CVotequorum],
) -> None:
    ours, theirs = both
    await ours.setvotes(1, 3)
    await ours.setexpected(5)
    await eventually_async(lambda: theirs.getinfo(1)[1]["quorum"] == 3)
    info = await ours.getinfo()
    assert (info.node_votes, info.node_expected_votes, info.quorum) == (3, 5, 3)
    assert theirs.getinfo(1) == (CS_OK, as_c(info))


@all_backends()
async def test_qdevice_extra_info_needs_newer_corosync(both: tuple[Votequorum, CVotequorum]) -> None:
    """corosync 3.1.10 and older don't have the extra info calls."""
    ours, _ = both
    if knows_extra_info():
        pytest.skip("the test needs a corosync without qdevice extra info (3.1.10 or older)")
    with pytest.raises(InvalidParam, match=r"corosync 3\.2\.0 or later"):
        await ours.qdevice_set_extra_info(b"data")
    with pytest.raises(InvalidParam, match=r"corosync 3\.2\.0 or later"):
        await ours.qdevice_get_extra_info(1)
    assert (await ours.getinfo()).node_id == 1


@pytest.mark.parametrize("data", [b"12345", b"\0" * 8, bytes(range(256)) * 16, b""], ids=len)
@all_backends()
async def test_qdevice_extra_info_can_be_read_back(both: tuple[Votequorum, CVotequorum], data: bytes) -> None:
    ours, _ = both
    if not knows_extra_info():
        pytest.skip("qdevice extra info requires corosync 3.2.0 or later")
    await ours.qdevice_register("device")
    await ours.qdevice_set_extra_info(data)
    assert await ours.qdevice_get_extra_info(1) == data


@pytest.mark.parametrize("flags", list(TrackFlags))
@all_backends()
async def test_events_match_libvotequorum(
    both_of_many_votes: tuple[Votequorum, CVotequorum], flags: TrackFlags
) -> None:
    ours, theirs = both_of_many_votes
    context = (1 << 64) - 1
    await ours.trackstart(context, flags)
    assert theirs.trackstart(context, int(flags)) == CS_OK
    await ours.setexpected(MANY_VOTES + 1)
    count = {TrackFlags.CURRENT: 2, TrackFlags.CHANGES: 3, TrackFlags.CHANGES_ONLY: 1}[flags]
    await wait_for_queued_events(ours, count)
    await eventually_async(lambda: theirs.dispatch() == CS_OK and len(theirs.events) == count)
    received = [_as_c_event(await ours.next_event()) for _ in range(count)]
    assert received == theirs.events
    assert ours.connection.queued_events() == 0


def _as_c_event(event: Any) -> tuple[Any, ...]:
    match event:
        case QuorumNotification():
            return ("quorum", event.context, int(event.quorate), tuple((n, int(s)) for n, s in event.nodes))
        case NodelistNotification():
            return ("nodelist", event.context, tuple(event.ring_id), event.members)
        case QuorumV0Notification():
            return ("quorum", int(event.quorate), event.ring_seq, event.members)
        case QuorumV1Notification():
            return ("quorum", tuple(event.ring_id), int(event.quorate), event.members)
        case QuorumNodelistNotification():
            return ("nodelist", tuple(event.ring_id), event.members, event.joined, event.left)
        case _:
            return ("expectedvotes", event.context, event.expected_votes)


@all_backends()
async def test_second_trackstart_resends_state(
    both: tuple[Votequorum, CVotequorum],
) -> None:
    """The call fails with CS_ERR_EXIST, but the daemon still sends the current state."""
    ours, theirs = both
    await ours.trackstart()
    assert theirs.trackstart() == CS_OK
    assert (await error_code_of(ours.trackstart()), theirs.trackstart()) == (
        CsErrorCode.EXIST,
        CsErrorCode.EXIST,
    )
    expected = theirs.take()
    assert [_as_c_event(await ours.next_event()) for _ in expected] == expected
    assert len(expected) == 4


@all_backends()
async def test_no_events_after_trackstop(both: tuple[Votequorum, CVotequorum]) -> None:
    ours, theirs = both
    await ours.trackstart(flags=TrackFlags.CHANGES_ONLY)
    await ours.trackstop()
    assert theirs.trackstart(flags=4) == CS_OK
    await ours.setvotes(1, 2)
    await eventually_async(lambda: theirs.dispatch() == CS_OK and theirs.events)
    assert ours.connection.queued_events() == 0


@pytest.mark.parametrize("model", [0, 1])
@all_backends()
async def test_quorum_calls_match_libquorum(daemon: Daemon, model: Any) -> None:
    with CQuorum(model=model) as theirs:
        async with Quorum.initialize(model=model) as ours:
            assert ours.quorum_type == theirs.quorum_type == QuorumType.SET
            assert (CS_OK, int(await ours.getquorate())) == theirs.getquorate()
            await ours.trackstart()
            assert theirs.trackstart() == CS_OK
            expected = theirs.take()
            assert len(expected) == 1 + model
            assert [_as_c_event(await ours.next_event()) for _ in expected] == expected
            assert (await error_code_of(ours.trackstart()), theirs.trackstart()) == (CsErrorCode.EXIST,) * 2
            assert (await error_code_of(ours.trackstop()), theirs.trackstop()) == (CS_OK, CS_OK)
            assert (await error_code_of(ours.trackstop()), theirs.trackstop()) == (CS_OK, CS_OK)


@pytest.mark.parametrize("name", ["d", LONGEST, "Gerät"])
@all_backends()
async def test_valid_device_name_is_accepted(both: tuple[Votequorum, CVotequorum], name: str) -> None:
    """A device name may have 1 to 254 bytes."""
    ours, theirs = both
    await ours.qdevice_register(name)
    assert (await ours.getinfo()).qdevice_name == name
    assert theirs.qdevice_unregister(name.encode()) == CS_OK


@all_backends()
async def test_cmap_matches_libcmap(daemon: Daemon) -> None:
    with CMap() as theirs:
        async with Cmap.initialize() as ours:
            for prefix in ("", "nodelist.", "runtime.votequorum.", "no such prefix"):
                error, found = theirs.items(prefix)
                assert error == CS_OK
                keys = await ours.keys(prefix)
                assert keys == list(found)
                for key in keys:
                    assert (CS_OK, await ours.get_or_none(key)) == theirs.get(key), key
            with pytest.raises(NotExist, match=r"key 'no\.such\.key' does not exist"):
                await ours.get("no.such.key")


@all_backends()
async def test_long_cmap_value_is_read_in_full(daemon: Daemon) -> None:
    """The value is longer than the buffer of the first request."""
    value = "v" * 4000
    with CMap() as theirs:
        assert theirs.set("test.long", value) == CS_OK
        async with Cmap.initialize() as ours:
            assert await ours.get("test.long") == value


@all_backends()
async def test_cmap_get_retries_if_value_grows(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    """The value grows between the request for its length and the request for its content."""
    values = ["v" * length for length in range(300, 1000, 100)]
    with CMap() as theirs:
        async with Cmap.initialize() as ours:

            async def then_grow(message: bytes, **options: Any) -> bytes:
                response = await request(message, **options)
                told_length = reply_error(response) == CS_OK and not GET_RESPONSE.decode(response).value
                if told_length and growing:
                    assert theirs.set("test.growing", growing.pop(0)) == CS_OK
                return response

            request = ours.connection.request
            monkeypatch.setattr(ours.connection, "request", then_grow)
            for times in range(4):
                assert theirs.set("test.growing", values[0]) == CS_OK
                growing = values[1 : 1 + times]
                assert await ours.get("test.growing") == values[times]
            assert theirs.set("test.growing", values[0]) == CS_OK
            growing = values[1:]
            with pytest.raises(TryAgain, match=r"the value of 'test\.growing' kept growing"):
                await ours.get("test.growing")


@all_backends()
async def test_longest_cmap_value_is_read_intact(daemon: Daemon) -> None:
    longest = "v" * (16 * 1024 - 1)
    with CMap() as theirs:
        async with Cmap.initialize() as ours:
            track = await ours.track_add("test.", TrackType.ADD | TrackType.MODIFY | TrackType.PREFIX)
            for first in "ab":
                assert theirs.set("test.longest", first + longest[1:]) == CS_OK
                assert await ours.get("test.longest") == first + longest[1:]
            await ours.next_event()
            change = await ours.next_event()
            assert (change.track, change.old, change.new) == (track, "a" + longest[1:], "b" + longest[1:])
