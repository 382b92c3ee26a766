"""Let the checks put a simpler case in the place of a generated one; see `fuzzing._shrinking.shrinker`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextvars import ContextVar
from typing import Any, Final, Protocol, TypeVar

from hypothesis import strategies as st

from .combinators import Unprinted

T = TypeVar("T")


class Substitute(Protocol):
    """Calls `generate`, and returns the case to use instead of its result. It must not make a choice."""

    def __call__(self, generate: Callable[[], Any], earlier_choices: int) -> Any:
        """`earlier_choices` is the number of choices that the strategy has made before `generate`."""


substitute: Final[ContextVar[Substitute | None]] = ContextVar("substitute", default=None)


def substitutable(
    alternatives: Sequence[st.SearchStrategy[T]], finish: Callable[[T], T] = lambda case: case
) -> st.SearchStrategy[T]:
    """Like `one_of`, but a check may substitute the case. `finish` applies to a substitute too."""
    # `one_of` must be outermost, because hypothesis merges it with the user's own. Stored failures would
    # otherwise change their meaning.
    earlier_choices = 1 if len(alternatives) > 1 else 0
    return st.one_of([_case(Unprinted(each), Unprinted(finish), earlier_choices) for each in alternatives])


@st.composite
def _case(
    draw: st.DrawFn,
    cases: Unprinted[st.SearchStrategy[T]],
    finish: Unprinted[Callable[[T], T]],
    earlier_choices: int,
) -> T:
    hook = substitute.get()
    if hook is None:
        return finish.value(draw(cases.value))
    return finish.value(hook(lambda: draw(cases.value), earlier_choices))
