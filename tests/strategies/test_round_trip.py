"""For each field type that has a derived strategy, `decode` returns the generated fields."""

from typing import NamedTuple

import construct as c
import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from hypothesis.vendor.pretty import pretty

from tests.strategies.sampling import sample
from votequorum_ipc.strategies import Lie, almost_valid, attacks, cases, fields_of, register_strategy, valid
from votequorum_ipc.wire import ServiceMessages
from votequorum_ipc.wire.fields import (
    BytesOf,
    CharArray,
    CountOf,
    ListOf,
    MarCpgName,
    MarName,
    RestOfMessage,
    Tupled,
)

pytestmark = pytest.mark.extended

QUICK = settings(max_examples=40, phases=[Phase.generate], database=None, derandomize=True, deadline=None)


class Point(NamedTuple):
    x: int
    y: int


ALIASES = c.Enum(c.Byte, ok=1, success=1, failed=2)
MASKS = c.FlagsEnum(c.Byte, read=1, write=2, both=3)

TYPES = {
    "integers": c.Sequence(c.Int8sb, c.Int16ul, c.Int24sb, c.Int64un, c.BytesInteger(16), c.VarInt, c.ZigZag),
    "floats": c.Sequence(c.Float16b, c.Float32l, c.Float64n),
    "flag": c.Flag,
    "enum aliases": ALIASES,
    "mapping aliases": c.Mapping(c.Byte, {"no": 0, None: 0, "yes": 1}),
    "combined mask": MASKS,
    "zero flag": c.FlagsEnum(c.Byte, none=0, read=1),
    "overlapping masks": c.FlagsEnum(c.Byte, low=3, high=6, middle=2, same=2),
    "padded string": c.PaddedString(7, "utf8"),
    "padded wide string": c.PaddedString(9, "utf16"),
    "c string": c.CString("utf32"),
    "pascal string": c.PascalString(c.Int8sb, "utf8"),
    "greedy string": c.GreedyString("utf_16_be"),
    "names": c.Sequence(CharArray(1), CharArray(9), MarName(), MarCpgName()),
    "bytes": c.Sequence(c.Bytes(0), c.Bytes(5), c.GreedyBytes),
    "rest": RestOfMessage(most=9),
    "tupled": Tupled(Point, c.Struct("x" / c.Int8un, c.Padding(1), "y" / c.Int16sn)),
    "bit struct": c.BitStruct("a" / c.BitsInteger(3, signed=True), "b" / c.Flag, "c" / c.Nibble),
    "sequence with const": c.Sequence(c.Const(b"x"), ALIASES, c.Padding(1), c.Computed(7)),
    "array": c.Struct("a" / c.Int8un, "b" / MASKS)[6],
    "counted": c.Struct("n" / c.Byte, "a" / c.Byte[c.this.n], "b" / c.Bytes(c.this.n)),
    "nested list": c.Struct("n" / c.Byte, "a" / ListOf("n", c.Int16un, most=9)),
    "prefixed array": c.PrefixedArray(c.Byte, ALIASES),
    "greedy range": c.GreedyRange(c.Int16ub),
    "aligned": c.Aligned(4, c.CString("utf8")),
    "aligned greedy": c.Aligned(4, c.GreedyBytes),
    "padded greedy": c.Padded(9, c.GreedyRange(c.Int16ub)),
    "padded greedy member": c.Padded(50, c.Struct("a" / ALIASES, "b" / c.GreedyBytes)),
    "private member": c.Aligned(8, c.Struct("_reserved" / c.Byte, "a" / MASKS, "b" / c.GreedyBytes)),
    "private member in sequence": c.Sequence(c.Const(b"x"), c.Struct("_reserved" / c.Byte)),
    "prefixed": c.Prefixed(c.Byte, c.GreedyBytes, includelength=True),
    "swapped": c.ByteSwapped(c.Int32ub),
    "default": c.Default(ALIASES, "ok"),
    "hex": c.Hex(c.Int32un),
    "rounding adapter": c.ExprAdapter(c.Byte, c.obj_ / 2, lambda value, _: int(value) * 2),
}
BODIES = {name: ["value" / field] for name, field in TYPES.items()} | {
    "enum as error": ["error" / ALIASES],
    "lists": [
        "n" / CountOf(c.Byte, "a"),
        "m" / CountOf(c.Byte, "b"),
        "a" / ListOf("n", c.Int32un, most=9),
        "b" / BytesOf("m", most=9),
    ],
}


@pytest.mark.parametrize("name", BODIES)
def test_decode_returns_fields(name):
    service = ServiceMessages("types")
    layout = service.response("get", 1, *BODIES[name])

    @QUICK
    @given(valid(services=service))
    def check(frame):
        assert layout.decode(bytes(frame))._asdict() == frame.fields

    check()


@pytest.mark.parametrize("name", BODIES)
def test_decode_ignores_padding(name):
    service = ServiceMessages("types")
    layout = service.response("get", 1, *BODIES[name])

    @QUICK
    @given(almost_valid(service))
    def check(case):
        if case.lie is Lie.PADDING:
            assert layout.decode(bytes(case)) == layout.decode(bytes(case.frame))

    check()


def test_attacks_support_every_type():
    """Episodes change the values of a request without hypothesis's strategies."""
    service = ServiceMessages("types")
    for number, (name, body) in enumerate(BODIES.items()):
        service.request(name.replace(" ", "_"), number, *body)
    for steps in sample(attacks(300, services=service, damage=False), 20):
        assert steps[0] == cases.Connect(0, service, steps[0].max_msg_size)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        (c.Bytes((c.this.ihl - 5) * 4), b"abcd"),
        (c.Byte[c.this.ihl - 5], [1]),
        (c.PaddedString(c.this.ihl, "utf8"), "a"),
        (c.Switch(c.this.ihl, {6: c.Byte}), 1),
    ],
)
def test_dependent_field_needs_layout_strategy(field, value):
    service = ServiceMessages("ip")
    layout = service.request("send", 1, "ihl" / c.Byte, "options" / field)
    with pytest.raises(TypeError, match=r"send request\.options .*for the whole layout"):
        valid(services=service)
    register_strategy(layout, fields_of(layout, ihl=st.just(6), options=st.just(value)))

    @QUICK
    @given(valid(services=service))
    def check(frame):
        assert layout.decode(bytes(frame)) == (6, value)

    check()


GROUP = c.Struct("n" / c.Byte, "members" / ListOf("n", c.Int16un, most=20))


@pytest.mark.parametrize(
    ("field", "key"), [(c.Struct("group" / GROUP), "group"), (c.Sequence(c.Const(b"x"), GROUP), 1)]
)
def test_nested_list_equals_list_and_tuple(field, key):
    service = ServiceMessages("groups")
    service.request("set", 1, "value" / field)
    for frame in sample(valid(services=service), 30):
        members = frame.fields["value"][key]["members"]
        for container in (list, tuple):
            assert container(members) == members == container(members)
            assert (container(members) != members) is False
            assert container([*members, 1]) != members
        assert eval(pretty(frame), vars(cases) | {"groups": service}) == frame
