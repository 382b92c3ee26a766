"""Tests for the human-readable descriptions of messages."""

import construct as c
import pytest

from protocol_specs.frames import find, layout_of, load
from votequorum_ipc._describe import _MUTATING_REQUESTS, changes, describe, describe_opaque
from votequorum_ipc.types import InfoFlags, NodeState, ShutdownFlags, TrackFlags, TrackType, ValueType
from votequorum_ipc.wire import SERVICES, ServiceMessages, cfg, cmap, cpg, quorum, votequorum


@pytest.mark.parametrize(
    ("service", "message", "case", "words"),
    [
        ("votequorum", "getinfo request", "by its id", "getinfo(nodeid 1)"),
        ("votequorum", "getinfo response", "with a device's vote", "OK, quorate, 4 of 4 votes"),
        ("votequorum", "getinfo response", "unknown node", "NOT_EXIST"),
        (
            "votequorum",
            "quorum_notification event",
            "one node left",
            "not quorate, nodes 2 (DEAD) 3 (DEAD) 1",
        ),
        ("votequorum", "quorum_notification event", "with a device", "quorate, nodes 1 device"),
        (
            "votequorum",
            "qdevice_poll request",
            "poll with a vote",
            "qdevice_poll('Example', cast vote 1, ring 1.5)",
        ),
        ("cmap", "get response", "with room", "OK, 'node1'"),
        ("cmap", "set request", "a number", "set('example.number', 41)"),
        ("cfg", "tryshutdown request", "refused", "tryshutdown(REQUEST)"),
        ("setup", "connection response", "refused", "EACCES"),
    ],
)
def test_describe_recorded_message(service, message, case, words):
    frame = find(service, message, case)
    assert describe(layout_of(service, frame), frame.data).removeprefix("quorum_notification: ") == words


def test_descriptions_are_printable():
    for service in SERVICES:
        for frame in load(service):
            if layout := layout_of(service, frame):
                assert describe(layout, frame.data).isprintable()


@pytest.mark.parametrize(
    ("layout", "fields"),
    [
        (votequorum.QDEVICE_REGISTER, {"name": "\x1b[2J\n\u202e\udcff"}),
        (cmap.DELETE, {"key_name": "\x1b]0;title\a"}),
        (cmap.SET, {"key_name": "a", "type": 11, "value": b"\x1b[2J\0"}),
        (cpg.MCAST, {"guarantee": 2, "message": b"\x1b[2J"}),
    ],
    ids=str,
)
def test_control_characters_are_escaped(layout, fields):
    assert describe(layout, layout.encode(**fields)).isprintable()


def test_malformed_message_is_explained():
    assert describe(votequorum.GETINFO, b"\0" * 24).startswith("malformed: getinfo request.size: ")
    assert describe(votequorum.GETINFO_RESPONSE, b"").startswith("malformed: ")


def test_requests_are_classed_as_read_or_write():
    assert changes(votequorum.SETVOTES)
    assert not changes(votequorum.GETINFO)
    assert not changes(cmap.SET_RESPONSE)
    named = {layout.title for layouts in SERVICES.values() for layout in layouts if changes(layout)}
    assert named == {f"{name} request" for name in _MUTATING_REQUESTS}


def test_long_payload_is_summarized():
    """The summary shows the payload's size and its first printable string."""
    mcast = cpg.MCAST.encode(guarantee=2, message=bytes(100) + b"<cib_command t='cib'>\xff" + b"x" * 99)
    assert describe(cpg.MCAST, mcast) == """mcast(221 bytes with "<cib_command t='cib'>")"""


@pytest.mark.parametrize(
    ("flags", "verdict"),
    [(InfoFlags.QUORATE, "quorate"), (0xFFFF - InfoFlags.QUORATE, "not quorate"), (0, "not quorate")],
)
def test_getinfo_shows_quorum_and_votes(flags, verdict):
    layout = votequorum.GETINFO_RESPONSE
    votes = {
        "votes": 2,
        "total_votes": 3,
        "quorum": 4,
        "expected_votes": 5,
        "highest_expected": 6,
        "qdevice_votes": 0,
    }
    data = layout.encode(nodeid=1, state=NodeState.MEMBER, flags=flags, qdevice_name="", **votes)
    assert describe(layout, data) == f"OK, {verdict}, 3 of 5 votes"


@pytest.mark.parametrize(
    ("layout", "fields", "text"),
    [
        (cmap.SET_RESPONSE, {}, "OK"),
        (cmap.SET_RESPONSE, {"error": 0}, "OK"),
        (cmap.SET_RESPONSE, {"error": 9999}, "error 9999"),
        (cmap.SET, {"key_name": "a", "type": ValueType.BINARY, "value": b""}, "set('a', empty)"),
        (cmap.GET_RESPONSE, {"value_len": 6, "type": ValueType.STRING, "value": b""}, "OK, 6 bytes long"),
        (cmap.GET_RESPONSE, {"value_len": 2, "type": ValueType.BINARY, "value": b"abcd"}, "OK, b'ab'"),
        (
            cmap.TRACK_ADD,
            {"key_name": "a", "track_type": TrackType.ADD, "track_inst_handle": 1},
            "track_add('a', ADD)",
        ),
        (cfg.TRYSHUTDOWN, {"flags": 7}, "tryshutdown(7)"),
        (cfg.TESTSHUTDOWN, {"flags": ShutdownFlags.REGARDLESS}, "testshutdown: REGARDLESS"),
        (quorum.TRACKSTART, {"track_flags": TrackFlags.CHANGES}, "trackstart(CHANGES)"),
        (quorum.TRACKSTART, {"track_flags": 0}, "trackstart(0)"),
        (cpg.MCAST, {"guarantee": 2, "message": b"x" * 40}, f"mcast({b'x' * 40})"),
    ],
)
def test_describe_field_values(layout, fields, text):
    assert describe(layout, layout.encode(**fields)) == text


def test_key_change_shows_old_and_new():
    old = {"old_value_type": ValueType.UINT8, "old_value": b"\7"}
    new = {"new_value_type": ValueType.STRING, "new_value": b"x" * 50 + b"\0"}
    data = cmap.NOTIFY_CALLBACK.encode(
        track_inst_handle=1, key_name="a", event=TrackType.MODIFY, **old, **new
    )
    assert describe(cmap.NOTIFY_CALLBACK, data) == f"notify_callback: 'a' was 7, is '{'x' * 50}'"


def test_group_change_shows_who_left():
    data = cpg.CONFCHG_CALLBACK.encode(
        group_name="g", member_list=[(1, 10, 0)], left_list=[(2, 20, 3)], joined_list=[]
    )
    assert describe(cpg.CONFCHG_CALLBACK, data) == "confchg_callback: 'g', members 1:10, left 2:20"


@pytest.mark.parametrize(
    ("count", "text"),
    [
        (0, "OK, no members"),
        (2, "OK, members 1:10 2:20"),
        (385, "malformed: membership.member_count: 385 members do not fit in the list"),
    ],
)
def test_membership_shows_counted_entries(count, text):
    entries = [{"nodeid": nodeid, "pid": nodeid * 10, "reason": 0} for nodeid in range(1, 385)]
    data = cpg.MEMBERSHIP_RESPONSE.encode(member_count=count, member_list=cpg.ADDRESS[384].build(entries))
    assert describe(cpg.MEMBERSHIP_RESPONSE, data) == text


def test_own_message_may_share_a_name():
    layout = ServiceMessages("store").response("get", 0, "count" / c.Int32un)
    assert describe(layout, layout.encode(count=1)) == "OK, count 1"


def test_nodelist_shows_who_joined():
    layout = quorum.V1_NODELIST_NOTIFICATION
    data = layout.encode(ring_id=(1, 5), member_list=[1, 2], joined_list=[2], left_list=[3])
    assert describe(layout, data).endswith(": ring 1.5, members 1 2, joined 2, left 3")


def test_opaque_message_without_id():
    assert describe_opaque(b"\1").startswith("malformed: ")


def test_only_routine_requests_are_not_changes():
    """`trace --changes` hides these, so it must not hide anything else."""
    routine = ("get", "track", "iter", "mcast", "poll", "membership", "finalize", "set_current_map")
    for service in ("cfg", "cmap", "cpg", "quorum", "votequorum"):
        for layout in SERVICES[service]:
            if layout.title.endswith(" request"):
                assert changes(layout) != any(word in layout.name for word in routine), layout.title
