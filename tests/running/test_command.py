"""How `SupervisedCommand` handles deadlines, failures, and environments where it can't track processes."""

from __future__ import annotations

import errno
import os
from unittest import mock

import pytest
import trio

from votequorum_ipc._process.supervisor import Job, Result
from votequorum_ipc._running import command
from votequorum_ipc._running.command import CommandExited, SupervisedCommand
from votequorum_ipc._running.runner import Interrupted, StopFailed
from votequorum_ipc._util.kernel import boottime


@pytest.fixture
def log_messages(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Collect log messages. Also keep pytest from becoming a subreaper for other tests' orphans."""
    monkeypatch.setattr(command, "become_subreaper", lambda: None)
    monkeypatch.setattr(command, "_INITIAL_RETRY_DELAY", 0.01)
    return []


async def test_fork_failure_is_retried(log_messages: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    def full() -> int:
        raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    work = SupervisedCommand(Job(["true"], {}, 1, log=log_messages.append))
    work.set_deadline(boottime() + 60)
    with monkeypatch.context() as busy:
        busy.setattr(os, "fork", full)
        with pytest.raises(Interrupted):
            await work.run()
    assert log_messages[0].startswith("cannot be started: Resource temporarily unavailable; retrying in ")
    with pytest.raises(CommandExited, match="exited with status 0"):
        await work.run()


def test_supervisor_raises_if_prctl_is_denied(monkeypatch: pytest.MonkeyPatch) -> None:
    """The supervisor must become a subreaper to track processes."""

    def denied(*_: int) -> None:
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr("votequorum_ipc._util.kernel._prctl", denied)
    with pytest.raises(OSError, match="allow prctl in the seccomp profile"):
        SupervisedCommand(Job(["true"], {}, 1))


def test_raises_if_procfs_is_from_another_pid_namespace(
    log_messages: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """If /proc belongs to another pid namespace, it lists this process under a different pid."""
    monkeypatch.setattr(os, "getpid", lambda: 1)
    with pytest.raises(OSError, match="mount /proc for this namespace"):
        SupervisedCommand(Job(["true"], {}, 1))


@pytest.fixture
def process(log_messages, monkeypatch):
    """Stands in for the supervisor and its command."""
    factory = mock.create_autospec(command.SupervisedProcess)
    monkeypatch.setattr(command, "SupervisedProcess", factory)
    return factory.return_value


async def test_supervisor_gets_every_deadline(process):
    async def renew_and_exit():
        work.set_deadline(20)
        return Result(returncode=0, exited=True)

    process.wait.side_effect = renew_and_exit
    job = Job(["true"], {}, 1)
    work = SupervisedCommand(job)
    work.set_deadline(10)
    with pytest.raises(CommandExited):
        await work.run()
    command.SupervisedProcess.assert_called_once_with(job, 10)
    process.set_deadline.assert_called_once_with(20)


async def test_failed_stop_replaces_cancellation(autojump_clock, process):
    """Otherwise, the runner would release the lock while the command may still be running."""
    process.wait.side_effect = trio.sleep_forever
    process.stop.return_value = Result(returncode=None, exited=False, stop_error="the supervisor has died")
    work = SupervisedCommand(Job(["true"], {}, 1))
    with pytest.raises(StopFailed, match="the supervisor has died"), trio.move_on_after(1):
        await work.run()
    work.close()
    process.stop_without_supervisor.assert_called_once()
