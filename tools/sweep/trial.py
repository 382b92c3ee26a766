"""The steps of a trial. Each trial has a cluster of its own, so it doesn't depend on the earlier ones."""

from __future__ import annotations

import contextlib
import shutil
import time
import traceback
from functools import partial
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP

from harness.waiting import DeadlineError

from . import judge
from .agenda import Agenda
from .judge import Kind, Violation
from .plan import Plan
from .recorder import Recorder
from .report import Result
from .site import Process, open_site
from .timeline import Event
from .timing import FAILOVER, INTERVAL, VOTE_LIFE, lock_wait
from .transitions import Stage, Transition, prepare

_RECOVERY_TIMEOUT = 60.0
_RING_TIMEOUT = 30.0
_RESTART_DELAY = 1.0
_DELIVERY_TIME = 0.3
"""How long to wait for totem to deliver a vote that it has queued."""


def run_trial(plan: Plan, directory: Path) -> Result:
    """Run a trial in a new directory, which is only kept if the trial finds a violation or fails."""
    directory.mkdir()
    started_at = time.time()
    with contextlib.closing(Recorder()) as recorder:
        try:
            with open_site(plan, directory, recorder) as site:
                stage = Stage(plan, site, Agenda(recorder), recorder.timeline)
                offset, violations = _run(stage)
        except Exception as error:
            (directory / "error.log").write_text(traceback.format_exc())
            result = Result(plan, error=repr(error))
        else:
            result = Result(plan, offset, violations)
    if result.violations or result.error:
        (directory / "timeline.log").write_text(recorder.timeline.format(started_at))
    else:
        shutil.rmtree(directory)
    return result


def _run(stage: Stage) -> tuple[float | None, list[Violation]]:
    """Return the first fault's real offset from the transition, and the violations."""
    _start_programs(stage)
    transition = prepare(stage)
    starvation = stage.site.watcher_starvation()
    seen, fault_at = _aim_first_fault(stage, transition)
    _inject_second_fault(stage, seen.node if seen else transition.nodes[0], fault_at)
    _settle(stage)
    problem = _recover(stage)
    starvation = max(0, stage.site.watcher_starvation() - starvation)
    violations = judge.find_violations(stage.timeline, time.time(), starvation)
    if problem:
        violations.append(Violation(Kind.NO_RECOVERY, problem, is_lasting=True))
    return (round(fault_at - seen.at, 4) if seen else None), violations


def _start_programs(stage: Stage) -> None:
    """Start the programs, and wait until they are healthy. The holder starts first, so that it wins."""
    plan = stage.plan
    started_at = time.time()
    if plan.setup.has_device:
        stage.site.start("device", plan.holder)
        stage.expect("device", plan.holder, "vote", since=started_at)
        for node in stage.successors:
            stage.agenda.sleep(plan.stagger)
            stage.site.start("device", node)
    if plan.setup.has_lock:
        stage.site.start("lock", plan.holder)
        stage.expect("lock", plan.holder, "granted", since=started_at)
        for node in stage.successors:
            stage.site.start("lock", node)
            stage.expect("lock", node, "log", since=started_at)
    stage.site.start("watcher", plan.watched)
    if problem := _wait_until_healthy(stage, started_at, _RECOVERY_TIMEOUT):
        raise DeadlineError(f"before any fault, {problem}")
    stage.agenda.sleep(_DELIVERY_TIME)  # Otherwise, the preparation could hit the last device's first yes.


def _aim_first_fault(stage: Stage, transition: Transition) -> tuple[Event | None, float]:
    """Provoke the transition, and inject the first fault.

    Returns:
        The transition's event, or None if the fault has prevented it, and the time of the fault.
    """
    offset = stage.plan.offset
    fault_times: list[float] = []

    def inject() -> None:
        fault_times.append(time.time())
        _inject_first_fault(stage)

    # An early fault may even have to precede the provocation.
    provoked_at = time.time() + max(0, -offset - transition.delay)
    expected_at = provoked_at + transition.delay
    stage.agenda.schedule(provoked_at, transition.provoke)
    find = partial(transition.find, stage.timeline, since=provoked_at)
    if offset < 0:
        stage.agenda.schedule(expected_at + offset, inject)
        seen = stage.agenda.wait_for(find, expected_at + 1.5 - time.time())
    else:
        seen = stage.agenda.wait_for(find, expected_at + _RING_TIMEOUT - time.time())
        if not seen:
            raise DeadlineError("the transition did not happen")
        stage.agenda.schedule(seen.at + offset, inject)
    stage.agenda.wait_for(lambda: fault_times, _RING_TIMEOUT)
    return seen, fault_times[0]


def _inject_first_fault(stage: Stage) -> None:
    plan, site = stage.plan, stage.site
    now = time.time()
    match plan.first:
        case "partition":
            site.change_sides(plan.victim)
        case "flap":
            site.change_sides(plan.victim)
            for step in range(1, plan.flaps + 1):
                stage.agenda.schedule(now + step * plan.length / 4, partial(site.change_sides, plan.victim))
        case "freeze":
            _pause_briefly(stage, "corosync", plan.victim)
        case "store":
            site.set_store(plan.victim, "fails")


def _inject_second_fault(stage: Stage, node: int, first_fault_at: float) -> None:
    plan, site = stage.plan, stage.site
    if plan.waits_for_ring:
        find_ring = partial(stage.timeline.last, "corosync", node, "Sync members", since=first_fault_at)
        stage.agenda.wait_for(find_ring, first_fault_at + FAILOVER + 1 - time.time())
    stage.agenda.sleep(plan.delay)
    match plan.second:
        case "kill":
            site.signal(plan.program, node, SIGKILL)
        case "stop":
            site.stop(plan.program, node)
        case "pause":
            site.signal(plan.program, node, SIGSTOP)
        case "short pause":
            _pause_briefly(stage, plan.program, node)
        case "heal":
            site.repair()
        case "partition" if len(site.reachable(node)) > 1:
            site.change_sides(node)
        case "hang" if plan.setup.has_device:
            site.set_store(node, "hangs")
        case "hang":
            _pause_briefly(stage, "corosync", node)


def _pause_briefly(stage: Stage, process: Process, node: int) -> None:
    stage.site.signal(process, node, SIGSTOP)
    stage.agenda.schedule(time.time() + stage.plan.length, partial(stage.site.signal, process, node, SIGCONT))


def _settle(stage: Stage) -> None:
    """Wait for as long as the faults can still lead to a violation."""
    plan, agenda, timeline = stage.plan, stage.agenda, stage.timeline
    agenda.finish()
    is_partitioned = stage.site.is_partitioned
    if is_partitioned:
        agenda.wait_for(partial(_rings_match_network, stage), _RING_TIMEOUT)
    agenda.sleep(_DELIVERY_TIME)
    if is_partitioned and plan.transition == "take-over":
        # The new holder only votes once the old votes should have expired.
        takeovers = timeline.find("device", None, "took over")
        agenda.sleep(takeovers[-1].at + VOTE_LIFE + 2 * INTERVAL - time.time())
    if plan.setup.has_lock and (is_partitioned or plan.second == "pause"):
        find_grants = partial(timeline.find, "lock", None, "granted", since=time.time())
        agenda.wait_for(find_grants, lock_wait(has_device=plan.setup.has_device) + 1)
    # Tell a brief violation from a lasting one.
    agenda.wait_for(lambda: not judge.is_in_doubt(timeline, time.time()), VOTE_LIFE + INTERVAL)


def _rings_match_network(stage: Stage) -> bool:
    return all(stage.timeline.members(node) == stage.site.reachable(node) for node in stage.plan.setup.nodes)


def _recover(stage: Stage) -> str:
    """Repair the cluster, and wait until it is healthy. Return what is still wrong, or ""."""
    repaired_at = time.time()
    stage.site.repair()
    while True:
        stage.site.restart_exited()
        problem = _wait_until_healthy(stage, repaired_at, _RESTART_DELAY)
        if not problem or time.time() > repaired_at + _RECOVERY_TIMEOUT:
            return problem


def _wait_until_healthy(stage: Stage, since: float, timeout: float) -> str:
    stage.agenda.wait_for(lambda: not _find_problem(stage, since), timeout)
    return _find_problem(stage, since)


def _find_problem(stage: Stage, since: float) -> str:
    """Describe what isn't healthy, or return "". The devices must have voted after `since`."""
    plan, timeline = stage.plan, stage.timeline
    nodes = plan.setup.nodes
    for node in nodes:
        if not stage.site.cluster[node].alive:
            return f"the corosync of node {node} has exited"
        if timeline.members(node) != set(nodes):
            return f"node {node} is not in a ring of all nodes"
        vote = timeline.last("device", node, "vote|started|exited", since=since)
        if plan.setup.has_device and not (vote and vote.text.startswith("vote True")):
            return f"the device of node {node} does not vote"
    view = timeline.last("watcher", plan.watched, "view|started|exited")
    if not view or view.text.split() != ["view", "QUORATE", *map(str, nodes)]:
        return "the watcher does not report quorum with all nodes"
    if plan.setup.has_lock and not any(_holds_lock(stage, node) for node in nodes):
        return "no node holds the lock"
    return ""


def _holds_lock(stage: Stage, node: int) -> bool:
    event = stage.timeline.last("lock", node, "granted|released|started|exited")
    if not event or not event.text.startswith("granted"):
        return False
    if stage.timeline.last("fault", node, "lock (SIGKILL|SIGTERM|SIGINT)", since=event.at):
        return False
    # A command is killed, so it can't log its end.
    return Path("/proc", event.text.removeprefix("granted ")).exists()
