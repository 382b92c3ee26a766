"""Tests for the mutation operators, the plan and the report."""

from __future__ import annotations

from pathlib import Path

import pytest

from .operators import mutants
from .plan import PLAN
from .report import Result, allowlist, score, text
from .running import PACKAGE, ROOT, Outcome

SOURCE = '''
def least(values: list[int], other: bool = True) -> int:
    """Docstring: 1 < 2."""
    found = values[0]
    for value in values:
        if value < found and other:
            found = value
    note(found)
    return found
'''


def test_mutants_are_distinct() -> None:
    sources = [each.source for each in mutants(SOURCE)]
    assert len(set(sources)) == len(sources) > 5


@pytest.mark.parametrize(
    "change",
    ["`value < found` becomes `value <= found`", "`note(found)` becomes `pass`", "`True` becomes `False`"],
)
def test_expected_mutants_are_generated(change: str) -> None:
    assert f"least: {change}" in [each.name for each in mutants(SOURCE)]


def test_docstrings_and_types_are_not_mutated() -> None:
    assert all("Docstring: 1 < 2." in each.source for each in mutants(SOURCE))
    assert all("values: list[int]" in each.source for each in mutants(SOURCE))


@pytest.mark.parametrize("module", ["ipc/waiting.py", "qdevice/schedule.py"])
def test_mutants_compile_with_unique_names(module: str) -> None:
    every = mutants((ROOT / PACKAGE / module).read_text())
    assert len({each.name for each in every}) == len(every) > 20
    for each in every:
        compile(each.source, module, "exec")


def test_configured_modules_and_tests_exist() -> None:
    paths = [
        *(Path(PACKAGE, module) for module in PLAN),
        *(Path(test) for tests in PLAN.values() for test in tests),
    ]
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_private_subpackage_finds_its_tests() -> None:
    assert "tests/node/test_notifications.py" in PLAN["node/_following/notifications.py"]


@pytest.mark.parametrize("module", sorted({module for module, _ in allowlist()}))
def test_allowlisted_mutants_still_exist(module: str) -> None:
    existing = {mutant.name for mutant in mutants((ROOT / PACKAGE / module).read_text())}
    allowed = {name for listed_module, name in allowlist() if listed_module == module}
    assert allowed - existing == set()


def test_new_surviving_mutant_is_reported() -> None:
    mutant = mutants(SOURCE)[0]
    results = [Result("ipc/waiting.py", mutant, outcome) for outcome in (Outcome.SURVIVED, Outcome.KILLED)]
    assert score(results) == 0.5
    assert "**needs a test**" in text(results, seed=0)
