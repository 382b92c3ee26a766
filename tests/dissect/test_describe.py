"""Tests for the human-readable descriptions of messages."""

import pytest

from protocol_specs.frames import find, layout_of, load
from votequorum_ipc.dissect import _MUTATING_REQUESTS, changes, describe
from votequorum_ipc.wire import SERVICES, cmap, cpg, votequorum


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
