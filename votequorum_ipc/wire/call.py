"""Defines `Call`, which pairs an encoded request with the layout of the expected response."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._typed import Message


class Call[ResponseT]:
    """An encoded request, together with the layout of the expected response.

    Type checkers can verify `fields` against the `request` layout, and infer the type of the call's result
    from `response`.

    Raises:
        InvalidParam: If a value does not fit its field.
    """

    __slots__ = ("data", "fields", "request", "response")

    def __init__[**P](
        self,
        request: Message[P, Any],
        response: Message[..., ResponseT],
        /,
        *args: P.args,
        **fields: P.kwargs,
    ) -> None:
        self.request: Message[..., Any] = request
        self.response = response
        self.fields: dict[str, Any] = fields
        self.data = request.encode(*args, **fields)
