"""Tests commands as vote callbacks: success, failure, timeouts, and cleanup of their processes."""

from __future__ import annotations

import errno
import os
import shlex
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio
import trio.testing

from harness.waiting import DEADLINE, eventually, eventually_async
from tests.process.support import alive
from votequorum_ipc import RingId
from votequorum_ipc.qdevice import Command, Commands, Outcome, View

PYTHON = shlex.quote(sys.executable)


def view(time_left: float = 60.0) -> View:
    return View(RingId(1, 4), (1, 3), 3, True, 3, 2, trio.current_time() + time_left)


async def time_out(command: Command, clock: trio.testing.MockClock, ready: Callable[[], object]) -> Outcome:
    """Run a command, and make its timeout expire as soon as `ready` returns a true value."""

    async def expire() -> None:
        await eventually_async(ready)
        clock.jump(DEADLINE)

    clock.rate = 1
    async with trio.open_nursery() as nursery:
        nursery.start_soon(expire)
        return await command.run(view(4 * DEADLINE))


def text_of(path: Path) -> str:
    """Return the contents of a file, or "" if it doesn't exist yet."""
    if not path.exists():
        return ""
    return path.read_text()


@pytest.mark.parametrize(
    ("text", "shell", "succeeded", "detail"),
    [
        ("true", False, True, "exit status 0"),
        ("false", False, False, "exit status 1"),
        ("exit 7", True, False, "exit status 7"),
        ("kill -9 $$", True, False, "killed by SIGKILL"),
        ("/no/such/command", False, False, "cannot be started: No such file or directory"),
        ("test '$HOME' = '$''HOME'", False, True, "exit status 0"),
        ("test -n $HOME", True, True, "exit status 0"),
    ],
)
async def test_command_exit_status_is_reported(text: str, shell: bool, succeeded: bool, detail: str) -> None:
    outcome = await Command(text, timeout=30, shell=shell).run(view())
    assert (outcome.command, outcome.succeeded, outcome.detail) == (text, succeeded, detail)


@pytest.mark.parametrize("text", ["", "  ", "'unclosed"])
def test_invalid_command_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"empty|quotation"):
        Command(text, timeout=1)


async def test_command_gets_qdevice_env_variables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The command gets the QDEVICE_ variables, but not the service manager's variables."""
    monkeypatch.setenv("NOTIFY_SOCKET", "/run/notify")
    await Command(f"env > {tmp_path}/env", timeout=30, shell=True).run(view())
    environment = (tmp_path / "env").read_text().splitlines()
    assert {line for line in environment if line.startswith("QDEVICE_")} == {
        "QDEVICE_NODE_ID=3",
        "QDEVICE_RING_ID=1.4",
        "QDEVICE_MEMBERS=1 3",
        "QDEVICE_QUORATE=1",
        "QDEVICE_EXPECTED_VOTES=3",
        "QDEVICE_TOTAL_VOTES=2",
    }
    assert not any(line.startswith("NOTIFY_SOCKET") for line in environment)


@pytest.mark.usefixtures("no_supervisor_timeout")
async def test_timeout_kills_command_and_its_children(
    mock_clock: trio.testing.MockClock, tmp_path: Path
) -> None:
    text = f"sleep 1000 & echo $! > {tmp_path}/child; echo $$ > {tmp_path}/parent; wait"
    command = Command(text, timeout=DEADLINE, shell=True)
    outcome = await time_out(command, mock_clock, lambda: text_of(tmp_path / "parent"))
    assert (outcome.succeeded, outcome.detail) == (False, "timed out and was killed")
    for name in ("parent", "child"):
        pid = int((tmp_path / name).read_text())
        await eventually_async(lambda pid=pid: not alive(pid))  # type: ignore[misc]


@pytest.mark.usefixtures("no_supervisor_timeout")
async def test_timeout_escalates_to_sigkill(mock_clock: trio.testing.MockClock, tmp_path: Path) -> None:
    text = f"trap '' TERM; echo $$ > {tmp_path}/pid; while :; do sleep 0.01; done"
    command = Command(text, timeout=DEADLINE, shell=True)
    outcome = await time_out(command, mock_clock, lambda: text_of(tmp_path / "pid"))
    assert not outcome.succeeded
    assert not alive(int((tmp_path / "pid").read_text()))


@pytest.mark.usefixtures("no_supervisor_timeout")
async def test_timeout_kills_child_in_new_process_group(
    mock_clock: trio.testing.MockClock, tmp_path: Path
) -> None:
    text = f"timeout 1000 sh -c 'echo $$ > {tmp_path}/child; exec sleep 1000'; true"
    await time_out(
        Command(text, timeout=DEADLINE, shell=True), mock_clock, lambda: text_of(tmp_path / "child")
    )
    await eventually_async(lambda: not alive(int((tmp_path / "child").read_text())))


@pytest.mark.usefixtures("no_supervisor_timeout")
async def test_cancel_kills_child_in_new_process_group(tmp_path: Path) -> None:
    text = f"timeout 60 sh -c 'echo $$ > {tmp_path}/child; exec sleep 60'; true"
    command = Command(text, timeout=60, shell=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(command.run, view())
        await eventually_async(lambda: (tmp_path / "child").exists() and (tmp_path / "child").read_text())
        nursery.cancel_scope.cancel()
    await eventually_async(lambda: not alive(int((tmp_path / "child").read_text())))


@pytest.mark.usefixtures("no_supervisor_timeout")
async def test_cancellation_waits_until_command_exits(tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        command = Command(f"echo $$ > {tmp_path}/pid; sleep 1000", timeout=1000, shell=True)
        nursery.start_soon(command.run, view(4000))
        await eventually_async(lambda: (tmp_path / "pid").exists() and (tmp_path / "pid").read_text())
        nursery.cancel_scope.cancel()
    assert not alive(int((tmp_path / "pid").read_text()))


async def test_vote_script_is_rerun_if_its_result_is_too_old(
    mock_clock: trio.testing.MockClock, tmp_path: Path
) -> None:
    """A success that is noticed only after the event loop was blocked may be out of date."""

    async def block_until_the_command_has_exited() -> None:
        (tmp_path / "blocked").touch()
        eventually((tmp_path / "once").exists)
        eventually(command._session._process.poll)
        mock_clock.jump(40)

    # The command succeeds only the first time, and not before the loop is blocked.
    text = f"until [ -e {tmp_path}/blocked ]; do sleep 0.01; done; mkdir {tmp_path}/once"
    command = Command(text, timeout=30, shell=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(block_until_the_command_has_exited)
        outcome = await command.run(view(1000))
    assert outcome.detail == "exit status 1"


@pytest.mark.parametrize(("elapsed", "in_time"), [(4_500, True), (5_500, False)])
@pytest.mark.usefixtures("no_supervisor_timeout")
async def test_slow_vote_script_is_killed_before_the_deadline(
    mock_clock: trio.testing.MockClock, tmp_path: Path, elapsed: float, in_time: bool
) -> None:
    """A command gets half of the remaining time."""

    async def advance_clock() -> None:
        await eventually_async((tmp_path / "started").exists)
        mock_clock.jump(elapsed)
        if not in_time:
            await trio.sleep(DEADLINE)
        (tmp_path / "finish").touch()

    text = f"cd {shlex.quote(str(tmp_path))}; touch started; until [ -e finish ]; do sleep 0.01; done"
    mock_clock.rate = 1
    async with trio.open_nursery() as nursery:
        nursery.start_soon(advance_clock)
        outcome = await Command(text, timeout=20_000, shell=True).run(view(10_000))
        nursery.cancel_scope.cancel()
    assert outcome.succeeded is in_time
    assert in_time or outcome.detail == "timed out and was killed"


async def test_stuck_command_is_not_started_a_second_time(
    mock_clock: trio.testing.MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """We disable `send_signal` to simulate a process that is stuck on a hung file system."""
    monkeypatch.setattr("votequorum_ipc._process.tree.send_signal", lambda *_: None)
    fifo = tmp_path / "fifo"
    await trio.run_process(["mkfifo", str(fifo)])
    text = f"echo started >> {tmp_path}/runs; cat {fifo} > {tmp_path}/end"
    command = Command(text, timeout=DEADLINE, shell=True)
    outcome = await time_out(command, mock_clock, lambda: text_of(tmp_path / "runs"))
    assert outcome.detail == "timed out and was killed"
    assert "is still running" in (await command.run(view())).detail
    assert (tmp_path / "runs").read_text() == "started\n"
    with fifo.open("w"):
        pass
    await eventually_async((tmp_path / "end").exists)
    monkeypatch.undo()
    fifo.unlink()
    fifo.touch()  # The next run doesn't block.

    async def again() -> str:
        return (await command.run(view())).detail

    with trio.fail_after(30):
        while "is still running" in await again():
            await trio.sleep(0.01)
    assert (tmp_path / "runs").read_text().startswith("started\nstarted\n")


async def test_vote_script_succeeds_despite_transient_os_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """`wait_readable` raises ENOSPC once while we wait for the command to exit."""

    def full(_: object) -> None:
        monkeypatch.undo()
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(trio.lowlevel, "wait_readable", full)
    assert (await Command("sleep 0.01", timeout=30).run(view())).succeeded


async def test_fork_error_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    def full() -> int:
        raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    monkeypatch.setattr(os, "fork", full)
    outcome = await Command("true", timeout=30).run(view())
    assert outcome.detail == "cannot be started: Resource temporarily unavailable"


async def test_command_fails_if_supervisor_is_killed() -> None:
    outcome = await Command("kill -KILL $PPID; exec sleep 1000", timeout=1000, shell=True).run(view(4000))
    assert (outcome.succeeded, outcome.detail) == (False, "the supervisor was killed")


@pytest.fixture
def _strange_signals() -> Iterator[None]:
    """Ignore and block SIGTERM and SIGCHLD, as a program or its parent might have done."""
    numbers = (signal.SIGTERM, signal.SIGCHLD)
    before = [signal.signal(number, signal.SIG_IGN) for number in numbers]
    signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
    yield
    for number, handler in zip(numbers, before, strict=True):
        signal.signal(number, handler)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, numbers)


@pytest.mark.usefixtures("_strange_signals")
@pytest.mark.parametrize(
    ("text", "detail"),
    [("true", "exit status 0"), ("false", "exit status 1"), ("kill -TERM $$; true", "killed by SIGTERM")],
)
async def test_subprocess_does_not_inherit_ignored_signals(text: str, detail: str) -> None:
    assert (await Command(text, timeout=30, shell=True).run(view())).detail == detail


class FakeCommand(Command):
    """A fake command that succeeds if its text is "true"."""

    async def run(self, view: View) -> Outcome:
        return Outcome(self.text, self.text == "true", "")


@pytest.mark.parametrize(
    ("require", "texts", "answer"),
    [
        (None, ["true", "true"], True),
        (None, ["true", "false"], False),
        (1, ["false", "true"], True),
        (1, ["false", "false"], False),
        (2, ["true", "false", "true"], True),
        (2, ["true", "false", "false"], False),
    ],
)
async def test_device_votes_only_if_enough_commands_pass(
    require: int | None, texts: list[str], answer: bool
) -> None:
    commands = Commands([FakeCommand(text, timeout=30) for text in texts], require)
    assert await commands(view()) is answer
    assert sorted(outcome.command for outcome in commands.outcomes) == sorted(texts)
    assert f"{texts.count('true')} of {len(texts)} commands succeeded" in commands.summary()


@pytest.mark.parametrize("require", [0, 3])
def test_cannot_require_more_successes_than_commands(require: int) -> None:
    with pytest.raises(ValueError, match="require must be between 1 and"):
        Commands([Command("true", timeout=1)] * 2, require)


async def test_commands_run_concurrently(tmp_path: Path) -> None:
    """Each command blocks on the FIFO until the other one opens it."""
    await trio.run_process(["mkfifo", str(tmp_path / "fifo")])
    texts = [f"echo > {tmp_path}/fifo", f"cat {tmp_path}/fifo"]
    assert await Commands([Command(text, timeout=30, shell=True) for text in texts])(view())


async def test_reason_ignores_finishing_order() -> None:
    """A device logs each new reason."""
    vote = Commands([Command("false 1", timeout=30), Command("false 2", timeout=30)])
    await vote(view())
    reason = vote.reason
    vote.outcomes = vote.outcomes[::-1]
    assert vote.reason == reason
