"""Runs trials side by side, each in a worker process.

Nothing outlives the sweep, even after SIGKILL. The kernel then kills the workers and their programs, and the
keepers of the hosts remove the daemons and their files. The supervisor of `run` exits a few seconds later.
"""

from __future__ import annotations

import contextlib
import gc
import multiprocessing
import os
import queue
import signal
from collections import deque
from collections.abc import Iterable, Iterator
from multiprocessing.pool import Pool
from pathlib import Path

from .forking import die_with
from .judge import Kind
from .plan import Plan, follow_ups
from .report import Report, Result
from .trial import run_trial

_RAMP_DELAY = 0.5
"""The time between the first trials, in seconds. Starting a cluster is the most expensive step."""


@contextlib.contextmanager
def start_workers(count: int) -> Iterator[Pool]:
    """Fork the workers. The caller must not have started any thread or host."""
    gc.freeze()  # Otherwise, a collection in a forked process would copy every page.
    context = multiprocessing.get_context("fork")
    with context.Pool(count, initializer=_become_worker, initargs=(os.getpid(),)) as pool:
        yield pool


def run_trials(
    pool: Pool, plans: Iterable[Plan], report: Report, directory: Path, clusters: int
) -> Iterator[Result]:
    """Run up to `clusters` trials at a time. Add each result to the report, and yield it."""
    waiting = deque(plans)
    original = set(waiting)
    finished: queue.SimpleQueue[Result | BaseException] = queue.SimpleQueue()
    running = 0
    while waiting or running:
        if waiting and running < clusters:
            plan = waiting.popleft()
            arguments = (plan, directory / plan.name)
            pool.apply_async(run_trial, arguments, callback=finished.put, error_callback=finished.put)
            running += 1
        try:
            result = finished.get(timeout=_RAMP_DELAY)
        except queue.Empty:
            continue
        if isinstance(result, BaseException):
            raise result
        running -= 1
        if result.plan in original and _is_near_miss(result):
            additions = follow_ups(result.plan, was_preventable=result.is_preventable)
            waiting.extendleft(reversed(additions))
            report.planned += len(additions)
        report.results.append(result)
        yield result


def _become_worker(parent: int) -> None:
    die_with(parent)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _is_near_miss(result: Result) -> bool:
    """Return whether a device has corrected an old yes, which might otherwise have lasted."""
    old_votes = [violation for violation in result.violations if violation.kind == Kind.OLD_YES]
    is_brief = bool(old_votes) and not any(violation.is_lasting for violation in old_votes)
    return is_brief and result.plan.program == "device"
