"""Programs with planted bugs, to check that the manual's fuzzing recipes really find bugs.

The `applications` package has the programs that run under cluster faults, and `parsers` has a hand-written
parser. The others are written in C.

Each set of C programs is a directory with client.c, server.c and bugs.toml. For each program, bugs.toml lists
its libraries, its arguments and the names of its bugs, and can name a `source` in another directory. An
argument enables one bug at a time, or none if it is "none".

The strategies were tuned on the sets `first` and `tuning`. `held-out` lists ten other bugs in the programs of
`tuning`. Don't tune a strategy on those, or they no longer predict how other bugs are found.
"""

from __future__ import annotations

import os
import subprocess
import tomllib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from hypothesis import given, seed, settings
from hypothesis import strategies as st

from harness.markdown import code_blocks

ROLES: Final = ("client", "server", "application", "parser")
NO_BUG: Final = "none"

DIRECTORY: Final = Path(__file__).parent
_GUIDES: Final = DIRECTORY.parents[1] / "docs" / "testing"


@dataclass(frozen=True)
class Program:
    """A program with planted bugs."""

    source: Path
    libraries: list[str]
    arguments: list[str]
    """The command-line arguments, with "{bug}", "{transport}" and "{name}" (the socket) to be filled in."""
    bugs: list[str]
    service: str = "votequorum"
    """The service that a server provides."""

    @classmethod
    def load(cls, directory: Path, role: str) -> Program:
        """Read the description of a set's "client" or "server"."""
        description = tomllib.loads((directory / "bugs.toml").read_text())
        source = description[role].pop("source", f"{role}.c")
        return cls(directory / source, **description[role])

    @property
    def role(self) -> str:
        return self.source.stem

    def build(self, directory: Path) -> Path:
        """Compile the program with sanitizers, and return the path of the executable."""
        executable = directory / self.role
        options = ["-g", "-fsanitize=address,undefined", "-o", str(executable)]
        libraries = [f"-l{library}" for library in self.libraries]
        subprocess.run(["gcc", *options, str(self.source), *libraries], check=True)
        return executable

    def load_recipe(self, executable: Path, transport: str, bug: str) -> dict[str, Any]:
        """Load the program's recipe from the how-to guide, and return the recipe's globals.

        The globals include the test function, which is named `test_client` or `test_server`. We substitute
        our own command, address, service and transport, but otherwise leave the recipe as it is.
        """
        blocks = code_blocks((_GUIDES / f"fuzz-a-{self.role}.md").read_text(), "python")
        [source] = [block for block in blocks if f"def test_{self.role}(" in block]
        source = source.replace('"shm"', repr(transport)).replace('"votequorum"', repr(self.service))
        namespace: dict[str, Any] = {}
        exec(source, namespace)
        # A run must not replay earlier failures. `seed` prevents that, unless settings are applied after it.
        namespace["fuzz_settings"] = settings(namespace["fuzz_settings"], database=None)
        prefix = f"planted-{os.getpid()}"
        values = {"bug": bug, "transport": transport, "name": f"{prefix}-{self.service}"}
        namespace[self.role.upper()] = [str(executable), *(each.format(**values) for each in self.arguments)]
        namespace["ADDRESS"] = f"@{prefix}-{{service}}"
        return namespace


def seeded(recipe: dict[str, Any], role: str, number: int) -> Callable[[], None]:
    """Return the recipe's test, with a fixed seed. A parser's tests run in order, until one fails."""
    if role == "parser":
        tests = [seed(number)(test) for name, test in recipe.items() if name.startswith("test_")]

        def run_tests() -> None:
            for test in tests:
                test()

        return run_tests

    test: Callable[[], None] = recipe[f"test_{role}"]
    if hasattr(test, "hypothesis"):
        return seed(number)(test)

    # The test applies `given` when it runs.
    def seeded_given(*strategies: Any) -> Callable[[Any], Any]:
        return lambda function: seed(number)(given(*strategies)(function))

    recipe["given"] = seeded_given
    return test


def passes(recipe: dict[str, Any], role: str, case: object) -> bool:
    """Return whether the recipe's test passes for a single case."""
    test: Any = recipe.get(f"test_{role}")
    try:
        if role == "parser":
            recipe["check_parser"](case)
        elif hasattr(test, "hypothesis"):
            test.hypothesis.inner_test(case)
        else:
            recipe["given"] = lambda _: given(st.just(case))
            test()
    except Exception:
        return False
    return True
