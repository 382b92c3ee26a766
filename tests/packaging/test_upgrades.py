"""Programs keep running after an upgrade removes the package's files, even if quorum is lost and regained."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

import votequorum_ipc
from harness.waiting import DEADLINE
from tests.running.support import shorten_timeouts
from votequorum_ipc import CpgMessage
from votequorum_ipc.blocking import Cpg
from votequorum_ipc.testing import DeviceConfig, simulated_cluster_in_thread

WATCHER = """
import sys
from votequorum_ipc.blocking import watch_quorum

with watch_quorum(sys.argv[-1]) as watcher:
    for view in watcher:
        print(view.state.name, flush=True)
"""
"""A third-party program that uses the library."""

PROGRAMS = {
    "run": (["run"], ["sleep", "1000"], "quorum is unknown", "this node has quorum"),
    "monitor": (["monitor", "--exec", "true"], [], "quorum unknown", "Quorate:"),
    "watcher": ([], [], "UNKNOWN", "QUORATE"),
}
"""For each program: its arguments before and after the address, and its output without and with corosync."""


class Program:
    """A program that runs from a copy of the package, which a simulated upgrade then removes."""

    def __init__(self, process: subprocess.Popen[str], package: Path) -> None:
        self.process, self._package = process, package

    def says(self, part: str) -> str:
        """Wait for a line that contains `part`, and return it."""
        assert self.process.stdout
        lines = []
        for line in self.process.stdout:
            lines.append(line)
            if part in line:
                return line
        raise AssertionError("".join(lines))

    def upgrade(self) -> None:
        shutil.rmtree(self._package)


@contextlib.contextmanager
def upgraded(directory: Path, *arguments: str) -> Iterator[Program]:
    """Start Python with these arguments in a directory that has a copy of the package."""
    # Other processes may be compiling modules. Python writes NAME.pyc.NUMBER, and then renames that file.
    temporary_files = shutil.ignore_patterns("*.pyc.*")
    source = Path(votequorum_ipc.__file__).parent
    package = shutil.copytree(source, directory / "votequorum_ipc", ignore=temporary_files)
    with subprocess.Popen(
        [sys.executable, *arguments],
        cwd=directory,
        env=os.environ | {"PYTHONPATH": str(directory)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            yield Program(process, package)
        finally:
            process.kill()


@pytest.mark.extended
@pytest.mark.parametrize("program", PROGRAMS)
def test_program_survives_upgrade_of_this_package(program: str, tmp_path: Path) -> None:
    before, after, without, with_quorum = PROGRAMS[program]
    with simulated_cluster_in_thread(nodes=3) as cluster:
        address = cluster.address(1)
        cluster.kill(1)
        arguments = ["-m", "votequorum_ipc", *before, "--address", address, *after]
        with upgraded(tmp_path, *(arguments if before else ["-c", WATCHER, address])) as program:
            program.says(without)
            program.upgrade()
            for _ in range(2):
                cluster.up(1)
                program.says(with_quorum)
                cluster.kill(1)
                program.says(without)


def test_qdevice_keeps_voting_after_upgrade(tmp_path: Path) -> None:
    device = ["-m", "votequorum_ipc", "qdevice", "run", "--name", "x", "--exec", "true"]
    with simulated_cluster_in_thread(nodes=3, device=DeviceConfig(votes=1)) as cluster:
        options = ["--address", cluster.address(1), "--state-dir", str(tmp_path)]
        with upgraded(tmp_path, *device, *options) as program:
            program.says("votes: ")
            program.upgrade()
            cluster.kill(1)
            program.says("has cast no vote: ")
            cluster.up(1)
            program.says("votes: ")


@pytest.mark.extended
def test_exporter_reconnects_after_upgrade(tmp_path: Path) -> None:
    exporter = ["-m", "votequorum_ipc", "exporter", "--listen", "127.0.0.1:0"]
    with simulated_cluster_in_thread(nodes=3) as cluster:
        cluster.kill(1)
        with upgraded(tmp_path, *exporter, "--address", cluster.address(1)) as program:
            url = program.says("serving ").removeprefix("serving ").strip()
            program.upgrade()
            for quorate in (False, True):
                with urllib.request.urlopen(url) as answer:
                    assert (b"\nha_cluster_corosync_quorate 1.0" in answer.read()) is quorate
                cluster.up(1)


@pytest.mark.extended
def test_supervisor_keeps_working_after_package_upgrade(tmp_path: Path) -> None:
    """If `run` is killed, its supervisor notifies the other nodes that the command has stopped."""
    run = ["-m", "votequorum_ipc", "run", "--lock", "web", "--stop-within", "1"]
    # `run` logs the start before its supervisor exists, so wait for the command itself.
    command = ["sh", "-c", "echo ready; exec sleep 1000"]
    with simulated_cluster_in_thread(nodes=3) as cluster:
        shorten_timeouts(cluster)
        with (
            upgraded(tmp_path, *run, "--address", cluster.address(1), *command) as program,
            Cpg.initialize(address=cluster.address(2)) as observer,
        ):
            program.says("ready\n")
            observer.join("votequorum-ipc:web")
            program.upgrade()
            program.process.kill()
            output, _ = program.process.communicate(timeout=DEADLINE)
            assert "Traceback" not in output
            observer.local_get()  # The messages so far arrive before this response.
            events = iter(observer.next_event_nowait, None)
            assert any(isinstance(event, CpgMessage) and b"stopped" in event.message for event in events)
