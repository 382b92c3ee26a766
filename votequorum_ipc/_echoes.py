"""Detects the cpg messages that corosync drops.

corosync doesn't respond to a multicast request, and drops the message if its send queue is full
(`cs_ipcs_msg_process` in exec/ipc_glue.c). However, it delivers the messages that it accepts back to their
sender, in order. A message was therefore dropped if something that was sent later comes back first.
"""

from __future__ import annotations

import collections
import itertools
from typing import Final

_FINGERPRINT_SIZE: Final = 256
"""How many bytes of a message we hash. If a dropped message has the same fingerprint as its successor, we
still detect the loss, but later."""


class Echoes:
    """Matches the messages that one handle sends with those that come back. Does no I/O."""

    def __init__(self) -> None:
        self._numbers = itertools.count()
        self._expected: collections.OrderedDict[int, int] = collections.OrderedDict()
        """The fingerprint of each message that has not come back, keyed by its number, oldest first."""
        self._sending: set[int] = set()
        """The messages that may still be withdrawn. Another task can receive echoes in the meantime."""
        self._missing: set[int] = set()
        self._optional = 0
        """How many withdrawn messages may come back anyway."""

    @property
    def pending(self) -> int:
        """The number of messages that have neither come back nor been found missing."""
        return len(self._expected)

    def expect(self, message: bytes) -> int:
        """Record a message that is about to be sent. Pass the result to `sent` or `withdraw`."""
        number = next(self._numbers)
        self._sending.add(number)
        self._expected[number] = _fingerprint(message)
        return number

    def sent(self, number: int) -> None:
        """Record that a message was sent, and must come back."""
        self._sending.discard(number)

    def withdraw(self, number: int, *, maybe_sent: bool) -> None:
        """Stop expecting a message, because its call has failed or was cancelled."""
        self._expected.pop(number, None)
        self._missing.discard(number)
        self._sending.discard(number)
        if maybe_sent:
            self._optional += 1

    def receive(self, message: bytes) -> None:
        """Record that a message has come back."""
        if not self._expected:
            return
        fingerprint = _fingerprint(message)
        oldest = next(iter(self._expected))
        if self._expected[oldest] == fingerprint:
            del self._expected[oldest]
        elif self._optional:
            self._optional -= 1
        elif fingerprint in self._expected.values():
            while True:
                number, expected = self._expected.popitem(last=False)
                if expected == fingerprint:
                    break
                self._missing.add(number)

    def end(self) -> None:
        """Record that no more messages will come back."""
        self._missing.update(self._expected)
        self._expected.clear()

    def take_loss(self) -> bool:
        """Return whether a message has been found missing since the last call."""
        if self._missing <= self._sending:
            return False
        self._missing &= self._sending
        return True


def _fingerprint(message: bytes) -> int:
    return hash((len(message), message[:_FINGERPRINT_SIZE]))
