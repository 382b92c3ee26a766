"""Run programs side by side, as the reader of a guide does in several terminals."""

import contextlib
import shlex
import subprocess
import sys
from collections.abc import Iterator

from harness import leftovers
from harness.host import ROOT, Host


@contextlib.contextmanager
def python(host: Host, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Run Python during the block, and capture its stdout and stderr together."""
    command = host.command([sys.executable, "-u", *arguments])
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command, cwd=ROOT, text=True, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT
    ) as process:
        try:
            yield process
        finally:
            process.kill()
            process.wait()
            leftovers.remove_files(process.pid)


@contextlib.contextmanager
def serve(host: Host, options: str = "") -> Iterator[subprocess.Popen[str]]:
    """Run `votequorum-ipc serve` during the block, which starts once a node is quorate."""
    with python(host, "-m", "votequorum_ipc", "serve", *shlex.split(options)) as process:
        assert process.stdout
        assert any(" quorate " in line for line in process.stdout)
        yield process


def expect(process: subprocess.Popen[str], output: str) -> None:
    """Wait until the process has printed the lines of `output` in order. Other lines are skipped."""
    assert process.stdout
    for line in output.splitlines(keepends=True):
        assert line in process.stdout
