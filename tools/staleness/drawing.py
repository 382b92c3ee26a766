"""Plots one line per partition, between the times at which the two sides detected it.

A line is red if both sides reported QUORATE in between.

matplotlib is in the `bench` extra, so it is imported only for drawing.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from .figures import Cut, Series

_INK: Final = "#24292f"
_BOTH: Final = "#cf222e"
_NEITHER: Final = "#1a7f37"
_BOUND: Final = "#9aa4af"
_STYLE: Final[Any] = {
    "font.size": 10,
    "text.color": _INK,
    "axes.labelcolor": _INK,
    "axes.edgecolor": "#d0d7de",
    "xtick.color": _INK,
    "ytick.color": _INK,
    "figure.facecolor": "#ffffff",
    "axes.spines.top": False,
    "axes.spines.right": False,
    "svg.hashsalt": "votequorum_ipc",
}


def draw(series: Sequence[Series], file: Path) -> None:
    """Write an SVG with a panel for each series."""
    import matplotlib as mpl

    mpl.use("Agg")
    from matplotlib import pyplot as plt

    with mpl.rc_context(_STYLE):
        figure, panels = plt.subplots(
            len(series), 1, figsize=(8, 2.4 * len(series) + 0.6), layout="constrained", squeeze=False
        )
        for axes, one in zip(panels[:, 0], series, strict=True):
            _panel(axes, one)
        handles, labels = panels[0][0].get_legend_handles_labels()
        figure.legend(handles, labels, loc="outside lower left", ncols=1, frameon=False, fontsize=9)
        figure.savefig(file, metadata={"Date": None})
        plt.close(figure)


def _panel(axes: Any, series: Series) -> None:
    cuts = sorted(series.cuts, key=lambda cut: cut.overlap)
    others = [cut.others_announced for cut in cuts]
    axes.hlines(
        range(len(cuts)), others, [_quorum_lost_at(cut) for cut in cuts], colors=[_color(cut) for cut in cuts]
    )
    axes.axvline(
        series.bound, color=_BOUND, linestyle="--", linewidth=1, label="token + consensus after the cut"
    )
    axes.scatter(others, range(len(cuts)), s=9, color=_INK, label="others report quorum without the node")
    for color, label in (
        (_BOTH, "isolated node loses quorum later (both sides were quorate)"),
        (_NEITHER, "isolated node loses quorum first"),
    ):
        rows = [row for row, cut in enumerate(cuts) if _color(cut) == color]
        axes.scatter(
            [_quorum_lost_at(cuts[row]) for row in rows], rows, s=9, color=color, marker="D", label=label
        )
    axes.set_title(series.title, loc="left", fontsize=10, weight="bold")
    axes.set_xlabel("seconds after the cut")
    axes.set_ylabel(f"{len(cuts)} cuts")
    axes.set_yticks([])
    axes.set_xlim(left=0)


def _quorum_lost_at(cut: Cut) -> float:
    return cut.others_announced + cut.overlap


def _color(cut: Cut) -> str:
    return _BOTH if cut.overlap > 0 else _NEITHER
