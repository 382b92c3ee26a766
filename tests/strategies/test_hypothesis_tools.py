"""hypothesis's own tools print a strategy, count its events and hash its values."""

import functools

import construct as c
import pytest
from hypothesis import strategies as st
from hypothesis.statistics import collector

from tests.strategies.sampling import sample
from votequorum_ipc import strategies
from votequorum_ipc.cluster import ClusterConfig
from votequorum_ipc.strategies.cases import AlmostValid, Call, Emit, Fault, Frame, Lie
from votequorum_ipc.types import PROCESSOR_COUNT_MAX
from votequorum_ipc.wire import ServiceMessages

pytestmark = pytest.mark.extended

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
def test_strategy_suits_hypothesis_tools(create):
    """Its repr and its statistics are short, and `unique=True` can hash its frozen values."""
    strategy = create()
    assert len(repr(strategy)) < MAX_REPR

    cases, events = sample_with_events(strategy)
    assert len(events) <= 8
    for event in events:
        assert len(event) < 1000
        assert " at 0x" not in event, "each instance of this filter gets its own line"

    for case in cases:
        if not isinstance(case, dict | list):
            assert case in {case}


def test_frames_can_be_unique():
    frames = strategies.valid(messages=["getinfo request"])
    for first, second in sample(st.lists(frames, min_size=2, max_size=2, unique=True), 10):
        assert first != second


@pytest.mark.parametrize(
    "create",
    [
        lambda fields: Frame("votequorum", "setvotes request", fields),
        lambda fields: AlmostValid(Frame("votequorum", "setvotes request", fields), Lie.SIZE, "size", 0),
        lambda fields: Call(0, "votequorum", "setvotes", fields),
        lambda fields: Fault("votequorum", "getinfo response", fields),
        lambda fields: Emit("notification event", fields),
    ],
    ids=["Frame", "AlmostValid", "Call", "Fault", "Emit"],
)
def test_equal_cases_have_equal_hashes(create):
    cases = {create({"nodeid": 1, "votes": 2}), create({"votes": 2, "nodeid": True})}
    assert len(cases) == 1
    assert create({"nodeid": 1, "votes": 3}) not in cases
