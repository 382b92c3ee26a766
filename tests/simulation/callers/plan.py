"""Turns a seed into a plan: how the program calls, and what happens to the cluster. Times are in seconds."""

from __future__ import annotations

import enum
import math
import random
from dataclasses import dataclass, replace
from typing import Final, Literal

from .backends import BACKENDS

DEFAULT_PATIENCE: Final = 1.5

CONNECT_TURNS: Final = 80
"""The maximum number of turns of the event loop until a watcher has connected and has its first view."""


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
    DESERTION = "desertion"
    """The other nodes shut down cleanly, so the loss of quorum is announced immediately."""
    PEER_CRASH = "peer crash"
    """Another node crashes. The membership changes, but the node keeps its quorum."""
    HICCUP = "hiccup"
    """The daemon isn't scheduled for a moment. This must not cause an alarm."""


@dataclass(frozen=True, slots=True)
class Episode:
    """A fault and its repair. Episodes don't overlap, but one may begin before the program has recovered."""

    fault: Fault
    start: float
    resume: float
    """When the daemon resumes after a `PAUSE` or a `FREEZE`."""
    end: float


@dataclass(frozen=True, slots=True)
class Habits:
    """How one task or thread calls the watcher."""

    timeout: float = math.inf
    interval: float = 0.0
    """The delay between two calls."""
    iterates: bool = True
    """Whether the task waits for the next view. Otherwise, it calls `current()`."""
    mixed: float = 0.0
    """The fraction of calls that are preceded by a call to `current()`."""
    cancelled: float = 0.0
    """The fraction of calls that are preceded by a call that is cancelled at a random point."""
    idle: tuple[tuple[float, float], ...] = ()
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
    tasks: tuple[Habits, ...] = ()
    """Only the first task iterates. Without tasks, the program calls `run_while_quorate` instead."""
    start: float = 0.0
    """When the program starts and creates its watcher."""
    patience: float = DEFAULT_PATIENCE
    token: float = 3.65
    transport: Literal["shm", "socket"] = "shm"
    pace: float = 0.0
    """The maximum time that the daemon takes to handle a request."""
    turn: float = 0.0
    """For how long another task blocks the event loop in each of its turns."""
    hold: float = 0.0
    """The time between two arrivals of the token. An idle cluster holds it for a fifth of its timeout."""

    @property
    def consensus(self) -> float:
        return 1.2 * self.token


def plan(seed: int) -> Plan:
    """Generate the plan for a seed."""
    chance = random.Random(seed)
    chosen = _basic_plan(seed, chance)
    chosen = replace(chosen, hold=chance.choice([0, chosen.token / 5]))
    if chosen.tasks and chance.random() < 0.25:
        chosen = _with_long_idle_period(chosen, chance)
    if chosen.backend != "blocking" and chance.random() < 0.3:
        chosen = _with_slow_loop(chosen, chance)
    elif chosen.tasks and chance.random() < 0.25:
        chosen = _with_long_intervals(chosen, chance)
    return chosen


def _with_long_intervals(chosen: Plan, chance: random.Random) -> Plan:
    """A single task calls rarely. The last fault outlasts several calls, and may follow a restart."""
    interval = chance.choice([3.0, 9.0, 20.0])
    *earlier, last = chosen.episodes
    delay = round(chance.uniform(1, 3) * interval, 3)
    start = last.start + delay
    if chance.random() < 0.5:
        earlier.append(Episode(Fault.CRASH, start - 0.6, start - 0.6, start - 0.3))
    end = last.end + delay
    if last.fault is not Fault.HICCUP:
        end += 6 * interval
    episodes = (*earlier, Episode(last.fault, start, last.resume + delay, end))
    tasks = (replace(chosen.tasks[0], interval=interval, idle=()),)
    return replace(chosen, episodes=episodes, tasks=tasks, end=end + 3 * chosen.token + 7 * interval)


def _with_long_idle_period(chosen: Plan, chance: random.Random) -> Plan:
    """All tasks stop calling, usually during a fault, until long after its end."""
    episode = chance.choice(chosen.episodes)
    since = _moment(chance, episode)
    until = round(episode.end + chance.uniform(10, 60), 3)
    tasks = tuple(replace(habits, idle=(*habits.idle, (since, until))) for habits in chosen.tasks)
    return replace(chosen, tasks=tasks, end=max(chosen.end, until + 6))


def _with_slow_loop(chosen: Plan, chance: random.Random) -> Plan:
    """The faults usually wait until the program has connected. The longest turn is 0.7 s."""
    turn = round(chosen.token * chance.choice([0.005, 0.03, 0.19]), 3)
    connecting = CONNECT_TURNS * turn
    delay = chance.choice([0, connecting, connecting])
    episodes = tuple(
        Episode(each.fault, each.start + delay, each.resume + delay, each.end + delay)
        for each in chosen.episodes
    )
    tasks = tuple(
        replace(habits, idle=tuple((since + delay, until + delay) for since, until in habits.idle))
        for habits in chosen.tasks
    )
    return replace(chosen, turn=turn, episodes=episodes, tasks=tasks, end=chosen.end + delay + 2 * connecting)


def _basic_plan(seed: int, chance: random.Random) -> Plan:
    token = chance.choice([1.0, 3.65])
    episodes = _episodes(chance, token)
    end = episodes[-1].end + 3 * token + 6
    backend = chance.choice([*BACKENDS, "blocking"])
    tasks = []
    if backend == "blocking" or chance.random() < 0.8:
        tasks.append(_habits(chance, backend, episodes, iterates=chance.random() < 0.8))
        for _ in range(chance.choice([0, 0, 1, 2])):
            tasks.append(_habits(chance, backend, episodes, iterates=False))
    return Plan(
        seed=seed,
        backend=backend,
        episodes=episodes,
        end=end,
        tasks=tuple(tasks),
        start=chance.choice([0.0, _moment(chance, episodes[0])]),
        patience=chance.choice([DEFAULT_PATIENCE, DEFAULT_PATIENCE, 0.5, 5.0, 30.0, math.inf]),
        token=token,
        transport=chance.choice(["shm", "shm", "socket"]),
        pace=chance.choice([0.0, 0.001, 0.004]),
    )


def _episodes(chance: random.Random, token: float) -> tuple[Episode, ...]:
    episodes = []
    start = chance.uniform(1, 4)
    for _ in range(chance.randint(1, 3)):
        fault = chance.choice([*Fault, Fault.HANG, Fault.PAUSE])
        resume = start
        if fault in (Fault.PAUSE, Fault.FREEZE):
            resume += _duration(chance, token)
        end = resume + _duration(chance, token)
        if fault is Fault.HICCUP:
            end = start + chance.uniform(0.01, 0.1)
        episodes.append(Episode(fault, round(start, 3), round(resume, 3), round(end, 3)))
        start = end + _duration(chance, token)
    return tuple(episodes)


def _duration(chance: random.Random, token: float) -> float:
    """Return a duration around the token timeout, or one that outlasts a failover."""
    if chance.random() < 0.4:
        return token * chance.uniform(0.1, 2.2)
    return 2.2 * token + chance.uniform(1, 6)


def _moment(chance: random.Random, episode: Episode) -> float:
    """Return a time during an episode, often close to one of its transitions."""
    transition = chance.choice([episode.start, episode.resume, episode.resume, episode.end])
    near = max(transition + chance.uniform(-0.5, 0.5), 0)
    return round(chance.choice([near, chance.uniform(episode.start, episode.end)]), 3)


def _habits(chance: random.Random, backend: str, episodes: tuple[Episode, ...], iterates: bool) -> Habits:
    timeout = chance.choice([0.0, 0.0, 0.001, 0.01, 0.2, 1.0, 2.0, math.inf])
    if backend == "wait_for":
        timeout = max(timeout, 0.001)  # With a timeout of 0, it never starts the call.
    intervals = [0.3, 1.0]
    if iterates:
        intervals.append(0.05 if timeout < 0.2 else 0.0)
    idle = []
    for episode in episodes:
        if chance.random() < 0.3:
            until = _moment(chance, episode)
            since = min(chance.choice([episode.start, episode.start, until]), until) - chance.uniform(0, 2)
            idle.append((round(since, 3), until))
    return Habits(
        timeout=timeout,
        interval=chance.choice(intervals),
        iterates=iterates,
        mixed=chance.choice([0.0, 0.0, 0.2]) if iterates else 0.0,
        cancelled=chance.choice([0.0, 0.0, 0.3]),
        idle=tuple(idle),
        waits_for_first_view=chance.random() < 0.5,
    )
