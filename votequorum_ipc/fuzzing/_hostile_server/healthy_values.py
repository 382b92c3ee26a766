"""Find values for a message that a healthy server sends.

The message must satisfy its own declaration, or a correct client would be blamed for rejecting it. We prefer
plausible values. If a field has none, or they don't fit together, we use an example from the message's
strategy, which includes any strategies that the user has registered.
"""

from __future__ import annotations

import contextlib
import functools
import random
from collections.abc import Iterator, Mapping
from typing import Any, Final

from hypothesis import Phase, Verbosity, find, settings
from hypothesis import strategies as st
from hypothesis.errors import NoSuchExample, Unsatisfiable

from ...errors import CsError
from ...strategies.constructs import CACHE_SIZE
from ...strategies.plausible import NoPlausibleValue, plausible_fields, plausible_value
from ...strategies.values import fields_of, is_registered, named_fields
from ...wire import Kind, Layout, ServiceMessages

_SEARCH: Final = settings(max_examples=200, phases=[Phase.generate], database=None, verbosity=Verbosity.quiet)


class NoValidMessage(TypeError):
    """We can't find values that satisfy a message's declaration."""


def prepare_strategies(service: ServiceMessages) -> None:
    """Create the strategies that `healthy_fields` will need. In a new project, this can take seconds."""
    for layout in service.layouts:
        if layout.kind is Kind.REQUEST:
            continue
        with contextlib.suppress(Exception):  # An error only matters if the server sends the message.
            if is_registered(layout) or any(_fields_without_plausible_value(layout)):
                fields_of(layout)


def healthy_fields(layout: Layout, header: Mapping[str, int], preferred: Mapping[str, Any]) -> dict[str, Any]:
    """Return arguments for a layout's `encode` that give a valid message.

    The result only depends on the arguments and on the registered strategies. This function may run a search
    with hypothesis, so it must not be called in the thread of a running `@given` test.

    Args:
        layout: A response or event.
        header: The values of the header's fields.
        preferred: Values to use, unless they make the message invalid.

    Raises:
        NoValidMessage: If no such arguments were found. The message names the field.
    """
    problem = None
    for known in ({**header, **preferred}, header):
        try:
            for fields in _candidates(layout, known):
                problem = _problem_with(layout, fields)
                if problem is None:
                    return fields
        except NoValidMessage as error:
            problem = str(error)
    raise NoValidMessage(f"the server cannot create a valid {layout}: {problem}")


def _candidates(layout: Layout, known: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    if not is_registered(layout):
        with contextlib.suppress(NoPlausibleValue):
            yield plausible_fields(layout, known)

    example = _example(layout, known.get(layout._header.error or ""))
    if not is_registered(layout):
        gaps = {name: example[name] for name in _fields_without_plausible_value(layout) if name in example}
        with contextlib.suppress(NoPlausibleValue):
            yield plausible_fields(layout, {**gaps, **known})
    yield {**example, **known}


def _fields_without_plausible_value(layout: Layout) -> Iterator[str]:
    for name, field in named_fields(layout).items():
        try:
            plausible_value(field, 1)
        except NoPlausibleValue:
            yield name


def _example(layout: Layout, error_code: int | None) -> Mapping[str, Any]:
    try:
        strategy = fields_of(layout)
    except TypeError as error:
        raise NoValidMessage(str(error)) from None
    example, problem = _search(layout, strategy, error_code)
    if example is None:
        raise NoValidMessage(
            f"{problem}; supply a strategy with votequorum_ipc.strategies.register_strategy()"
        )
    return example


@functools.lru_cache(CACHE_SIZE)
def _search(
    layout: Layout, strategy: st.SearchStrategy[dict[str, Any]], error_code: int | None
) -> tuple[Mapping[str, Any] | None, str | None]:
    """Return the strategy's first valid example. If there is none, return the problem with the last one."""
    header = {}
    if layout._header.error is not None:
        header[layout._header.error] = error_code
    problem: str | None = (
        f"the strategy for {', '.join(_fields_without_plausible_value(layout))} has no example"
    )

    def is_valid(fields: dict[str, Any]) -> bool:
        nonlocal problem
        problem = _problem_with(layout, fields | header)
        return problem is None

    try:
        return find(strategy, is_valid, settings=_SEARCH, random=random.Random(0)), None
    except (NoSuchExample, Unsatisfiable):
        return None, problem


def _problem_with(layout: Layout, fields: dict[str, Any]) -> str | None:
    """Return why the fields don't give a valid message, or None if they do."""
    try:
        layout.decode(layout.encode(**fields))
    except (CsError, TypeError) as error:
        return str(error)
    return None
