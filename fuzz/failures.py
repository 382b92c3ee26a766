"""Store failures as small Python files, and replay them.

Each file contains the error, the case, and how often the case failed when we reran it. A failure that depends
on timing doesn't happen every time, so `replay` runs the stored case several times, each time in a new
session.

If a case kills the whole process, there is no exception to catch. We therefore write each case to a file
before running it. If the process dies, the next run of the target finds that file.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import time
import traceback
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from hypothesis.vendor.pretty import pretty

from votequorum_ipc.strategies.handshakes import SendEvent

from .clock import CASE_TIMEOUT, Deadline
from .target import Gone, Session, Target

REPETITIONS: Final = 5
"""How many times to rerun a failing case, both before saving it and when replaying it."""

REPEAT_TIMEOUT: Final = 10.0
"""How many seconds to spend rerunning a failing case before we save it.

Without this limit, a case that hangs would take a long time to save.
"""

_IMPORT: Final = "from votequorum_ipc.strategies.cases import *"
_LEGACY_IMPORT: Final = re.compile(r"^from (votequorum_ipc\.fuzzing|fuzz)\.cases import \*$", re.MULTILINE)
"""The import line in files written by older releases."""


@dataclass(frozen=True)
class Repetition:
    """How many times a case was run, and how many of those runs failed."""

    failed: int
    times: int

    def __str__(self) -> str:
        return f"{self.failed} of {self.times} times"


@dataclass(frozen=True)
class Replay:
    """The result of replaying a stored case."""

    now: Repetition
    saved: Repetition
    """The result that was recorded when the case was saved."""
    error: Exception | None
    """The first failure."""
    label: str
    """The session's description of any known bugs that this case triggers; see `LearningSession.label`."""


@contextlib.contextmanager
def open_session(target: Target, directory: Path) -> Iterator[Session]:
    """Open a session, and load the state that earlier runs saved in `directory`."""
    with target.session() as session:
        if keep_in := getattr(session, "keep_in", None):
            keep_in(directory / target.name)
        yield session


def run_case(session: Session, case: Any, deadline: Deadline) -> Exception | None:
    """Run a case. Return the exception that it raised, or None if it passed.

    This must be called inside `deadline.enforced()`.
    """
    try:
        with deadline.case(CASE_TIMEOUT):
            session.check(case)
    except Exception as error:
        return error
    return None


def repeat(session: Session, case: Any, deadline: Deadline) -> Repetition:
    """Run a case `REPETITIONS` times, and count the failures.

    This stops early if it runs out of time, or if the session raises `Gone`.
    """
    errors: list[Exception | None] = []
    until = min(time.monotonic() + REPEAT_TIMEOUT, deadline.until)
    while len(errors) < REPETITIONS and time.monotonic() < until and not _gone(errors):
        errors.append(run_case(session, case, deadline))
    failed = sum(error is not None for error in errors)
    return Repetition(failed, len(errors))


def _gone(errors: list[Exception | None]) -> bool:
    return bool(errors) and isinstance(errors[-1], Gone)


def path_of(target: str, name: str, directory: Path) -> Path:
    """Return the path of a stored failure."""
    return directory / target / "failures" / f"{name}.py"


def store(target: str, case: Any, description: str, repetition: Repetition, directory: Path) -> str:
    """Write a failure to a file. Return the name to pass to `replay`: the file name without ".py"."""
    text = pretty(case)
    name = hashlib.sha256(text.encode()).hexdigest()[:8]
    path = path_of(target, name, directory)
    path.parent.mkdir(parents=True, exist_ok=True)
    comment = "\n".join(f"# {line}".rstrip() for line in description.strip().splitlines())
    path.write_text(
        f"{comment}\n\n{_IMPORT}\n\n"
        "# How reliably the fuzzer could reproduce this failure, as (failures, attempts).\n"
        f"FAILED = ({repetition.failed}, {repetition.times})\n\n"
        f"CASE = {text}\n"
    )
    return name


def short_traceback(error: BaseException) -> str:
    """Format the last three frames of a traceback."""
    return "".join(traceback.format_exception(error, limit=-3))


def _find(target: str, name: str, directory: Path) -> Path:
    """Return the file of one of this target's failures. See `replay`."""
    if "/" in name and name.endswith(".py"):
        path = Path(name)
        # Another target's case could pass, and its bug would then look fixed.
        if not path.is_file() or path.absolute().parts[-3:-1] != (target, "failures"):
            raise FileNotFoundError(f"{name} is not a stored failure of {target}")
        return path
    path = path_of(target, name.removesuffix(".py"), directory)
    if not path.is_file():
        raise FileNotFoundError(f"no failure {name!r} of {target} in {path.parent}")
    return path


def replay(target: Target, name: str, directory: Path, times: int = REPETITIONS) -> Replay:
    """Check a stored case again, unmodified.

    `name` is the name of a failure in `directory`, with or without ".py", or the path of its file.

    Raises:
        FileNotFoundError: If there is no failure with this name.
    """
    path = _find(target.name, name, directory)
    stored = {"Event": SendEvent, **target.names}  # `SendEvent` used to be named `Event`.
    exec(compile(_LEGACY_IMPORT.sub(_IMPORT, path.read_text()), path, "exec"), stored)
    case = stored["CASE"]
    errors: list[Exception | None] = []
    label = ""
    deadline = Deadline()
    while len(errors) < times and not _gone(errors):
        with deadline.enforced(), open_session(target, directory) as session:
            if label_of := getattr(session, "label", None):
                label = label_of(case)
            errors.append(run_case(session, case, deadline))
    failed = [error for error in errors if error is not None]
    return Replay(
        now=Repetition(len(failed), len(errors)),
        saved=Repetition(*stored.get("FAILED", (0, 0))),
        error=failed[0] if failed else None,
        label=label,
    )


# --- Cases that kill the process ---


def case_file(target: Target, directory: Path) -> Path:
    """Return the path where this process records the case that it is running.

    The name includes our pid, because other processes may be running the same target.
    """
    return directory / target.name / f"under_way.{os.getpid()}"


@contextlib.contextmanager
def recording_case(file: Path, case: Any) -> Iterator[None]:
    """Save `case` to `file` for the duration of the block, so that a crash doesn't lose the case."""
    file.write_text(f"{case!r}\n")
    try:
        yield
    finally:
        file.unlink(missing_ok=True)


def recover_crashed_cases(target: Target, directory: Path) -> list[str]:
    """Find the cases that earlier processes were running when they died, and store them as failures.

    Returns:
        The names of the new failures.
    """
    names = []
    for file in sorted((directory / target.name).glob("under_way.*")):
        if not _is_alive(int(file.suffix[1:])):
            case = _Repr(file.read_text().strip())
            names.append(store(target.name, case, _DIED, Repetition(0, 0), directory))
            file.unlink()
    return names


_DIED: Final = """\
The process died while checking this case. Either the case crashed the process, or something else killed it.
Replaying the case may crash the process again."""


def _is_alive(pid: int) -> bool:
    return Path(f"/proc/{pid}").exists()


class _Repr:
    """Stands in for a case when we only have its `repr`."""

    def __init__(self, text: str) -> None:
        self._text = text

    def __repr__(self) -> str:
        return self._text
