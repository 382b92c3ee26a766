"""Lay out the plot of yearly downtime against node failure probability. The page template renders it as SVG.

We use inline SVG because it doesn't need a plotting library, follows the page's color scheme, and stays sharp
when printed. Both axes are logarithmic.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import log10
from typing import Final

from .._advice.availability import MINUTES_PER_YEAR, Estimate

# The plot area, in pixels.
_LEFT: Final = 120
_RIGHT: Final = 545
_TOP: Final = 12
_BOTTOM: Final = 250

# The range of the x axis, as powers of ten.
_MIN_EXPONENT: Final = -4
_MAX_EXPONENT: Final = -0.5

_SEGMENTS: Final = 14

_DOWNTIME_LABELS: Final = {
    1 / 60: "≤ 1 second",
    1: "1 minute",
    60: "1 hour",
    24 * 60: "1 day",
    30 * 24 * 60: "30 days",
}
"""The tick labels for the y axis. The keys are downtimes in minutes per year."""

Point = tuple[float, float]


@dataclass(frozen=True)
class Plot:
    """The elements of the plot, in pixel coordinates.

    Attributes:
        cluster: The curve for the cluster that is being checked.
        single_node: The curve for one unclustered node, for comparison.
        marker: The point that marks the user's own failure probability, or None if it is outside the plot.
        x_ticks: The label for each position on the x axis.
        y_ticks: The label for each position on the y axis.
    """

    cluster: list[Point]
    single_node: list[Point]
    marker: Point | None
    x_ticks: dict[float, str]
    y_ticks: dict[float, str]
    left: int = _LEFT
    right: int = _RIGHT
    top: int = _TOP
    bottom: int = _BOTTOM


def plot(estimate: Estimate) -> Plot:
    """Plot the yearly downtime as a function of the probability that a node is down."""
    cluster = []
    single_node = []
    for index in range(_SEGMENTS + 1):
        probability = 10 ** (_MIN_EXPONENT + (_MAX_EXPONENT - _MIN_EXPONENT) * index / _SEGMENTS)
        downtime = estimate.at_node_probability(probability).minutes_a_year
        cluster.append((_x(probability), _y(downtime)))
        single_node.append((_x(probability), _y(probability * MINUTES_PER_YEAR)))

    marker = None
    requested = estimate.probabilities.node
    if 10**_MIN_EXPONENT <= requested <= 10**_MAX_EXPONENT:
        marker = (_x(requested), _y(estimate.availability.minutes_a_year))

    x_ticks = {_x(10**exponent): f"{100 * 10**exponent:g}%" for exponent in range(_MIN_EXPONENT, 0)}
    y_ticks = {_y(minutes): label for minutes, label in _DOWNTIME_LABELS.items()}
    return Plot(cluster, single_node, marker, x_ticks, y_ticks)


def _x(probability: float) -> float:
    fraction = (log10(probability) - _MIN_EXPONENT) / (_MAX_EXPONENT - _MIN_EXPONENT)
    return round(_LEFT + fraction * (_RIGHT - _LEFT), 1)


def _y(minutes: float) -> float:
    minimum = min(_DOWNTIME_LABELS)
    clamped = min(max(minutes, minimum), MINUTES_PER_YEAR)
    fraction = log10(clamped / minimum) / log10(MINUTES_PER_YEAR / minimum)
    return round(_BOTTOM - fraction * (_BOTTOM - _TOP), 1)
