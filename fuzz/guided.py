"""Coverage-guided fuzzing of this library with atheris, for the `codec` and `ring` targets.

We pass each libFuzzer input to hypothesis's `fuzz_one_input`, which uses the bytes to draw a case from the
target's strategy. The fuzzer runs in a new process, because atheris instruments modules as they are imported.
atheris must be installed separately, and supports only CPython on x86_64. The arguments after the target's
name are libFuzzer's options and corpus directories. Missing directories are created.
"""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path
from typing import Any, Final

ATHERIS_TARGETS: Final = ("codec", "ring")
"""The targets that use no subprocess, daemon or clock."""


def atheris_command(name: str, minutes: float, corpus: Path) -> list[str]:
    """Return the command line for a guided run. The run stores its inputs in a subdirectory of `corpus`."""
    seconds = max(round(minutes * 60), 1)
    directory = str(corpus / name / "guided")
    return [sys.executable, "-m", "fuzz.guided", name, f"-max_total_time={seconds}", directory]


def main(arguments: list[str]) -> None:
    """Run libFuzzer. It exits the process when it reaches a limit such as `-max_total_time`."""
    try:
        import atheris
    except ImportError:
        sys.exit("a guided run of this target needs atheris: pip install atheris")
    if len(arguments) < 2 or arguments[1] not in ATHERIS_TARGETS:
        sys.exit(f"usage: python -m fuzz.guided {'|'.join(ATHERIS_TARGETS)} [libFuzzer's options]")
    with atheris.instrument_imports(include=["votequorum_ipc"]):
        from hypothesis import given, settings

        from fuzz.target import find_targets

        target = find_targets()[arguments[1]]
    with contextlib.ExitStack() as stack:
        session = stack.enter_context(target.session())

        @settings(database=None, deadline=None)
        @given(target.cases)
        def property_holds(case: object) -> None:
            session.check(case)

        test: Any = property_holds  # The `hypothesis` attribute is not typed.
        for argument in arguments[2:]:
            if not argument.startswith("-") and not Path(argument).exists():
                Path(argument).mkdir(parents=True)
        atheris.Setup([arguments[0], *arguments[2:]], test.hypothesis.fuzz_one_input)
        atheris.Fuzz()


if __name__ == "__main__":
    main(sys.argv)
