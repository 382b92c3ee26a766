"""`Lie.PADDING` mutates the bytes after a string, but only where decoding ignores them."""

import struct

import construct as c
import pytest
from hypothesis import Phase, find, settings
from hypothesis import strategies as st

from votequorum_ipc.strategies import AlmostValid, Frame, Lie, almost_valid
from votequorum_ipc.strategies.mutations import mutation_sites
from votequorum_ipc.wire import ServiceMessages
from votequorum_ipc.wire.fields import CharArray, MarCpgName, MarName

SEARCH = settings(max_examples=500, phases=[Phase.generate], database=None, derandomize=True, deadline=None)

TEXT = c.CString("utf8")
CHARS = CharArray(4)


def frame_with(field, value):
    service = ServiceMessages("names")
    service.request("put", 1, "n" / c.Byte, "s" / field)
    return Frame(service, "put request", {"n": 1, "s": value})


@pytest.mark.parametrize(
    ("field", "value", "name", "expected"),
    [
        (CharArray(6), "é", "s", b"\xc3\xa9\0XYX"),
        (MarName(), "a", "s", struct.pack("=H6x", 1) + b"a\0" + b"XY" * 127),
        (MarCpgName(), "ab", "s", struct.pack("=I4x", 2) + b"ab" + b"XY" * 63),
        (c.Padded(4, TEXT), "a", "s", b"a\0XY"),
        (c.Aligned(4, TEXT), "abcd", "s", b"abcd\0XYX"),
        (c.FixedSized(6, c.CString("utf_16_le")), "a", "s", b"a\0\0\0XY"),
        (c.Default(CHARS, ""), "a", "s", b"a\0XY"),
        (c.Struct("t" / CHARS), {"t": "a"}, "s.t", b"a\0XY"),
        (c.Sequence(c.Byte, CHARS), [7, "a"], "s[1]", b"\7a\0XY"),
        (CHARS[2], ["a", "b"], "s[1]", b"a\0\0\0b\0XY"),
        (c.PrefixedArray(c.Byte, CHARS), ["a"], "s[0]", b"\1a\0XY"),
        (c.Prefixed(c.Byte, c.GreedyRange(CHARS)), ["a"], "s[0]", b"\4a\0XY"),
        (c.Switch(c.this.n, {0: c.Byte, 1: CHARS}), "a", "s", b"a\0XY"),
        (c.If(c.this.n, CHARS), "a", "s", b"a\0XY"),
        (c.IfThenElse(c.this.n == 0, c.Byte, CHARS), "a", "s", b"a\0XY"),
    ],
)
def test_tail_is_filled(field, value, name, expected):
    frame = frame_with(field, value)
    data = bytes(AlmostValid(frame, Lie.PADDING, f"{name}.tail", b"XY"))
    assert data[17:] == expected
    assert frame.layout.decode(data) == frame.layout.decode(bytes(frame))


@pytest.mark.parametrize(
    ("field", "value"),
    [
        (CHARS, "abc"),
        (MarName(), "a" * 255),
        (MarCpgName(), "a" * 128),
        (TEXT, "a"),
        (c.PaddedString(4, "utf8"), "a"),
        (c.RawCopy(CHARS), {"value": "a"}),
        (c.If(c.this.n == 0, CHARS), None),
    ],
)
def test_no_tail_without_ignored_bytes(field, value):
    frame = frame_with(field, value)
    assert not any(site.is_tail for site in mutation_sites(frame.layout, bytes(frame)))


def test_string_name_means_following_padding():
    """Pasted counterexamples rely on this."""
    frame = Frame("votequorum", "qdevice_register request", {"name": "a"})
    assert bytes(AlmostValid(frame, Lie.PADDING, "name", b"X"))[16:] == b"a" + bytes(254) + b"X"


def test_tail_of_late_item_is_mutated():
    frame = frame_with(c.Struct("t" / CHARS, c.Padding(1))[4], [{"t": "a"}] * 4)
    case = find(almost_valid(st.just(frame)), lambda case: case.field == "s[3].t.tail", settings=SEARCH)
    assert bytes(case) != bytes(frame)
