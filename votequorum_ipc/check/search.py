"""Explore the reachable states of a cluster with Dijkstra's algorithm.

States are ordered by the number of faults needed to reach them, and then by the number of events. As a
result, counterexamples contain as few faults as possible. It also means that a search is useful even if it
times out: if it was working on scenarios with three faults, for example, then it has already covered all
scenarios with two. The search stops once it has a counterexample for every property.
"""

from __future__ import annotations

import enum
import heapq
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import Final

from ._symmetry.states import Identity, State
from .events import Event
from .properties import Property, Situation
from .successors import Move, Successors

MIN_SECONDS: Final = 0.1
"""The minimum time limit for a search. It applies even if earlier searches have used up a shared budget."""

_PROGRESS_INTERVAL: Final = 0.2
"""Seconds between progress reports."""

_FAULT_COST: Final = 1 << 32
"""The amount that each fault adds to the cost of a path.

Each event adds 1, so `divmod(cost, _FAULT_COST)` gives the number of faults and the number of events.
"""

# Once we have a counterexample for one property, we limit the effort that we spend on the others. We stop
# after expanding _EXTRA_STATES + _EXTRA_FACTOR * N states, where N is the number of states that we had
# expanded when we found the latest counterexample.
_EXTRA_STATES: Final = 2500
_EXTRA_FACTOR: Final = 10


class Stopped(enum.StrEnum):
    """Why a search stopped."""

    COMPLETE = "all states were looked at"
    """Every reachable state was examined."""
    SETTLED = "everything was found that was looked for"
    """A counterexample was found for every property."""
    ENOUGH = "something was found, and the rest was looked for as well"
    """The search found a counterexample, kept looking for the other properties for a while, and gave up."""
    FAULTS = "all states within the bound on faults were looked at"
    """Every state within `Bounds.faults` was examined."""
    STATES = "the bound on states was reached"
    """The search reached `Bounds.states`."""
    TIME = "the time was up"
    """The search reached `Bounds.seconds`."""
    INTERRUPTED = "it was interrupted"
    """The user interrupted the search, for example by pressing Ctrl-C."""


@dataclass(frozen=True, slots=True)
class Bounds:
    """Limits for a search. None means unlimited.

    After it has found one counterexample, a search only spends a limited effort on the other properties
    (`Stopped.ENOUGH`). If you set both `faults` and `states`, it continues until it reaches a limit.

    Attributes:
        faults: The maximum number of faults in a scenario.
        states: The maximum number of states.
        seconds: The maximum wall-clock time.
    """

    faults: int | None = None
    states: int | None = None
    seconds: float | None = None


@dataclass(frozen=True, slots=True)
class Progress:
    """A progress report from a running search.

    Attributes:
        states: The number of states found so far.
        waiting: The number of states that have not been expanded yet.
        depth: The number of events that led to the current state.
        seconds: The time since the search started.
        found: A (property name, description) pair for each finding so far.
    """

    states: int
    waiting: int
    depth: int
    seconds: float
    found: tuple[tuple[str, str], ...] = ()


@dataclass(slots=True, eq=False)
class Visit:
    """A state that the search has reached, and the last step of the cheapest known path to that state."""

    state: State
    number: int
    cost: int = 0
    parent: Visit | None = None
    event: Event | None = None


@dataclass(frozen=True, slots=True)
class Finding:
    """A counterexample that the search has found.

    `visit` is the last step of the counterexample, and `cost` is the cost of the path that leads to it.
    """

    visit: Visit
    detail: str
    cost: int


class _TimeLimitError(Exception):
    """Unwinds the search when it exceeds `Bounds.seconds`."""


class Search:
    """Searches the state space for the given properties, and records a counterexample for each one it finds.

    Attributes:
        found: Maps each property name to the best counterexample so far. We prefer counterexamples with fewer
            faults, and then those with fewer events.
        changes: The number of transitions examined.
        split_brain_states: The number of split-brain states. The search does not continue past them.
    """

    def __init__(
        self,
        successors: Successors,
        properties: Iterable[Property],
        bounds: Bounds,
        progress: Callable[[Progress], None] | None = None,
    ) -> None:
        self.successors = successors
        self.bounds = bounds
        self.found: dict[str, Finding] = {}
        self.stopped = Stopped.COMPLETE
        self.changes = 0
        self.split_brain_states = 0
        self.seconds = 0.0
        self._properties = {prop.name: prop for prop in properties}
        self._situation = lru_cache(4)(partial(Situation.of, successors.cluster))
        self._current_cost = 0
        self._expanded = 0
        self._expanded_at_last_finding = 0
        self._hit_fault_limit = False
        self._visits: dict[Identity, Visit] = {}
        # A heap of (cost, visit number, visit). If we find a cheaper path to a state, we push a new entry
        # and skip the old one when it is popped.
        self._queue: list[tuple[int, int, Visit]] = []
        self._progress = progress
        self._start_time = time.monotonic()
        self._last_progress_time = self._start_time

    @property
    def states(self) -> list[State]:
        """All states found so far, in order of discovery."""
        return [visit.state for visit in self._visits.values()]

    @property
    def seen(self) -> int:
        """The number of states found so far."""
        return len(self._visits)

    @property
    def settled_faults(self) -> int | None:
        """The largest N such that the search has covered every scenario with up to N faults.

        This is None if the search ran to completion, or if it didn't even cover all single-fault scenarios.
        """
        if self.stopped in (Stopped.COMPLETE, Stopped.SETTLED):
            return None
        if self.stopped is Stopped.FAULTS:
            faults = self.bounds.faults or 0
        else:
            faults = self._current_cost // _FAULT_COST - 1
        return faults if faults > 0 else None

    def run(self) -> Search:
        """Explore the states that are reachable from a healthy cluster.

        On `KeyboardInterrupt`, stop and keep the results so far.
        """
        self.successors.partitions.tick = self._tick
        try:
            if self._properties:
                for state in self.successors.initial_states():
                    self._visit(state, 0, None, None)
            self.stopped = self._explore()
        except _TimeLimitError:
            self.stopped = Stopped.TIME
        except KeyboardInterrupt:
            self.stopped = Stopped.INTERRUPTED
        self.seconds = time.monotonic() - self._start_time
        return self

    def path_to(self, finding: Finding) -> list[tuple[Event | None, State]]:
        """Return the events and states that lead from an initial state to a finding."""
        path: list[tuple[Event | None, State]] = []
        visit: Visit | None = finding.visit
        while visit is not None:
            path.append((visit.event, visit.state))
            visit = visit.parent
        path.reverse()
        return path

    def _explore(self) -> Stopped:
        while self._queue:
            cost, _, visit = heapq.heappop(self._queue)
            if cost != visit.cost:
                continue
            if reason := self._reason_to_stop(cost):
                return reason
            self._current_cost = cost
            self._expand(visit)
        if self._hit_fault_limit:
            return Stopped.FAULTS
        return Stopped.COMPLETE

    def _reason_to_stop(self, next_cost: int) -> Stopped | None:
        if self.found.keys() == self._properties.keys():
            # We have a counterexample for every property. If there might still be a shorter
            # counterexample, we explore a limited number of additional states before we stop.
            is_optimal = next_cost >= max(finding.cost for finding in self.found.values())
            if is_optimal or self._expanded > 2 * self._expanded_at_last_finding:
                return Stopped.SETTLED
        may_give_up = self.found and (self.bounds.faults is None or self.bounds.states is None)
        if may_give_up and self._expanded > _EXTRA_STATES + _EXTRA_FACTOR * self._expanded_at_last_finding:
            return Stopped.ENOUGH
        if self.bounds.states is not None and self.seen > self.bounds.states:
            return Stopped.STATES
        return None

    def _expand(self, visit: Visit) -> None:
        """Visit all successors of a state."""
        state = visit.state
        self._expanded += 1
        if sum(1 for partition in state.parts if partition.quorate) > 1:
            self.split_brain_states += 1
            return
        for move in self.successors.moves(state):
            if move.after == state:
                continue
            self.changes += 1
            self._tick()
            cost = visit.cost + 1 + move.faults * _FAULT_COST
            if self.bounds.faults is not None and cost // _FAULT_COST > self.bounds.faults:
                self._hit_fault_limit = True
                continue
            self._check_transition(visit, move, cost)
            self._visit(move.after, cost, visit, move.event)

    def _visit(self, state: State, cost: int, parent: Visit | None, event: Event | None) -> None:
        """Queue and check a state, unless we've reached an equivalent one at the same or a lower cost."""
        identity = self.successors.symmetry.identity(state)
        visit = self._visits.get(identity)
        if visit is None:
            visit = Visit(state, len(self._visits), cost, parent, event)
            self._visits[identity] = visit
        elif cost < visit.cost:
            visit.state = state
            visit.cost = cost
            visit.parent = parent
            visit.event = event
        else:
            return
        heapq.heappush(self._queue, (cost, visit.number, visit))
        for prop in self._properties.values():
            if self._would_improve(prop, cost) and (detail := prop.look(self._situation(state))):
                self._record(prop, visit, detail)

    def _check_transition(self, parent: Visit, move: Move, cost: int) -> None:
        for prop in self._properties.values():
            if prop.look_at_change is None or not self._would_improve(prop, cost):
                continue
            if detail := prop.look_at_change(self._situation(parent.state), self._situation(move.after)):
                # The counterexample has to include this transition, but the cheapest path to the target
                # state might not. So we give the finding its own `Visit`, which we never queue.
                self._record(prop, Visit(move.after, -1, cost, parent, move.event), detail)

    def _would_improve(self, prop: Property, cost: int) -> bool:
        finding = self.found.get(prop.name)
        return finding is None or cost < finding.cost

    def _record(self, prop: Property, visit: Visit, detail: str) -> None:
        self.found[prop.name] = Finding(visit, str(detail), visit.cost)  # A predicate returns True.
        self._expanded_at_last_finding = self._expanded

    def _tick(self) -> None:
        """Enforce the time limit, and report progress if a report is due."""
        now = time.monotonic()
        elapsed = now - self._start_time
        if self.bounds.seconds is not None and elapsed > self.bounds.seconds:
            raise _TimeLimitError
        if self._progress is not None and now - self._last_progress_time > _PROGRESS_INTERVAL:
            self._last_progress_time = now
            self._progress(
                Progress(
                    states=self.seen,
                    waiting=self.seen - self._expanded,
                    depth=self._current_cost % _FAULT_COST,
                    seconds=elapsed,
                    found=tuple((name, finding.detail) for name, finding in self.found.items()),
                )
            )
