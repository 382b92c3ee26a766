"""The records of a trace: calls, events and problems."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from .._addresses import KNOWN_SERVICES
from .._describe import error_name
from ..errors import CsErrorCode, MessageError
from ..wire import SERVICES, Kind, Layout, message_id, reply_error

_ITERATOR_CALLS: Final = {"iter_next", "iteration_next"}
"""Calls for which NO_SECTIONS means the end of the iteration rather than a failure."""


def _index_layouts() -> dict[tuple[str, Kind, int | None], Layout]:
    index = {}
    for service, layouts in SERVICES.items():
        for layout in layouts:
            index[service, layout.kind, layout.id] = layout
    return index


_LAYOUTS: Final = _index_layouts()


@dataclass(frozen=True)
class Program:
    """A client process."""

    pid: int
    name: str
    command: str = ""
    origin: str = ""
    """The parent processes and the login user, such as "bash < sshd, login alice"."""

    def __str__(self) -> str:
        return f"{self.name}[{self.pid}]"


@dataclass(frozen=True, eq=False)
class Client:
    """A program's connection to a service."""

    program: Program
    service: str
    """The name of the service, or "" if the server refused the connection."""

    @property
    def is_opaque(self) -> bool:
        """Whether the service is not one of corosync's.

        We don't know the messages of such a service, which of them succeed, or which requests get responses.
        """
        return self.service not in KNOWN_SERVICES

    def layout(self, kind: Kind, message: bytes) -> Layout | None:
        """Return the layout of a message, or None if the message is unknown or too short for an id."""
        try:
            return _LAYOUTS.get((self.service, kind, message_id(message)))
        except MessageError:
            return None


@dataclass(slots=True)
class SeenCall:
    """A request and its response. For an opaque service, each of the two gets its own record."""

    at: float
    """The Unix time at which the response was seen, or 0 if the call finished before the trace began."""
    client: Client
    request: bytes
    """The request, or empty if it was filtered out of a recording."""
    answer: bytes = b""
    """The response, or empty if there is none."""
    seconds: float = 0.0
    """The time between the request and the response."""
    answer_omitted: bool = False
    """True if the call got a response, but the response was filtered out of the recording."""

    @property
    def layout(self) -> Layout | None:
        return self.client.layout(Kind.REQUEST, self.request)

    @property
    def name(self) -> str:
        if self.client.is_opaque:
            return "request" if self.request else "response"
        if not self.request:
            return message_name(self.client.layout(Kind.RESPONSE, self.answer))
        return message_name(self.layout)

    @property
    def error(self) -> str:
        """The error name (such as "ACCESS") or another description of the failure, or "" on success."""
        if self.client.is_opaque:
            return ""
        if not self.answer:
            layout = self.layout
            is_one_way = layout is not None and not layout.is_answered
            if is_one_way or self.answer_omitted:
                return ""
            return "no answer"
        try:
            code = reply_error(self.answer)
        except MessageError as error:
            return str(error)
        if code == CsErrorCode.OK or (code == CsErrorCode.NO_SECTIONS and self.name in _ITERATOR_CALLS):
            return ""
        return error_name(code)

    @property
    def answer_layout(self) -> Layout | None:
        """The layout of the response, or None if the call failed."""
        if self.error:
            return None
        return self.client.layout(Kind.RESPONSE, self.answer)


@dataclass(slots=True)
class SeenEvent:
    """An event that the server sent to a client."""

    at: float
    client: Client
    data: bytes

    @property
    def layout(self) -> Layout | None:
        return self.client.layout(Kind.EVENT, self.data)

    @property
    def name(self) -> str:
        if self.client.is_opaque:
            return "event"
        return message_name(self.layout)


@dataclass(slots=True)
class Trouble:
    """A problem that isn't tied to a particular message, such as a refused connection."""

    at: float
    client: Client
    text: str


Seen = SeenCall | SeenEvent | Trouble


def message_name(layout: Layout | None) -> str:
    """Return the name of a message, such as "getinfo"."""
    if layout is None:
        return "unknown message"
    return layout.name
