"""Injects faults at their times while a trial waits. Times are `time.time` values, as in the logs."""

from __future__ import annotations

import sched
import time
from collections.abc import Callable

from .recorder import Recorder


class Agenda:
    """The actions that a trial has scheduled. They only run during a call that waits."""

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self._scheduler = sched.scheduler(time.time)

    def schedule(self, at: float, action: Callable[[], object]) -> None:
        self._scheduler.enterabs(at, 0, action)

    def wait_for[T](self, condition: Callable[[], T], timeout: float) -> T:
        """Return the first true result of `condition`, or its last result after `timeout` seconds.

        The condition is checked after each action, and whenever the timeline has grown.
        """
        deadline = time.time() + timeout
        while True:
            next_action = self._scheduler.run(blocking=False)
            remaining = deadline - time.time()
            self._recorder.update()
            result = condition()
            if result or remaining <= 0:
                return result
            self._recorder.wait(remaining if next_action is None else min(remaining, next_action))

    def sleep(self, seconds: float) -> None:
        deadline = time.time() + seconds
        while True:
            next_action = self._scheduler.run(blocking=False)
            remaining = deadline - time.time()
            if remaining <= 0:
                return
            time.sleep(remaining if next_action is None else min(remaining, next_action))

    def finish(self) -> None:
        """Wait until all actions have run."""
        self._scheduler.run()
