"""The invariants that the manual guarantees, checked against a history.

They are from docs/library/reliability.md, docs/reference/limits.md and docs/operations/run.md.

The faults determine a list of `Expectation`s. They come from the plan and the documented bounds alone.

1. No call returns QUORATE later than the bound after a fault.
2. A task that keeps asking for the next view doesn't keep a QUORATE view beyond that bound, give or take its
   polling interval. `run_while_quorate` doesn't keep its function running beyond its own bound.
3. Soon after the cluster has recovered, every view is QUORATE and the function runs, until the next fault.
4. `current()` never returns a known state without a response to a query that began after the call.
5. A task that iterates, or is the only one, sees each announced change exactly once and in order.
6. No call returns UNKNOWN, and the function doesn't stop, without a fault that explains it.
7. A call overruns its timeout by no more than the bound.
8. Invariants 2 and 3 also hold for the iterator's views alone, whatever `current()` has returned to its task.

An alarm is a view that is not QUORATE. In a slow event loop, the bounds grow by a number of turns.
A slow loop explains no alarm. An overloaded daemon delays an alarm by the time of two queries, and explains
one only if a query takes too long for `async for` as well, or if the watcher has to recover from a fault.
"""

from __future__ import annotations

import bisect
import itertools
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from votequorum_ipc import Connected, Lost, MembershipChanged, QuorumChanged, QuorumState, QuorumView

from ..actors import format_view
from ..invariants import AnnouncedChange, expected_changes, format_changes
from ..world import Announcement
from .plan import CONNECT_TURNS, DEFAULT_PATIENCE, CallPattern, Episode, Fault, Overload, Period, Plan
from .program import Belief, Record, Result

SLACK: Final = 0.25
"""The seconds that we add to each bound, for the round trips to a slow daemon."""

_POLL_INTERVAL: Final = 1.0
"""The maximum time between two queries of a loop over a watcher, in seconds."""

_MAX_AGE_IN_POLLS: Final = 2.5
"""The maximum age of a QUORATE view, in polling intervals."""

_MAX_ALARM_AGE: Final = 8.0
"""The maximum age in seconds of a view that is not QUORATE, after a call has timed out."""

_TOKEN_AGE_LAG: Final = 1.5
"""How many seconds corosync may take to report that the token is overdue."""

_OVERRUN: Final = 0.05
"""By how many seconds a call may overrun its timeout."""

_HANDSHAKE_OVERRUN: Final = 0.2
"""If corosync is hung or slow, a call may overrun its timeout by this many seconds plus `patience`."""

_TIMER_SLACK: Final = 0.01
"""Each timer is rounded up to a whole millisecond."""

_QUERY_TIME: Final = 0.001
"""A call with no more than this timeout may be cancelled during every query, in seconds."""

_QUERY_DELAYS: Final = 5
"""How many times a slow daemon delays one query. The manual's "too short for a query" includes that time."""

_QUERY_ROUND_TRIPS: Final = 5
"""The maximum number of round trips in one query. It takes three if nothing has changed."""

_CONNECT_DELAYS: Final = 120
"""How many times a slow daemon delays the first query, which also reads the configuration."""

_RECONNECT_DELAY: Final = 2.0
"""The maximum delay between two attempts to connect, in seconds."""

_TOKEN_WAIT: Final = 2.0
"""A watcher that doubts the ring just before totem's timeouts expire still waits for the next token."""

_FAILOVER_MARGIN: Final = 2.0
"""`run` tolerates an unknown state for this many seconds longer than the token and consensus timeouts."""

_RETURN_TURNS: Final = 10
"""How many turns of the event loop may pass between corosync's last response and the use of the view."""

_QUERY_TURNS: Final = 15
"""How many turns of the event loop a call may need to notice a change, or to be cancelled."""

_RECONNECT_TURNS: Final = 120
"""How many turns of the event loop a query may take if it closes dead connections and opens new ones."""


@dataclass(frozen=True, slots=True)
class Expectation:
    """From `within` seconds after `since` up to `until`, the belief of a program must equal `quorate`."""

    quorate: bool
    since: float
    within: float
    until: float
    cause: str

    def describe(self, moment: float) -> str:
        return f"{moment - self.since:.2f} s after {self.cause} (the bound is {self.within:.2f} s)"


@dataclass(frozen=True, slots=True)
class Bounds:
    """How many seconds a program may take to notice each kind of fault."""

    hang: float
    partition: float
    crash: float
    pause: float
    """Measured from the start of the pause, but a program is never required to notice before it is over."""


def _current_bounds(plan: Plan) -> Bounds:
    partition = plan.token + min(_TOKEN_AGE_LAG, plan.consensus)
    return Bounds(hang=0, partition=partition, crash=0, pause=0)


def _loop_bounds(plan: Plan) -> Bounds:
    delay = _TOKEN_AGE_LAG + _POLL_INTERVAL
    if plan.patience != DEFAULT_PATIENCE:
        delay += plan.patience * 2 / 3
    partition = plan.token + min(delay, plan.consensus)
    return Bounds(hang=_POLL_INTERVAL + plan.patience, partition=partition, crash=0, pause=0)


def _run_bounds(plan: Plan) -> Bounds:
    failover = plan.token + plan.consensus
    grace = failover + _FAILOVER_MARGIN
    return Bounds(hang=grace, partition=failover, crash=grace, pause=grace)


def expectations(plan: Plan, bounds: Bounds) -> Iterator[Expectation]:
    """Yield what the faults of a plan demand from its program. An overload suspends the demand for quorum."""
    overload = plan.overload
    for expected in _expectations_of_faults(plan, bounds):
        if overload is None or not expected.quorate or expected.since > _recovery_from(overload):
            yield expected
            continue
        yield replace(expected, until=min(expected.until, overload.start))
        within = max(expected.within, _RECONNECT_DELAY)
        yield Expectation(True, _recovery_from(overload), within, expected.until, "the end of the overload")


def _recovery_from(overload: Overload) -> float:
    """Return when the last query that an overload has delayed is over."""
    return overload.end + overload.max_delay + DEFAULT_PATIENCE


def _overloaded_query_time(plan: Plan) -> float:
    """Return how long an overload can make a query last."""
    if plan.overload is None:
        return 0
    return min(_QUERY_ROUND_TRIPS * plan.overload.max_delay, plan.patience)


def _expectations_of_faults(plan: Plan, bounds: Bounds) -> Iterator[Expectation]:
    episodes = [episode for episode in plan.episodes if episode.fault is not Fault.BRIEF_STALL]
    starts = [*(episode.start for episode in episodes), plan.end - SLACK]
    connect_time = _CONNECT_DELAYS * plan.request_delay
    yield Expectation(quorate=True, since=0, within=connect_time, until=starts[0], cause="the start")
    settled_at = 0.0
    for episode, next_start in zip(episodes, starts[1:], strict=True):
        yield from _expectations_during(episode, plan, bounds)
        if episode.fault in (Fault.HANG, Fault.PAUSE, Fault.FREEZE):
            # Quorum is unknown until a new ring forms or totem's timeouts expire. A new watcher can't tell
            # whether its first ring is new, and a short pause leads to no new ring.
            resumed_at = episode.end if episode.fault is Fault.HANG else episode.resume
            settled_at = resumed_at + plan.token + plan.consensus
        within = max(settled_at - episode.end, 0) + _RECONNECT_DELAY
        yield Expectation(
            quorate=True,
            since=episode.end,
            within=within,
            until=next_start,
            cause=f"the end of the {episode.fault}",
        )


def _expectations_during(episode: Episode, plan: Plan, bounds: Bounds) -> Iterator[Expectation]:
    """Yield the expectations that apply while an episode lasts."""
    start = episode.start
    resume = episode.resume

    def not_quorate(within: float, until: float = episode.end) -> Expectation:
        return Expectation(False, start, within, until, cause=f"the {episode.fault} began")

    match episode.fault:
        case Fault.HANG:
            yield not_quorate(within=bounds.hang)
        case Fault.PAUSE | Fault.FREEZE:
            yield not_quorate(within=bounds.hang, until=resume)
            due = start + bounds.pause
            if resume - start <= plan.token:
                # A short pause is ignored, so the program may notice no earlier than `getinfo` does.
                due = max(due, start + plan.token + plan.consensus)
            yield Expectation(
                quorate=False,
                since=resume,
                within=max(due - resume, 0),
                until=episode.end,
                cause="the isolated daemon resumed",
            )
        case Fault.PARTITION:
            yield not_quorate(within=bounds.partition)
        case Fault.CRASH:
            yield not_quorate(within=bounds.crash)
        case Fault.PEERS_LEAVE:
            yield not_quorate(within=0)


def violations(plan: Plan, record: Record, announced: Sequence[Announcement]) -> Iterator[str]:
    """Yield a description of each violated invariant."""
    if not plan.tasks:
        yield from _check_work(plan, record.work)
        yield from _check_stops(plan, record.work)
        return
    for result in itertools.chain(*record.results):
        saved_for = _saved_for(result, record.requests)
        yield from _check_result(plan, result, saved_for)
        yield from _check_alarm(plan, result, saved_for)
    yield from _check_overruns(plan, record.overruns)
    pattern = plan.tasks[0]
    results = record.results[0]
    if pattern.iterates:
        yield from _check_iteration(plan, pattern, results, record.failed_current_calls)
        yield from _check_loop(plan, pattern, results, record.failed_current_calls)
    if len(plan.tasks) > 1:
        # Tasks that only call `current()` share the changes between them.
        results = list(itertools.dropwhile(lambda result: result.is_current, results))
    yield from _check_changes([result.view for result in results], expected_changes(announced, quorate=False))


def _saved_for(result: Result, requests: list[Period]) -> float:
    """Return the time since the previous request if two long intervals in a row led to `result`, or else 0.

    The watcher can't tell such a task from one that always calls rarely, so it hands over the alarm that the
    previous request has left. Withholding that alarm would break the bound for a fault.
    """
    count = bisect.bisect_right(requests, result.called_at, key=lambda request: request.start)
    if result.is_current or count < 3:
        return 0
    first, second, third = requests[count - 3 : count]
    if min(second.start - first.end, third.start - second.end) <= _MAX_ALARM_AGE:
        return 0
    return result.called_at - second.start


def _check_result(plan: Plan, result: Result, saved_for: float) -> Iterator[str]:
    """Invariants 1, 3 and 4, for one view."""
    view = result.view
    returned_at = result.returned_at
    bounds = _current_bounds(plan) if result.is_current else _loop_bounds(plan)
    for expected in expectations(plan, bounds):
        turns = CONNECT_TURNS if expected.quorate else _RETURN_TURNS
        if expected.since == 0:
            turns = 0  # There is no fault to recover from.
        due = expected.since + expected.within + SLACK + turns * plan.turn
        if expected.quorate and expected.since and not result.is_current:
            due += max(_alarm_age(plan.tasks[0]), saved_for)
        applies = due < returned_at < expected.until
        if applies and (view.state is QuorumState.QUORATE) != expected.quorate:
            yield f"at {returned_at:.3f} a call returns {format_view(view)}, {expected.describe(returned_at)}"
    if result.is_current and view.state is not QuorumState.UNKNOWN:
        for start, end in map(_stopped_period, plan.episodes):
            if start < result.called_at and returned_at < end:
                yield f"at {returned_at:.3f} current() returns {format_view(view)} from a stopped daemon"


def _alarm_age(pattern: CallPattern) -> float:
    """Return how much older an alarm may be because the task calls less often than a loop would poll."""
    if pattern.interval <= _POLL_INTERVAL:
        return 0
    return 2 * (pattern.interval + _OVERRUN)


def _check_alarm(plan: Plan, result: Result, saved_for: float) -> Iterator[str]:
    """Invariant 6, for one view."""
    if result.view.state is not QuorumState.UNKNOWN:
        return
    since = result.called_at
    if not result.is_current:
        # The call may have waited for long, or may return the view of a query that ended just before it.
        since = result.returned_at - max(_lag(plan, plan.tasks[0]), saved_for)
        for start, end in plan.tasks[0].idle:
            # An idle period is an interval between two calls too, but it doesn't excuse a very old view.
            if start < since <= end <= result.returned_at:
                since = min(since, max(start, result.called_at - _MAX_ALARM_AGE))
    if not _has_fault(plan, since, result.returned_at):
        view = format_view(result.view)
        yield f"at {result.returned_at:.3f} a call returns {view}, although there is no fault"


def _check_stops(plan: Plan, work: list[Belief]) -> Iterator[str]:
    """Invariant 6, for `run_while_quorate`. After a fault, reconnecting may outlast the permission to run."""
    for moment, is_running in work:
        since = moment - _run_bounds(plan).hang - _QUERY_TURNS * plan.turn
        if not is_running and moment < plan.end - SLACK and not _has_fault(plan, since, moment):
            yield f"at {moment:.3f} the function stops, although there is no fault"


def _check_overruns(plan: Plan, overruns: list[Period]) -> Iterator[str]:
    """Invariant 7. It doesn't apply to a program that is frozen."""
    frozen = [_stopped_period(episode) for episode in plan.episodes if episode.fault is Fault.FREEZE]
    for expired_at, ended_at in overruns:
        if any(start <= ended_at and expired_at <= end for start, end in frozen):
            continue
        bound = _OVERRUN
        if plan.request_delay or any(episode.start <= ended_at for episode in plan.episodes):
            bound = plan.patience + _HANDSHAKE_OVERRUN
        if ended_at - expired_at > bound + _TIMER_SLACK + _RECONNECT_TURNS * plan.turn:
            yield f"at {ended_at:.3f} a call has overrun its timeout by {ended_at - expired_at:.3f} s"


def _has_fault(plan: Plan, since: float, until: float) -> bool:
    """Return whether a fault or the recovery from it overlaps a period."""
    overload = plan.overload
    if overload is not None and overload.start <= until and since <= _recovery_from(overload):
        timeout = min(plan.patience, (plan.token + plan.consensus) / 2)
        if _overloaded_query_time(plan) > timeout * 2 / 3 or overload.start <= plan.start + SLACK:
            return True
        since = min(since, overload.start)  # Reconnecting can take until the overload ends.
    for episode in plan.episodes:
        stopped_at, resumed_at = _stopped_period(episode)
        recovered_at = episode.end
        if resumed_at - stopped_at > plan.token:
            recovered_at = max(recovered_at, resumed_at + plan.token + plan.consensus + _TOKEN_WAIT)
        if (
            episode.fault is not Fault.BRIEF_STALL
            and episode.start <= until
            and since <= recovered_at + SLACK
        ):
            return True
    return False


def _stopped_period(episode: Episode) -> Period:
    """Return the period during which an episode stops the daemon. It may be empty."""
    if episode.fault in (Fault.HANG, Fault.BRIEF_STALL):
        return Period(episode.start, episode.end)
    return Period(episode.start, episode.resume)


def _check_iteration(
    plan: Plan, pattern: CallPattern, results: list[Result], failed_current_calls: list[Period]
) -> Iterator[str]:
    """Invariants 2 and 3, for the most recent view of the task that iterates."""
    beliefs = [Belief(result.returned_at, result.view.state is QuorumState.QUORATE) for result in results]
    lag = _lag(plan, pattern) + _overload_lag(plan, pattern)
    for belief, moment, expected in _wrong_beliefs(plan, _loop_bounds(plan), beliefs, pattern.idle, lag):
        if expected.quorate and _can_starve(plan):
            continue
        # Time in `current()` is an interval between two requests for the next view, so it adds to the bound.
        # One such call may take twice `patience`.
        due = expected.since + expected.within + lag + SLACK
        ends = [min(end, start + 2 * plan.patience) for start, end in failed_current_calls if start <= due]
        if any(moment <= end + lag + SLACK for end in ends):
            continue
        state = "is still QUORATE" if belief else "is still not QUORATE"
        yield f"at {moment:.3f} the latest view {state}, {expected.describe(moment)}"


def _check_loop(
    plan: Plan, pattern: CallPattern, results: list[Result], failed_current_calls: list[Period]
) -> Iterator[str]:
    """Invariant 8. A first `current()` counts as the first view, because the program has no `for` loop."""
    iterated = results[:1] + [result for result in results[1:] if not result.is_current]
    calls = [Period(result.called_at, result.returned_at) for result in results if result.is_current]
    for violation in _check_iteration(plan, pattern, iterated, failed_current_calls + calls):
        yield f"apart from current(), {violation}"


def _lag(plan: Plan, pattern: CallPattern) -> float:
    """Return how much later than `async for` in a responsive event loop a task may learn of a change."""
    # One call notices a problem, and a later one finds that it has lasted too long. If that call is async and
    # gets cancelled, a third one returns the view.
    intervals = 2 if plan.backend == "blocking" else 3
    return intervals * (pattern.interval + _OVERRUN + _QUERY_TURNS * plan.turn)


def _overload_lag(plan: Plan, pattern: CallPattern) -> float:
    """Return the time of the query that `async for` needs too, and of the attempts that are cut off."""
    query_time = _overloaded_query_time(plan)
    lag = 2 * query_time
    grace_period = DEFAULT_PATIENCE
    while grace_period < query_time:
        lag += grace_period + _lag(plan, pattern)
        grace_period *= 2
    return lag


def _can_starve(plan: Plan) -> bool:
    """Whether the loop relies on saved views, and each QUORATE one is outdated before the next call."""
    iterator, *others = plan.tasks
    query_time = _QUERY_TIME + _QUERY_DELAYS * plan.request_delay + _QUERY_TURNS * plan.turn
    if plan.backend == "blocking" or iterator.timeout > query_time:
        return False
    max_age = _MAX_AGE_IN_POLLS * min(_POLL_INTERVAL, (plan.token + plan.consensus) / 4)
    if iterator.interval + _RETURN_TURNS * plan.turn > max_age:
        return True
    return any(other.timeout <= query_time for other in others)


def _check_work(plan: Plan, work: list[Belief]) -> Iterator[str]:
    """Invariants 1 to 3, for `run_while_quorate`."""
    lag = _QUERY_TURNS * plan.turn + 2 * _overloaded_query_time(plan)
    for is_running, moment, expected in _wrong_beliefs(plan, _run_bounds(plan), work, (), lag):
        state = "is running" if is_running else "is not running"
        yield f"at {moment:.3f} the function {state}, {expected.describe(moment)}"


def _wrong_beliefs(
    plan: Plan, bounds: Bounds, beliefs: list[Belief], idle: Sequence[Period], lag: float
) -> Iterator[tuple[bool, float, Expectation]]:
    """Yield each belief that outlasts an expectation's bound, with the last moment at which it was wrong."""
    spans = list(itertools.pairwise([Belief(0.0, False), *beliefs, Belief(plan.end, False)]))
    for active_from, active_until in _active_periods(plan, idle):
        for expected in expectations(plan, bounds):
            # The bound starts over when a program returns from an idle period.
            due = max(expected.since, active_from) + expected.within + lag + SLACK
            if expected.quorate:
                due += lag  # Connecting to a slow daemon takes several calls, with growing allowances.
                due += CONNECT_TURNS * plan.turn
            for belief, next_belief in spans:
                last = min(next_belief.since, active_until, expected.until)
                if belief.quorate != expected.quorate and max(belief.since, due) < last:
                    yield belief.quorate, last, expected


def _active_periods(plan: Plan, idle: Sequence[Period]) -> Iterator[Period]:
    """Yield the periods during which a task is neither idle nor frozen."""
    frozen = [_stopped_period(episode) for episode in plan.episodes if episode.fault is Fault.FREEZE]
    active_from = plan.start
    for start, end in [*sorted([*idle, *frozen]), Period(plan.end, math.inf)]:
        if active_from < start:
            yield Period(active_from, start)
        active_from = max(active_from, end)


def _check_changes(views: list[QuorumView], announced: list[AnnouncedChange]) -> Iterator[str]:
    """Invariant 5. Changes may be missing only if the connection was lost in between."""
    positions = _positions(announced)
    position = None
    changes = []
    for view in views:
        changes += view.changes
        if view.status is None:
            continue
        reached = positions[view.status.ring_id, view.status.quorate]
        reported = [change for change in changes if isinstance(change, AnnouncedChange)]
        expected = announced[position:reached]
        if position is None or any(isinstance(change, Connected | Lost) for change in changes):
            is_correct = _is_subsequence(reported, expected)
        else:
            is_correct = reported == expected and position <= reached
        if not is_correct:
            yield (
                f"the changes up to {format_view(view)} are {format_changes(reported)}, "
                f"but {format_changes(expected)} was announced"
            )
        position = reached
        changes = []


def _positions(announced: list[AnnouncedChange]) -> dict[tuple[object, bool], int]:
    """Map each ring and quorum state to the number of changes that led to it."""
    positions = {}
    ring_id = None
    quorate = False
    for position, change in enumerate(announced, start=1):
        match change:
            case MembershipChanged():
                ring_id = change.ring_id
            case QuorumChanged():
                quorate = change.quorate
        positions[ring_id, quorate] = position
    return positions


def _is_subsequence(part: list[AnnouncedChange], whole: list[AnnouncedChange]) -> bool:
    remaining = iter(whole)
    return all(change in remaining for change in part)
