"""The program on the node. It calls the library as its plan says, and only records the results."""

from __future__ import annotations

import functools
import math
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from votequorum_ipc import QuorumView, run_while_quorate

from .backends import Backend
from .plan import DEFAULT_PATIENCE, CallPattern, Period, Plan

_MAX_STEPS: Final = 40
"""A call is cancelled after at most this many steps."""

_MAX_CANCEL_DELAY: Final = 0.03
"""A blocking call has no steps, so it is cancelled by a random timeout of at most this many seconds."""

_CLOCK_RESOLUTION: Final = 1e-6
"""A shorter timeout may get lost in rounding, and then no time passes."""


@dataclass(frozen=True, slots=True)
class Result:
    """A view, and the call that returned it."""

    called_at: float
    returned_at: float
    is_current: bool
    """Whether the call was `current()`."""
    view: QuorumView


class Belief(NamedTuple):
    """Whether the program considers its node quorate, from a given time on."""

    since: float
    quorate: bool


@dataclass(slots=True)
class Record:
    """What the program has observed."""

    results: list[list[Result]] = field(default_factory=list)
    """The results of each task."""
    work: list[Belief] = field(default_factory=list)
    """The times at which `run_while_quorate` started (True) and stopped (False) its function."""
    overruns: list[Period] = field(default_factory=list)
    """The periods from the expiry of a call's timeout to the end of the call."""
    failed_current_calls: list[Period] = field(default_factory=list)
    """The periods that the iterating task spent in a `current()` call that returned no view."""
    requests: list[Period] = field(default_factory=list)
    """The periods during which the iterating task waited for the next view, once per turn of its loop."""


class Program:
    """A program that watches quorum, or runs a function while the node is quorate."""

    def __init__(self, plan: Plan, backend: Backend, address: str, now: Callable[[], float]) -> None:
        self.record = Record([[] for _ in plan.tasks])
        self._plan = plan
        self._backend = backend
        self._address = address
        self._now = now
        self._rng = random.Random(plan.seed)

    async def main(self) -> None:
        await self._sleep_until(self._plan.start)
        if self._plan.turn:
            await self._backend.gather([self._use_library, self._slow_down_loop])
        else:
            await self._use_library()

    async def _slow_down_loop(self) -> None:
        while self._time_left() > _CLOCK_RESOLUTION:
            await self._backend.block_loop(min(self._plan.turn, self._time_left()))

    async def _use_library(self) -> None:
        if self._plan.tasks:
            await self._watch()
        else:
            run = functools.partial(run_while_quorate, self._work, watchdog=False, address=self._address)
            await self._backend.call(run, self._time_left(), None)

    async def _work(self) -> None:
        self.record.work.append(Belief(self._now(), quorate=True))
        try:
            await self._backend.sleep(2 * self._plan.end)
        finally:
            self.record.work.append(Belief(self._now(), quorate=False))

    async def _watch(self) -> None:
        options = {}
        if self._plan.patience == math.inf:
            options["patience"] = None
        elif self._plan.patience != DEFAULT_PATIENCE:
            options["patience"] = self._plan.patience
        watcher = self._backend.watch_quorum(self._address, **options)
        tasks = [
            functools.partial(self._keep_calling, watcher, pattern, results)
            for pattern, results in zip(self._plan.tasks, self.record.results, strict=True)
        ]
        try:
            await self._backend.gather(tasks)
        finally:
            await self._backend.close(watcher)

    async def _keep_calling(self, watcher: Any, pattern: CallPattern, results: list[Result]) -> None:
        rng = self._rng
        while self._time_left() > _CLOCK_RESOLUTION:
            for start, end in sorted(pattern.idle):
                if start <= self._now() < end:
                    await self._sleep_until(end)
            if rng.random() < pattern.current_rate:
                called_at = self._now()
                count = len(results)
                await self._call(watcher, results, is_current=True, timeout=self._timeout(pattern, results))
                if pattern.iterates and len(results) == count:
                    self.record.failed_current_calls.append(Period(called_at, self._now()))
            requested_at = self._now()
            if rng.random() < pattern.cancel_rate:
                timeout = rng.choice([0, rng.uniform(0, _MAX_CANCEL_DELAY)])
                steps = rng.randint(1, _MAX_STEPS)
                await self._call(watcher, results, not pattern.iterates, timeout, steps)
            await self._call(watcher, results, not pattern.iterates, self._timeout(pattern, results))
            if pattern.iterates:
                self.record.requests.append(Period(requested_at, self._now()))
            await self._backend.sleep(pattern.interval)

    def _timeout(self, pattern: CallPattern, results: list[Result]) -> float:
        if pattern.waits_for_first_view and not results:
            return self._time_left()
        return min(pattern.timeout, self._time_left())

    async def _call(
        self, watcher: Any, results: list[Result], is_current: bool, timeout: float, steps: int | None = None
    ) -> None:
        called_at = self._now()
        if is_current:
            view = await self._backend.current(watcher, timeout, steps)
        else:
            view = await self._backend.next_view(watcher, timeout, steps)
        if self._now() > called_at + timeout:
            self.record.overruns.append(Period(called_at + timeout, self._now()))
        if view is not None:
            results.append(Result(called_at, self._now(), is_current, view))

    async def _sleep_until(self, moment: float) -> None:
        await self._backend.sleep(max(moment - self._now(), 0))

    def _time_left(self) -> float:
        return max(self._plan.end - self._now(), 0)
