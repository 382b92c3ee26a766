"""Run a server again if one run doesn't show whether it has failed.

- LeakSanitizer can hide the server's exit status, or abort the server. A second run is made without it.
- Anything that goes wrong before we send SIGTERM is a failure. Later, the attack may not be to blame, and an
  unusual exit status may be normal for this server. So we compare a failed shutdown with a *baseline*, a run
  in which only well-behaved clients connect.
"""

from __future__ import annotations

from dataclasses import replace

from ...strategies.steps import HONEST_SIZE, Connect
from .._programs.memory import Baseline
from .._programs.server_failure import Failure, Stage
from .._shrinking.runs import Run
from .case import Case, Observation
from .unchecked_memory import Obstacle


def observe(
    case: Case, attacks: int = 1, pause: float = 0.0, *, counts_resources: bool = False
) -> Observation:
    """Like `Case.run_once`, but with the reruns that the result needs."""
    __tracebackhide__ = True
    observation = _run_undisturbed(case, attacks, pause, counts_resources)
    failure = observation.failure
    if failure is None:
        if case.facts.baseline and case.facts.baseline.failure:
            case.facts.baseline = None  # The server only fails at some shutdowns, so that was bad luck.
    elif failure.stage is Stage.SHUTDOWN:
        failure = _compare_shutdowns(failure, baseline_of(case).failure)
    return replace(observation, failure=failure)


def baseline_of(case: Case) -> Baseline:
    """Return the result of a run with only well-behaved clients."""
    if case.facts.baseline is None:
        case.facts.baseline = _run_baseline(case)
    return case.facts.baseline


def _run_undisturbed(
    case: Case, attacks: int = 1, pause: float = 0.0, counts_resources: bool = False
) -> Observation:
    """Run a server. If LeakSanitizer has got in the way, run it again without LeakSanitizer."""
    __tracebackhide__ = True
    first = case.run_once(attacks, pause, counts_resources=counts_resources)
    if first.is_status_hidden:
        second = case.run_once(attacks, pause, counts_resources=counts_resources, detects_leaks=False)
        return replace(first, failure=second.failure)
    if first.obstacle not in (Obstacle.NO_PTRACE, Obstacle.NO_LOG):
        return first
    # The sanitizer has aborted the server, which has hidden its exit status or another report.
    case.facts.can_report_losses = False
    second = case.run_once(attacks, pause, counts_resources=counts_resources)
    if second.failure is None and first.failure is not None and first.failure.stage is Stage.SERVING:
        return first
    return second


def _run_baseline(case: Case) -> Baseline:
    # The first `Connect` selects the service of the well-behaved client.
    steps = [replace(step, max_msg_size=HONEST_SIZE) for step in case.steps if isinstance(step, Connect)]
    run = Run(case.check.timeout, is_reported=True, memory=case.run.memory, grace=case.run.grace)
    try:
        observation = _run_undisturbed(replace(case, steps=steps[:1], run=run))
    except (RuntimeError, TimeoutError) as error:
        # For example, the first run has left a lock file behind.
        return Baseline(Failure(str(error), "no baseline", ""))
    # The root is lost indirectly too if its entries point back to it, as in a doubly linked list.
    return Baseline(observation.failure, abandons_state=bool(observation.losses))


def _compare_shutdowns(failure: Failure, baseline: Failure | None) -> Failure | None:
    """Return the failure to report for a failed shutdown, or None if its exit status is normal."""
    if baseline is None:
        return failure
    if baseline.stage is Stage.SERVING:
        # There is no shutdown to compare with, so an exit status proves nothing.
        return None if failure.is_only_status else failure
    if baseline.is_only_status:
        return None if failure.kind == baseline.kind else failure
    return baseline.qualified(" even without an attack; fix its shutdown, or pass check_shutdown=False")
