"""Turns a seed into a plan: how the program calls, and what happens to the cluster. Times are in seconds."""

from __future__ import annotations

import enum
import math
import random
from dataclasses import dataclass, replace
from typing import Final, Literal, NamedTuple

from .backends import BACKENDS

DEFAULT_PATIENCE: Final = 1.5

CONNECT_TURNS: Final = 80
"""The maximum number of turns of the event loop until a watcher has connected and has its first view."""

_CONSENSUS_IN_TOKENS: Final = 1.2
"""corosync's default consensus timeout, as a multiple of the token timeout."""

_FAILOVER_IN_TOKENS: Final = 1 + _CONSENSUS_IN_TOKENS
"""The time until a new ring forms without a failed node, as a multiple of the token timeout."""


class Fault(enum.StrEnum):
    """The kinds of fault. The program runs on node 1."""

    HANG = "hang"
    """The node's daemon is stopped with SIGSTOP."""
    PAUSE = "pause"
    """The daemon is stopped and the node is isolated. The daemon resumes before the network heals."""
    FREEZE = "freeze"
    """Like `PAUSE`, but the program is stopped along with the daemon."""
    PARTITION = "partition"
    CRASH = "crash"
    PEERS_LEAVE = "departure of the peers"
    """The other nodes shut down cleanly, so the loss of quorum is announced immediately."""
    PEER_CRASH = "peer crash"
    """Another node crashes. The membership changes, but the node keeps its quorum."""
    BRIEF_STALL = "brief stall"
    """The daemon isn't scheduled for a moment. This must not cause an alarm."""


@dataclass(frozen=True, slots=True)
class Episode:
    """A fault and its repair. Episodes don't overlap, but one may begin before the program has recovered."""

    fault: Fault
    start: float
    resume: float
    """When the daemon resumes after a `PAUSE` or a `FREEZE`."""
    end: float


class Period(NamedTuple):
    """An interval of virtual time."""

    start: float
    end: float


@dataclass(frozen=True, slots=True)
class Overload:
    """A period in which the daemon responds, but each round trip takes from `min_delay` to `max_delay`."""

    start: float
    end: float
    min_delay: float
    max_delay: float


@dataclass(frozen=True, slots=True)
class CallPattern:
    """How one task or thread calls the watcher."""

    timeout: float = math.inf
    interval: float = 0.0
    """The delay between two calls."""
    iterates: bool = True
    """Whether the task waits for the next view. Otherwise, it calls `current()`."""
    current_rate: float = 0.0
    """The fraction of calls that are preceded by a call to `current()`."""
    cancel_rate: float = 0.0
    """The fraction of calls that are preceded by a call that is cancelled at a random point."""
    idle: tuple[Period, ...] = ()
    """The periods during which the task begins no call."""
    waits_for_first_view: bool = False
    """Whether the timeout only applies once the task has a view."""


@dataclass(frozen=True, slots=True)
class Plan:
    """Everything that is needed to run a history."""

    seed: int
    backend: str
    episodes: tuple[Episode, ...]
    end: float
    tasks: tuple[CallPattern, ...] = ()
    """Only the first task iterates. Without tasks, the program calls `run_while_quorate` instead."""
    start: float = 0.0
    """When the program starts and creates its watcher."""
    patience: float = DEFAULT_PATIENCE
    token: float = 3.65
    """The totem token timeout."""
    transport: Literal["shm", "socket"] = "shm"
    request_delay: float = 0.0
    """The maximum time that the daemon takes to handle a request."""
    overload: Overload | None = None
    """A period with much longer delays. It requires a `request_delay`."""
    turn: float = 0.0
    """For how long another task blocks the event loop in each of its turns."""
    token_hold: float = 0.0
    """The time between two arrivals of the token. An idle cluster holds it for a fifth of its timeout."""

    @property
    def consensus(self) -> float:
        return _CONSENSUS_IN_TOKENS * self.token


def generate_plan(seed: int) -> Plan:
    """Generate the plan for a seed."""
    rng = random.Random(seed)
    plan = _basic_plan(seed, rng)
    plan = replace(plan, token_hold=rng.choice([0, plan.token / 5]))
    if plan.tasks and rng.random() < 0.25:
        plan = _with_long_idle_period(plan, rng)
    if plan.backend != "blocking" and rng.random() < 0.3:
        plan = _with_slow_loop(plan, rng)
    elif plan.tasks and rng.random() < 0.25:
        plan = _with_long_intervals(plan, rng)
    if plan.request_delay and not plan.turn and rng.random() < 0.3:
        plan = _with_overload(plan, rng)
    return plan


def _with_overload(plan: Plan, rng: random.Random) -> Plan:
    """The daemon becomes slow before a fault, and stays slow until after its end."""
    episode = rng.choice(plan.episodes)
    start = round(max(episode.start - rng.choice([0, rng.uniform(0, 10)]), 1), 3)
    end = round(episode.end + rng.uniform(0, 10), 3)
    max_delay = rng.choice([0.1, 0.1, 0.2, 0.4, 0.7, 1.0])
    overload = Overload(start, end, min_delay=rng.choice([0, max_delay]), max_delay=max_delay)
    return replace(plan, overload=overload, end=max(plan.end, end + 3 * plan.token + 6))


def _with_long_intervals(plan: Plan, rng: random.Random) -> Plan:
    """A single task calls rarely. The last fault outlasts several calls, and may follow a restart."""
    interval = rng.choice([3.0, 9.0, 20.0])
    *earlier, last = plan.episodes
    delay = round(rng.uniform(1, 3) * interval, 3)
    start = last.start + delay
    if rng.random() < 0.5:
        crash_at = start - 0.6
        earlier.append(Episode(Fault.CRASH, start=crash_at, resume=crash_at, end=start - 0.3))
    end = last.end + delay
    if last.fault is not Fault.BRIEF_STALL:
        end += 6 * interval
    episodes = (*earlier, Episode(last.fault, start, last.resume + delay, end))
    tasks = (replace(plan.tasks[0], interval=interval, idle=()),)
    return replace(plan, episodes=episodes, tasks=tasks, end=end + 3 * plan.token + 7 * interval)


def _with_long_idle_period(plan: Plan, rng: random.Random) -> Plan:
    """All tasks stop calling, usually during a fault, until long after its end."""
    episode = rng.choice(plan.episodes)
    since = _random_moment(rng, episode)
    until = round(episode.end + rng.uniform(10, 60), 3)
    tasks = tuple(replace(pattern, idle=(*pattern.idle, Period(since, until))) for pattern in plan.tasks)
    return replace(plan, tasks=tasks, end=max(plan.end, until + 6))


def _with_slow_loop(plan: Plan, rng: random.Random) -> Plan:
    """The faults usually wait until the program has connected. The longest turn is 0.7 s."""
    turn = round(plan.token * rng.choice([0.005, 0.03, 0.19]), 3)
    connecting = CONNECT_TURNS * turn
    delay = rng.choice([0, connecting, connecting])
    episodes = tuple(
        Episode(episode.fault, episode.start + delay, episode.resume + delay, episode.end + delay)
        for episode in plan.episodes
    )
    tasks = tuple(
        replace(pattern, idle=tuple(Period(since + delay, until + delay) for since, until in pattern.idle))
        for pattern in plan.tasks
    )
    return replace(plan, turn=turn, episodes=episodes, tasks=tasks, end=plan.end + delay + 2 * connecting)


def _basic_plan(seed: int, rng: random.Random) -> Plan:
    token = rng.choice([1.0, 3.65])
    episodes = _random_episodes(rng, token)
    end = episodes[-1].end + 3 * token + 6
    backend = rng.choice([*BACKENDS, "blocking"])
    tasks = []
    if backend == "blocking" or rng.random() < 0.8:
        tasks.append(_random_pattern(rng, backend, episodes, iterates=rng.random() < 0.8))
        for _ in range(rng.choice([0, 0, 1, 2])):
            tasks.append(_random_pattern(rng, backend, episodes, iterates=False))
    return Plan(
        seed=seed,
        backend=backend,
        episodes=episodes,
        end=end,
        tasks=tuple(tasks),
        start=rng.choice([0.0, _random_moment(rng, episodes[0])]),
        patience=rng.choice([DEFAULT_PATIENCE, DEFAULT_PATIENCE, 0.5, 5.0, 30.0, math.inf]),
        token=token,
        transport=rng.choice(["shm", "shm", "socket"]),
        request_delay=rng.choice([0.0, 0.001, 0.004]),
    )


def _random_episodes(rng: random.Random, token: float) -> tuple[Episode, ...]:
    episodes = []
    start = rng.uniform(1, 4)
    for _ in range(rng.randint(1, 3)):
        fault = rng.choice([*Fault, Fault.HANG, Fault.PAUSE])
        resume = start
        if fault in (Fault.PAUSE, Fault.FREEZE):
            resume += _random_duration(rng, token)
        end = resume + _random_duration(rng, token)
        if fault is Fault.BRIEF_STALL:
            end = start + rng.uniform(0.01, 0.1)
        episodes.append(Episode(fault, round(start, 3), round(resume, 3), round(end, 3)))
        start = end + _random_duration(rng, token)
    return tuple(episodes)


def _random_duration(rng: random.Random, token: float) -> float:
    """Return a duration around the token timeout, or one that outlasts a failover."""
    if rng.random() < 0.4:
        return token * rng.uniform(0.1, _FAILOVER_IN_TOKENS)
    return _FAILOVER_IN_TOKENS * token + rng.uniform(1, 6)


def _random_moment(rng: random.Random, episode: Episode) -> float:
    """Return a time during an episode, often close to one of its transitions."""
    transition = rng.choice([episode.start, episode.resume, episode.resume, episode.end])
    near = max(transition + rng.uniform(-0.5, 0.5), 0)
    return round(rng.choice([near, rng.uniform(episode.start, episode.end)]), 3)


def _random_pattern(
    rng: random.Random, backend: str, episodes: tuple[Episode, ...], iterates: bool
) -> CallPattern:
    timeout = rng.choice([0.0, 0.0, 0.001, 0.01, 0.2, 1.0, 2.0, math.inf])
    if backend == "wait_for":
        timeout = max(timeout, 0.001)  # With a timeout of 0, it never starts the call.
    intervals = [0.3, 1.0]
    if iterates:
        intervals.append(0.05 if timeout < 0.2 else 0.0)
    idle = []
    for episode in episodes:
        if rng.random() < 0.3:
            until = _random_moment(rng, episode)
            since = min(rng.choice([episode.start, episode.start, until]), until) - rng.uniform(0, 2)
            idle.append(Period(round(since, 3), until))
    return CallPattern(
        timeout=timeout,
        interval=rng.choice(intervals),
        iterates=iterates,
        current_rate=rng.choice([0.0, 0.0, 0.2]) if iterates else 0.0,
        cancel_rate=rng.choice([0.0, 0.0, 0.3]),
        idle=tuple(idle),
        waits_for_first_view=rng.random() < 0.5,
    )
