"""The manual's parser recipe fails a parser with a planted bug, and passes the correct one."""

import pytest

from fuzz import planted
from fuzz.planted import parsers
from fuzz.planted.__main__ import Run, run_once


def run_recipe(service: str, bug: str) -> Run:
    run = Run(limit=float("inf"), shrink=False, limits_cpu_time=False)
    run_once("parser", parsers.load_recipe(service, bug), 0, run)
    return run


def test_failure_is_due_to_the_bug() -> None:
    case = run_recipe("quorum", "count-from-size").first_failure
    assert not planted.passes(parsers.load_recipe("quorum", "count-from-size"), "parser", case)
    assert planted.passes(parsers.load_recipe("quorum", planted.NO_BUG), "parser", case)


@pytest.mark.thorough
def test_padding_test_finds_stripped_nuls() -> None:
    case = run_recipe("votequorum", "stripped-nuls").first_failure
    assert isinstance(case, parsers.Case)
    assert case.test == "test_padding_is_ignored"


@pytest.mark.thorough
@pytest.mark.parametrize("service", parsers.MESSAGES)
def test_correct_parser_passes(service: str) -> None:
    run = run_recipe(service, planted.NO_BUG)
    assert run.cases > 1000
    assert not run.found
