"""A seed determines the plans, and a printed plan repeats its trial."""

import shlex
from collections import Counter
from dataclasses import replace

import pytest

from .plan import SETUPS, TARGETS, Plan, draw_plans
from .report import Result


def plans(seed=1, trials=12, targets=TARGETS):
    return list(draw_plans(seed, trials, targets, [*SETUPS]))


def test_seed_determines_plans():
    assert plans(seed=1) == plans(seed=1)
    assert plans(seed=1) != plans(seed=2)


def test_selection_keeps_plans():
    assert set(plans(trials=5, targets=["yes"])) < set(plans())


def test_plans_cover_targets_and_setups():
    targets = Counter("lock" if plan.setup.has_lock else plan.transition for plan in plans())
    assert targets == dict.fromkeys(TARGETS, 12)
    assert {plan.setup_name for plan in plans()} == set(SETUPS)


def test_printed_plan_is_read_back():
    for plan in plans(trials=1):
        options = Result(plan, error="failed").describe().splitlines()[1].strip(" `")
        _, text = shlex.split(options)
        assert Plan.from_json(text) == plan


@pytest.mark.parametrize("field", ["first", "second", "runner"])
def test_misspelled_plan_is_rejected(field):
    plan = replace(plans()[0], **{field: "partiton"})
    with pytest.raises(ValueError, match="partiton"):
        Plan.from_json(plan.to_json())
