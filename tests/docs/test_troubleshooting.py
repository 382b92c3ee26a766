"""Check that the troubleshooting page quotes the library's current messages, and that its commands work."""

import ast
import re

import pytest

from harness.config import Config, Device, Node
from harness.host import ROOT
from harness.waiting import eventually
from tests.cli.command import votequorum_ipc
from tests.conftest import StartDaemon

TEXT = (ROOT / "docs/troubleshooting.md").read_text()
QUOTED = re.findall(r'^`\w+`: "([^"]+)"', TEXT, re.MULTILINE)
SOURCES = [
    path
    for package in ("ipc", "node", "_runtime")
    for path in (ROOT / "votequorum_ipc" / package).glob("*.py")
]

NO_DEVICE = "No quorum device"
FFSPLIT = "Two nodes with `ffsplit`"
LMS = "A device with `lms`"
TRACKED = "Tracked expected votes"


def test_quoted_error_messages_exist_in_source():
    """On the page, "..." stands for a variable part of the message."""
    nodes = [node for source in SOURCES for node in ast.walk(ast.parse(source.read_text()))]
    strings = "\n".join(str(node.value) for node in nodes if isinstance(node, ast.Constant))
    fragments = [fragment for message in QUOTED for fragment in message.split("...")]
    assert len(fragments) > 10
    assert [fragment for fragment in fragments if fragment not in strings] == []


def rescue_commands(heading: str) -> list[tuple[str, str]]:
    """Return the arguments and the output of each console example under a heading."""
    _, _, rest = TEXT.partition(f"\n### {heading}\n")
    section, _, _ = rest.partition("\n#")
    commands = re.findall(r"^ *\$ votequorum-ipc (.*)\n *(.*\n)", section, re.MULTILINE)
    assert commands, f"no commands under {heading!r}"
    return commands


@pytest.mark.parametrize(
    ("headings", "node_count", "device", "quorum"),
    [
        pytest.param([NO_DEVICE], 3, None, {}, id="no_device"),
        pytest.param([FFSPLIT], 2, Device(), {}, id="ffsplit"),
        pytest.param([FFSPLIT], 2, Device(), {"wait_for_all": 1}, id="ffsplit_wait_for_all"),
        pytest.param([LMS], 3, Device(votes=2), {}, id="lms"),
        pytest.param([FFSPLIT, LMS], 3, Device(votes=2), {"wait_for_all": 1}, id="lms_wait_for_all"),
        pytest.param([TRACKED], 3, None, {"expected_votes_tracking": 1}, id="tracked"),
    ],
)
def test_rescue_restores_quorum(
    start_daemon: StartDaemon,
    headings: list[str],
    node_count: int,
    device: Device | None,
    quorum: dict[str, int],
) -> None:
    nodes = tuple(Node(nodeid, f"127.0.0.{nodeid}") for nodeid in range(1, node_count + 1))
    daemon = start_daemon(Config(nodes=nodes, device=device, quorum=quorum))
    assert votequorum_ipc(daemon, "status").returncode == 2
    for heading in headings:
        for command, output in rescue_commands(heading):
            assert votequorum_ipc(daemon, *command.split()).stdout == output
    eventually(lambda: votequorum_ipc(daemon, "status").returncode == 0, otherwise="the node is quorate")
