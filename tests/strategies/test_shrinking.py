"""A failing case shrinks to the fewest requests, list items and bytes that show the failure."""

import itertools
import statistics
import sys

import construct as c
import pytest
from hypothesis import strategies as st

from tests.strategies.sampling import counterexample, sample
from votequorum_ipc.strategies import AlmostValid, Lie, almost_valid, attacks, frames, valid
from votequorum_ipc.strategies._simplifying.attacks import simpler_attack
from votequorum_ipc.strategies._simplifying.simplifiers import simplest
from votequorum_ipc.strategies.attacks import raw_id
from votequorum_ipc.strategies.cases import Send
from votequorum_ipc.strategies.combinators import prunable_lists, sampled_late, weighted_late
from votequorum_ipc.strategies.conforming_values import values_to_set
from votequorum_ipc.strategies.faults import _similar_names
from votequorum_ipc.types import ValueType
from votequorum_ipc.wire import ServiceMessages, votequorum
from votequorum_ipc.wire.fields import CharArray

pytestmark = pytest.mark.extended

NODES = {"services": "quorum", "messages": "v1_nodelist_notification event"}
TABLE = {"services": "votequorum", "messages": "quorum_notification event"}
PAYLOAD = {"services": "cpg", "messages": "deliver_callback event"}

SHOP = ServiceMessages("shop")
SHOP.request(
    "order",
    1,
    "lines" / c.PrefixedArray(c.Byte, c.Int16un),
    "count" / c.Byte,
    "notes" / c.Array(c.this.count, c.Struct("kind" / c.Byte, "text" / CharArray(4))),
    "total" / c.Int32un,
)


def size(value):
    """Count the list items, characters and bytes in a message's fields."""
    if isinstance(value, dict):
        return sum(map(size, value.values()))
    if isinstance(value, str | bytes):
        return len(value)
    if type(value) in (list, tuple):
        return len(value) + sum(map(size, value))
    return 0


def usual_size(strategy, fails):
    """Return the median size of the counterexamples of three seeds. A shrinker can get stuck now and then."""
    cases = [counterexample(strategy, fails, number) for number in range(3)]
    return statistics.median(size(getattr(case, "frame", case).fields) for case in cases)


def ends_in_joined_list(case):
    start = 60 + 4 * len(case.frame.fields["member_list"])
    return start < case.value < start + 4 * len(case.frame.fields["joined_list"])


MUTATIONS = {
    "item": (TABLE, Lie.FIELD, lambda case: case.field.startswith("node_list"), 1),
    "small size": (NODES, Lie.SIZE, lambda case: 64 <= case.value < len(bytes(case)), 1),
    "cut payload": (PAYLOAD, Lie.LENGTH, lambda case: 184 < case.value < len(bytes(case.frame)), 2),
    "cut second list": (NODES, Lie.LENGTH, ends_in_joined_list, 1),
    "extra bytes": (NODES, Lie.LENGTH, lambda case: case.value > len(bytes(case.frame)), 0),
    "small count": (TABLE, Lie.COUNT, lambda case: case.value < len(case.frame.fields["node_list"]), 1),
    "negative id": (NODES, Lie.ID, lambda case: case.value < 0, 0),
    "long name": (PAYLOAD, Lie.TERMINATOR, lambda case: True, 0),
    "padding after lists": (NODES, Lie.PADDING, lambda case: case.field == "left_list", 0),
    "declared item": ({"services": SHOP}, Lie.TERMINATOR, lambda case: True, 1),
    "declared last field": ({"services": SHOP}, Lie.FIELD, lambda case: case.field == "total", 0),
}
"""The messages, the kind of mutation, a further condition, and the size of the smallest counterexample."""


def with_marks(names):
    """Shrinking is slow, so CI only runs two mutations."""
    in_ci = ("item", "small count")
    return [pytest.param(name, marks=() if name in in_ci else pytest.mark.thorough) for name in names]


@pytest.mark.parametrize("name", with_marks(MUTATIONS))
def test_mutation_shrinks(name):
    selection, lie, condition, smallest = MUTATIONS[name]
    cases = almost_valid(valid(**selection))
    assert usual_size(cases, lambda case: case.lie is lie and condition(case)) <= smallest + 1


@pytest.mark.parametrize("name", with_marks(["item", "cut second list", "small count"]))
def test_conforming_mutation_shrinks(name):
    selection, lie, condition, smallest = MUTATIONS[name]
    cases = almost_valid(valid(**selection, conforming=True))
    # A node that joins is also a member, so the smallest message can have one more item.
    assert usual_size(cases, lambda case: case.lie is lie and condition(case)) <= smallest + 2


@pytest.mark.parametrize("conforming", [False, True])
def test_long_list_shrinks_to_short(conforming):
    messages = valid(**NODES, conforming=conforming)
    assert usual_size(messages, lambda frame: len(frame.fields["left_list"]) >= 2) == 2


def test_failing_item_moves_to_front():
    messages = valid(**TABLE)
    assert (
        usual_size(
            messages, lambda frame: any(not nodeid and state for nodeid, state in frame.fields["node_list"])
        )
        == 1
    )


def test_any_input_shrinks():
    def is_cut(case):
        is_length = isinstance(case, AlmostValid) and case.lie is Lie.LENGTH
        return is_length and 184 <= case.value < len(bytes(case.frame))

    assert usual_size(frames(**PAYLOAD), is_cut) == 1


def shrunk_from(strategy, starts, fails):
    """Return the counterexample if the first failure is a case for which `starts` is true."""
    failures = []

    def fails_after_start(case):
        if fails(case) and (failures or starts(case)):
            failures.append(case)
            return True
        return False

    return counterexample(strategy, fails_after_start, 0)


def test_changed_name_shrinks_to_first():
    names = _similar_names(st.sampled_from(["node.0", "quorum"]), 255)
    name = shrunk_from(names, lambda name: name.startswith("quorum"), lambda name: len(name) > 20)
    assert name.startswith("node.0")


def test_binary_value_shrinks_to_string():
    value_type, _ = shrunk_from(
        values_to_set(), lambda pair: pair[0] == ValueType.BINARY, lambda pair: len(pair[1]) > 20
    )
    assert value_type == ValueType.STRING


class Stop(BaseException):
    """Ends the shrinking. hypothesis doesn't catch it, because it is not an `Exception`."""


def crashes(steps):
    """Model a server that crashes on a huge `expected_votes` once a client has started tracking."""
    is_tracking = False
    for data in [step.data for step in steps if isinstance(step, Send)]:
        if raw_id(data) == votequorum.TRACKSTART.id:
            is_tracking = True
        elif is_tracking and raw_id(data) == votequorum.SETEXPECTED.id:
            offset = votequorum.SETEXPECTED.offset("expected_votes")
            if int.from_bytes(data[offset : offset + 4], sys.byteorder) > 10**6:
                return True
    return False


ATTACKS = attacks(services=["votequorum"], damage=False)


def test_long_attack_shrinks():
    """The checks' simplifier gets any attack down to the steps that matter within 100 runs.

    Halving 2,000 steps takes 11 rounds, each with about two runs for each of the two requests. Removing whole
    quarters, kinds and connections beforehand takes fewer than 50.
    """
    failures = list(filter(crashes, sample(ATTACKS, 50)))
    assert failures
    for steps in failures:
        assert runs_to_simplify(steps, length=3) <= 100


def runs_to_simplify(steps, length):
    attempts = set()

    def fails(candidate):
        attempts.add(candidate)
        if crashes(candidate) and len(candidate) <= length:
            raise Stop
        return crashes(candidate)

    with pytest.raises(Stop):
        simplest(steps, simpler_attack, fails)
    return len(attempts)


@pytest.mark.slow
@pytest.mark.parametrize("number", range(3))
def test_hypothesis_shrinks_long_attack(number):
    """The checks fall back on hypothesis's shrinker. It usually gets to five steps within 200 runs."""
    runs = itertools.count()
    lengths = []

    def run(steps):
        has_crashed = crashes(steps)
        if has_crashed:
            lengths.append(len(steps))
        if lengths and (lengths[-1] <= 25 or next(runs) == 1000):
            raise Stop
        return has_crashed

    with pytest.raises(Stop):
        counterexample(ATTACKS, run, number)
    assert lengths[-1] <= 25


@pytest.mark.parametrize("max_size", [0, 1, 2, 7])
def test_prunable_list_reaches_max_size(max_size):
    assert max(map(len, sample(prunable_lists(st.integers(), max_size), 50))) == max_size


def test_late_choices_reach_every_value():
    assert set(sample(sampled_late("abc"), 50)) == set("abc")
    assert set(sample(weighted_late((1, st.just("a")), (2, st.just("b"))), 50)) == set("ab")
