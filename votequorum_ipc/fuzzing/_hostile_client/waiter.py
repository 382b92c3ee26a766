"""Decide whether a request's response is still to come, and when to wait for it.

- If the server owes the response, we wait for the step's whole timeout. Without a response, the attack ends.
- For any other response, we wait briefly.
- If the next step closes the connection, the server must see the client leave first. So we wait after that
  step instead.

`late_responses` says which responses are owed, and limits the time that an attack spends on these waits.
"""

from __future__ import annotations

from typing import Final

from ...wire import ServiceMessages
from .._programs.memory import RequestType, ResponseHistory
from .event_loop import EventLoop
from .late_responses import LateResponses, is_owed, request_type
from .raw_connection import RawConnection

_LONG_ATTACK: Final = 50
"""With more steps, we don't wait for the event loop of a server that has responded and gone to sleep.

libqb can sleep although it has a job of low priority, which the next request then overtakes. A counterexample
is usually shorter, so its result doesn't depend on whether we saw the server asleep.
"""


class ResponseWaiter:
    """Waits for the responses to an attacker's requests, as long as it waits for the server's event loop."""

    def __init__(self, event_loop: EventLoop, history: ResponseHistory, *, insists: bool) -> None:
        self.ignored: RequestType | None = None
        """The request whose owed response hasn't come within the timeout, which ends the attack."""
        self._event_loop = event_loop
        self._late_responses = LateResponses(history, insists=insists)
        self._is_long_attack = False
        self._pending: RequestType | None = None
        """The current step's request, if we have yet to wait for its response."""
        self._abandoned: RequestType | None = None
        """The previous step's pending request, whose connection the current step closes."""

    @property
    def insists(self) -> bool:
        """The argument `insists`, until the server has been slow or has left a request unanswered."""
        return self._late_responses.insists

    def begin_attack(self, step_count: int) -> None:
        self._is_long_attack = step_count > _LONG_ATTACK
        self._pending = None
        self._abandoned = None

    def begin_step(self, connection: RawConnection) -> int:
        """Forget the responses to earlier steps. Return the connection's capacity, or 0 if we can't wait."""
        if not self._can_wait(connection):
            return 0
        connection.has_new_response()
        return connection.capacity()

    def may_skip_waits(self, connection: RawConnection) -> bool:
        """Return whether the server seems done with a request, and the attack is too long to make sure."""
        return self._is_long_attack and self._can_wait(connection) and connection.is_settled()

    def wait(
        self, connection: RawConnection, declaration: ServiceMessages | None, capacity: int, is_staying: bool
    ) -> None:
        """Wait for the response to a request that the server has read.

        Args:
            connection: The connection that has sent the request.
            declaration: The messages of its service, if they are known.
            capacity: The result of `begin_step`.
            is_staying: False if the next step closes the connection.
        """
        if not self._can_wait(connection):
            return
        if connection.has_new_response() or connection.wait_for_disconnect(0):
            return
        data = connection.unanswered or b""
        request = request_type(connection.service, declaration, data)
        if request is None:
            return
        if self.insists and is_staying and is_owed(declaration, data, capacity):
            self._insist_on_response(connection, request)
        elif self._late_responses.is_expected(request):
            self._pending = request
            if is_staying:
                self._wait_briefly(connection, request)

    def notice_unanswered(self, connection: RawConnection) -> None:
        """Stop insisting if a request is still unanswered. Any later one may queue behind it."""
        if connection.unanswered is not None and not connection.wait_for_disconnect(0):
            self._late_responses.insists = False

    def end_step(self) -> None:
        """If this step has abandoned a request, let the server finish it."""
        if self._abandoned is not None:
            self._late_responses.wait_after_leaving(self._abandoned)
        self._abandoned = self._pending
        self._pending = None

    def _insist_on_response(self, connection: RawConnection, request: RequestType) -> None:
        if self._late_responses.wait_up_to(connection, request, self._event_loop.timeout or 0.0):
            self._event_loop.synchronize(connection.service)  # The server may do more after responding.
        else:
            self.ignored = request

    def _wait_briefly(self, connection: RawConnection, request: RequestType) -> None:
        self._late_responses.wait(connection, request)
        self._event_loop.synchronize(connection.service)  # The server may do more after responding.
        self._pending = None

    def _can_wait(self, connection: RawConnection) -> bool:
        return self._event_loop.timeout is not None and not connection.is_damaged
