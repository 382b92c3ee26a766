"""Send an attack to a new server, which may still be starting."""

from __future__ import annotations

import enum
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field

from ..strategies.steps import HONEST_SIZE, Connect, Step
from .attacker import SERVED, Attacker, Verdict, attack_with, wait_until_ready
from .runs import Run


class Timing(enum.Enum):
    """When the steps are sent."""

    IMMEDIATELY = enum.auto()
    """As soon as the server accepts a connection, so that they include its first request."""
    WHEN_READY = enum.auto()
    """After the server has served the well-behaved client."""
    AGAIN_IF_DEFERRED = enum.auto()
    """Immediately, and again when the server is ready if it has deferred a client."""


@dataclass
class Sender:
    """Sends the same steps to one server, and records how often they have reached it."""

    address: str
    steps: Sequence[Step]
    probe: bytes | None
    timing: Timing
    start_timeout: float
    run: Run
    memory_key: Hashable
    """In `run.memory` if the server always defers the user's probe."""
    count: int = field(default=0, init=False)
    has_repeated_deferred_steps: bool = field(default=False, init=False)

    def attack(self) -> str:
        """Like `fuzzing.attack`, but wait for a server that is starting."""
        __tracebackhide__ = True
        if self.timing is Timing.WHEN_READY:
            text = self._wait(self.start_timeout)
            if text != SERVED:
                return text
            return self._send_to_ready_server()

        verdict, is_refused = self._send(self.start_timeout)
        is_deferred = verdict.is_premature and self.memory_key not in self.run.memory
        text = self._wait(self.run.timeout) if is_deferred else verdict.text
        if text != SERVED:
            return text
        if is_refused:
            return self._send_to_ready_server()
        if is_deferred and self.timing is Timing.AGAIN_IF_DEFERRED:
            self.has_repeated_deferred_steps = True
            return self._send_to_ready_server()
        return SERVED

    def _send_to_ready_server(self) -> str:
        __tracebackhide__ = True
        verdict, is_refused = self._send(start_timeout=0.0)
        if verdict.text != SERVED or not is_refused:
            return verdict.text
        raise RuntimeError(
            f"the server at {self.address} refused every connection of the attack, so nothing was tested"
        )

    def _send(self, start_timeout: float) -> tuple[Verdict, bool]:
        """Return the verdict, and whether the server has refused all the connections of the steps."""
        attacker = Attacker(self.address, step_timeout=self.run.timeout, start_timeout=start_timeout)
        verdict = attack_with(attacker, self.address, self.steps, self.run.timeout, self.probe)
        # A correct server may refuse an unusual buffer size.
        must_connect = any(
            isinstance(step, Connect) and step.max_msg_size == HONEST_SIZE for step in self.steps
        )
        is_refused = must_connect and not attacker.connection_count
        if not is_refused:
            self.count += 1
        return verdict, is_refused

    def _wait(self, timeout: float) -> str:
        """Wait until the server is ready, and return what has happened to the well-behaved client."""
        if self.memory_key in self.run.memory:
            return SERVED
        verdict = wait_until_ready(self.address, self.steps, timeout, self.probe)
        # Any response to the user's probe counts as success. If it is always TRY_AGAIN, only one case waits.
        if verdict.text == SERVED and verdict.is_premature:
            self.run.memory[self.memory_key] = True
        return verdict.text
