"""`votequorum-ipc run` on a simulated cluster."""

from __future__ import annotations

import os
import pty
import re
import shutil
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from harness.host import ROOT
from harness.waiting import DEADLINE
from tests.cli.command import COMMAND, ENVIRONMENT, run_cli, start
from tests.running.support import IGNORES_SIGTERM, Run, shorten_timeouts
from votequorum_ipc.blocking import Cmap
from votequorum_ipc.testing import DeviceConfig, SimulatedClusterProxy, simulated_cluster_in_thread
from votequorum_ipc.types import ValueType


def supervisor(run: Run) -> int:
    """Return the process id of the supervisor."""
    pid = run.process.pid
    return int(Path(f"/proc/{pid}/task/{pid}/children").read_text())


def test_command_runs_only_with_quorum(threaded_cluster: SimulatedClusterProxy) -> None:
    threaded_cluster.partition({1}, {2, 3})
    with Run(threaded_cluster.address(1), "--", "sh", "-c", "echo works; exec sleep 1000") as run:
        assert "1 of 3 votes is present" in run.wait_for_log("waits: no quorum")
        for _ in range(2):
            threaded_cluster.heal()
            run.wait_for_log("sh starts: this node has quorum")
            run.expect_stdout("works")
            threaded_cluster.partition({1}, {2, 3})
            run.wait_for_log("sh stops: no quorum")
            run.wait_for_log("waits: no quorum")


def test_command_ignoring_sigterm_is_killed(threaded_cluster: SimulatedClusterProxy) -> None:
    script = f"echo $$; {IGNORES_SIGTERM}"
    with Run(threaded_cluster.address(1), "--stop-within", "0.2", "--", "sh", "-c", script) as run:
        assert run.process.stdout
        leader = int(run.process.stdout.readline())
        run.expect_stdout("child")
        threaded_cluster.partition({1}, {2, 3})
        run.wait_for_log("waits: ")
        with pytest.raises(ProcessLookupError):
            os.kill(leader, 0)
        # If any process survived, it would keep the output pipe open.
        run.send(signal.SIGTERM)
        assert (run.remaining_stdout(), run.exit_code()) == ("", 128 + signal.SIGTERM)


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "stopped"])
def test_command_stops_if_wrapper_dies_or_hangs(
    threaded_cluster: SimulatedClusterProxy, number: signal.Signals
) -> None:
    shorten_timeouts(threaded_cluster)
    options = ["--stop-within", "2", "--cleanup", "echo cleaned"]
    with Run(threaded_cluster.address(1), *options, "--", "sh", "-c", IGNORES_SIGTERM) as run:
        run.expect_stdout("child")
        run.send(number)
        run.expect_stdout("cleaned")
        if number is signal.SIGKILL:
            assert run.remaining_stdout() == ""
        else:
            run.send(signal.SIGCONT)
            run.wait_for_log("sh stops: ")
            run.wait_for_log("sh starts: ")
            run.expect_stdout("child")


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "stopped"])
def test_child_is_killed_if_its_supervisor_dies(
    threaded_cluster: SimulatedClusterProxy, number: signal.Signals
) -> None:
    options = ["--stop-within", "1", "--cleanup", "echo cleaned"]
    with Run(threaded_cluster.address(1), *options, "--", "sh", "-c", IGNORES_SIGTERM) as run:
        run.expect_stdout("child")
        os.kill(supervisor(run), number)
        threaded_cluster.partition({1}, {2, 3})
        assert (run.remaining_stdout(), run.exit_code()) == ("cleaned\n", 125)


def test_corosync_restart_does_not_stop_command(threaded_cluster: SimulatedClusterProxy) -> None:
    with Run(threaded_cluster.address(1), "--", "sh", "-c", "echo works; exec sleep 1000") as run:
        run.expect_stdout("works")
        threaded_cluster.kill(1)
        run.wait_for_log("sh continues: quorum is unknown")
        # Right after corosync starts, the node is the only member of its partition.
        threaded_cluster.up(1, groups=[{1}, {2, 3}])
        run.wait_for_log("sh continues: no quorum")
        threaded_cluster.heal()
        run.wait_for_log("sh continues: this node has quorum")
        run.send(signal.SIGTERM)
        assert (run.remaining_stdout(), run.exit_code()) == ("", 128 + signal.SIGTERM)


@pytest.mark.extended
def test_command_stops_if_corosync_stays_down(threaded_cluster: SimulatedClusterProxy) -> None:
    shorten_timeouts(threaded_cluster)
    with Run(threaded_cluster.address(1), "--", "sleep", "1000") as run:
        run.wait_for_log("sleep starts")
        threaded_cluster.kill(1)
        run.wait_for_log("sleep stops: ")
        run.wait_for_log("waits: quorum is unknown")


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (["sh", "-c", "exit 3"], 3),
        (["sh", "-c", "kill -KILL $$"], 128 + signal.SIGKILL),
        (["/etc/passwd"], 126),
        (["there-is-no-such-command"], 127),
        (["env", "--", "true"], 0),
    ],
    ids=["its own", "a signal", "not executable", "not found", "success"],
)
def test_exit_status_is_propagated(threaded_cluster, monkeypatch, command, code):
    # As with env(1), an inaccessible directory in PATH would turn 127 into 126.
    monkeypatch.setitem(ENVIRONMENT, "PATH", os.defpath)
    assert run_cli("run", "--address", threaded_cluster.address(1), *command).returncode == code


def test_orphaned_children_are_terminated(threaded_cluster: SimulatedClusterProxy) -> None:
    done = run_cli(
        "run", "--address", threaded_cluster.address(1), "sh", "-c", "setsid sleep 1000 & echo works"
    )
    assert (done.stdout, done.returncode) == ("works\n", 0)
    assert "sh exited with status 0; terminated 1 of its child processes" in done.stderr


@pytest.mark.sweep
@pytest.mark.parametrize("cause", ["quorum loss", "SIGTERM"])
def test_cleanup_without_time_limit(threaded_cluster: SimulatedClusterProxy, cause: str) -> None:
    options = ["--stop-within", "inf", "--cleanup", "echo cleaned"]
    script = "trap 'sleep 0.1; echo stopped; exit 0' TERM; echo works; while :; do sleep 0.1; done"
    with Run(threaded_cluster.address(1), *options, "--", "sh", "-c", script) as run:
        run.expect_stdout("works")
        if cause == "SIGTERM":
            run.send(signal.SIGTERM)
        else:
            threaded_cluster.partition({1}, {2, 3})
        run.expect_stdout("stopped")
        run.expect_stdout("cleaned")


def test_waiting_run_exits_on_hangup(unused_address: str) -> None:
    keyboard, terminal = pty.openpty()
    words = ("run", "--address", unused_address, "true")
    with start(*words, stdin=terminal, has_terminal=True) as process:
        os.close(terminal)
        assert b"waits" in os.read(keyboard, 4096)
        os.close(keyboard)
        assert process.wait(DEADLINE) == 128 + signal.SIGHUP


def test_detached_run_ignores_reload(unused_address: str) -> None:
    """After `setsid`, standard input is a terminal that sends no SIGHUP when it closes."""
    keyboard, terminal = pty.openpty()
    with start("run", "--address", unused_address, "true", stdin=terminal, stderr=terminal) as process:
        os.close(terminal)
        assert b"waits" in os.read(keyboard, 4096)
        os.close(keyboard)
        process.send_signal(signal.SIGHUP)
        process.terminate()
        assert process.wait(DEADLINE) == 128 + signal.SIGTERM


def test_failed_cleanup_exits_125(threaded_cluster: SimulatedClusterProxy) -> None:
    done = run_cli("run", "--address", threaded_cluster.address(1), "--cleanup", "exit 4", "true")
    assert "exit status 4" in done.stderr
    assert done.returncode == 125


@pytest.mark.parametrize(
    "lock", [(), pytest.param(("--lock", "name"), marks=pytest.mark.extended)], ids=["no_lock", "lock"]
)
def test_failed_cleanup_on_sigterm_exits_125(
    threaded_cluster: SimulatedClusterProxy, lock: tuple[str, ...]
) -> None:
    shorten_timeouts(threaded_cluster)
    options = [*lock, "--stop-within", "1", "--cleanup", "exit 4"]
    with Run(threaded_cluster.address(1), *options, "--", "sh", "-c", "echo works; exec sleep 1000") as run:
        run.expect_stdout("works")
        run.send(signal.SIGTERM)
        assert "cleanup" in run.wait_for_log("exit status 4")
        assert run.exit_code() == 125


def test_second_sigterm_hides_no_failed_cleanup(
    threaded_cluster: SimulatedClusterProxy, tmp_path: Path
) -> None:
    gate = tmp_path / "gate"
    cleanup = f"echo cleaning; until [ -e {gate} ]; do sleep 0.01; done; exit 4"
    with Run(
        threaded_cluster.address(1), "--cleanup", cleanup, "--", "sh", "-c", "echo works; exec sleep 1000"
    ) as run:
        run.expect_stdout("works")
        run.send(signal.SIGTERM)
        run.expect_stdout("cleaning")
        run.send(signal.SIGTERM)
        gate.touch()
        assert run.exit_code() == 125


def test_blocked_sigterm_is_not_inherited(threaded_cluster: SimulatedClusterProxy) -> None:
    """The parent both blocks and ignores SIGTERM."""
    shell = ["sh", "-c", "trap '' TERM; exec \"$@\"", "sh"]
    arguments = [
        "env",
        "--block-signal=TERM",
        *COMMAND,
        "run",
        "--address",
        threaded_cluster.address(1),
        "sleep",
        "1000",
    ]
    with subprocess.Popen([*shell, *arguments], env=ENVIRONMENT, stderr=subprocess.PIPE) as run:
        assert run.stderr
        assert b"starts" in run.stderr.readline()
        run.terminate()
        assert run.wait(DEADLINE) == 128 + signal.SIGTERM


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP, signal.SIGUSR1])
def test_signals_are_forwarded(threaded_cluster: SimulatedClusterProxy, number: signal.Signals) -> None:
    script = f"trap 'echo got it; exit 5' {number.name[3:]}; echo works; while :; do sleep 0.1; done"
    with Run(threaded_cluster.address(1), "sh", "-c", script) as run:
        run.expect_stdout("works")
        run.send(number)
        run.expect_stdout("got it")
        assert run.exit_code() == 5


def test_concurrent_sigterms_cause_clean_exit(threaded_cluster: SimulatedClusterProxy) -> None:
    """A service manager may signal all processes of a unit concurrently."""
    script = "trap 'exit 7' TERM; echo works; while :; do sleep 0.1; done"
    with Run(threaded_cluster.address(1), "--cleanup", "echo cleaned", "--", "sh", "-c", script) as run:
        run.expect_stdout("works")
        for pid in (supervisor(run), run.process.pid):
            os.kill(pid, signal.SIGTERM)
        assert (run.remaining_stdout(), run.exit_code()) == ("cleaned\n", 7)


def test_systemd_is_notified_even_without_quorum(
    threaded_cluster: SimulatedClusterProxy, tmp_path: Path
) -> None:
    threaded_cluster.partition({1}, {2, 3})
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        environment = {"NOTIFY_SOCKET": str(tmp_path / "notify")}
        with Run(threaded_cluster.address(1), "env", environment=environment) as run:
            ready, status = manager.recv(1000).decode().splitlines()
            assert ready == "READY=1"
            assert status.startswith("STATUS=waits: no quorum: 1 of 3 votes")
            run.send(signal.SIGTERM)
            assert (run.remaining_stdout(), run.exit_code()) == ("", 128 + signal.SIGTERM)
            assert manager.recv(1000) == b"STOPPING=1"


@pytest.mark.extended
@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed")
@pytest.mark.parametrize("path", ["contrib/votequorum-run@.service", "examples/run/nightly.service"])
def test_systemd_unit_is_valid(tmp_path: Path, path: str) -> None:
    unit = tmp_path / Path(path).name.replace("@", "@test")
    unit.write_text(re.sub(r"(?m)^(Exec\w+=)\S+", r"\1/bin/true", (ROOT / path).read_text()))
    verified = subprocess.run(
        ["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False
    )
    assert verified.stderr == ""


def test_lock_warns_about_lms() -> None:
    with simulated_cluster_in_thread(nodes=3, device=DeviceConfig(model="net")) as cluster:
        with Cmap.initialize(address=cluster.address(1)) as cmap:
            cmap.set("quorum.device.net.algorithm", "lms", ValueType.STRING)
        with Run(cluster.address(1), "--lock", "web", "--", "true") as run:
            assert run.wait_for_log("ffsplit").startswith("votequorum-ipc: warning: with lms,")
