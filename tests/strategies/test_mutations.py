"""Mutations reach every field and every item of a list, however long the lists are."""

import construct as c
import pytest
from hypothesis import Phase, assume, find, given, seed, settings
from hypothesis import strategies as st

from tests.strategies.kinds import missing_kinds
from tests.strategies.sampling import sample
from votequorum_ipc.strategies import Frame, Lie, almost_valid, fuzz_settings, valid
from votequorum_ipc.strategies.mutations import mutation_sites
from votequorum_ipc.wire import ServiceMessages, votequorum
from votequorum_ipc.wire.fields import CharArray, MarCpgName, MarName

pytestmark = pytest.mark.extended

SEARCH = settings(max_examples=5000, phases=[Phase.generate], database=None, derandomize=True, deadline=None)

NUMBER = "a" / c.Int8un
NESTED_LIST = c.Struct(NUMBER, "b" / c.Array(c.this.a, c.Struct("text" / CharArray(4))))


@pytest.mark.parametrize(
    ("item", "values", "lie", "field"),
    [
        pytest.param(c.Struct(NUMBER), [{"a": 1}] * 4, Lie.FIELD, "rows[3].a", id="number"),
        pytest.param(c.Struct(c.Padding(1), NUMBER), [{"a": 1}] * 4, Lie.PADDING, "rows[2].a", id="padding"),
        pytest.param(
            c.Struct("a" / MarName()), [{"a": "x"}] * 4, Lie.TERMINATOR, "rows[3].a.length", id="name"
        ),
        pytest.param(
            NESTED_LIST,
            [{"a": 0, "b": []}] * 3 + [{"a": 1, "b": [{"text": "x"}]}],
            Lie.TERMINATOR,
            "rows[3].b[0].text",
            id="different shapes",
        ),
    ],
)
def test_late_item_is_mutated(item, values, lie, field):
    service = ServiceMessages("table")
    service.request("put", 1, "rows" / c.Array(4, item))
    cases = almost_valid(st.just(Frame(service, "put request", {"rows": values})))
    case = find(cases, lambda case: (case.lie, case.field) == (lie, field), settings=SEARCH)
    assert bytes(case) != bytes(case.frame)


def test_abridged_skips_repeats():
    layout = votequorum.QUORUM_NOTIFICATION
    data = layout.encode(quorate=1, context=0, node_list=[(1, 1)] * 50)
    *_, last = mutation_sites(layout, data, abridged=True)
    assert last.name == "node_list[1].state"


def test_offset_after_skipped_items():
    layout = ServiceMessages("table").request("put", 1, "rows" / c.Array(9, c.Struct(NUMBER)), NUMBER)
    data = layout.encode(rows=[{"a": 1}] * 9, a=2)
    *_, last = mutation_sites(layout, data, abridged=True)
    assert (last.name, last.start) == ("a", len(data) - 1)


def test_long_list_leaves_room_for_other_fields():
    members = ((1, 1, 0),) * 384
    fields = {"group_name": "a", "member_list": members, "left_list": (), "joined_list": ()}
    cases = sample(almost_valid(st.just(Frame("cpg", "confchg_callback event", fields))), 300)
    assert sum(case.field == "group_name.tail" for case in cases) > 5
    assert sum(case.lie is Lie.LENGTH and case.value > len(bytes(case.frame)) for case in cases) > 5


def test_small_message_is_often_too_long():
    cases = sample(almost_valid(valid(messages="getquorate response")), 300)
    assert sum(len(bytes(case)) > 32 for case in cases) > 20


@pytest.mark.parametrize(("field", "limit"), [(MarName(), 256), (MarCpgName(), 128)])
def test_false_name_length_starts_past_limit(field, limit):
    service = ServiceMessages("names")
    service.request("put", 1, "name" / field)
    cases = sample(almost_valid(st.just(Frame(service, "put request", {"name": "a"}))), 200)
    assert min(case.value for case in cases if case.lie is Lie.TERMINATOR) == limit + 1


def test_simplest_mutation_changes_field():
    """A test that assumes `Lie.FIELD` needs hypothesis's first, simple examples to pass its health check."""
    cases = sample(almost_valid(valid(messages="getinfo response")), 200)
    assert sum(case.lie is Lie.FIELD for case in cases[:20]) >= 8


def test_rare_mutation_can_be_assumed():
    @seed(1)
    @settings(fuzz_settings, max_examples=15, database=None)
    @given(almost_valid(valid(messages="getquorate response")))
    def check(case):
        assume(case.lie is Lie.SIZE)

    check()


def test_started_cases_reach_test():
    messages = almost_valid(valid(messages="getquorate response"))
    started = []

    @st.composite
    def counted(draw):
        started.append(None)
        return draw(messages)

    cases = sample(counted(), 200)
    assert len(started) < 1.1 * len(cases)


def test_mutations_rarely_repeat():
    cases = sample(almost_valid(valid(messages="getinfo response")), 200)
    assert len({(case.lie, case.field, case.value) for case in cases}) > 100


@pytest.mark.parametrize("number", [c.Int16un, c.Int32un, c.Int32sn, c.Int64un], ids=lambda each: each.fmtstr)
def test_count_overflows_to_true_length(number):
    service = ServiceMessages("table")
    service.request("put", 1, "rows" / c.PrefixedArray(number, c.Int32un))
    cases = almost_valid(st.just(Frame(service, "put request", {"rows": [7] * 11})))
    modulus = 256**number.length

    def overflows(case, item_size):
        return case.lie is Lie.COUNT and case.value * item_size % modulus == 11 * item_size

    kinds = {
        "small items": lambda case: overflows(case, 2),
        "positive if signed": lambda case: overflows(case, 4) and 0 < case.value < modulus // 2,
    }
    assert not missing_kinds(cases, kinds)
