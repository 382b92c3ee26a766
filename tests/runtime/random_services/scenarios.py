"""A service, and the stops that arrive while it runs."""

from __future__ import annotations

import enum
import random
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from .steps import DURATIONS, PART_COUNTS, RULE_BREAKING_KINDS, Step, draw_step

_MAX_GAP: Final = 12
"""A second stop arrives less than this many turns after the first."""


class Api(enum.StrEnum):
    """What calls the function."""

    WORK = "run_while_quorate"
    VOTE = "run_qdevice"
    PLAIN = "await"


class Stop(enum.StrEnum):
    LOSS = "loss"
    """Quorum is lost for a while, or the membership changes. The service outlives only this stop."""
    CANCEL = "cancel"
    TIMEOUT = "timeout"
    TASK_GROUP = "task_group"
    """The service runs in the block of a task group, whose child fails."""
    ANYIO_SCOPE = "anyio_scope"
    CANCEL_ALL = "cancel_all"
    """Every task is cancelled, as when `asyncio.run` exits."""
    CTRL_C = "ctrl_c"
    CTRL_C_IN_FUNCTION = "ctrl_c_in_function"
    """The signal interrupts the function's own code."""


BLOCK_STOPS: Final = frozenset({Stop.TIMEOUT, Stop.TASK_GROUP, Stop.ANYIO_SCOPE})
"""The stops that come from a block around the service. The block withdraws its request when it exits."""


@dataclass(frozen=True)
class Scenario:
    api: Api
    body: Step
    cleanup_seconds: float = 0
    """How long the function cleans up after its body was cancelled."""
    catches_stop: bool = False
    """Whether the function returns after its cleanup, instead of raising the `CancelledError` again."""
    outage_seconds: float = 5
    stops: tuple[tuple[int, Stop], ...] = ()
    """The turn in which each stop arrives, and its kind."""


def draw_scenario(rng: random.Random, api: Api) -> Scenario:
    """Return a scenario without stops. Half of the functions follow asyncio's rules."""
    kinds = list(PART_COUNTS)
    if rng.random() < 0.5:
        kinds = [kind for kind in kinds if kind not in RULE_BREAKING_KINDS]
    body = draw_step(rng, kinds, depth=rng.choice([1, 2, 2, 3]))
    if rng.random() < 0.8:
        body = Step("handle_error", rng.choice(DURATIONS), (body,))
    return Scenario(
        api,
        body,
        cleanup_seconds=rng.choice(DURATIONS),
        catches_stop=rng.random() < 0.2,
        outage_seconds=rng.choice([0.5, 5]),
    )


def with_stops(
    rng: random.Random, scenario: Scenario, turns: Iterable[int], stops: Sequence[Stop]
) -> Iterator[Scenario]:
    """For each turn, yield the scenario with one of `stops`, and again with a loss of quorum close to it."""
    for turn in turns:
        stop = rng.choice(stops)
        yield replace(scenario, stops=((turn, stop),))
        if stop is not Stop.LOSS:
            first, second = rng.sample([stop, Stop.LOSS], 2)
            later_turn = turn + rng.randrange(_MAX_GAP)
            yield replace(scenario, stops=((turn, first), (later_turn, second)))
