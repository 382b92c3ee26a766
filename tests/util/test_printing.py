"""Control characters from other programs and nodes must not reach terminals or logs."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
import trio

from harness.backends import TASKS, all_backends, task_group
from tests.cli.command import run_cli
from votequorum_ipc import run_while_quorate, watch_quorum
from votequorum_ipc._runtime.backend import sleep
from votequorum_ipc._util.printing import json_text, printable
from votequorum_ipc.blocking import Cfg, Votequorum
from votequorum_ipc.cluster import ClusterConfig, NodeConfig
from votequorum_ipc.node._formatting.notices import NoticeTracker
from votequorum_ipc.qdevice import run_qdevice
from votequorum_ipc.testing import (
    DeviceConfig,
    SimulatedClusterProxy,
    simulated_cluster,
    simulated_cluster_in_thread,
)

TITLE = "\x1b]0;mine\x07"
"""Changes the title of a terminal."""

SHOWN = r"\x1b]0;mine\x07"


@pytest.fixture
def cluster() -> Iterator[SimulatedClusterProxy]:
    nodes = (NodeConfig(1, name="one"), NodeConfig(2, name=f"two{TITLE}"), NodeConfig(3, name="three"))
    with simulated_cluster_in_thread(config=ClusterConfig(nodes, device=DeviceConfig(votes=2))) as cluster:
        yield cluster


def test_device_name_is_escaped(cluster: SimulatedClusterProxy) -> None:
    with Votequorum.initialize(address=cluster.address(1)) as votequorum:
        votequorum.qdevice_register(f"device{TITLE}")
    done = run_cli("qdevice", "unregister", "--address", cluster.address(1))
    assert done.stdout == f"Unregistered: device{SHOWN}\n"


def test_kill_reason_is_escaped(cluster: SimulatedClusterProxy, caplog: pytest.LogCaptureFixture) -> None:
    with Cfg.initialize(address=cluster.address(1)) as cfg:
        cfg.kill_node(3, f"bye{TITLE}")
        cfg.local_get()
    assert caplog.messages == [f"node 3: killed by node 1: bye{SHOWN}"]


@all_backends()
async def test_node_name_in_quorum_notice_is_escaped(cluster: SimulatedClusterProxy) -> None:
    cluster.kill(2, 3)
    async with watch_quorum(cluster.address(1), patience=None) as watcher:
        notices = [*NoticeTracker().of_view(await watcher.current())]
    assert f"two{SHOWN}, three are missing" in notices[-1].cause


@all_backends(without={"blocking": TASKS})
async def test_node_name_in_log_is_escaped(
    cluster: SimulatedClusterProxy, caplog: pytest.LogCaptureFixture
) -> None:
    cluster.kill(2, 3)

    async def run() -> None:
        await run_while_quorate(sleep, 0, address=cluster.address(1))

    async with task_group() as group:
        group.start(run)
        while not caplog.messages:
            await sleep(0.01)
        group.cancel()
    assert f"two{SHOWN}, three are missing" in caplog.messages[0]


async def test_device_log_is_escaped(autojump_clock, caplog):
    """The device warns about the votes, the callback's error and its failed withdrawal."""

    def vote(view):
        raise LookupError(TITLE)

    async with simulated_cluster(3, device=DeviceConfig(votes=1)) as cluster:
        with trio.move_on_after(1):
            await run_qdevice(TITLE, vote, address=cluster.address(1), report=lambda ballot: cluster.pause(1))
    assert "did not shut down cleanly" in caplog.messages[-1]
    for message in caplog.messages:
        assert SHOWN in message
        assert TITLE not in message


@pytest.mark.parametrize("character", ["\r", "\t", "\x7f", "\x9b", "\u2028", "\u202e"], ids=ascii)
def test_every_kind_of_control_is_escaped(character):
    assert printable(character).isprintable()
    assert json_text(character).isprintable()
