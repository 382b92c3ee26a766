"""Run the commands of docs/operations/restoring-quorum.md on real daemons."""

import re

import pytest

from harness.cluster import three_nodes
from harness.config import SLOW_TOTEM, Config, Device, Node
from harness.host import ROOT
from harness.waiting import DEADLINE, eventually
from tests.cli.command import votequorum_ipc
from tests.conftest import StartCluster, StartDaemon

pytestmark = pytest.mark.extended

TEXT = (ROOT / "docs" / "operations" / "restoring-quorum.md").read_text()

NO_DEVICE = "No quorum device"
FFSPLIT = "corosync-qdevice with `ffsplit` or two nodes"
LMS = "A device with `lms`"
TRACKED = "Tracked expected votes"


def section(heading: str) -> str:
    _, _, rest = TEXT.partition(f"\n## {heading}\n")
    text, _, _ = rest.partition("\n## ")
    return text


def rescue_commands(heading: str, *, wait_for_all: bool = False) -> list[tuple[str, str]]:
    """Return the arguments and the output of each console example in the steps that apply."""
    commands = []
    for step in re.split(r"^\d\. ", section(heading), flags=re.MULTILINE):
        if wait_for_all or not step.startswith("Only with `wait_for_all`"):
            commands += re.findall(r"^ *\$ votequorum-ipc (.*)\n *(.*\n)", step, re.MULTILINE)
    assert commands, f"no commands under {heading!r}"
    return commands


@pytest.mark.parametrize(
    ("heading", "node_count", "device", "quorum"),
    [
        pytest.param(NO_DEVICE, 3, None, {}, id="no_device"),
        pytest.param(FFSPLIT, 2, Device(), {}, id="ffsplit"),
        pytest.param(FFSPLIT, 2, Device(), {"wait_for_all": 1}, id="ffsplit_wait_for_all"),
        pytest.param(LMS, 3, Device(votes=2), {}, id="lms"),
        pytest.param(LMS, 3, Device(votes=2), {"wait_for_all": 1}, id="lms_wait_for_all"),
        pytest.param(TRACKED, 3, None, {"expected_votes_tracking": 1}, id="tracked"),
        pytest.param(
            TRACKED, 3, None, {"expected_votes_tracking": 1, "wait_for_all": 1}, id="tracked_wait_for_all"
        ),
    ],
)
def test_rescue_restores_quorum(
    start_daemon: StartDaemon,
    heading: str,
    node_count: int,
    device: Device | None,
    quorum: dict[str, int],
) -> None:
    nodes = tuple(Node(nodeid, f"127.0.0.{nodeid}") for nodeid in range(1, node_count + 1))
    daemon = start_daemon(Config(nodes=nodes, device=device, quorum=quorum))
    assert votequorum_ipc(daemon, "status").returncode == 2
    for command, output in rescue_commands(heading, wait_for_all="wait_for_all" in quorum):
        assert votequorum_ipc(daemon, *command.split()).stdout == output
    eventually(lambda: votequorum_ipc(daemon, "status").returncode == 0, otherwise="the node is quorate")


@pytest.mark.slow
def test_way_back_keeps_quorum(start_cluster: StartCluster) -> None:
    """Follow the steps for three nodes without a device. corosync logs every change of a node's quorum."""
    cluster = start_cluster(Config(nodes=three_nodes(), totem={**SLOW_TOTEM, "hold": 100}))
    survivor, *missing = cluster
    for node in missing:
        node.stop()
    cluster.wait_agreed()
    assert votequorum_ipc(survivor, "status", "--timeout", str(DEADLINE)).returncode == 2
    log_lengths = {node.nodeid: len(node.log_text()) for node in cluster}

    for command, output in rescue_commands(NO_DEVICE):
        assert votequorum_ipc(survivor, *command.split()).stdout == output
    assert votequorum_ipc(survivor, "status", "--timeout", str(DEADLINE)).returncode == 0

    for node in missing:
        node.start()
        node.wait_ready()
        cluster.wait_agreed()

    _, _, way_back = section(NO_DEVICE).partition("### Way back")
    (check,) = re.findall(r"`votequorum-ipc (.*?)`", way_back)
    for node in cluster:
        result = votequorum_ipc(node, *check.split(), "--timeout", str(DEADLINE))
        assert result.stdout.startswith("QUORUM OK - quorate with 3 of 3 votes")
        log = node.log_text()[log_lengths[node.nodeid] :]
        _, has_quorum, since_quorum = log.partition("within the primary component")
        assert has_quorum
        assert "non-primary component" not in since_quorum
        # A returning node must only become quorate together with the survivor.
        assert re.findall(r"Members\[\d\]: (\d)", since_quorum)[0] == str(survivor.nodeid)


@pytest.mark.parametrize("has_device", [False, True])
def test_hint_while_waiting_for_all(start_daemon: StartDaemon, has_device: bool) -> None:
    """With a quorum device, cancelling the wait can crash corosync, so we point to the rescue instead."""
    nodes = (Node(1, "127.0.0.1", votes=3), Node(2, "127.0.0.2"))
    device = Device(votes=1) if has_device else None
    daemon = start_daemon(Config(nodes=nodes, device=device, quorum={"wait_for_all": 1}))
    output = votequorum_ipc(daemon, "health").stdout
    assert ("restoring-quorum.md" in output) == has_device
    assert ("cancel_wait_for_all" in output) != has_device
