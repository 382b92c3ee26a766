"""Check that a strategy generates each of several kinds of value.

A search stops as soon as it has seen every kind, so its limit can be far above the usual number of cases.
The result therefore doesn't depend on the seed.
"""

import contextlib

from hypothesis import HealthCheck, Phase, given, seed, settings

from votequorum_ipc.strategies.combinators import without_copies


class Complete(BaseException):
    """Ends a search. hypothesis would run the case again after an `Exception`."""


def missing_kinds(strategy, kinds, *, parts=lambda case: [case], limit=5000):
    """Return the names of the kinds that don't occur in `limit` cases.

    Args:
        kinds: A predicate for each name.
        parts: Splits a case into the values that the predicates get.
    """
    missing = dict(kinds)

    @seed(1)
    @settings(
        max_examples=limit,
        phases=[Phase.generate],
        database=None,
        deadline=None,
        suppress_health_check=list(HealthCheck),
    )
    @given(without_copies(strategy))
    def search(case):
        for part in parts(case):
            for name in [name for name, matches in missing.items() if matches(part)]:
                del missing[name]
        if not missing:
            raise Complete

    with contextlib.suppress(Complete):
        search()
    return list(missing)


def missing_values(strategy, values, **options):
    """Like `missing_kinds`, for particular values."""
    kinds = {repr(value): lambda part, value=value: part == value for value in values}
    return missing_kinds(strategy, kinds, **options)


def shaped(cls, **attributes):
    """Return a predicate for instances of exactly this class. An attribute is a value or a predicate."""

    def matches(value):
        if type(value) is not cls:
            return False
        for name, expected in attributes.items():
            actual = getattr(value, name)
            if not (expected(actual) if callable(expected) else actual == expected):
                return False
        return True

    return matches
