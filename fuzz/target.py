"""Define the `Target` class, and load targets from `fuzz/targets` or from a user's file.

A target consists of a property, a strategy for cases, and a session that checks the cases. Each module in
`fuzz/targets` lists its targets in `TARGETS`. A user's file can do the same, or it can simply define a
hypothesis strategy named `CASES` and a function `check(case)` that raises if the property does not hold.
"""

from __future__ import annotations

import contextlib
import importlib
import importlib.machinery
import importlib.util
import sys
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final, Protocol

from hypothesis.stateful import RuleBasedStateMachine
from hypothesis.strategies import SearchStrategy

MODULES: Final = (
    "codec",
    "ring",
    "client",
    "hostile_server",
    "hostile_client",
    "differential",
    "corosync",
    "together",
)
"""The modules of `fuzz.targets`."""


class Gone(Exception):
    """The program under test has exited and the session cannot restart it, so the run must stop."""


class NotCheckable(BaseException):
    """`check` is async or a generator. If this were an `Exception`, hypothesis would shrink it."""


class Session(Protocol):
    """Runs a target's cases. A session is only valid inside the `with target.session()` block.

    `sessions.Hooks` describes the optional methods.
    """

    def check(self, case: Any) -> object:
        """Run a case, and raise an exception if the property does not hold.

        An implementation can raise `Gone` to stop the whole run. The return value is ignored.
        """


@dataclass(frozen=True)
class Target:
    """A property to test, a strategy that generates cases, and a session that runs each case."""

    name: str
    property: str
    """A description of the property, usually the module's docstring."""
    cases: SearchStrategy[Any]
    session: Callable[[], AbstractContextManager[Session]]
    examples: int = 100
    """The number of cases per seed in the test suite."""
    needs_corosync: bool = False
    shrinks: bool = True
    """Whether hypothesis shrinks failures. Use False if the session's `learn` method shrinks them faster."""
    machine: Callable[[Any, Callable[[Any], None]], type[RuleBasedStateMachine]] | None = None
    """A factory for a state machine that generates cases step by step. It takes a session, and a callback to
    call with each completed case."""
    names: Mapping[str, Any] = field(default_factory=dict)
    """Extra globals for evaluating a stored case. Everything in `strategies.cases` is always available."""


class NoTarget(Exception):
    """There is no target with the given name, or the given file does not define a target."""


def find_targets() -> dict[str, Target]:
    """Return the built-in targets by name."""
    targets = {}
    for name in MODULES:
        module = importlib.import_module(f"fuzz.targets.{name}")
        for target in module.TARGETS:
            targets[target.name] = target
    return targets


def find_target(name: str) -> Target:
    """Return a built-in target, or load one if the name ends in ".py". Raise `NoTarget` on failure."""
    if name.endswith(".py"):
        return load_target(Path(name))
    targets = find_targets()
    if name not in targets:
        raise NoTarget(f"unknown target {name!r}; expected a .py file or one of {', '.join(targets)}")
    return targets[name]


def _module_name(path: Path) -> str:
    """Return the file's stem, with a suffix if another file's module has that name."""
    if path.stem not in sys.modules:
        return path.stem
    file = getattr(sys.modules[path.stem], "__file__", None)
    if file and Path(file).resolve() == path.resolve():
        return path.stem
    return f"{path.stem}_fuzz_target"


def _run_file(path: Path) -> dict[str, Any]:
    """Run a file as a module that is named after it, and return its globals.

    `runpy.run_path` gives the module no loader, and Python 3.15 warns about that when it formats a traceback.
    """
    name = _module_name(path)
    loader = importlib.machinery.SourceFileLoader(name, str(path))
    spec = importlib.util.spec_from_loader(name, loader)
    assert spec is not None
    module = importlib.util.module_from_spec(spec)
    # Dataclasses, pickle and `mock.patch` look the module up by name.
    sys.modules[name] = module
    program = sys.argv[0]
    sys.argv[0] = str(path)
    try:
        # `exec_module` would cache the bytecode, and miss an edit that keeps the file's size and mtime.
        exec(loader.source_to_code(path.read_bytes(), str(path)), vars(module))
    finally:
        sys.argv[0] = program
    return dict(vars(module))


def load_target(path: Path) -> Target:
    """Load the target that a file defines, and name it after the file. Raise `NoTarget` on failure."""
    if not path.is_file():
        raise NoTarget(f"no such file: {path}")
    directory = str(path.resolve().parent)
    if directory not in sys.path:
        sys.path.insert(0, directory)
    names = _run_file(path)
    if targets := names.get("TARGETS"):
        target: Target = targets[0]
        return replace(target, names={**names, **target.names})
    missing = [name for name in ("CASES", "check") if name not in names]
    if missing:
        raise NoTarget(
            f"{path} does not define {' and '.join(missing)}: a target needs a hypothesis strategy named "
            "CASES and a function check(case) that raises if the property does not hold"
        )
    session = SimpleNamespace(check=names["check"])
    return Target(
        name=path.stem,
        property=names.get("__doc__") or names["check"].__doc__ or path.stem,
        cases=names["CASES"],
        session=lambda: contextlib.nullcontext(session),
        names=names,
    )
