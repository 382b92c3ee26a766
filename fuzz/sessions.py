"""The optional hooks of a session, and their defaults."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from .edges import Edges
from .target import Session, Target


@dataclasses.dataclass(frozen=True)
class Hooks:
    """What a session can offer besides `check`. It may define any of these names, as methods or attributes.

    A session with `learn` continues after a failure. It remembers the failures found so far, which we call
    the known failures. `check` must behave the same way no matter which failures are known.

    Attributes:
        summary: Returns the session's measurements for the report, as human-readable text.
        edges: The edge coverage of the program under test, which `--guided` needs.
        learn: Takes a failing case and a `time.monotonic()` deadline. Shrinks the case, and adds it to the
            known failures. Returns the shrunk case, and a comment for the failure file.
        keep_in: Loads the known failures from a directory, and saves new ones there.
        unknown_part: Returns a copy of a case without the parts that would trigger a known failure. A replay
            doesn't call it.
        label: Describes the known failures that a case contains, or returns "" if there are none.
    """

    summary: Callable[[], str] = lambda: ""
    edges: Edges | None = None
    learn: Callable[[Any, float], tuple[Any, str]] | None = None
    keep_in: Callable[[Path], None] = lambda directory: None
    unknown_part: Callable[[Any], Any] = lambda case: case
    label: Callable[[Any], str] = lambda case: ""

    @classmethod
    def of(cls, session: Session) -> Hooks:
        """Return the hooks that a session defines, with defaults for the others."""
        hooks = {}
        for field in dataclasses.fields(cls):
            if hook := getattr(session, field.name, None):
                hooks[field.name] = hook
        return cls(**hooks)


@contextlib.contextmanager
def open_session(target: Target, directory: Path) -> Iterator[Session]:
    """Open a session, and load the state that earlier runs saved in `directory`."""
    with target.session() as session:
        Hooks.of(session).keep_in(directory / target.name)
        yield session
