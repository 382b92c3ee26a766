"""Runs corosync under valgrind, and administers it while our programs are attached."""

from __future__ import annotations

import re
import shlex
import signal
import sys
from dataclasses import replace

import pytest

from harness.config import SLOW_TOTEM, Config, Device, Node
from harness.daemon import Daemon
from harness.valgrind import memory_faults
from harness.waiting import eventually
from tests.cli.command import COMMAND, votequorum_ipc
from votequorum_ipc import InfoFlags

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("under_valgrind")]

CONFIG = Config(
    nodes=(Node(1, votes=3),),
    quorum={"wait_for_all": 1},
    device=Device(model="votequorum-ipc", votes=1),
    totem=SLOW_TOTEM,
)
RELOAD = "corosync-cfgtool -R"
CANCEL_WAIT = "corosync-cmapctl -s quorum.cancel_wait_for_all u8 1"
LEASE = """
import sys, trio
from votequorum_ipc.qdevice import Lease, run_qdevice
trio.run(run_qdevice, "disk", Lease(sys.argv[1]), 0.05)
"""


def administer(daemon: Daemon, command: str) -> None:
    result = daemon.run(["sh", "-c", command])
    assert memory_faults(daemon) == [], command
    assert result.returncode == 0, result


def shut_down(daemon: Daemon) -> None:
    daemon.signal(signal.SIGTERM)
    eventually(lambda: not daemon.alive, otherwise=daemon.log_tail)
    assert "ERROR SUMMARY" in daemon.log_text()
    assert memory_faults(daemon) == []


def reload_repeatedly(daemon: Daemon) -> None:
    larger = replace(CONFIG, nodes=(Node(2, "127.0.0.2"), *CONFIG.nodes))
    slower = replace(CONFIG, totem={"token": 12_000})
    for config in [larger, CONFIG, slower, CONFIG] * 10:
        (daemon.directory / "corosync.conf").write_text(config.render(daemon.directory / "state"))
        administer(daemon, f"for _ in 1 2 3; do ({RELOAD}; {RELOAD}) & done; wait")
        position = daemon.run(["corosync-cmapctl", "-g", "nodelist.local_node_pos"])
        assert "(u32)" in position.stdout, "corosync has lost the key"


def change_keys(daemon: Daemon) -> None:
    for command in [
        "corosync-quorumtool -v 4 -n 1",
        "corosync-quorumtool -e 6",
        "corosync-cmapctl -s quorum.device.votes u32 0",
        "corosync-cmapctl -s quorum.device.votes u32 1",
        "corosync-cmapctl -s quorum.expected_votes u32 4",
        "corosync-cmapctl -d quorum.expected_votes",
        "corosync-cmapctl -s totem.token u32 11000",
        CANCEL_WAIT,
        CANCEL_WAIT,
        RELOAD,
        CANCEL_WAIT,
    ]:
        administer(daemon, command)


@pytest.mark.parametrize("operate", [reload_repeatedly, change_keys])
def test_programs_cause_no_memory_fault(start_daemon, tmp_path, operate):
    daemon = start_daemon(CONFIG)
    store = tmp_path / "lease"
    store.mkdir()
    metrics = tmp_path / "corosync.prom"
    commands = {
        "device": [sys.executable, "-c", LEASE, str(store)],
        "lock": [*COMMAND, "run", "--lock", "job", "sleep", "1000"],
        "monitor": [*COMMAND, "monitor"],
        "exporter": [*COMMAND, "exporter", "--textfile", str(metrics), "--interval", "1"],
        "health": ["sh", "-c", f"while :; do {shlex.join(COMMAND)} health; done"],
    }
    processes = {name: daemon.host.start(argv, tmp_path / f"{name}.log") for name, argv in commands.items()}

    def are_attached():
        return (
            metrics.exists()
            and "quorate" in (tmp_path / "monitor.log").read_text().lower()
            and "QUORUM" in (tmp_path / "health.log").read_text()
            and (daemon.info() or {}).get("flags", 0) & InfoFlags.QDEVICE_CAST_VOTE
            and "votequorum-ipc:job" in daemon.run(["corosync-cpgtool"]).stdout
        )

    eventually(are_attached, otherwise=lambda: f"the programs are attached; see the logs in {tmp_path}")
    operate(daemon)
    for name, process in processes.items():
        assert process.alive, name
        process.signal(signal.SIGKILL)
        process.close()
    shut_down(daemon)


def test_one_shot_commands_leak_no_handle(start_daemon):
    daemon = start_daemon(Config())
    for command in ["health", "status", "exporter --once"]:
        assert "quorate" in votequorum_ipc(daemon, *command.split()).stdout.lower()
    shut_down(daemon)
    assert not re.findall(r"definitely lost.*\n.*\n.*qb_hdb_handle_create", daemon.log_text())
