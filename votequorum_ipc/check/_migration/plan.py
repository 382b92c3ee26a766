"""The result of the planner."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

NO_QUORUM: Final = -1


@dataclass(frozen=True)
class Step:
    """One migration step. `survives` is the number of node failures tolerated afterwards, or `NO_QUORUM`."""

    text: str
    survives: int

    @property
    def is_quorate(self) -> bool:
        return self.survives != NO_QUORUM

    @property
    def state(self) -> str:
        """A human-readable description of the cluster after this step."""
        if not self.is_quorate:
            return "no quorum"
        if self.survives == 0:
            return "quorate; cannot survive another failure"
        if self.survives == 1:
            return "quorate; can survive one more failure"
        return f"quorate; can survive {self.survives} more failures"


@dataclass(frozen=True)
class Plan:
    """A migration plan.

    Attributes:
        steps: The steps, in order. This is empty if there are no changes, or if all of the changed keys are
            in `not_checked`.
        not_checked: The changed keys that we don't know how to apply to a running cluster.
        warnings: What the operator must know in addition to the steps.
        risks_quorum: Whether a step can interrupt quorum, even if the cluster is quorate after each step.
            One of the warnings says why.
        has_risky_reload: Whether a reload has that risk. Otherwise, only moving a lease can have it.
    """

    steps: tuple[Step, ...]
    not_checked: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    risks_quorum: bool = False
    has_risky_reload: bool = False

    @property
    def keeps_quorum(self) -> bool:
        return not self.risks_quorum and all(step.is_quorate for step in self.steps)
