"""Store failures as small Python files, and replay them.

Each file contains the error, the case, and how often the case failed when we reran it. A failure that depends
on timing doesn't happen every time, so `replay` runs the stored case several times, each time in a new
session.

If a case kills the whole process, there is no exception to catch. We therefore write each case to a file
before running it. If the process dies, the next run of the target finds that file.
"""

from __future__ import annotations

import hashlib
import os
import time
import traceback
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from votequorum_ipc._util.printing import printable

from .case_code import IMPORT, as_code, evaluate, rebuild
from .checker import Checker
from .clock import Deadline
from .outcomes import Outcome, classify
from .sessions import Hooks, open_session
from .target import Target

REPETITIONS: Final = 5
"""How many times to rerun a failing case, both before saving it and when replaying it."""

REPEAT_TIMEOUT: Final = 10.0
"""How many seconds to spend rerunning a failing case before we save it.

Without this limit, a case that hangs would take a long time to save.
"""


@dataclass(frozen=True)
class Repetition:
    """How many times a case was checked, and how many of those runs failed."""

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
    error: BaseException | None
    """The first failure."""
    label: str
    """The session's description of any known bugs that this case triggers; see `Hooks.label`."""


def repeat(checker: Checker, code: str) -> Repetition:
    """Run a case `REPETITIONS` times, as it will be stored, and count the failures.

    This stops early if it runs out of time, or if the session raises `Gone`.

    Raises:
        NotReplayable: If the code can't be evaluated.
    """
    errors: list[BaseException | None] = []
    until = min(time.monotonic() + REPEAT_TIMEOUT, checker.deadline.until)
    while len(errors) < REPETITIONS and time.monotonic() < until and not _gone(errors):
        errors.append(checker.rerun(rebuild(code, checker.target)))
    return _repetition(errors)


def _gone(errors: list[BaseException | None]) -> bool:
    return bool(errors) and classify(errors[-1]) is Outcome.GONE


def _repetition(errors: list[BaseException | None]) -> Repetition:
    outcomes = [classify(error) for error in errors]
    return Repetition(
        failed=sum(outcome.is_failure for outcome in outcomes),
        times=sum(outcome.is_verdict for outcome in outcomes),
    )


def path_of(target: str, name: str, directory: Path) -> Path:
    """Return the path of a stored failure."""
    return directory / target / "failures" / f"{name}.py"


def store(target: str, case: Any, description: str, repetition: Repetition, directory: Path) -> str:
    """Write a failure to a file. Return the name to pass to `replay`: the file name without ".py"."""
    return store_code(target, as_code(case), description, repetition, directory)


def store_code(target: str, code: str, description: str, repetition: Repetition, directory: Path) -> str:
    """Like `store`, but take the code of the case."""
    name = hashlib.sha256(code.encode()).hexdigest()[:8]
    path = path_of(target, name, directory)
    path.parent.mkdir(parents=True, exist_ok=True)
    comment = "\n".join(f"# {printable(line)}".rstrip() for line in description.strip().splitlines())
    path.write_text(
        f"{comment}\n\n{IMPORT}\n\n"
        "# How reliably the fuzzer could reproduce this failure, as (failures, attempts).\n"
        f"FAILED = ({repetition.failed}, {repetition.times})\n\n"
        f"CASE = {code}\n",
        errors="backslashreplace",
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
        NotReplayable: If its file can't be evaluated.
        NotCheckable: If the session's `check` is async or a generator.
    """
    source = _find(target.name, name, directory).read_text()
    saved = Repetition(*evaluate(source, target).get("FAILED", (0, 0)))
    errors: list[BaseException | None] = []
    label = ""
    deadline = Deadline()
    while len(errors) < times and not _gone(errors):
        case = evaluate(source, target)["CASE"]  # The previous run may have modified its copy.
        with deadline.enforced(), open_session(target, directory) as session:
            label = Hooks.of(session).label(case)
            errors.append(Checker(target, session, deadline).rerun(case))
    failed = [error for error in errors if classify(error).is_failure]
    return Replay(
        now=_repetition(errors),
        saved=saved,
        error=failed[0] if failed else None,
        label=label,
    )


# --- Cases that kill the process ---


def case_file(target: Target, directory: Path) -> Path:
    """Return the path where this process records the case that it is running.

    The name includes our pid, because other processes may be running the same target.
    """
    return directory / target.name / f"under_way.{os.getpid()}"


def recover_crashed_cases(target: Target, directory: Path) -> list[str]:
    """Find the cases that earlier processes were running when they died, and store them as failures.

    Returns:
        The names of the new failures.
    """
    names = []
    for file in sorted((directory / target.name).glob("under_way.*")):
        if not _is_alive(int(file.suffix[1:])):
            code = file.read_text().strip()
            names.append(store_code(target.name, code, _DIED, Repetition(0, 0), directory))
            file.unlink()
    return names


_DIED: Final = """\
The process died while checking this case. Either the case crashed the process, or something else killed it.
Replaying the case may crash the process again."""


def _is_alive(pid: int) -> bool:
    return Path(f"/proc/{pid}").exists()
