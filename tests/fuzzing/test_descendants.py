"""No process of a client outlives a failed check."""

import os
import signal
import subprocess

import pytest

from harness.waiting import DEADLINE, eventually
from votequorum_ipc.fuzzing import ProgramFailed, check_client
from votequorum_ipc.fuzzing._check_client import ending
from votequorum_ipc.fuzzing._programs import descendants
from votequorum_ipc.fuzzing._programs.processes import process_state
from votequorum_ipc.strategies import ServerScript

ADDRESS = f"@descendants-{os.getpid()}-{{service}}"


class Helper:
    """A process that a client's shell starts. The check only begins to wait once the helper is running."""

    def __init__(self, path, monkeypatch):
        self.path = path
        self.pid = None
        self.interruption = None
        self._wait_for_exit = ending.wait_for_exit
        monkeypatch.setattr(ending, "wait_for_exit", self._wait)

    def _wait(self, process, timeout):
        eventually(lambda: self.path.exists() and self.path.read_text().endswith("\n"))
        self.pid = int(self.path.read_text())
        if self.interruption:
            raise self.interruption
        return self._wait_for_exit(process, timeout)

    def check(self, shell, timeout):
        helper = f"sh -c 'echo $$ > {self.path}; exec sleep 600'"
        check_client(["sh", "-c", shell.format(helper)], ServerScript(), address=ADDRESS, timeout=timeout)

    def is_running(self):
        return self.pid is not None and process_state(self.pid) not in (None, "Z")


@pytest.fixture
def helper(tmp_path, monkeypatch):
    monkeypatch.setattr(descendants, "_KILL_TIMEOUT", DEADLINE)
    helper = Helper(tmp_path / "pid", monkeypatch)
    yield helper
    if helper.is_running():
        os.kill(helper.pid, signal.SIGKILL)


@pytest.mark.parametrize(
    "shell",
    [
        "{}; true",
        "{} | cat",
        "while :; do {} >/dev/null 2>&1; done",
        "setsid {}; true",
        "({} &); exec sleep 600",
    ],
    ids=["script", "pipeline", "loop", "session", "orphan"],
)
def test_hung_client_is_killed(helper, shell):
    with pytest.raises(ProgramFailed, match="did not exit"):
        helper.check(shell, timeout=0.01)
    assert not helper.is_running()


def test_child_of_failed_client_is_killed(helper):
    with pytest.raises(ProgramFailed, match="status 3"):
        helper.check("{} & exit 3", timeout=DEADLINE)
    assert not helper.is_running()


def test_interrupt_kills_the_client(helper):
    helper.interruption = KeyboardInterrupt
    with pytest.raises(KeyboardInterrupt):
        helper.check("{}; true", timeout=DEADLINE)
    assert not helper.is_running()


def test_helper_survives_a_normal_exit(helper):
    with pytest.raises(RuntimeError, match="without connecting"):
        helper.check("{} &", timeout=DEADLINE)
    assert helper.is_running()


def test_other_children_survive(helper):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other, pytest.raises(ProgramFailed):
        helper.check("{}; true", timeout=0.01)
    assert other.returncode == 0
