"""Each planted application has a reachable bug, and is correct without it."""

import pytest

from fuzz import planted
from fuzz.planted.applications import APPLICATIONS, Application
from votequorum_ipc.strategies import Happening

WITNESSES = {
    "first-term-only": [("kill", 1), ("advance", 30), ("partition", (2,)), ("kill", 3), ("up", 1, 3)],
    "stale-members": [("kill", 1, 2), ("advance", 15), ("up", 2)],
    "ring-order": [("kill", 1), ("advance", 15), ("up", 1)],
    "half-is-enough": [("partition", (1, 2))],
    "cached-while-busy": [("set_busy", 1), ("partition", (1,))],
    "denial-is-final": [
        ("deny_access", 1),
        ("kill", 1),
        ("up", 1),
        ("advance", 5),
        ("deny_access", 1, False),
    ],
    "one-shot-timer": [("partition", (1,)), ("advance", 20), ("heal",), ("advance", 5), ("partition", (1,))],
    "unbounded-backoff": [("kill", 1), ("advance", 35), ("up", 1)],
    "registers-once": [("kill", 1), ("up", 1)],
    "same-members": [("reform", 1)],
    "same-size": [("partition", (1, 2)), ("advance", 15), ("partition", (1, 3))],
    "suspicious-forever": [("pause", 1), ("advance", 10), ("resume", 1)],
}


def test_recipe_runs_application() -> None:
    [application] = [each for each in APPLICATIONS["tuning"] if each.name == "same-members"]
    schedule = [Happening("reform", (1,))]
    recipe = application.load_recipe(application.name)
    assert recipe["CONFIG"] is application.config
    assert not planted.passes(recipe, "application", schedule)
    assert planted.passes(application.load_recipe(planted.NO_BUG), "application", schedule)


@pytest.mark.thorough
@pytest.mark.parametrize(
    "application", [*APPLICATIONS["tuning"], *APPLICATIONS["held-out"]], ids=lambda each: each.name
)
def test_bug_needs_fault(application: Application) -> None:
    schedule = [Happening(name, tuple(arguments)) for name, *arguments in WITNESSES[application.name]]
    application.check([], has_bug=True)
    application.check(schedule, has_bug=False)
    with pytest.raises(AssertionError, match=r"`(always|eventually)`.* failed"):
        application.check(schedule, has_bug=True)
