"""Every command shows the control characters in a peer's text as backslash escapes."""

import secrets
import socket
import subprocess
from dataclasses import replace
from unittest import mock

import pytest
from click.testing import CliRunner
from prometheus_client import generate_latest

from harness.waiting import DEADLINE
from tests.check.configurations import conf
from tests.cli.command import start
from tests.running.support import Run
from votequorum_ipc import Cmap, Library, ValueType, watch_quorum
from votequorum_ipc.blocking import Cpg
from votequorum_ipc.cli import holder
from votequorum_ipc.cli.app import app
from votequorum_ipc.cli.cmap import key_line
from votequorum_ipc.cli.common.output import LossyOutput
from votequorum_ipc.cli.common.tables import status_text
from votequorum_ipc.cli.exporter.collector import CorosyncCollector
from votequorum_ipc.cli.monitor.live import panes
from votequorum_ipc.cli.monitor.live.outlook import outlook
from votequorum_ipc.cluster import ClusterConfig, NodeConfig
from votequorum_ipc.node._formatting.notices import NoticeTracker
from votequorum_ipc.node.overview import read_once
from votequorum_ipc.testing import DeviceConfig, simulated_cluster_in_thread
from votequorum_ipc.trace.messages import Client, Program, Trouble
from votequorum_ipc.trace.recording import Recorder

RESET = "\x1bc"
"""Resets a terminal. Unlike a color, click doesn't remove it from the output to a pipe."""

SHOWN = r"\x1bc"


@pytest.fixture
def cluster():
    """Three nodes with two links and a device, all with `RESET` in their names. Node 3 is down."""
    nodes = tuple(
        NodeConfig(node, name=f"node{node}{RESET}", addresses=(f"a{node}{RESET}", f"b{node}{RESET}"))
        for node in (1, 2, 3)
    )
    with simulated_cluster_in_thread(config=ClusterConfig(nodes, device=DeviceConfig(votes=1))) as cluster:
        cluster.qdevice(1, name=f"disk{RESET}")
        cluster.kill(3)
        yield cluster


def output_of(*arguments):
    return CliRunner().invoke(app, arguments, catch_exceptions=False).output


def query(cluster, command):
    """Run a command on node 1. With the default timeout, `status` omits the links on a busy machine."""
    return output_of(*command.split(), "--timeout", str(DEADLINE), "--address", cluster.address(1))


def assert_escaped(output):
    assert RESET not in output
    assert SHOWN in output


# --- One-shot commands ---


@pytest.mark.parametrize(
    "command",
    [
        "status",
        "health",
        "links",
        "qdevice status",
        "cmap list nodelist.node.",
        "cmap get --quiet nodelist.node.0.name",
    ],
)
def test_names_are_escaped(cluster, command):
    assert_escaped(query(cluster, command))


def test_missing_nodes_are_escaped(cluster):
    cluster.kill(2)
    assert_escaped(query(cluster, "status"))


@pytest.mark.parametrize("command", ["status", "links"])
def test_link_remark_is_escaped(cluster, command):
    cluster.link(1, 2, 0, mtu=100)
    assert f"to node2{SHOWN} carries no data" in query(cluster, command)


def test_group_is_escaped(cluster):
    with Cpg.initialize(address=cluster.address(1)) as cpg:
        cpg.join(f"group{RESET}")
        output = query(cluster, "status --groups")
    assert f"group{SHOWN}" in output
    assert RESET not in output


async def test_provider_and_error_are_escaped(cluster):
    overview = await read_once(cluster.address(1), link_seconds=DEADLINE)
    status = replace(overview.reported, provider=RESET)
    assert_escaped(status_text(replace(overview, reported=status, errors={"cfg": Library(RESET)})))


def test_lock_holder_is_escaped(cluster, monkeypatch):
    monkeypatch.setattr(holder.Contender, "holder", 2)
    assert output_of("holder", "web", "--address", cluster.address(1)) == f"node2{SHOWN}\n"


def test_cmap_key_and_bytes_are_escaped():
    assert key_line(RESET, ValueType.BINARY, b"\x1b\x7f\x9b", binary=True) == rf"{SHOWN} (bin) = \x1B\x7F\x9B"


def test_deleted_key_is_escaped(cluster, monkeypatch):
    """corosync rejects such a key, but another server can list it."""
    monkeypatch.setattr(Cmap, "keys", mock.AsyncMock(return_value=[f"test.{RESET}"]))
    monkeypatch.setattr(Cmap, "delete", mock.AsyncMock())
    assert_escaped(output_of("cmap", "delete", "--prefix", "test.", "--address", cluster.address(1)))


def test_trace_summary_is_escaped(tmp_path):
    recorder = Recorder(tmp_path / "trace")
    recorder.add(Trouble(1, Client(Program(7, RESET), service=RESET), "was refused"))
    recorder.close()
    assert_escaped(output_of("trace", "--summary", "--read", str(tmp_path / "trace")))


@pytest.mark.parametrize(
    "arguments", ["--faults 1 ours theirs", "--from ours theirs", "--together ours theirs"]
)
def test_checked_configuration_is_escaped(tmp_path, monkeypatch, arguments):
    """The file's name and one of its values contain `RESET`."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "ours").write_text(conf(2))
    device = ["device {", "model: net", "votes: 1", "net {", f"host: qnetd{RESET}", "}", "}"]
    (tmp_path / f"theirs{RESET}").write_text(conf(2, *device))
    assert_escaped(output_of("check", *f"{arguments}{RESET}".split()))


# --- Long-running commands ---


async def test_metric_labels_are_escaped(cluster):
    overview = await read_once(cluster.address(1), link_seconds=DEADLINE)
    assert_escaped(generate_latest(CorosyncCollector(lambda: overview)).decode())


def test_warning_is_escaped(capfd):
    """`run`, `exporter` and `monitor` print their warnings this way."""
    LossyOutput().error(RESET)
    assert_escaped(capfd.readouterr().err)


def test_ballot_is_escaped(cluster, tmp_path):
    options = ["--name", f"disk{RESET}", "--exec", f"false {RESET}", "--state-dir", str(tmp_path)]
    with start(
        "qdevice", "run", *options, "--address", cluster.address(2), stdout=subprocess.PIPE
    ) as process:
        assert_escaped(next(line for line in process.stdout if "false" in line))
        process.terminate()
        process.wait(DEADLINE)


def test_hook_environment_is_escaped(cluster):
    cluster.kill(2)
    options = ["--exec", "printenv QUORUM_REASON", "--patience", "60"]
    with start("monitor", *options, "--address", cluster.address(1), stderr=subprocess.PIPE) as process:
        assert_escaped(process.stderr.readline())
        process.terminate()
        process.wait(DEADLINE)


def test_systemd_status_is_escaped(cluster):
    cluster.kill(2)
    environment = {"NOTIFY_SOCKET": f"@escaping-{secrets.token_hex(8)}"}
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(environment["NOTIFY_SOCKET"].replace("@", "\0"))
        systemd.settimeout(DEADLINE)
        with Run(cluster.address(1), "--", "true", environment=environment):
            while "missing" not in (status := systemd.recv(4096).decode()):
                pass
    assert_escaped(status)


async def test_monitor_notices_are_escaped(cluster):
    tracker = NoticeTracker()
    async with watch_quorum(cluster.address(1), patience=None) as watcher:
        await watcher.current()
        cluster.kill(2)
        notices = list(tracker.of_view(await watcher.current()))
    notices += tracker.of_links(
        (await read_once(cluster.address(1), link_seconds=DEADLINE)).links, merge=True
    )
    assert_escaped(" ".join(notice.text for notice in notices))
    assert_escaped(" ".join(notice.cause for notice in notices))


async def test_live_panes_are_escaped(cluster):
    async with watch_quorum(cluster.address(1), patience=None) as watcher:
        view = await watcher.current()
    assert_escaped(panes.heading(view, age=0, since=None, now=0, width=200).plain)
    assert_escaped(panes.reason(view, width=200)[0].plain)
    assert_escaped(outlook(view.status, 2, view.status.names))
    assert_escaped(" ".join(row.name for row in panes.node_rows(view, view.status, links=None)))
