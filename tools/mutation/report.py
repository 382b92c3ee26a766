"""Summarizes the outcomes of a mutation run by module, and lists the surviving mutants.

`allowlist.toml` lists the survivors that need no test, with the reasons. All other survivors lower the score.
"""

from __future__ import annotations

import tomllib
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from .operators import Mutant
from .running import Outcome

ALLOWLIST: Final = Path(__file__).parent / "allowlist.toml"

GOAL: Final = 0.95
"""The fraction of mutants that the tests must kill, excluding the harmless ones."""

_COLUMNS: Final = ("killed", "harmless", "survived")


@dataclass(frozen=True)
class Result:
    """The outcome of one mutant."""

    module: str
    mutant: Mutant
    outcome: Outcome


def allowlist() -> dict[tuple[str, str], str]:
    """Return the reason why each harmless mutant needs no test, keyed by module and mutant name."""
    entries = tomllib.loads(ALLOWLIST.read_text()).get("survivor", [])
    return {(entry["module"], entry["mutant"]): entry["why"] for entry in entries}


def score(results: Iterable[Result]) -> float:
    """Return the fraction of mutants killed, excluding the harmless ones, or 1 if there are none."""
    known = allowlist()
    counted = [each for each in results if (each.module, each.mutant.name) not in known]
    return sum(each.outcome is not Outcome.SURVIVED for each in counted) / len(counted) if counted else 1.0


def text(results: list[Result], seed: int) -> str:
    """Format the report as Markdown."""
    known = allowlist()
    lines = [f"Seed {seed}.", "", f"| module | mutants | {' | '.join(_COLUMNS)} |", "|---|--:|--:|--:|--:|"]
    for module in dict.fromkeys(each.module for each in results):
        count = Counter(_column(each, known) for each in results if each.module == module)
        cells = [count.total(), *(count[column] for column in _COLUMNS)]
        lines.append(f"| `{module}` | {' | '.join(map(str, cells))} |")
    for each in results:
        if each.outcome is Outcome.SURVIVED:
            why = known.get((each.module, each.mutant.name), "**needs a test**")
            lines += ["", f"`{each.module}` line {each.mutant.line}, {each.mutant.name}: {why}"]
    return "\n".join([*lines, "", f"Mutation score, excluding harmless mutants: {score(results):.1%}"])


def _column(result: Result, known: dict[tuple[str, str], str]) -> str:
    if result.outcome is not Outcome.SURVIVED:
        return "killed"
    return "harmless" if (result.module, result.mutant.name) in known else "survived"
