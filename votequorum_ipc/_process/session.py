"""Runs short-lived commands repeatedly, with a timeout. Used by quorum devices and monitor hooks."""

from __future__ import annotations

import contextlib
import re
import shlex
import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import PurePath
from typing import Final

from .._runtime.backend import checkpoint, move_on_after
from .._util.kernel import boottime
from .inherited import inherited_environment
from .supervised import SupervisedProcess
from .supervisor import Job, describe_returncode

GRACE: Final = 0.5
"""The grace period between SIGTERM and SIGKILL, in seconds."""

_QUOTED: Final = re.compile(r"""\\[^\n]|'[^']*'|"(?:\\.|[^"\\])*\"""", re.DOTALL)
"""An escaped character or a quoted string."""

_SCRIPT_OPTION: Final = re.compile(r"\s-\w*c\s+\Z")

_SHELLS: Final = frozenset(
    {"ash", "bash", "csh", "dash", "fish", "ksh", "mksh", "sh", "tcsh", "zsh", "flock", "runuser", "su"}
)
"""The programs that run the argument of `-c` as a shell script, which expands its own variables."""

_SHELL_SYNTAX: Final = re.compile(r"&&|&(?!\S)|\|\|?|[;\n<>`]|\$\(|\$\{?\w+\}?")
"""Operators and expansions. A single & inside a word is more likely part of a URL."""

_QUOTED_EXPANSION: Final = re.compile(r'"[^\s\\]*?(\$\(|\$\{?[A-Za-z_]\w*\}?(?=\S*\Z))')
"""An expansion in double quotes, unless the string looks like a script, as in `ssh host "test $A = 1"`."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of one run of a command.

    Attributes:
        succeeded: Whether the command exited with status 0 before its timeout.
        detail: A human-readable description, such as "exit status 1".
    """

    command: str
    succeeded: bool
    detail: str


class SessionCommand:
    """A command that runs in its own session. Only one invocation can be in progress at a time.

    Args:
        text: The command line. It is split with `shlex.split`, unless `shell` is true.
        shell: Run the command line with /bin/sh.

    Raises:
        ValueError: The command line is empty, has unbalanced quotes, or has shell syntax without `shell`.
    """

    def __init__(self, text: str, *, shell: bool = False) -> None:
        self.text = text
        if shell:
            self._argv = ["/bin/sh", "-c", text]
        else:
            self._argv = shlex.split(text)
            _reject_shell_syntax(text)
        if not self._argv or not text.strip():
            raise ValueError("the command must not be empty")
        self._process: SupervisedProcess | None = None
        self._reuse_supervisor = False

    @contextlib.contextmanager
    def reusing_supervisor(self) -> Iterator[None]:
        """Reuse one supervisor for all runs in the block, to avoid forking this process twice per run.

        Every run must use the same stdin and stdout, and set the same environment variables (the values may
        differ). If this process changes its environment, working directory, user or similar state after the
        first run, later runs don't see the change.
        """
        self._reuse_supervisor = True
        try:
            yield
        finally:
            self._reuse_supervisor = False
            if self._process is not None:
                self._process.close()

    async def run(
        self,
        seconds: float,
        environment: Mapping[str, str],
        *,
        stdin: int = subprocess.DEVNULL,
        stdout: int = subprocess.DEVNULL,
    ) -> Outcome:
        """Run the command once.

        If the command exits on its own, any other processes in its session are terminated, but daemons that
        have called setsid(2) keep running. On timeout or cancellation, the command and all its descendants
        are terminated. A process may survive even SIGKILL, for example because it is stuck waiting for a hung
        file system. In that case, later calls fail until the process has exited.

        Args:
            seconds: The timeout.
            environment: Extra environment variables for the command, in addition to those that it inherits.
            stdin: Same as in `subprocess.Popen`.
            stdout: Same as in `subprocess.Popen`.
        """
        if self._process is not None and self._process.poll() is None:
            await checkpoint()
            return self._failure("the previous invocation is still running and could not be killed")

        deadline = boottime() + seconds
        if self._process is None or not self._process.restart(environment, deadline):
            job = Job(
                self._argv,
                {**inherited_environment(), **environment},
                stop_within=GRACE,
                stdin=stdin,
                stdout=stdout,
                keep_daemons=True,
                reusable=self._reuse_supervisor,
            )
            self._process = SupervisedProcess(job, deadline)
        process = self._process
        try:
            with move_on_after(seconds) as timeout:
                await process.wait()
        finally:
            result = await process.stop()

        if result.start_error:
            return self._failure(f"cannot be started: {result.start_error}")
        if result.exited and result.returncode is not None:
            return Outcome(self.text, result.returncode == 0, describe_returncode(result.returncode))
        if result.stop_error and not timeout.cancelled_caught:
            return self._failure(result.stop_error)
        return self._failure("timed out and was killed")

    def _failure(self, detail: str) -> Outcome:
        return Outcome(self.text, False, detail)


def _reject_shell_syntax(text: str) -> None:
    """Raise `ValueError` for shell syntax. Without a shell, `first && second` would never run `second`."""
    found = _SHELL_SYNTAX.findall(_QUOTED.sub("''", text).strip())
    for quoted in _QUOTED.finditer(text):
        expansion = _QUOTED_EXPANSION.match(quoted[0])
        if expansion and not _expects_script(text[: quoted.start()]):
            found.append(expansion[1])
    if found:
        raise ValueError(
            f"{found[0]!r} needs a shell in {text!r}; pass --shell (shell=True in Python), "
            "or put it in single quotes if it is plain text"
        )


def _expects_script(text: str) -> bool:
    """Return whether `text` ends with a shell's `-c`. The shell can follow a program such as `timeout`."""
    if not _SCRIPT_OPTION.search(text):
        return False
    return any(PurePath(word).name in _SHELLS for word in shlex.split(text))
