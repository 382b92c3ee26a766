"""Record how far an attack has got, and how long its steps have taken."""

from __future__ import annotations

from dataclasses import dataclass

from ...strategies.steps import Pause, Step


@dataclass
class Progress:
    """The steps that one attacker has completed."""

    steps_done: int = 0
    steps_until_stall: int | None = None
    """The number of steps after which the server first waited for us to read its responses."""
    slowest_step: float = 0.0
    """The longest time that a step other than a `Pause` has taken, in seconds."""
    total_time: float = 0.0
    """The seconds that all the steps have taken."""

    def record_step(self, step: Step, seconds: float) -> None:
        self.steps_done += 1
        self.total_time += seconds
        if not isinstance(step, Pause):
            self.slowest_step = max(self.slowest_step, seconds)

    def record_stall(self) -> None:
        self.steps_until_stall = self.steps_until_stall or self.steps_done
