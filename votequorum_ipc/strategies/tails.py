"""Find the *tail* of each string in a message: the unused end of its buffer, which decoding ignores.

C programs leave old data there. `wire.parts.pieces` treats a wrapper or a list of strings as a single field,
so this module follows the declaration itself. It only enters constructs that are known to ignore a tail.
`PaddedString` is not one of them, because it only strips trailing NULs.
"""

from __future__ import annotations

import io
from collections.abc import Generator, Iterator
from typing import Any, Final, NamedTuple

import construct as c

from ..wire.fast_struct import Context, nested_context, root_context
from ..wire.fields import CharArray, MarName, unnamed
from .constructs import is_prefixed_array

_PATH: Final = "(parsing)"
_WRAPPERS: Final = (c.Adapter, c.Aligned, c.Default, c.FixedSized, c.Padded, c.Prefixed)


class Tail(NamedTuple):
    """The unused bytes of a string: `data[start:end]`."""

    string: str
    """The name of the string, such as "rows[2].name"."""
    start: int
    end: int


def string_tails(declaration: c.Struct, data: bytes) -> Iterator[Tail]:
    """Yield the tails of a valid message that are not empty, in order."""
    if _has_string(declaration):
        for tail in _in_members(declaration, "", io.BytesIO(data), root_context(parsing=True)):
            if tail.start < tail.end:
                yield tail


def _has_string(field: c.Construct) -> bool:
    field = unnamed(field)
    if isinstance(field, CharArray | MarName):
        return True
    if isinstance(field, c.NullTerminated):
        return bool(field.consume)
    if isinstance(field, (*_WRAPPERS, c.Array, c.GreedyRange)):
        return _has_string(field.subcon)
    if isinstance(field, c.Struct | c.Sequence) or is_prefixed_array(field):
        return any(map(_has_string, field.subcons))
    if isinstance(field, c.Switch):
        return any(map(_has_string, [*field.cases.values(), field.default]))
    if isinstance(field, c.IfThenElse):
        return _has_string(field.thensubcon) or _has_string(field.elsesubcon)
    return False


def _visit(
    field: c.Construct, name: str, stream: io.BytesIO, context: Context, buffer_end: int = 0
) -> Generator[Tail, None, Any]:
    """Parse a field, yield its tails, and return its value.

    `buffer_end` is the end of an enclosing wrapper, which may extend beyond the field.
    """
    start = stream.tell()
    value = field._parsereport(stream, context, _PATH)
    if not _has_string(field):
        return value
    end = stream.tell()
    buffer_end = max(buffer_end, end)
    field = unnamed(field)

    stream.seek(start)
    match field:
        case CharArray() | MarName() | c.NullTerminated():
            yield Tail(name, end - _unused_size(field, value), buffer_end)
        case c.Array() | c.GreedyRange():
            for index in range(len(value)):
                context["_index"] = index
                yield from _visit(field.subcon, f"{name}[{index}]", stream, context)
        case c.Struct() | c.Sequence() | c.FocusedSeq():
            yield from _in_members(field, name, stream, context)
        case c.FixedSized() | c.Prefixed():
            if isinstance(field, c.Prefixed):
                field.lengthfield._parsereport(stream, context, _PATH)
            # A greedy field must stop at the end of the wrapper.
            content = io.BytesIO(stream.getvalue()[:end])
            content.seek(stream.tell())
            yield from _visit(field.subcon, name, content, context, buffer_end)
        case _:
            yield from _visit(_content(field, context), name, stream, context, buffer_end)
    stream.seek(end)
    return value


def _in_members(field: c.Construct, name: str, stream: io.BytesIO, parent: Context) -> Iterator[Tail]:
    context = nested_context(field, parent, stream)
    for index, member in enumerate(field.subcons):
        if is_prefixed_array(field):
            member_name = name
        elif member.name:
            member_name = f"{name}.{member.name}" if name else member.name
        else:
            member_name = f"{name}[{index}]"
        try:
            value = yield from _visit(member, member_name, stream, context)
        except c.StopFieldError:
            return
        if member.name:
            context[member.name] = value


def _content(field: c.Construct, context: Context) -> c.Construct:
    """Return the field that a wrapper or a conditional parses."""
    if isinstance(field, c.Switch):
        return field.cases.get(c.evaluate(field.keyfunc, context), field.default)
    if isinstance(field, c.IfThenElse):
        return field.thensubcon if c.evaluate(field.condfunc, context) else field.elsesubcon
    return field.subcon


def _unused_size(field: CharArray | MarName | c.NullTerminated, value: Any) -> int:
    """Return the number of bytes at the end of a string field that decoding ignores."""
    if not isinstance(field, CharArray | MarName):
        return 0
    size = len(value.encode("utf-8", "surrogateescape"))
    if isinstance(field, CharArray):
        return field.length - size - 1
    if field.NUL_TERMINATED:
        # corosync's daemon needs the NUL, although the name also has a length.
        return field.LENGTH - size - 1
    return field.LENGTH - size
