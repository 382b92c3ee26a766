"""The measurement results, their JSON format, and their Markdown summary.

All times are seconds since the cut. The summary uses nearest-rank percentiles, so every figure is a value
that was actually measured.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, astuple, dataclass
from pathlib import Path
from typing import Final


@dataclass(frozen=True)
class Cut:
    """The timings of one partition, in seconds since it began."""

    node: int
    """The isolated node."""
    took: float
    """The duration of the command that isolated the node. Time 0 is when that command finished."""
    others_announced: float
    """When the first of the others announced a quorate partition without the node."""
    others_answered: float
    """When the first `getinfo` on one of the others no longer counted the node's vote."""
    announced: float
    """When the isolated node announced that it is not quorate."""
    last_quorate_answer: float
    """When `getinfo` on the isolated node last returned QUORATE."""

    @property
    def overlap(self) -> float:
        """How long both sides reported QUORATE; negative if the isolated node stopped first."""
        return max(self.announced, self.last_quorate_answer) - self.others_announced


@dataclass(frozen=True)
class Series:
    """The results for one cluster configuration."""

    title: str
    totem: Mapping[str, int]
    """Effective timeouts in milliseconds, by their names in `runtime.config.totem`."""
    cuts: tuple[Cut, ...]

    @property
    def bound(self) -> float:
        """Seconds that totem allows from the last token to a new membership: token + consensus."""
        return (self.totem["token"] + self.totem["consensus"]) / 1000


ROWS: Final[Mapping[str, Callable[[Cut], float]]] = {
    "the others announce a quorate partition without the node": lambda cut: cut.others_announced,
    "the others' `getinfo` no longer counts its vote": lambda cut: cut.others_answered,
    "the isolated node announces that it is not quorate": lambda cut: cut.announced,
    "the isolated node's last `getinfo` that returns QUORATE": lambda cut: cut.last_quorate_answer,
    "**both sides report QUORATE for** (negative: the isolated node stopped first)": lambda cut: cut.overlap,
}


@dataclass(frozen=True)
class Spread:
    """Minimum, median, 90th percentile and maximum."""

    minimum: float
    median: float
    p90: float
    maximum: float

    @classmethod
    def of(cls, values: Sequence[float]) -> Spread:
        """Summarize a non-empty sequence."""
        ranked = sorted(values)
        return cls(ranked[0], _percentile(ranked, 50), _percentile(ranked, 90), ranked[-1])


def _percentile(ranked: Sequence[float], percent: int) -> float:
    return ranked[math.ceil(len(ranked) * percent / 100) - 1]


def table(series: Series) -> str:
    """Return a Markdown summary of a series."""
    lines = [
        f"{series.title}: {len(series.cuts)} cuts, token {series.totem['token']} ms, "
        f"consensus {series.totem['consensus']} ms, hold {series.totem['hold']} ms",
        "",
        "| seconds after the cut | min | median | p90 | max |",
        "|---|--:|--:|--:|--:|",
    ]
    for name, value in ROWS.items():
        spread = Spread.of([value(cut) for cut in series.cuts])
        cells = [f"{seconds:.3f}" for seconds in astuple(spread)]
        lines.append(f"| {name} | {' | '.join(cells)} |")
    both = sum(cut.overlap > 0 for cut in series.cuts)
    conclusion = f"In {both} of {len(series.cuts)} cuts the isolated node detected the partition last."
    return "\n".join([*lines, "", conclusion])


def read(file: Path) -> dict[str, Series]:
    """Return the series in a file by name, or an empty dictionary if the file does not exist."""
    if not file.exists():
        return {}
    return {
        name: Series(data["title"], data["totem"], tuple(Cut(**cut) for cut in data["cuts"]))
        for name, data in json.loads(file.read_text()).items()
    }


def write(file: Path, series: Mapping[str, Series]) -> None:
    """Write series to a file, rounded to 0.1 ms, one line per cut."""
    parts = []
    for name, one in series.items():
        cuts = ",\n".join(f"    {json.dumps(_rounded(cut))}" for cut in one.cuts)
        head = f'"title": {json.dumps(one.title)}, "totem": {json.dumps(dict(one.totem))}'
        parts.append(f'  {json.dumps(name)}: {{\n    {head},\n    "cuts": [\n{cuts}\n  ]}}')
    file.write_text("{\n" + ",\n".join(parts) + "\n}\n")


def _rounded(cut: Cut) -> dict[str, float]:
    return {name: round(value, 4) for name, value in asdict(cut).items()}
