"""Coverage-guided fuzzing of this library with atheris, for the `codec` and `ring` targets.

We pass each libFuzzer input to hypothesis's `fuzz_one_input`, which uses the bytes to draw a case from the
target's strategy. The fuzzer runs in a new process, because atheris instruments modules as they are imported.
atheris must be installed separately, and supports only CPython on x86_64. Apart from our own options, the
arguments after the target's name are libFuzzer's options and corpus directories. Missing directories are
created.
"""

from __future__ import annotations

import argparse
import contextlib
import math
import os
import sys
from pathlib import Path
from typing import Final, NoReturn

ATHERIS_TARGETS: Final = ("codec", "ring")
"""The targets that use no subprocess, daemon or clock."""

_MAX_SEED: Final = 2**32 - 1

_LIBFUZZER_DEFAULTS: Final = (
    "-timeout=0",  # Leave SIGALRM to our own time limits.
    "-len_control=0",  # Otherwise, the first inputs are all too short for a case.
)


def atheris_command(
    name: str, minutes: float, corpus: Path, *, cases: int | None, seed: int, retry: bool
) -> list[str]:
    """Return the command line for a guided run. The run stores its inputs in a subdirectory of `corpus`."""
    options = [f"--minutes={minutes}", f"--corpus={corpus}"]
    if cases is not None:
        options.append(f"--cases={cases}")
    if retry:
        options.append("--retry")
    libfuzzer_seed = seed % _MAX_SEED or _MAX_SEED  # 0 would select a random seed.
    options += [f"-seed={libfuzzer_seed}", f"-artifact_prefix={corpus / name}/"]
    return [sys.executable, "-m", "fuzz.guided", name, *options, str(corpus / name / "guided")]


def main(arguments: list[str]) -> None:
    """Run libFuzzer, and exit the process."""
    try:
        import atheris
    except ImportError:
        sys.exit("a guided run of this target needs atheris: pip install atheris")
    options, libfuzzer_arguments = _parse(arguments)
    with atheris.instrument_imports(include=["votequorum_ipc"]):
        from fuzz.clock import Deadline
        from fuzz.report import Report
        from fuzz.rounds import Round, property_test
        from fuzz.runner import open_run, until_stopped
        from fuzz.target import find_targets

        target = find_targets()[arguments[1]]
    deadline = Deadline(options.minutes * 60)
    report = Report(target.name)

    def exit_with_report() -> NoReturn:
        print(report.text(options.corpus), flush=True)
        os._exit(report.exit_status)  # libFuzzer would report a normal exit as a crash.

    def check_input(data: bytes) -> None:
        # `atheris.Fuzz` neither returns nor propagates exceptions, so we must unwind the stack from here.
        try:
            with run.storing_failure():
                test.hypothesis.fuzz_one_input(data)
            if not run.is_over(options.cases):
                return
        except BaseException:
            with stack:
                raise
        stack.close()
        exit_with_report()

    with contextlib.ExitStack() as stack:
        stack.enter_context(until_stopped(deadline, report))
        run = stack.enter_context(open_run(target, deadline, options.corpus, report))
        if options.retry:
            run.retry_earlier_failures()
        test = property_test(run.checker, Round(seed=0, cases=1, database=run.database))
        if not run.is_over(options.cases):
            atheris.Setup([arguments[0], *_LIBFUZZER_DEFAULTS, *libfuzzer_arguments], check_input)
            atheris.Fuzz()
    exit_with_report()


def _parse(arguments: list[str]) -> tuple[argparse.Namespace, list[str]]:
    """Return our own options and libFuzzer's arguments, and create its corpus directories."""
    if len(arguments) < 2 or arguments[1] not in ATHERIS_TARGETS:
        sys.exit(f"usage: python -m fuzz.guided {'|'.join(ATHERIS_TARGETS)} [libFuzzer's options]")
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--minutes", type=float, default=math.inf)
    parser.add_argument("--cases", type=int)
    parser.add_argument("--corpus", type=Path, default=Path(".fuzz"))
    parser.add_argument("--retry", action="store_true")
    options, others = parser.parse_known_args(arguments[2:])
    for argument in others:
        if not argument.startswith("-") and not Path(argument).exists():
            Path(argument).mkdir(parents=True)
    return options, others


if __name__ == "__main__":
    main(sys.argv)
