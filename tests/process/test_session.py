"""Which processes survive a short command, with a new or a reused supervisor and in restricted sandboxes."""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from harness.skipping import require_python_in_user_namespace, skip_unavailable
from harness.waiting import DEADLINE, eventually_async
from tests.cli.command import ENVIRONMENT
from tests.process.support import alive
from votequorum_ipc._process.session import SessionCommand

pytestmark = pytest.mark.usefixtures("no_supervisor_timeout")

DAEMON = "mkfifo fifo; (setsid sh -c 'echo $$ > fifo; exec sleep 60' &); cat fifo > pid"
"""Starts an orphan in a new session, and writes its pid to a file."""


@pytest.fixture(params=["new supervisors", "one supervisor"])
def run(request, tmp_path):
    """Runs shell scripts in `tmp_path` through one `SessionCommand`, and returns the outcome's detail."""
    command = SessionCommand(f'cd {tmp_path}; eval "$SCRIPT"', shell=True)

    async def run(script, timeout=DEADLINE):
        return (await command.run(timeout, {"SCRIPT": script})).detail

    with contextlib.ExitStack() as stack:
        if request.param == "one supervisor":
            stack.enter_context(command.reusing_supervisor())
        yield run


async def read_pid(directory):
    path = directory / "pid"
    return int(await eventually_async(lambda: path.exists() and path.read_text()))


@pytest.mark.parametrize("status", [0, 3])
async def test_subprocess_may_leave_a_daemonized_child_running(run, tmp_path, status):
    """The timeout of a later run must not kill the daemon either."""
    assert await run(f"{DAEMON}; exit {status}") == f"exit status {status}"
    pid = await read_pid(tmp_path)
    assert await run("sleep 60", timeout=0.05) == "timed out and was killed"
    assert alive(pid)
    os.kill(pid, signal.SIGKILL)


async def test_child_may_call_setsid_after_its_parent_has_exited(run, tmp_path, monkeypatch):
    monkeypatch.setattr("votequorum_ipc._process.supervisor._DETACH_TIMEOUT", DEADLINE)
    wait_for_parent = "while kill -0 $$ 2>/dev/null; do sleep 0.01; done"
    assert await run(f"({wait_for_parent}; exec setsid sleep 60) & echo $! > pid") == "exit status 0"
    pid = await read_pid(tmp_path)
    assert alive(pid)
    os.kill(pid, signal.SIGKILL)


@pytest.mark.parametrize("job", ["sleep 60", "timeout 60 sleep 60"], ids=["same group", "own group"])
async def test_background_job_is_killed_if_command_exits(run, tmp_path, job):
    assert await run(f"{job} & echo $! > pid") == "exit status 0"
    assert not alive(await read_pid(tmp_path))


async def test_cancelling_also_kills_daemonized_child(run, tmp_path):
    assert await run("true") == "exit status 0"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run, f"{DAEMON}; sleep 60")
        pid = await read_pid(tmp_path)
        nursery.cancel_scope.cancel()
    assert not alive(pid)
    assert await run("exit 4") == "exit status 4"


async def test_supervisor_death_kills_command(run, tmp_path):
    """The next run must still work."""

    async def hang():
        assert await run("echo $$ > command; echo $PPID > pid; exec sleep 60") == "the supervisor was killed"

    async with trio.open_nursery() as nursery:
        nursery.start_soon(hang)
        supervisor = await read_pid(tmp_path)
        # Once the supervisor sleeps, it has reported the pid of the command.
        await eventually_async(lambda: ") S " in Path(f"/proc/{supervisor}/stat").read_text())
        os.kill(supervisor, signal.SIGKILL)
    await eventually_async(lambda: not alive(int((tmp_path / "command").read_text())))
    assert await run("true") == "exit status 0"


async def test_dead_supervisor_is_replaced(tmp_path):
    """Both supervisors must have been reaped when the block exits."""
    command = SessionCommand(f"echo $PPID > {tmp_path}/pid", shell=True)

    async def supervisor():
        assert (await command.run(DEADLINE, {})).succeeded
        return await read_pid(tmp_path)

    with command.reusing_supervisor():
        first = await supervisor()
        assert await supervisor() == first
        os.kill(first, signal.SIGKILL)
        await eventually_async(lambda: not alive(first))
        second = await supervisor()
    for pid in (first, second):
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


async def test_child_does_not_inherit_ignored_signals(run):
    previous = signal.signal(signal.SIGALRM, signal.SIG_IGN)
    try:
        assert await run("kill -ALRM $$") == "killed by SIGALRM"
        assert await run("kill -PIPE $$") == "killed by SIGPIPE"
    finally:
        signal.signal(signal.SIGALRM, previous)


async def test_cancel_kills_command_even_if_prctl_is_denied(run, tmp_path, monkeypatch):
    def denied(*_):
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr("votequorum_ipc._util.kernel._prctl", denied)
    assert await run("true") == "exit status 0"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run, "(sleep 60 & echo $! > pid); sleep 60")
        pid = await read_pid(tmp_path)
        nursery.cancel_scope.cancel()
    await eventually_async(lambda: not alive(pid))


def run_in_namespaces(options, program, tmp_path):
    unshare = ["unshare", "--map-root-user", "--pid", "--fork", "--kill-child", "--mount"]
    if subprocess.run([*unshare, "--mount-proc", "true"], capture_output=True, check=False).returncode:
        skip_unavailable("user and pid namespaces are not available; enable them, or run the tests as root")
    require_python_in_user_namespace()
    argv = [*unshare, *options, sys.executable, "-c", program]
    done = subprocess.run(
        argv, cwd=tmp_path, env=ENVIRONMENT, capture_output=True, text=True, timeout=DEADLINE, check=False
    )
    assert done.stderr == ""
    return done.stdout.splitlines()


CANCEL_A_COMMAND = """
import math, os, pathlib, trio
from votequorum_ipc._process import supervised
from votequorum_ipc._process.session import SessionCommand

supervised._STOP_MARGIN = math.inf

async def main():
    print((await SessionCommand("true").run(30, {{}})).detail)
    path = pathlib.Path("pid")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(SessionCommand({script!r} + "; sleep 60", shell=True).run, 30, {{}})
        while not (path.exists() and path.read_text()):
            await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
    try:
        os.kill(int(path.read_text()), 0)
    except ProcessLookupError:
        print("gone")

trio.run(main)
"""
EMPTY_PROC = ["sh", "-c", 'mount -t tmpfs none /proc && exec "$@"', "sh"]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("options", "script"),
    [([], DAEMON), (EMPTY_PROC, "(sleep 60 & echo $! > pid)"), (EMPTY_PROC, DAEMON)],
    ids=["outer /proc", "no /proc", "no /proc, daemon"],
)
def test_command_can_be_cancelled_without_procfs(options, script, tmp_path):
    """/proc is either missing or belongs to an outer pid namespace."""
    program = CANCEL_A_COMMAND.format(script=script)
    assert run_in_namespaces(options, program, tmp_path) == ["exit status 0", "gone"]


DAEMON_UNDER_PID_1 = f"""
import os, pathlib, signal, trio
from votequorum_ipc._process.session import SessionCommand

async def main():
    await SessionCommand({DAEMON!r}, shell=True).run(30, {{}})
    os.kill(int(pathlib.Path("pid").read_text()), signal.SIGKILL)
    while len(list(pathlib.Path("/proc").glob("[0-9]*"))) > 1:
        await SessionCommand("true").run(30, {{}})
    print("no zombies")

trio.run(main)
"""


@pytest.mark.extended
def test_no_zombies_as_pid_1(tmp_path):
    assert run_in_namespaces(["--mount-proc"], DAEMON_UNDER_PID_1, tmp_path) == ["no zombies"]
