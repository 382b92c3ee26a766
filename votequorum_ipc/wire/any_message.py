"""Parsing and building of messages whose type is not known in advance."""

from __future__ import annotations

import io
from collections.abc import Mapping, Sequence
from typing import IO, Any, Final, Protocol

import construct as c

from .exceptions import BuildError, ParseError
from .fast_struct import Context
from .fields import unnamed
from .header import CS_OK, RESPONSE_HEADER, reply_error
from .measured import Measured
from .message import MessageStruct, read_body, read_header

_RESPONSE_HEADER_SIZE: Final = c.Struct(*RESPONSE_HEADER).sizeof()


class _Layout(Protocol):
    """The attributes of `Layout` that this module uses."""

    id: int | Any
    construct: MessageStruct


def with_id[LayoutT: _Layout](layouts: Sequence[LayoutT], id_: object) -> list[LayoutT]:
    """Return the layouts that declare this id, followed by those that accept any id."""
    exact = [layout for layout in layouts if layout.id is not None and layout.id == id_]
    return exact + [layout for layout in layouts if layout.id is None]


def _failed_response(definition: MessageStruct) -> c.Struct:
    """Return the definition of an error response that has the same header, and an opaque body."""
    id_name, size_name, error_name = definition.header_names
    names = {"id": id_name, "size": size_name, "error": error_name or "error"}
    header = [names[field.name] / unnamed(field) if field.name else field for field in RESPONSE_HEADER]
    return c.Struct(*header, "body" / c.GreedyBytes)


class AnyMessage(c.Construct):  # type: ignore[misc]
    """Selects a message's definition by the id in its header.

    Parsing returns a `Container` with the message's fields, plus a `_layout` key that holds the `Layout`.
    When building, we use `_layout` if it is present, and otherwise look up the definition by `id`.

    In an error response, corosync leaves the body uninitialized or omits it. If the body cannot be parsed,
    the result contains only the header fields, and the remaining bytes are stored under `body`.
    """

    def __init__(self, layouts: Sequence[_Layout], *, from_server: bool) -> None:
        super().__init__()
        self._layouts = layouts
        self._from_server = from_server

    def _parse(self, stream: IO[bytes], context: Context, path: str) -> c.Container:
        header, id_, size = read_header(stream, path)
        candidates = with_id(self._layouts, id_)
        if not candidates:
            raise ParseError(f"unknown id {id_}", f"{path} -> id")
        limits = [layout.construct.max_size for layout in candidates]
        max_size = None if None in limits else max(filter(None, limits))
        data = header + read_body(stream, size, max_size, path)

        errors = []
        for layout in candidates:
            try:
                result = layout.construct._parsereport(io.BytesIO(data), context, path)
            except c.ConstructError as error:
                errors.append(error)
            else:
                result["_layout"] = layout
                return result

        definition = candidates[0].construct
        if (
            self._from_server
            and size >= _RESPONSE_HEADER_SIZE
            and definition.header_names.error is not None
            and reply_error(data) not in (0, CS_OK)
        ):
            result = _failed_response(definition).parse(data)
            result[definition.header_names.size] = Measured(size)
            result["_layout"] = candidates[0]
            return result
        raise errors[0]

    def _build(self, obj: Mapping[str, Any], stream: IO[bytes], context: Context, path: str) -> Any:
        definition = self._layout_for(obj, path).construct
        if "body" in obj and "body" not in definition.value_names:
            size_name = definition.header_names.size
            if isinstance(obj.get(size_name), Measured | None):
                obj = {**obj, size_name: _RESPONSE_HEADER_SIZE + len(obj["body"])}
            definition = _failed_response(definition)
        return definition._build(obj, stream, context, path)

    def _layout_for(self, values: Mapping[str, Any], path: str) -> _Layout:
        if "_layout" in values:
            layout: _Layout = values["_layout"]
            return layout
        # If a body has its own `id`, the header's id has another name.
        for layout in self._layouts:
            name = layout.construct.header_names.id
            if name != "id" and name in values and layout.id in (values[name], None):
                return layout
        candidates = with_id(self._layouts, values.get("id"))
        if not candidates:
            raise BuildError(f"unknown id {values.get('id')!r}", f"{path} -> id")
        return candidates[0]
