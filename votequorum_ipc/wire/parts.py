"""Lists the fields of a message with their offsets and types, and formats annotated hex dumps.

`parts` needs only the message's declaration. We use this function to generate the specification's tables.
`pieces` also takes an encoded message, so it can report the value and exact position of each field. The hex
dumps are generated from `pieces`. Both functions use dotted names such as "ring_id.seq" for nested fields.
"""

from __future__ import annotations

import io
import itertools
import sys
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

import construct as c

from .copying import is_padding
from .fast_struct import Context, FastStruct, nested_context, plain_format, root_context
from .fields import (
    NATIVE_BYTE_ORDER,
    CharArray,
    CountedField,
    CountOf,
    ListOf,
    MarCpgName,
    MarName,
    Tupled,
    fixed_size,
    unnamed,
)

_NUMBER_NAMES: Final = {
    "B": "uint8",
    "H": "uint16",
    "L": "uint32",
    "Q": "uint64",
    "b": "int8",
    "h": "int16",
    "l": "int32",
    "q": "int64",
    "e": "float16",
    "f": "float32",
    "d": "float64",
    "?": "bool",
}
_BYTES_PER_LINE: Final = 16


# --- Definitions ---


class DeclaredField(NamedTuple):
    """A field in a message declaration. Padding is represented as a field with an empty name."""

    name: str
    start: int
    """The constant part of the offset, which ignores any variable-length fields before this one."""
    lists: str
    """The variable part of the offset, as an expression such as " + 4 * member_list_entries"."""
    size: int | None
    """The size in bytes, or None if it is variable."""
    field: c.Construct

    @property
    def offset(self) -> str:
        """The offset as a formula, such as "60 + 4 * member_list_entries"."""
        return f"{self.start}{self.lists}"

    @property
    def type(self) -> str:
        """The name of the type, such as "uint32", "char[255]", "uint32[view_list_entries]" or "padding"."""
        return type_name(self.field)


def parts(declaration: c.Struct, prefix: str = "", start: int = 0) -> Iterator[DeclaredField]:
    """Yield the fields of `declaration` in order, with nested structs flattened."""
    lists = ""
    for name, field in _flatten(declaration, prefix):
        size = fixed_size(field)
        yield DeclaredField(name, start, lists, size, field)
        if size is None:
            lists += f" + {_size_formula(name, field)}"
        else:
            start += size


def _flatten(declaration: c.Struct, prefix: str) -> Iterator[tuple[str, c.Construct]]:
    for subcon in declaration.subcons:
        field = unnamed(subcon)
        name = f"{prefix}{subcon.name}" if subcon.name else ""
        nested = field.subcon if isinstance(field, Tupled) else field
        if isinstance(nested, c.Struct):
            yield from _flatten(nested, f"{name}." if name else prefix)
        else:
            yield name, field


def _size_formula(name: str, field: c.Construct) -> str:
    if not isinstance(field, CountedField):
        return f"sizeof({name or type_name(field)})"
    count = field.count_field or "…"
    if field.width == 1:
        return count
    return f"{field.width} * {count}"


def table(declaration: c.Struct) -> Iterator[str]:
    """Yield a table, line by line, that shows the type, size and offset of each field."""
    rows = [("field", "type", "bytes", "offset")]
    for part in parts(declaration):
        rows.append((part.name, part.type, str(part.size or ""), part.offset))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        yield "  ".join(map(str.ljust, row, widths)).rstrip()


def offset_of(declaration: c.Struct, name: str) -> int:
    """Return the offset of a field in bytes.

    Raises:
        ValueError: If there is no such field, or if it follows a field of variable size.
    """
    for part in parts(declaration):
        if part.name == name or part.name.startswith(f"{name}."):
            if part.lists:
                raise ValueError(f"{name} follows a variable-length field; it starts at {part.offset}")
            return part.start
    names = ", ".join(part.name for part in parts(declaration) if part.name)
    raise ValueError(f"unknown field {name!r}; the fields are {names}")


def type_name(field: c.Construct) -> str:
    """Return the name of a field's type, as it appears in the specification."""
    if is_padding(field):
        return "padding"
    match field:
        case c.FormatField():
            return _number_name(field)
        case CountOf():
            return type_name(field.subcon)
        case CharArray():
            return f"char[{field.length}]"
        case MarName():
            return "mar_cpg_name_t" if isinstance(field, MarCpgName) else "mar_name_t"
        case Tupled():
            members = [f"{part.type} {part.name}" for part in parts(field.subcon) if part.name]
            return "{" + ", ".join(members) + "}"
        case CountedField():
            return _counted_name(field)
    return _construct_name(field)


def _number_name(field: c.FormatField) -> str:
    byte_order, code = field.fmtstr
    if field.length == 1 or byte_order in NATIVE_BYTE_ORDER:
        return _NUMBER_NAMES[code]
    return _NUMBER_NAMES[code] + ("be" if sys.byteorder == "little" else "le")


def _counted_name(field: CountedField) -> str:
    if isinstance(field, ListOf):
        return f"{type_name(field.subcon)}[{field.count_field}]"
    if field.count_field is None:
        return "remaining bytes"
    return f"bytes[{field.count_field}]"


def _construct_name(field: c.Construct) -> str:
    match field:
        case c.Bytes(length=int(length)):
            return f"bytes[{length}]"
        case c.Array(count=int(count)):
            return f"{type_name(unnamed(field.subcon))}[{count}]"
        case c.Array() | c.GreedyRange():
            return f"{type_name(unnamed(field.subcon))}[]"
        case c.StringEncoded():
            return "string"
        case c.Subconstruct(subcon=c.FormatField() as number):
            return f"{type(field).__name__}({_number_name(number)})"
    return type(field).__name__


# --- Messages ---


class Piece(NamedTuple):
    """A field in an encoded message. Padding is represented as a field with an empty name."""

    name: str
    """The name of the field. Items of lists have names like "node_list[0].nodeid"."""
    start: int
    size: int
    value: Any
    used: int
    """The number of significant bytes. This excludes padding and the bytes after the end of a string."""
    field: c.Construct
    """The type of the field."""
    capacity: int = 0
    """If this is the `length` member of a `MarName`, the size of the name's buffer."""
    is_abridged: bool = False
    """Whether the field belongs to a list whose later items were skipped."""


def pieces(declaration: c.Struct, data: bytes, *, abridged: bool = False) -> Iterator[Piece]:
    """Yield the fields of a message in order.

    With `abridged`, a list ends after two items if its declaration gives all items the same shape.

    Raises:
        construct.ConstructError: If the message can't be parsed.
    """
    return _struct_pieces(declaration, io.BytesIO(data), root_context(parsing=True), "", abridged)


def _struct_pieces(
    declaration: c.Struct, stream: io.BytesIO, parent: Context, prefix: str, abridged: bool
) -> Iterator[Piece]:
    context = nested_context(declaration, parent, stream)
    for subcon in declaration.subcons:
        name = f"{prefix}{subcon.name}" if subcon.name else ""
        start = stream.tell()
        try:
            value = subcon._parsereport(stream, context, "(parsing)")
        except c.StopFieldError:
            return
        if subcon.name:
            context[subcon.name] = value
        end = stream.tell()
        field = unnamed(subcon)
        piece = Piece(name, start, max(end - start, 0), value, max(end - start, 0), field)

        stream.seek(start)
        yield from _expand(piece, stream, context, abridged)
        stream.seek(end)


def _expand(piece: Piece, stream: io.BytesIO, context: Context, abridged: bool) -> Iterator[Piece]:
    """Yield the members of a field, or the field itself if it has no members.

    `stream` must be positioned at the start of the field.
    """
    field = piece.field
    if isinstance(field, MarName):
        length, padding, text = _struct_pieces(field.subcon, stream, context, f"{piece.name}.", abridged)
        yield length._replace(capacity=field.LENGTH)
        yield padding
        yield text._replace(
            name=piece.name, value=piece.value, used=_encoded_length(piece.value), field=field
        )
    elif isinstance(field, CharArray):
        yield piece._replace(used=_encoded_length(piece.value) + 1)
    elif is_padding(field):
        yield piece._replace(used=0)
    elif members := _members(field):
        yield from _struct_pieces(members, stream, context, f"{piece.name}.", abridged)
    elif isinstance(field, ListOf | c.Array) and piece.value and (members := _members(field.subcon)):
        if abridged and len(piece.value) > 2 and all(map(plain_format, members.subcons)):
            # Two items show everything that repeats, including the boundary between items.
            for index in range(2):
                for member in _struct_pieces(members, stream, context, f"{piece.name}[{index}].", abridged):
                    yield member._replace(is_abridged=True)
        else:
            for index in range(len(piece.value)):
                context["_index"] = index
                yield from _struct_pieces(members, stream, context, f"{piece.name}[{index}].", abridged)
    else:
        yield piece


def _members(field: c.Construct) -> c.Struct | None:
    if isinstance(field, Tupled):
        return field.subcon
    if type(field) in (c.Struct, FastStruct):
        return field
    return None


def _encoded_length(text: str) -> int:
    return len(text.encode("utf-8", "surrogateescape"))


def dump(declaration: c.Struct, data: bytes) -> Iterator[str]:
    """Yield the lines of an annotated hex dump: the offset, bytes, name and value of each field."""
    for piece in pieces(declaration, data):
        shown = piece.used
        if piece.name:
            label = f"{piece.name} = {_format_value(piece.value)}"
        else:
            label = type_name(piece.field)
            if piece.size <= _BYTES_PER_LINE:
                shown = piece.size
        end = piece.start + shown
        if piece.name or shown:
            yield from _hex_lines(data[piece.start : end], piece.start, label)
        if shown < piece.size:
            yield f"{end:04x}  … {piece.size - shown} unused bytes"


def _hex_lines(data: bytes, start: int, label: str) -> Iterator[str]:
    """Yield a hex dump of `data`, with 16 bytes per line.

    The first line is always shown in full. After that, each run of all-zero lines is replaced by a summary
    such as "… 32 zeros".
    """

    def is_collapsed(offset: int) -> bool:
        return offset > 0 and not any(data[offset : offset + _BYTES_PER_LINE])

    for collapsed, group in itertools.groupby(range(0, max(len(data), 1), _BYTES_PER_LINE), is_collapsed):
        offsets = list(group)
        if collapsed:
            end = min(offsets[-1] + _BYTES_PER_LINE, len(data))
            yield f"{start + offsets[0]:04x}  … {end - offsets[0]} zeros"
            continue
        for offset in offsets:
            row = data[offset : offset + _BYTES_PER_LINE].hex(" ")
            yield f"{start + offset:04x}  {row:<{_BYTES_PER_LINE * 3}} {label}".rstrip()
            label = ""


def _format_value(value: Any) -> str:
    if isinstance(value, bytes):
        return f"{len(value)} bytes"
    if isinstance(value, list):
        return ", ".join(map(_format_item, value)) or "none"
    if isinstance(value, int) and value > 0xFFFF:
        return f"{value:#x}"
    return _format_item(value)


def _format_item(value: Any) -> str:
    if isinstance(value, Mapping):
        members = [f"{name}={_format_item(item)}" for name, item in value.items() if not name.startswith("_")]
        return "{" + ", ".join(members) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_format_item, value)) + "]"
    if isinstance(value, str):
        # `construct.Enum` returns instances of a str subclass that has a verbose repr.
        return repr(str(value))
    return repr(value)
