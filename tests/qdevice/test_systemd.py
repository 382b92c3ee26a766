"""Tests the notifications that we send to systemd, by receiving them on a fake notification socket."""

from __future__ import annotations

import configparser
import contextlib
import os
import shlex
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
import trio

from harness.waiting import DEADLINE
from votequorum_ipc.cli.app import app
from votequorum_ipc.cluster import DeviceConfig
from votequorum_ipc.qdevice.systemd import Notifier
from votequorum_ipc.testing import simulated_cluster

UNIT = Path(__file__).parents[2] / "contrib" / "votequorum-qdevice@.service"


@contextlib.contextmanager
def notify_socket(address: str) -> Iterator[socket.socket]:
    """Open the service manager's socket. `address` is the value of $NOTIFY_SOCKET."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifications:
        notifications.bind(address.replace("@", "\0", 1))
        notifications.settimeout(DEADLINE)
        yield notifications


def receive_variables(notifications: socket.socket) -> dict[str, str]:
    lines = notifications.recv(65536).decode().split("\n")
    return dict(line.split("=", 1) for line in lines)


@pytest.mark.parametrize("kind", ["path", "abstract"])
def test_notify_sends_key_value_pairs(tmp_path: Path, kind: str) -> None:
    address = str(tmp_path / "notify") if kind == "path" else f"@votequorum-ipc-test-{os.getpid()}"
    with notify_socket(address) as notifications:
        Notifier({"NOTIFY_SOCKET": address}).notify(READY="1", STATUS="votes\nand\rmore=x")
        assert receive_variables(notifications) == {"READY": "1", "STATUS": "votes and more=x"}


@pytest.mark.parametrize("address", ["", "relative", "/no/such/socket", "@" + "x" * 200])
def test_invalid_notify_socket_is_ignored(address: str) -> None:
    Notifier({"NOTIFY_SOCKET": address}).notify(READY="1")


def test_notify_does_not_block_if_socket_is_full(tmp_path: Path) -> None:
    address = str(tmp_path / "notify")
    with notify_socket(address):
        notifier = Notifier({"NOTIFY_SOCKET": address})
        for _ in range(2000):
            notifier.notify(STATUS="x" * 100)


@pytest.mark.parametrize(
    ("environment", "interval"),
    [
        ({}, None),
        ({"WATCHDOG_USEC": "20000000"}, 20.0),
        ({"WATCHDOG_USEC": "20000000", "WATCHDOG_PID": str(os.getpid())}, 20.0),
        ({"WATCHDOG_USEC": "20000000", "WATCHDOG_PID": "1"}, None),
        ({"WATCHDOG_USEC": "0"}, None),
        ({"WATCHDOG_USEC": "-5"}, None),
        ({"WATCHDOG_USEC": "soon"}, None),
    ],
)
def test_watchdog_interval_parsing(environment: dict[str, str], interval: float | None) -> None:
    assert Notifier(environment).watchdog_interval == interval


@pytest.mark.parametrize(("microseconds", "pings"), [("1000000", 5), ("20000000", 3)])
async def test_watchdog_ping_rate(
    tmp_path: Path, autojump_clock: trio.testing.MockClock, microseconds: str, pings: int
) -> None:
    """Twice per interval, and at least once per second."""
    address = str(tmp_path / "notify")
    with notify_socket(address) as notifications:
        notifications.setblocking(False)
        notifier = Notifier({"NOTIFY_SOCKET": address, "WATCHDOG_USEC": microseconds})
        with trio.move_on_after(2.2):
            await notifier.keep_watchdog(lambda: 0)
        for _ in range(pings):
            assert receive_variables(notifications) == {"WATCHDOG": "1", "WATCHDOG_USEC": microseconds}
        with pytest.raises(BlockingIOError):
            notifications.recv(1)


async def test_systemd_is_notified_from_start_to_stop(tmp_path: Path) -> None:
    """Run the real command as a service, and check readiness, status, watchdog pings and SIGTERM handling."""
    address = str(tmp_path / "notify")
    environment = os.environ | {"NOTIFY_SOCKET": address, "WATCHDOG_USEC": "200000"}
    environment.pop("WATCHDOG_PID", None)
    seen: list[dict[str, str]] = []
    with notify_socket(address) as notifications:

        async def until(name: str, value: str) -> None:
            while not any(value in one.get(name, "") for one in seen):
                seen.append(await trio.to_thread.run_sync(receive_variables, notifications))

        async with simulated_cluster(nodes=2, device=DeviceConfig(votes=1)) as cluster:
            command = [sys.executable, "-m", "votequorum_ipc", "qdevice", "run", "--name", "device"]
            options = ["--exec", "true", "--state-dir", str(tmp_path), "--address", cluster.address(1)]
            process = await trio.lowlevel.open_process([*command, *options], env=environment)
            try:
                await until("READY", "1")
                await until("STATUS", "votes: 1 of 1 commands succeeded")
                seen.clear()
                await until("WATCHDOG", "1")
                process.terminate()
                await until("STOPPING", "1")
                assert await process.wait() == 0
            finally:
                process.kill()
                await process.wait()


def test_unit_file_runs_valid_qdevice_command() -> None:
    unit = configparser.RawConfigParser(strict=False)
    unit.optionxform = str  # type: ignore[assignment]
    unit.read_string(UNIT.read_text())
    service = unit["Service"]
    assert service["Type"] == "notify"
    assert int(service["WatchdogSec"]) > 0
    words = shlex.split(service["ExecStart"].replace("\\\n", " "))
    assert Path(words[0]).name == "votequorum-ipc"
    arguments = [word for word in words[1:] if not word.startswith("$")]
    # The `--exec` options come from the environment file, so we supply one. All other options must be valid.
    assert arguments[:2] == ["qdevice", "run"]
    context = click.Context(app)
    command = app.get_command(context, "qdevice").get_command(context, "run")
    parsed = command.make_context("run", [*arguments[2:], "--exec", "true"])
    assert parsed.params["name"] == "%i"
    assert unit["Unit"]["After"] == "corosync.service"
