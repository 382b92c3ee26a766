"""A command whose start fails for reasons of the machine, and where `run` must not start one."""

from __future__ import annotations

import errno
import os

import pytest

from votequorum_ipc._process.supervisor import Task
from votequorum_ipc._util.kernel import boottime
from votequorum_ipc.running import command
from votequorum_ipc.running.command import CommandEnded, GuardedCommand
from votequorum_ipc.running.runner import Overtaken


@pytest.fixture
def said(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """What the command says. This process must not adopt the orphans of other tests."""
    monkeypatch.setattr(command, "adopt_orphans", lambda: None)
    monkeypatch.setattr(command, "_FIRST_PAUSE", 0.01)
    return []


async def test_a_command_is_tried_again_when_the_machine_can_start_it(
    said: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def full() -> int:
        raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    work = GuardedCommand(Task(["true"], {}, 1, say=said.append))
    work.may_run_until(boottime() + 60)
    with monkeypatch.context() as busy:
        busy.setattr(os, "fork", full)
        with pytest.raises(Overtaken):
            await work.run()
    assert said[0].startswith("cannot be started: Resource temporarily unavailable; the next attempt is in ")
    with pytest.raises(CommandEnded, match="exit status 0"):
        await work.run()


def test_no_command_is_started_that_could_not_be_ended(
    said: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """In another pid namespace than that of /proc, this process has another number."""
    monkeypatch.setattr(os, "getpid", lambda: 1)
    with pytest.raises(OSError, match="mount the proc of this pid namespace"):
        GuardedCommand(Task(["true"], {}, 1))
