"""A `construct.Struct` that converts adjacent plain fields with a single `struct` call.

The `construct` library makes several Python calls per field. For a whole message, that takes longer than the
round trip to corosync. `FastStruct` avoids most of these calls by merging consecutive "plain" fields into one
`PlainRun`. A plain field is a fixed-size field of a type that we handle ourselves, such as an integer,
padding or a `CharArray`. All other fields, including subclasses of these types, are left to `construct`.

If a `PlainRun` fails, we retry its fields one at a time, so that the caller gets the same error as with an
ordinary `Struct`.

tests/wire/test_fast_struct.py compares `FastStruct` with `construct.Struct` on random definitions.
"""

from __future__ import annotations

import functools
import io
import struct
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import IO, Any, Final

import construct as c

from .copying import Copyable
from .exceptions import BuildError, ParseError
from .fields import (
    BytesOf,
    CharArray,
    CountedField,
    CountOf,
    FixedField,
    ListOf,
    MarCpgName,
    MarName,
    RestOfMessage,
    Tupled,
    primitive_format,
    unnamed,
)

Context = dict[str, Any]

RUN_ERRORS: Final = (struct.error, c.ConstructError, KeyError, OverflowError, TypeError)
"""The exceptions that `PlainRun.pack` and `PlainRun.unpack` raise for invalid input."""

_FIXED_FIELDS: Final = (CharArray, MarName, MarCpgName, Tupled)
_COUNTED_FIELDS: Final = (BytesOf, ListOf, RestOfMessage)


def plain_format(field: c.Construct) -> str | None:
    """Return the `struct` format of a plain field, or None if construct must handle the field."""
    if field.parsed is not None:
        return None
    field_type = unnamed(field)
    if type(field_type) in _FIXED_FIELDS:
        code: str | None = f"{field_type.width}s"
    elif type(field_type) is CountOf:
        code = primitive_format(field_type.subcon)
    else:
        code = primitive_format(field_type)
    if code is None:
        return None
    # We pair names with values by position, so padding must have no name and every other field must have one.
    is_padding = code.endswith("x")
    if is_padding == bool(field.name):
        return None
    return code


def _exact_bytes(length: int, value: Any, path: str) -> bytes:
    """Check the value of a `Bytes` field, because `struct` would silently pad or truncate it."""
    if type(value) is not bytes or len(value) != length:
        raise BuildError(f"expected {length} bytes", path)
    return value


class PlainRun(Copyable, c.Construct):  # type: ignore[misc]
    """A run of adjacent plain fields.

    When parsing, the values are stored in the context instead of being returned. When building, they are
    taken from the context.

    Args:
        fields: The fields.
        codes: The `struct` format codes of all the fields.
    """

    def __init__(self, fields: Sequence[c.Construct], codes: str) -> None:
        super().__init__()
        self.flagbuildnone = True
        self.fields = fields
        self.names: list[str] = []
        self._struct = struct.Struct(f"={codes}")
        self.size = self._struct.size
        self._decoders: list[tuple[int, Callable[[bytes, str], Any]]] = []
        self._encoders: list[tuple[int, Callable[[Any, str], bytes]]] = []
        self._counts: list[tuple[str, CountOf]] = []
        for index, field in enumerate([field for field in fields if field.name]):
            self.names.append(field.name)
            field_type = unnamed(field)
            if isinstance(field_type, FixedField):
                self._decoders.append((index, field_type.from_bytes))
                self._encoders.append((index, field_type.to_bytes))
            elif isinstance(field_type, c.Bytes):
                self._encoders.append((index, functools.partial(_exact_bytes, field_type.length)))
            elif isinstance(field_type, CountOf):
                self._counts.append((field.name, field_type))

    def unpack(self, data: bytes, offset: int = 0) -> Sequence[Any]:
        """Return the values at `offset`, in the order of `names`."""
        unpacked = self._struct.unpack_from(data, offset)
        if not self._decoders:
            return unpacked
        values = list(unpacked)
        for index, decode in self._decoders:
            values[index] = decode(values[index], "")
        return values

    def pack(self, fields: Mapping[str, Any]) -> bytes:
        """Encode `fields`, which must have a value for every name in `names`."""
        values = []
        for name in self.names:
            values.append(fields[name])
        for index, encode in self._encoders:
            values[index] = encode(values[index], "")
        return self._struct.pack(*values)

    def _parse(self, stream: IO[bytes], context: Context, path: str) -> None:
        data = stream.read(self.size)
        try:
            values = self.unpack(data)
        except RUN_ERRORS:
            parse_fields(self.fields, io.BytesIO(data), context, path)
        else:
            for index, name in enumerate(self.names):
                context[name] = values[index]

    def _build(self, obj: None, stream: IO[bytes], context: Context, path: str) -> None:
        try:
            for name, count_of in self._counts:
                if context.get(name) is None:
                    context[name] = count_of.count(context, path)
            data = self.pack(context)
        except RUN_ERRORS:
            build_fields(self.fields, stream, context, path)
        else:
            stream.write(data)


class RunAndList:
    """A `PlainRun` followed by the field that it counts. Most events and `mcast` have this form."""

    def __init__(self, run: PlainRun, name: str, items: CountedField) -> None:
        assert items.count_field is not None
        self._name = name
        self._count_name = items.count_field
        self._run = run
        self._items = items
        self._count_index = run.names.index(items.count_field)

    def unpack(self, data: bytes, offset: int) -> Sequence[Any]:
        """Like `PlainRun.unpack`, but omit the count. The list must end where `data` ends."""
        values = list(self._run.unpack(data, offset))
        count = values.pop(self._count_index)
        start = offset + self._run.size
        if count > self._items.most or count * self._items.width != len(data) - start:
            raise ParseError(f"invalid count {count}")
        values.append(self._items.unpack(data[start:], as_tuples=True))
        return values

    def pack(self, fields: Mapping[str, Any]) -> tuple[bytes, bytes] | None:
        """Encode the run and the list, or return None if a value is invalid. The count is filled in."""
        try:
            value = fields[self._name]
            count = self._items.count_items(value, "")
            return self._run.pack({**fields, self._count_name: count}), self._items._pack(value, "")
        except (*RUN_ERRORS, ValueError):
            return None


def parse_fields(fields: Iterable[c.Construct], stream: IO[bytes], context: Context, path: str) -> None:
    """Parse fields as `construct.Struct` does, and store their values in the context."""
    for field in fields:
        try:
            value = field._parsereport(stream, context, path)
        except c.StopFieldError:
            return
        except Exception as error:
            _record_path(error, field, path)
            raise
        if field.name:
            context[field.name] = value


def build_fields(fields: Iterable[c.Construct], stream: IO[bytes], context: Context, path: str) -> None:
    """Build fields as `construct.Struct` does, from the values in the context."""
    for field in fields:
        if field.flagbuildnone and field.name:
            context.setdefault(field.name, None)
        try:
            value = context.get(field.name) if field.flagbuildnone else context[field.name]
            built = field._build(value, stream, context, path)
        except c.StopFieldError:
            return
        except Exception as error:
            _record_path(error, field, path)
            raise
        if field.name:
            context[field.name] = built


def _record_path(error: Any, field: c.Construct, path: str) -> None:
    """Set `path` on an exception from an adapter or a lambda, as construct does for its own exceptions."""
    if runs_user_code(field) and getattr(error, "path", None) is None:
        error.path = f"{path} -> {field.name}" if field.name else path


def nested_context(definition: c.Struct, parent: Context, stream: IO[bytes]) -> Context:
    """Return the context that `construct` would pass to the fields of a `Struct`."""
    context: Context = c.Container(
        _=parent,
        _params=parent["_params"],
        _parsing=parent["_parsing"],
        _building=parent["_building"],
        _sizing=parent["_sizing"],
        _subcons=definition._subcons,
        _io=stream,
        _index=parent.get("_index"),
    )
    context["_root"] = parent.get("_root", context)
    return context


def root_context(*, parsing: bool) -> Context:
    """Return the initial context that `Construct.parse` or `Construct.build` would create."""
    context: Context = c.Container(_parsing=parsing, _building=not parsing, _sizing=False)
    context["_params"] = context
    return context


def group_plain_fields(fields: Iterable[c.Construct]) -> list[c.Construct]:
    """Merge consecutive fields into a `PlainRun` wherever a single `struct` call can convert them."""
    steps: list[c.Construct] = []
    run: list[c.Construct] = []
    codes = ""
    for field in fields:
        code = plain_format(field)
        if code is not None:
            run.append(field)
            codes += code
            continue
        if run:
            steps.append(PlainRun(run, codes))
            run = []
            codes = ""
        steps.append(field)
    if run:
        steps.append(PlainRun(run, codes))
    return steps


def runs_user_code(step: c.Construct) -> bool:
    """Return whether a step may call adapters, lambdas or `this` expressions.

    Such a step needs a full context, like the one that `nested_context` returns.
    """
    if isinstance(step, PlainRun):
        return False
    return step.parsed is not None or type(unnamed(step)) not in _COUNTED_FIELDS


class FastStruct(Copyable, c.Struct):  # type: ignore[misc]
    """A drop-in replacement for `construct.Struct`."""

    @functools.cached_property
    def _steps(self) -> list[c.Construct]:
        return group_plain_fields(self.subcons)

    def _parse(self, stream: IO[bytes], context: Context, path: str) -> c.Container:
        context = nested_context(self, context, stream)
        parse_fields(self._steps, stream, context, path)
        return self._container(context)

    def _build(
        self, obj: Mapping[str, Any] | None, stream: IO[bytes], context: Context, path: str
    ) -> Context:
        context = nested_context(self, context, stream)
        context.update((obj or {}).items())
        build_fields(self._steps, stream, context, path)
        return context

    def _container(self, context: Context) -> c.Container:
        """Return the parsed fields. Fields after a `StopIf` may be missing."""
        result = c.Container(_io=context["_io"])
        for name in self._subcons:
            if name in context:
                result[name] = context[name]
        return result
