"""Runs the commands of our systemd units as their settings prescribe, without systemd.

`make compat CELLS=systemd` tests the units under a real systemd.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import signal
import socket
import stat
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from harness.host import ROOT
from harness.waiting import DEADLINE
from tests.cli.command import COMMAND, ENVIRONMENT, start
from tests.running.support import Run
from votequorum_ipc.testing import DeviceConfig, simulated_cluster_in_thread

QDEVICE = "contrib/votequorum-qdevice@.service"
RUN = "contrib/votequorum-run@.service"
MONITOR = "contrib/votequorum-monitor@.service"
EXPORTER = "contrib/monitoring/votequorum-exporter.service"

NO_DAEMON = "@nothing-here-{service}"

DRAINS = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM, signal.SIGUSR1])
print(os.getpid())
signal.sigwait([signal.SIGTERM])
print("draining")
signal.sigwait([signal.SIGUSR1])
print("interrupted" if signal.SIGTERM in signal.sigpending() else "drained")
"""


def settings(unit: str) -> dict[str, str]:
    return dict(re.findall(r"^(\w+)=(.*)", (ROOT / unit).read_text(), re.MULTILINE))


def monitor_arguments(setting: str, hook: str, options: str) -> list[str]:
    """Return the arguments of a command in the monitor's unit, with its variables expanded."""
    line = settings(MONITOR)[setting].replace("${HOOK}", shlex.quote(hook)).replace("$OPTIONS", options)
    program, *arguments = shlex.split(line)
    assert program.removeprefix("-") == "votequorum-ipc"
    return [*arguments, "--address", NO_DAEMON]


def run_stop_post(hook: str, options: str, exit_code: str) -> str:
    """Run the monitor's ExecStopPost= command, and return its stderr, which has the hook's output."""
    variables = {"SERVICE_RESULT": "success" if exit_code == "exited" else "signal", "EXIT_CODE": exit_code}
    arguments = monitor_arguments("ExecStopPost", hook, options)
    with start(*arguments, stderr=subprocess.PIPE, more=variables) as process:
        assert process.stderr
        return process.stderr.read()


@contextlib.contextmanager
def watched(unit: str, directory: Path, *arguments: str) -> Iterator[Iterator[float]]:
    """Run a command with a unit's watchdog. Yield the timeouts that its pings set, in seconds."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(directory / "notify"))
        manager.settimeout(DEADLINE)

        def timeouts() -> Iterator[float]:
            while True:
                if found := re.search(rb"^WATCHDOG_USEC=(\d+)$", manager.recv(1000), re.MULTILINE):
                    yield int(found[1]) / 1e6

        microseconds = settings(unit)["WatchdogSec"] + "000000"
        variables = {"NOTIFY_SOCKET": manager.getsockname(), "WATCHDOG_USEC": microseconds}
        with start(*arguments, more=variables) as process:
            try:
                yield timeouts()
            finally:
                process.terminate()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("unit", "command"),
    [
        (RUN, "run --address {address} sleep 1000"),
        (RUN, "run --address {address} --lock web sleep 1000"),
        (QDEVICE, "qdevice run --address {address} --name disk --exec true --state-dir {directory}"),
    ],
    ids=["run", "lock", "qdevice"],
)
def test_watchdog_follows_token_timeout(unit: str, command: str, tmp_path: Path) -> None:
    """The timeout is WatchdogSec + token + consensus + the device's timeout + 2 s."""
    with simulated_cluster_in_thread(nodes=2, token=30_000, device=DeviceConfig()) as cluster:
        arguments = command.format(address=cluster.address(1), directory=tmp_path).split()
        with watched(unit, tmp_path, *arguments) as timeouts:
            assert 20 + 30 + 36 + 10 + 2 in timeouts
            cluster.reload(replace(cluster.config, token=100_000))
            assert 20 + 100 + 120 + 10 + 2 in timeouts


@pytest.mark.slow
def test_watchdog_stays_long_without_corosync(tmp_path: Path) -> None:
    """The command keeps running while corosync restarts, so a stall must not end it then either."""
    with (
        simulated_cluster_in_thread(nodes=2, token=30_000) as cluster,
        watched(RUN, tmp_path, "run", "--address", cluster.address(1), "sleep", "1000") as timeouts,
    ):
        assert 88 in timeouts
        cluster.kill(1)
        assert [next(timeouts) for _ in range(3)] == [88, 88, 88]


def test_device_starts_before_resource_managers() -> None:
    """systemd stops units in the reverse order."""
    managers = {"pacemaker.service", "pve-ha-crm.service", "pve-ha-lrm.service"}
    assert managers <= set(settings(QDEVICE)["Before"].split())


def test_stopping_run_sends_one_sigterm() -> None:
    """The signals follow systemd.kill(5). The command drains until it gets SIGUSR1."""
    with (
        simulated_cluster_in_thread(nodes=1) as cluster,
        Run(cluster.address(1), "--stop-within", "100", "--", sys.executable, "-uc", DRAINS) as run,
    ):
        assert run.process.stdout
        pid = int(run.process.stdout.readline())
        run.send(signal.SIGTERM)
        run.expect_stdout("draining")
        if settings(RUN).get("KillMode", "control-group") == "control-group":
            os.kill(pid, signal.SIGTERM)
        os.kill(pid, signal.SIGUSR1)
        assert run.remaining_stdout() == "drained\n"


@pytest.mark.parametrize(
    ("unit", "command"),
    [(QDEVICE, "qdevice run --name disk --exec 'true && true'"), (EXPORTER, "exporter --interval 5")],
    ids=["qdevice", "exporter"],
)
def test_usage_error_prevents_restart(unit: str, command: str) -> None:
    with start(*shlex.split(command), "--address", NO_DAEMON) as process:
        assert str(process.wait(DEADLINE)) == settings(unit)["RestartPreventExitStatus"]


def test_monitor_typo_prevents_restart() -> None:
    with start(*monitor_arguments("ExecStart", "true", "--on qourum")) as process:
        assert str(process.wait(DEADLINE)) == settings(MONITOR)["RestartPreventExitStatus"]
    assert "HOOK RAN" not in run_stop_post("echo HOOK RAN", "--on qourum", "exited")


def test_monitor_is_ready_without_corosync(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(DEADLINE)
        arguments = monitor_arguments("ExecStart", "true", "")
        with start(*arguments, more={"NOTIFY_SOCKET": manager.getsockname()}) as process:
            assert manager.recv(1000) == b"READY=1"
            process.terminate()
            assert process.wait(DEADLINE) == 0


@pytest.mark.parametrize(
    ("exit_code", "options", "expected"),
    [
        ("exited", "", ""),
        ("exited", "--on link", "stopped\n"),
        ("killed", "", "stopped\n"),
        ("dumped", "--on link", "stopped\n"),
    ],
)
def test_hook_learns_of_stop_once(exit_code: str, options: str, expected: str) -> None:
    """A monitor that exits runs the hook itself, but only if `--on` includes `quorum`."""
    assert run_stop_post("printenv QUORUM_CHANGE", options, exit_code) == expected


def test_hook_gets_full_input_after_kill() -> None:
    output = run_stop_post('echo "$QUORUM_STATE at $QUORUM_TIME"; cat', "--shell", "killed")
    variables, body = output.splitlines()
    payload = json.loads(body)
    assert variables == f"unknown at {payload['time']}"
    assert payload["change"]["event"] == "stopped"


@pytest.mark.slow
def test_textfile_is_readable_by_others(tmp_path: Path) -> None:
    path = tmp_path / "corosync.prom"
    command = [*COMMAND, "exporter", "--once", "--textfile", str(path), "--address", NO_DAEMON]
    subprocess.run(command, umask=int(settings(EXPORTER)["UMask"], 8), env=ENVIRONMENT, check=False)
    assert path.stat().st_mode & stat.S_IROTH
