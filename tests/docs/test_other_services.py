"""The programs in "Call other libqb services" work with recorded messages, and with a libqb server."""

from __future__ import annotations

import bz2
import signal
import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest

from harness import leftovers
from harness.compiler import require_gcc
from harness.host import ROOT
from harness.markdown import code_blocks
from harness.waiting import eventually
from votequorum_ipc import MessageError, ipc, wire

PAGE = (ROOT / "docs" / "protocol" / "other-services.md").read_text()
PACEMAKER_PROGRAM, USBGUARD_PROGRAM = code_blocks(PAGE, "python no-run")
PACEMAKER = PACEMAKER_PROGRAM.partition("async def main")[0]
USBGUARD = USBGUARD_PROGRAM.partition("async def main")[0]

BYTES_PER_RULE = 240
"""The size of a rule from `usbguard generate-policy` in the response of USBGuard 1.1.2."""


@pytest.fixture
def start_usbguard(host, tmp_path):
    """A function that starts a stand-in for USBGuard, with a policy of some number of rules."""
    require_gcc("qb")
    program, log = tmp_path / "large_events", tmp_path / "log"
    subprocess.run(["gcc", Path(__file__).with_name("large_events.c"), "-lqb", "-o", program], check=True)
    log.touch()
    servers = []

    def start(rules, transport="shm"):
        servers.append(host.start([str(program), transport, str(rules * BYTES_PER_RULE)], log))
        eventually(lambda: "ready" in log.read_text())

    yield start
    for server in servers:
        server.signal(signal.SIGKILL)
        server.wait()
        server.close()
        leftovers.remove_files(server.pid)


def pacemaker_example(version):
    """Return the names that the program defines if this version of Pacemaker is installed."""
    names = {}
    with mock.patch("subprocess.check_output", return_value=f"Pacemaker {version}\n"):
        exec(PACEMAKER, names)
    return names


@pytest.mark.parametrize(
    ("version", "fields"),
    [
        ("2.1.5", "5600000000000000 0002000001000000"),
        ("3.0.0", "5600000000000000 0002000001000000"),
        ("3.0.1", "5600000000020000 0100000000000000"),
    ],
)
def test_pacemaker_header_depends_on_version(version, fields):
    """The request for 2.1.5 was recorded from cibadmin."""
    names = pacemaker_example(version)
    xml = b'<cib_command t="cib" cib_op="register" cib_clientname="cibadmin" cib_callopt="4096"/>\0'
    request = bytes.fromhex(f"0100000000000000 7e00000000000000 0000000000000000 {fields}") + xml
    assert names["COMMAND"].encode(id=1, flags=names["WANTS_RESPONSE"], payload=xml) == request
    assert names["REPLY"].decode(request).payload == xml  # Both directions use the same header.


@pytest.mark.parametrize(
    ("version", "parts"),
    [
        pytest.param("2.1.5", [(0x30000, b"<a>text</a>\0")], id="old"),
        pytest.param("2.1.5", [(0x30001, bz2.compress(b"<a>text</a>\0"))], id="compressed"),
        pytest.param("3.0.3", [(0x30000, b"<a>text</a>\0")], id="new"),
        pytest.param("3.0.3", [(0xB0000, b"<a>te\0"), (0xB0000, b"xt\0"), (0x1B0000, b"</a>\0")], id="parts"),
    ],
)
async def test_pacemaker_example_reads_whole_reply(version, parts):
    """The flags were recorded from pacemaker-based."""
    names = pacemaker_example(version)
    events = [names["REPLY"].encode(id=2, flags=flags, payload=payload) for flags, payload in parts]
    connection = mock.Mock(next_event=mock.AsyncMock(side_effect=events))
    assert (await names["read_reply"](connection)).text == "text"


def test_usbguard_example_decodes_recorded_event():
    """Recorded from usbguard-daemon 1.1.2."""
    names = {}
    exec(USBGUARD, names)
    header = bytes.fromhex("07000000717f0000 3a000000717f0000 0000000000000000")
    event = header + bytes.fromhex("0a020801 12020a00 1a180a16 08011212") + b"allow id 1d6b:0002"
    rules = names["RULES"].decode(event)
    assert (rules.error, rules.protobuf[16:]) == (0, b"allow id 1d6b:0002")


@pytest.mark.extended
@pytest.mark.parametrize("rules", [40, 4000])
def test_usbguard_example_lists_large_policy(host, start_usbguard, rules):
    start_usbguard(rules)
    result = host.run([sys.executable, "-c", USBGUARD_PROGRAM])
    assert result.stderr == ""
    assert result.stdout == f"0 {b'r' * (rules * BYTES_PER_RULE - 16)}\n"


@pytest.mark.parametrize("transport", ["shm", "socket"])
async def test_oversized_event_names_max_msg_size(start_usbguard, transport):
    start_usbguard(rules=40, transport=transport)
    request = wire.ServiceMessages("usbguard").request("list_rules", 7, is_answered=False)
    async with ipc.connect("usbguard") as connection:
        await connection.send(request.encode())
        with pytest.raises(MessageError, match="connect with a larger max_msg_size"):
            await connection.next_event()
