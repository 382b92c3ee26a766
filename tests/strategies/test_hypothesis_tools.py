"""Every public strategy works with hypothesis's own tools, which print it, count its events and hash its values."""

import functools

import construct as c
import pytest
from hypothesis.statistics import collector

from tests.strategies.sampling import sample
from votequorum_ipc import strategies
from votequorum_ipc.cluster import ClusterConfig
from votequorum_ipc.types import PROCESSOR_COUNT_MAX
from votequorum_ipc.wire import ServiceMessages

MAX_REPR = 10_000
"""hypothesis warns above 30,000 characters, and a test may combine several strategies."""

MANY_FIELDS = [f"field{number}" / c.Int64un for number in range(40)]
TIGHT = c.Padded(4, c.CString("utf8"))
"""Most strings don't fit, so the strategy for this field filters."""

WIDE = ServiceMessages("wide")
PUT = WIDE.request("put", 1, *MANY_FIELDS, "name" / TIGHT)
WIDE.response("put", 1, *MANY_FIELDS, "name" / TIGHT)

ARGUMENTS = {
    "almost_valid": [{}, {"frame": WIDE}],
    "attacks": [{}, {"damage": False}, {"services": WIDE}, {"services": WIDE, "damage": False}],
    "fields_of": [{"layout": PUT}],
    "happenings": [{"config": ClusterConfig.of(3)}, {"config": ClusterConfig.of(PROCESSOR_COUNT_MAX)}],
    "server_scripts": [{}, {"damage": False}, {"services": WIDE}, {"services": WIDE, "damage": False}],
    "texts": [{"most_bytes": 4096}],
    "valid": [{}, {"conforming": True}, {"services": WIDE}],
    "values_of": [{"bare": c.Struct(*MANY_FIELDS)}, {"bare": c.Sequence(*MANY_FIELDS)}, {"bare": TIGHT}],
}
"""The calls to try. Any other function is called without arguments."""


def public_strategies():
    for name in strategies.__all__:
        function = getattr(strategies, name)
        if "SearchStrategy" in getattr(function, "__annotations__", {}).get("return", ""):
            for number, arguments in enumerate(ARGUMENTS.get(name, [{}])):
                yield pytest.param(functools.partial(function, **arguments), id=f"{name}-{number}")


def sample_with_events(strategy):
    """Return some cases, and the lines that --hypothesis-show-statistics would print for them."""
    statistics = []
    with collector.with_value(statistics.append):
        cases = sample(strategy, 10)
    runs = statistics[0]["generate-phase"]["test-cases"]
    return cases, {event for run in runs for event in run["events"]}


@pytest.mark.parametrize("create", list(public_strategies()))
def test_repr_and_statistics_are_short(create):
    strategy = create()
    assert len(repr(strategy)) < MAX_REPR

    _, events = sample_with_events(strategy)
    assert len(events) <= 8
    for event in events:
        assert len(event) < 1000
        assert " at 0x" not in event, "each instance of this filter gets its own line"
