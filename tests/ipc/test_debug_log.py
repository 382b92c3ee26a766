"""The debug log describes each message, provided that it was enabled when the connection was opened."""

from __future__ import annotations

import logging
import re
from unittest import mock

import pytest

from tests.ipc.server_thread import IMMEDIATE, request, threaded_server
from votequorum_ipc import CpgMessage, TrackType
from votequorum_ipc.blocking import Cmap, Cpg, Votequorum
from votequorum_ipc.ipc import connect
from votequorum_ipc.ipc.debug_log import with_debug_log
from votequorum_ipc.testing import simulated_cluster_in_process
from votequorum_ipc.wire import cmap as cmap_wire
from votequorum_ipc.wire import votequorum


@pytest.mark.parametrize("level", [logging.DEBUG, logging.INFO])
@pytest.mark.slow
def test_messages_are_logged_only_at_debug_level(caplog: pytest.LogCaptureFixture, level: int) -> None:
    with (
        simulated_cluster_in_process(nodes=3) as cluster,
        caplog.at_level(level, "votequorum_ipc"),
        Votequorum.initialize(address=cluster.address(1)) as vq,
    ):
        vq.getinfo(3)
        vq.setexpected(4)
    assert caplog.messages == [
        "votequorum -> getinfo(nodeid 3)",
        "votequorum <- OK, quorate, 3 of 3 votes",
        "votequorum -> setexpected(expected votes 4)",
        "votequorum <- OK",
    ] * (level == logging.DEBUG)


def test_values_and_payloads_are_redacted(caplog):
    secret = "correct horse battery staple"
    with (
        simulated_cluster_in_process(nodes=1) as cluster,
        caplog.at_level(logging.DEBUG, "votequorum_ipc"),
        Cmap.initialize(address=cluster.address(1)) as cmap,
        Cpg.initialize(address=cluster.address(1)) as cpg,
    ):
        cmap.track_add("my.key", TrackType.ADD)
        cmap.set("my.key", secret)
        assert cmap.get("my.key") == cmap.next_event().new == secret
        assert cmap.get_or_none("my.other") is None
        cpg.join("group")
        cpg.mcast(secret.encode())
        while not isinstance(cpg.next_event(), CpgMessage):
            pass
    assert "horse" not in caplog.text
    redacted = [re.sub(r" \(\d+ bytes\)", "", line) for line in caplog.messages if "redacted" in line]
    assert sorted(redacted) == [
        "cmap -> set request: 'my.key', value redacted",
        "cmap <- get response: value redacted",
        "cmap <- notify_callback event: 'my.key', old_value redacted, new_value redacted",
        "cpg -> mcast request: message redacted",
        "cpg <- deliver_callback event: 'group', message redacted",
    ]
    assert "cmap <- NOT_EXIST" in caplog.messages


async def test_body_of_unrecognized_message_is_not_logged(caplog):
    with threaded_server("shm") as server, caplog.at_level(logging.DEBUG, "votequorum_ipc"):
        async with connect("held", address=server.address) as connection:
            await connection.request(request(IMMEDIATE, 0x77777777))
    assert [line.partition(", header")[0] for line in caplog.messages] == [
        "held -> 24 bytes",
        "held <- 32 bytes",
    ]
    assert caplog.messages[0].endswith(f"header {request(IMMEDIATE)[:16].hex(' ')}")
    assert "77" not in "".join(caplog.messages)


SECRET = b"horse"


@pytest.mark.parametrize(
    ("service", "message"),
    [
        ("votequorum", votequorum.QDEVICE_GET_EXTRA_INFO_RESPONSE.encode(extra_info=SECRET)),
        ("cmap", cmap_wire.GET_RESPONSE.encode(error=0, value_len=5, type=12, value=SECRET)),
        (
            "votequorum",
            votequorum.QDEVICE_EXTRA_INFO_NOTIFICATION.encode(
                error=7, context=0, nodeid=1, extra_info=SECRET
            ),
        ),
    ],
    ids=["extra info", "error code 0", "event with error code"],
)
def test_unusual_message_is_redacted(caplog, service, message):
    with caplog.at_level(logging.DEBUG, "votequorum_ipc"):
        assert with_debug_log(mock.Mock(receive=lambda: message), service).receive() == message
    assert caplog.messages[0].endswith(" redacted")
