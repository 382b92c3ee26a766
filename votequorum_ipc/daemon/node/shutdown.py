"""cfg's shutdown protocol: a client requests a shutdown, and the tracking clients vote on it.

Only one shutdown can be pending. As in corosync, the decision uses three counters: the number of replies
that we expect, the number of yes votes and the number of no votes. A client that disconnects counts as a yes.
The requester gets its response when all votes are in or the timeout expires.

We reproduce the corosync quirks that clients can observe. If a client replies more than once, every reply
counts. And if the vote times out, a tracking client is only notified if it has itself requested a shutdown at
some point.

Source: exec/cfg.c of corosync 3.1.7.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final
from weakref import WeakSet

from ...errors import CsErrorCode
from ...types import ShutdownFlags
from ...wire import cfg as wire
from ..connection import ServerConnection
from ..engine import Engine

DEFAULT_SHUTDOWN_TIMEOUT: Final = 5000
"""How long to wait for the trackers to vote, in milliseconds (exec/cfg.c)."""


class Shutdown:
    """The shutdown state of one node. `stop_node` is called when a shutdown is approved."""

    def __init__(self, engine: Engine, stop_node: Callable[[], None]) -> None:
        self._engine = engine
        self._stop_node = stop_node
        # Maps each tracking client to its latest vote.
        self._trackers: dict[ServerConnection, bool | None] = {}
        self._past_requesters: WeakSet[ServerConnection] = WeakSet()
        self._requester: ServerConnection | None = None
        self._flags = 0
        self._expected_votes = 0
        self._yes_votes = 0
        self._no_votes = 0
        self._alarm = -1

    def track(self, client: ServerConnection) -> None:
        """Let a client vote on shutdowns, including one that is already pending."""
        if client in self._trackers:
            return
        self._trackers[client] = None
        if self._requester is not None:
            self._expected_votes += 1
            self._notify(client, CsErrorCode.OK)

    def request(self, client: ServerConnection, flags: int, timeout: int) -> None:
        """Handle a shutdown request, and respond once the outcome is known. `timeout` is in milliseconds."""
        if flags == ShutdownFlags.IMMEDIATE:
            _respond(client, CsErrorCode.OK)
            self._stop_node()
            return
        if self._requester is not None:
            _respond(client, CsErrorCode.EXIST)
            return

        voters = [tracker for tracker in self._trackers if tracker is not client]
        self._past_requesters.add(client)
        self._requester = client
        self._flags = flags
        self._expected_votes = len(voters)
        self._yes_votes = 0
        self._no_votes = 0
        if not voters:
            self._decide()
            return
        self._trackers.update(dict.fromkeys(voters))
        self._alarm = self._engine.set_alarm(timeout / 1000, self._on_timeout)
        for voter in voters:
            self._notify(voter, CsErrorCode.OK)

    def reply(self, client: ServerConnection, agrees: bool) -> CsErrorCode:
        """Record whether a client agrees to the pending shutdown. Return ACCESS if no shutdown is pending."""
        if self._requester is None:
            return CsErrorCode.ACCESS
        if client in self._trackers:
            self._trackers[client] = agrees
        if agrees:
            self._yes_votes += 1
        else:
            self._no_votes += 1
        return CsErrorCode.OK

    def untrack(self, client: ServerConnection) -> None:
        """Stop consulting a client about shutdowns. If a shutdown is pending, count the client as a yes vote.

        If the client requested the pending shutdown itself, the shutdown is cancelled.
        """
        if client is self._requester:
            self._finish(CsErrorCode.BUSY)
        if client not in self._trackers:
            return
        vote = self._trackers.pop(client)
        if vote is False:
            self._no_votes -= 1
        if vote is not True:
            self._yes_votes += 1
        self.decide_if_complete()

    def abandon(self) -> None:
        """Drop the pending shutdown without a response, because the node has stopped."""
        self._requester = None
        self._engine.cancel_alarm(self._alarm)

    def decide_if_complete(self) -> None:
        """Approve or reject the pending shutdown if all the clients have replied."""
        if self._requester is not None and self._yes_votes + self._no_votes >= self._expected_votes:
            self._decide()

    def _decide(self) -> None:
        if self._yes_votes >= self._expected_votes or self._flags == ShutdownFlags.REGARDLESS:
            self._finish(CsErrorCode.OK)
            self._stop_node()
        else:
            self._finish(CsErrorCode.BUSY)

    def _on_timeout(self) -> None:
        self._no_votes = self._expected_votes
        self.decide_if_complete()
        for tracker in self._past_requesters & self._trackers.keys():
            self._notify(tracker, CsErrorCode.TIMEOUT)

    def _finish(self, error: CsErrorCode) -> None:
        requester = self._requester
        self._requester = None
        self._engine.cancel_alarm(self._alarm)
        if requester is not None:
            _respond(requester, error)

    def _notify(self, client: ServerConnection, error: CsErrorCode) -> None:
        client.notify(wire.TESTSHUTDOWN.encode(error=error, flags=self._flags))


def _respond(client: ServerConnection, error: CsErrorCode) -> None:
    client.respond(wire.TRYSHUTDOWN_RESPONSE.encode(error=error))
