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


def test_quoted_error_messages_exist_in_source():
    """On the page, "..." stands for a variable part of the message."""
    nodes = [node for source in SOURCES for node in ast.walk(ast.parse(source.read_text()))]
    strings = "\n".join(str(node.value) for node in nodes if isinstance(node, ast.Constant))
    fragments = [fragment for message in QUOTED for fragment in message.split("...")]
    assert len(fragments) > 10
    assert [fragment for fragment in fragments if fragment not in strings] == []


@pytest.mark.parametrize(("wait_for_all", "commands"), [(0, slice(0, 2)), (1, slice(0, 2)), (0, slice(2, 3))])
def test_rescue_restores_quorum(start_daemon: StartDaemon, wait_for_all: int, commands: slice) -> None:
    nodes = (Node(1), Node(2, "127.0.0.2"))
    daemon = start_daemon(Config(nodes=nodes, device=Device(), quorum={"wait_for_all": wait_for_all}))
    assert votequorum_ipc(daemon, "status").returncode == 2
    _, _, section = TEXT.partition("## Restoring quorum during an outage")
    shown = re.findall(r"^\$ votequorum-ipc (.*)\n(.*\n)", section, re.MULTILINE)
    for command, output in shown[commands]:
        assert votequorum_ipc(daemon, *command.split()).stdout == output
    eventually(lambda: votequorum_ipc(daemon, "status").returncode == 0, otherwise="the node is quorate")
