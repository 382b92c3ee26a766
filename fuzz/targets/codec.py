"""Check that valid messages survive a round trip, and that invalid messages are rejected cleanly.

Decoding arbitrary bytes must either return a value or raise a `MessageError` that names the invalid field.
`Layout.decode` and `Layout.encode` must give the same results as `Layout.construct`. A message with a wrong
size, count or id, or with an unterminated string, must be rejected. Padding must not affect the result.
Memory use must be bounded by the actual length of a message, even if one of its count fields is huge.
"""

from __future__ import annotations

import contextlib
import tracemalloc
from collections.abc import Iterator
from typing import Any, Final

from hypothesis import strategies as st

from fuzz.target import Target
from protocol_specs.frames import layout_of, load
from votequorum_ipc.errors import MessageError
from votequorum_ipc.strategies.messages import MESSAGES, AlmostValid, Frame, almost_valid, arbitrary, valid
from votequorum_ipc.strategies.mutations import Lie
from votequorum_ipc.wire import SERVICES, Layout, message_id, reply_error

ALWAYS_REJECTED: Final = {Lie.SIZE, Lie.COUNT, Lie.ID, Lie.TERMINATOR}
"""The mutations that every layout must detect."""

MAX_MEMORY_PER_BYTE: Final = 100
"""How many bytes the decoder may allocate for each byte of input.

For comparison, each 4-byte integer in a list takes up about 40 bytes once it is decoded.
"""

MAX_BASE_MEMORY: Final = 32 * 1024
"""How many bytes the decoder may allocate regardless of the size of the input.

This allows for fixed costs, such as the result tuple or an exception.
"""


class Codec:
    """A fuzzing session that encodes and decodes messages."""

    def check(self, case: Frame | AlmostValid | bytes) -> None:
        """Check the properties that apply to this kind of case."""
        match case:
            case Frame():
                self._valid(case)
            case AlmostValid():
                self._almost_valid(case)
            case bytes():
                for layout in MESSAGES.values():
                    check_decoding(layout, case)
                self._headers(case)

    def _valid(self, frame: Frame) -> None:
        data = frame.data
        assert frame.layout.decode(data)._asdict() == frame.fields, "wrong values"
        assert message_id(data) == frame.layout.id, "wrong message id"
        header = {"id": frame.layout.id, "size": len(data)}
        assert frame.layout.construct.build({**header, **frame.fields}) == data, "wrong encoding"

    def _almost_valid(self, case: AlmostValid) -> None:
        decoded = decode_in_bounded_memory(case.layout, case.data)
        if case.lie in ALWAYS_REJECTED:
            assert isinstance(decoded, MessageError), decoded
        if case.lie is Lie.PADDING:
            assert decoded == case.layout.decode(case.frame.data), "padding changes the result"
        check_decoding(case.layout, case.data)
        self._headers(case.data)

    def _headers(self, data: bytes) -> None:
        for read in (message_id, reply_error):
            found = outcome(read, data)
            assert isinstance(found, int) or found.field, "header error has no field"


def outcome(read: Any, data: bytes) -> Any:
    """Return the result of `read(data)`, or the `MessageError` that it raises."""
    try:
        return read(data)
    except MessageError as error:
        return error


def decode_in_bounded_memory(layout: Layout, data: bytes) -> Any:
    """Decode a message, and check that memory use is proportional to the message's length."""
    tracemalloc.start()
    try:
        decoded = outcome(layout.decode, data)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak <= MAX_BASE_MEMORY + MAX_MEMORY_PER_BYTE * len(data), f"allocated {peak} bytes"
    return decoded


def check_decoding(layout: Layout, data: bytes) -> None:
    """Check that `decode` either agrees with `Construct.parse`, or raises an error that names a field."""
    decoded = outcome(layout.decode, data)
    if isinstance(decoded, MessageError):
        assert decoded.field, "decoding error has no field"
        assert decoded.field in str(decoded), "error text omits the field"
        return
    parsed = layout.construct.parse(data)
    assert {name: plain(parsed[name]) for name in layout.record._fields} == decoded._asdict(), "wrong values"


def plain(value: Any) -> Any:
    """Convert a `construct.ListContainer` to the tuple that `decode` returns."""
    if isinstance(value, list):
        return tuple(value)
    return value


@contextlib.contextmanager
def _session() -> Iterator[Codec]:
    codec = Codec()
    for service in SERVICES:
        for frame in load(service):
            layout = layout_of(service, frame)
            # The body of an error response is uninitialized data.
            if layout is not None and ("error" not in layout.fields or reply_error(frame.data) in (0, 1)):
                check_decoding(layout, frame.data)
                assert not isinstance(outcome(layout.decode, frame.data), MessageError), f"rejected {frame}"
    yield codec


TARGETS = [
    Target(
        name="codec",
        property=__doc__ or "",
        cases=st.one_of(valid(), almost_valid(), st.one_of(arbitrary(), almost_valid().map(bytes))),
        session=_session,
        examples=300,
    )
]
