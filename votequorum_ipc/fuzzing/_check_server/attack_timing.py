"""Send an attack to a new server, which may still be starting."""

from __future__ import annotations

import enum
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from ...strategies.steps import HONEST_SIZE, Connect, Step
from .._programs.memory import Startup
from .._shrinking.time_limits import Run
from ..attacker import SERVED, Attacker, Verdict, attack_with, probe_once, wait_until_ready

_START_DELAY: Final = 0.05
"""Seconds to allow for a start that is so short that a probe can miss it."""


class Timing(enum.Enum):
    """When the steps are sent."""

    AFTER_DELAY = enum.auto()
    """After `_START_DELAY` and without a probe, so that they include the server's first request."""
    WHEN_READY = enum.auto()
    """After the server has served the well-behaved client. If it has never deferred that client, the steps
    aren't sent at all: it needs no waiting, and a failure could be due to the extra client."""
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
    startup: Startup
    count: int = field(default=0, init=False)
    has_repeated_deferred_steps: bool = field(default=False, init=False)

    def attack(self) -> str:
        """Like `fuzzing.attack`, but wait for a server that is starting."""
        __tracebackhide__ = True
        if self.timing is Timing.WHEN_READY:
            return self._probe_and_send()
        if self.timing is Timing.AFTER_DELAY:
            time.sleep(_START_DELAY)

        verdict, is_refused = self._send(self.start_timeout)
        may_be_starting = self.timing is Timing.AGAIN_IF_DEFERRED or self.startup.is_slow
        is_deferred = verdict.is_premature and may_be_starting and not self.startup.always_defers_probe
        text = self._wait() if is_deferred else verdict.text
        if text != SERVED:
            return text
        if is_refused:
            return self._send_to_ready_server()
        if is_deferred and self.timing is Timing.AGAIN_IF_DEFERRED:
            self.has_repeated_deferred_steps = True
            return self._send_to_ready_server()
        return SERVED

    def _probe_and_send(self) -> str:
        __tracebackhide__ = True
        if self.count:
            return self._send_to_ready_server()
        verdict = probe_once(self.address, self.steps, self.start_timeout, self.probe)
        if verdict.is_premature:
            self.startup.is_slow = True
            verdict = wait_until_ready(self.address, self.steps, self.start_timeout, self.probe)
        if verdict.text != SERVED or not self.startup.is_slow:
            return verdict.text
        return self._send_to_ready_server()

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

    def _wait(self) -> str:
        """Wait until the server is ready, and return what has happened to the well-behaved client."""
        verdict = wait_until_ready(self.address, self.steps, self.run.timeout, self.probe)
        # Any response to the user's probe counts as success. If it is always TRY_AGAIN, only one case waits.
        if verdict.text == SERVED and verdict.is_premature:
            self.startup.always_defers_probe = True
        return verdict.text
