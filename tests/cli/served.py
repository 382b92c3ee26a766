"""Runs `votequorum-ipc serve` for a test."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import IO, Any, Self

from harness.waiting import DEADLINE, eventually

from .command import start


class Served:
    """A running `serve`; the test writes its standard input."""

    def __init__(self, directory: Path, *options: str, **how: Any) -> None:
        """Start `serve`, with its output redirected to files in `directory`. `how` is passed to `start`."""
        self._output = directory / "serve.out"
        self._errors = directory / "serve.err"
        with self._output.open("wb") as output, self._errors.open("wb") as errors:
            streams = {"stdin": subprocess.PIPE, "stdout": output, "stderr": errors}
            self.process = start("serve", *options, **streams, **how)

    def __enter__(self) -> Self:
        try:
            eventually(self._all_shown, otherwise=self.errors)
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._end()

    def run_command(self, line: str) -> list[str]:
        """Send a command, and return the node status lines that are printed in response."""
        before = len(self._shown())
        assert self._stdin.write(line + "\n")
        self._stdin.flush()
        nodes = len({shown.split()[1] for shown in self._shown()})
        eventually(
            lambda: len(self._shown()) >= before + nodes,
            otherwise=lambda: f"serve prints each node's state; got {self.output()}{self.errors()}",
        )
        return self._shown()[-nodes:]

    def run_invalid_command(self, line: str) -> str:
        """Send an invalid command, and return the error message."""
        before = self.errors().count("\n")
        self._stdin.write(line + "\n")
        self._stdin.flush()
        eventually(lambda: self.errors().count("\n") > before, otherwise=self.output)
        return self.errors().splitlines()[-1]

    def wait(self) -> int:
        """Wait for the process to exit, and return its exit status."""
        return self.process.wait(DEADLINE)

    def close_input(self) -> None:
        """Close the process's standard input."""
        self._stdin.close()

    def output(self) -> str:
        return self._output.read_text()

    def errors(self) -> str:
        return self._errors.read_text()

    def _all_shown(self) -> bool:
        serving = re.search(r"serving (\d+) node", self.output())
        return serving is not None and len(self._shown()) >= int(serving[1])

    def _shown(self) -> list[str]:
        return [line for line in self.output().splitlines() if "  partition " in line]

    @property
    def _stdin(self) -> IO[str]:
        assert self.process.stdin
        return self.process.stdin

    def _end(self) -> None:
        with self.process:
            self.process.terminate()
            self.process.wait(DEADLINE)
