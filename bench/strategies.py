"""`python -m bench.strategies`: the time to generate, encode and decode one example of each strategy.

hypothesis's `binary()` is the reference, because it shows what hypothesis itself costs.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import statistics
import time
from collections.abc import Iterator
from typing import Final

import construct as c
import hypothesis
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

from votequorum_ipc.errors import MessageError
from votequorum_ipc.strategies import AlmostValid, Frame, almost_valid, frames, valid
from votequorum_ipc.wire import ServiceMessages, votequorum

from .measure import alternate
from .table import Rounds, median_ratio

Example = Frame | AlmostValid | bytes

ROUNDS: Final = 8
EXAMPLES: Final = 200

REFERENCE: Final = "hypothesis's `binary()`"


def strategies() -> dict[str, st.SearchStrategy[Example]]:
    """Return the strategy of each row."""
    notifications = valid(services=["votequorum"], messages=["quorum_notification event"])
    shop = ServiceMessages("shop")
    item = c.Struct("article" / c.Int32un, "amount" / c.Int32un)
    shop.request("order", 1, "count" / c.Int32un, "lines" / c.Array(c.this.count, item))
    return {
        REFERENCE: st.binary(),
        "`valid()`": valid(),
        "`frames()`": frames(),
        "`almost_valid()`": almost_valid(),
        "`almost_valid` on quorum notifications": almost_valid(notifications),
        "`almost_valid` on a declared `Array` of `Struct`": almost_valid(shop),
    }


def time_per_example(strategy: st.SearchStrategy[Example], examples: int, seeds: Iterator[int]) -> float:
    """Run a test with the next seed, and return its CPU time per example in microseconds."""

    @seed(next(seeds))
    @settings(
        max_examples=examples,
        deadline=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(strategy)
    def decode(example: Example) -> None:
        layout = votequorum.QUORUM_NOTIFICATION if isinstance(example, bytes) else example.layout
        with contextlib.suppress(MessageError):
            layout.decode(bytes(example))

    start = time.process_time()
    decode()
    return (time.process_time() - start) / examples * 1e6


def measure(rounds: int = ROUNDS, examples: int = EXAMPLES) -> Rounds:
    """Measure each strategy once per round. Each round has its own seed, which is the same in every run."""
    sides = {
        name: functools.partial(time_per_example, strategy, examples, itertools.count())
        for name, strategy in strategies().items()
    }
    return alternate(rounds, sides)


def table(rounds: Rounds) -> str:
    """Return the table as Markdown, followed by the version of hypothesis."""
    lines = ["| strategy | examples per second | rate relative to `binary()` |", "|---|--:|--:|"]
    for name, times in rounds.items():
        rate = 1e6 / statistics.median(times)
        ratio = median_ratio(rounds[REFERENCE], times)
        lines.append(f"| {name} | {rate:,.0f} | {ratio:.2f}x |")
    return "\n".join([*lines, "", f"Measured with hypothesis {hypothesis.__version__}.", ""])


if __name__ == "__main__":
    print(table(measure()), end="")
