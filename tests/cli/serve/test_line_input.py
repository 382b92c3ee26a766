"""`serve` under nohup or sudo, and as a background job."""

import contextlib
import io
import os
import pty
import shutil
import signal
import subprocess

import pytest

from harness.waiting import DEADLINE, eventually
from tests.cli.command import COMMAND, ENVIRONMENT, run_cli
from votequorum_ipc._process.procfs import descendants_of
from votequorum_ipc.cli.serve.line_input import MAX_LINE_LENGTH, LineInput


async def test_write_only_input_is_empty(monkeypatch):
    """nohup replaces a terminal with such a file."""
    with os.fdopen(os.open(os.devnull, os.O_WRONLY)) as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        assert await LineInput(None).next_line() == ""


async def test_longest_line_is_read(monkeypatch):
    line = "x" * MAX_LINE_LENGTH + "\n"
    monkeypatch.setattr("sys.stdin", io.StringIO(line))
    assert await LineInput(None).next_line() == line


def test_long_line_ends_serve():
    result = run_cli("serve", "--prefix", f"long-{os.getpid()}", typed="x" * (MAX_LINE_LENGTH + 1))
    assert result.returncode == 1
    assert "longer than 65536 characters" in result.stderr


async def test_closed_terminal_is_empty(monkeypatch):
    ours, theirs = pty.openpty()
    os.close(theirs)
    with os.fdopen(ours) as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        assert await LineInput(None).next_line() == ""


@pytest.mark.extended
@pytest.mark.parametrize("output", ["/dev/tty", "/dev/null"])
def test_background_job_serves_until_fg(tmp_path, output):
    """The job responds to clients, and reads commands once it is in the foreground."""
    prefix = f"background-{os.getpid()}"
    script = f'"$@" serve --nodes 1 --prefix {prefix} >{output} & echo $!; read line; fg'
    argv = ["setsid", "--ctty", "sh", "-mc", script, "sh", *COMMAND]
    environment = {**ENVIRONMENT, "XDG_STATE_HOME": str(tmp_path)}
    keyboard, terminal = pty.openpty()
    with subprocess.Popen(
        argv, stdin=terminal, stdout=subprocess.PIPE, stderr=terminal, env=environment
    ) as shell:
        job = int(shell.stdout.readline())
        try:
            eventually(lambda: run_cli("status", "--address", f"@{prefix}-{{service}}").returncode == 0)
            os.write(keyboard, b"\nexit\n")
            assert shell.wait(DEADLINE) == 0
        finally:
            if shell.poll() is None:
                os.kill(job, signal.SIGKILL)
                shell.kill()
            os.close(keyboard)
            os.close(terminal)


@pytest.mark.extended
@pytest.mark.real_root
@pytest.mark.skipif(not shutil.which("sudo"), reason="sudo is not installed (apt install sudo)")
@pytest.mark.parametrize("ending", ["", "& read line; fg"], ids=["foreground", "background"])
def test_sudo_pipeline_reads_commands(ending):
    """sudo only gives its terminal to a command in a pipeline when the command tries to read."""
    prefix = f"sudo-{os.getpid()}"
    script = f'sudo -n env PYTHONPATH="$PYTHONPATH" "$@" serve --nodes 1 --prefix {prefix} | cat {ending}'
    argv = ["setsid", "--ctty", "sh", "-mc", script, "sh", *COMMAND]
    keyboard, terminal = pty.openpty()

    def exits_on_command():
        os.write(keyboard, b"\nexit\n")  # sudo can discard what was typed before it took the terminal.
        with contextlib.suppress(subprocess.TimeoutExpired):
            shell.wait(0.5)
        return shell.returncode == 0

    with subprocess.Popen(
        argv, stdin=terminal, stdout=subprocess.DEVNULL, stderr=terminal, env=ENVIRONMENT
    ) as shell:
        try:
            eventually(lambda: run_cli("status", "--address", f"@{prefix}-{{service}}").returncode == 0)
            eventually(exits_on_command)
        finally:
            if shell.poll() is None:
                for pid in descendants_of(shell.pid):
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
                shell.kill()
            os.close(keyboard)
            os.close(terminal)
