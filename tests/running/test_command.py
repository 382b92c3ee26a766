"""Tests how `SupervisedCommand` handles fork failures, and environments where it can't track processes."""

from __future__ import annotations

import errno
import os

import pytest

from votequorum_ipc._process.supervisor import Job
from votequorum_ipc._util.kernel import boottime
from votequorum_ipc.running import command
from votequorum_ipc.running.command import CommandExited, SupervisedCommand
from votequorum_ipc.running.runner import Interrupted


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
