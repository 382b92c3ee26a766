"""Turns a seed into a plan, which describes the cluster, the programs and the faults.

Every random choice is either made here, before anything runs, or by a generator whose seed is chosen here.
This means that you can read a plan, and shorten a failing plan by hand.
"""

from __future__ import annotations

import enum
import random
from dataclasses import dataclass, replace
from typing import Any, Final, Literal

from votequorum_ipc.cluster import (
    ClusterConfig,
    ConfigurationError,
    DeviceConfig,
    Latency,
    NodeConfig,
    TieBreaker,
    effective_rules,
)
from votequorum_ipc.cluster.config import QUORUM_OPTIONS
from votequorum_ipc.types import ValueType


class Fault(enum.StrEnum):
    """The kinds of fault."""

    PARTITION = "partition"
    HEAL = "heal"
    KILL = "kill"
    START = "start"
    LEAVE = "leave"
    REFORM = "reform"
    """A node's partition forms a new ring with the same members."""
    HANG = "hang"
    """A node's daemon does nothing for a while, as under SIGSTOP."""
    FLOOD = "flood"
    """A burst of changes that is large enough to fill the event ring buffers."""
    DISCONNECT = "disconnect"
    """A daemon closes the connection of one client."""
    CLOCK_JUMP = "clock jump"
    """The clock jumps ahead by some seconds, as for a process that was stopped."""
    SET_EXPECTED = "set expected"
    """An operator changes the expected votes."""
    SET_VOTES = "set votes"
    """An operator changes a node's votes."""
    FLIP_DECISION = "flip decision"
    """A device's decision changes."""
    STOP_DEVICE = "stop device"
    """A device's program exits, and restarts later."""
    RELOAD = "reload"
    """An operator edits the configuration, and the nodes reload it."""


class ConfigChange(enum.StrEnum):
    """What an operator edits before a `Fault.RELOAD`."""

    NODE_NAME = "node name"
    NODE_VOTES = "node votes"
    DEVICE = "device"
    """Add a quorum device, or remove it."""
    EXPECTED_VOTES = "expected votes"


class ProgramKind(enum.StrEnum):
    """The kinds of program."""

    ITERATE = "iterate"
    """`async for view in watcher`."""
    CURRENT = "current"
    """`await watcher.current()`, from time to time."""
    STATUS = "status"
    """`await cluster_status()`, from time to time."""


@dataclass(frozen=True, slots=True)
class Step:
    """A fault, its time in virtual seconds, and its argument. Each fault takes at most one argument."""

    at: float
    fault: Fault
    node: int = 0
    groups: tuple[tuple[int, ...], ...] | None = None
    """The sides of a `PARTITION`."""
    seconds: float | None = None
    """The duration of a `HANG`, a `CLOCK_JUMP` or a `STOP_DEVICE`."""
    count: int | None = None
    """The number of changes in a `FLOOD`."""
    votes: int | None = None
    """The new value for `SET_EXPECTED` or `SET_VOTES`."""
    change: ConfigChange | None = None
    """The edit that precedes a `RELOAD`."""

    def describe(self) -> str:
        """Return the step's line in a trace."""
        text = f"{self.fault} node {self.node}"
        for name in ("groups", "seconds", "count", "votes", "change"):
            value = getattr(self, name)
            if value is not None:
                text += f", {name} {value}"
        return text


@dataclass(frozen=True, slots=True)
class Program:
    """A program on a node. `interval` is the time between two queries, in seconds."""

    name: str
    kind: ProgramKind
    node: int
    seed: int
    interval: float
    patience: float
    require_provider: bool
    cancel_rate: float
    """The fraction of queries that are cancelled at a random checkpoint."""


@dataclass(frozen=True, slots=True)
class DeviceProgram:
    """A program that runs a quorum device."""

    node: int
    seed: int
    interval: float
    decision_time: float
    """The maximum duration of a decision that succeeds, in seconds."""
    failure_rate: float
    """The fraction of decisions that raise an exception or hang."""
    master_wins: bool
    leave_registered: bool


@dataclass(frozen=True, slots=True)
class Plan:
    """Everything that is needed to run a history.

    `request_delay` is the maximum time that a daemon takes to handle a request, in seconds. `limits` has the
    value of each of the library's limits that this history lowers.
    """

    seed: int
    config: ClusterConfig
    transport: Literal["shm", "socket"]
    latency: Latency | None
    programs: tuple[Program, ...]
    devices: tuple[DeviceProgram, ...]
    steps: tuple[Step, ...]
    request_delay: float
    limits: dict[str, int]


_FIRST_FAULT_AT: Final = 0.2
"""The earliest time of a fault, in seconds."""

_MAX_CONNECT_REQUESTS: Final = 200
"""A generous limit for the requests of one connect. Reading the node list takes about 100."""

_WEIGHTS: Final = {
    Fault.PARTITION: 10,
    Fault.HEAL: 8,
    Fault.KILL: 6,
    Fault.START: 10,
    Fault.LEAVE: 3,
    Fault.REFORM: 4,
    Fault.HANG: 8,
    Fault.FLOOD: 4,
    Fault.DISCONNECT: 5,
    Fault.CLOCK_JUMP: 4,
    Fault.SET_EXPECTED: 5,
    Fault.SET_VOTES: 4,
    Fault.FLIP_DECISION: 8,
    Fault.STOP_DEVICE: 4,
    Fault.RELOAD: 3,
}


def generate_plan(seed: int) -> Plan:
    """Generate the plan for a seed."""
    rng = random.Random(seed)
    config = _valid_config(rng)
    nodeids = config.nodeids
    latency = None
    if rng.random() < 0.5:
        latency = Latency(0.0005, rng.choice([0.002, 0.02, 0.1]), seed)
    plan = Plan(
        seed=seed,
        config=config,
        transport=rng.choice(["shm", "shm", "socket"]),
        latency=latency,
        programs=tuple(_random_program(rng, number, nodeids) for number in range(rng.randint(1, 3))),
        devices=_random_devices(rng, config),
        steps=tuple(_random_steps(rng, nodeids)),
        request_delay=rng.choice([0.0, 0.0, 0.001, 0.01]),
        limits=_random_limits(rng),
    )
    # A daemon that is too slow for a program to connect within its `patience` would look like a violation.
    patience = min(program.patience for program in plan.programs)
    return replace(plan, request_delay=min(plan.request_delay, patience / _MAX_CONNECT_REQUESTS))


def _valid_config(rng: random.Random) -> ClusterConfig:
    while True:
        config = _random_config(rng)
        try:
            effective_rules(config)
        except ConfigurationError:
            continue
        return config


def _random_config(rng: random.Random) -> ClusterConfig:
    count = rng.choice([1, 2, 2, 2, 3, 3, 3, 4])
    nodes = tuple(
        NodeConfig(nodeid, votes=rng.choice([1, 1, 1, 2]) if count > 2 else 1, name=f"node{nodeid}")
        for nodeid in range(1, count + 1)
    )
    options: dict[str, Any] = {}
    if count == 2 and rng.random() < 0.5:
        options["two_node"] = True
    for option in QUORUM_OPTIONS:
        is_flag = option.type is ValueType.UINT8 and option.name not in ("two_node", "auto_tie_breaker")
        if is_flag and rng.random() < 0.12:
            options[option.name] = True
    if rng.random() < 0.12:
        options["auto_tie_breaker"] = rng.choice([TieBreaker.LOWEST, TieBreaker.HIGHEST])
    if options.get("last_man_standing"):
        options["last_man_standing_window"] = rng.choice([500, 3000])
    if rng.random() < 0.4:
        options["device"] = DeviceConfig(
            votes=rng.choice([1, 1, max(count - 1, 1)]),
            timeout=rng.choice([1500, 3000, 10_000]),
            sync_timeout=rng.choice([1000, 1000, 3000, 3000, 3000, 12_000]),
        )
    if rng.random() < 0.06:
        options = {"provider": ""}
    return ClusterConfig(nodes=nodes, **options)


def _random_program(rng: random.Random, number: int, nodeids: tuple[int, ...]) -> Program:
    kind = rng.choice(
        [
            ProgramKind.ITERATE,
            ProgramKind.ITERATE,
            ProgramKind.CURRENT,
            ProgramKind.CURRENT,
            ProgramKind.STATUS,
        ]
    )
    intervals = [0.3, 1.0, 4.0] if kind is ProgramKind.STATUS else [0.02, 0.3, 1.0, 4.0]
    return Program(
        name=f"{kind.value}{number}",
        kind=kind,
        node=rng.choice(nodeids),
        seed=rng.getrandbits(32),
        interval=rng.choice(intervals),
        patience=rng.choice([0.5, 2.0, 5.0, 40.0]),
        require_provider=rng.random() < 0.8,
        cancel_rate=rng.choice([0.0, 0.0, 0.3, 0.7]),
    )


def _random_devices(rng: random.Random, config: ClusterConfig) -> tuple[DeviceProgram, ...]:
    if config.device is None or not config.provider:
        return ()
    master_wins = rng.random() < 0.3
    return tuple(
        DeviceProgram(
            node=nodeid,
            seed=rng.getrandbits(32),
            interval=rng.choice([1.0, 2.0]),
            decision_time=rng.choice([0.0, 0.01, 0.3]),
            failure_rate=rng.choice([0.0, 0.0, 0.2]),
            master_wins=master_wins,
            leave_registered=rng.random() < 0.2,
        )
        for nodeid in config.nodeids
        if rng.random() < 0.7
    )


def _random_limits(rng: random.Random) -> dict[str, int]:
    limits = {"batch": rng.choice([1, 2, 5, 50, 50])}
    if rng.random() < 0.2:
        limits["queued bytes"] = rng.choice([2048, 20_000])
    if rng.random() < 0.2:
        limits["changes"] = rng.choice([3, 20])
    if rng.random() < 0.1:
        limits["event bytes"] = rng.choice([4096, 30_000])
        # An overflow causes a reconnect. If `Lost` were then dropped, no check could explain the gap.
        limits.pop("changes", None)
    return limits


def _random_steps(rng: random.Random, nodeids: tuple[int, ...]) -> list[Step]:
    faults = list(_WEIGHTS)
    weights = list(_WEIGHTS.values())
    mean_gap = rng.choice([0.05, 0.3, 1.0])
    steps = []
    at = _FIRST_FAULT_AT
    for _ in range(rng.randint(4, 20)):
        # Some faults immediately follow the previous fault.
        if rng.random() >= 0.15:
            at += rng.expovariate(1 / mean_gap)
        fault = rng.choices(faults, weights)[0]
        step = Step(round(at, 6), fault, rng.choice(nodeids))
        steps.append(_with_argument(rng, step, nodeids))
    return steps


def _with_argument(rng: random.Random, step: Step, nodeids: tuple[int, ...]) -> Step:
    """Choose the argument of the step's fault, if it takes one."""
    match step.fault:
        case Fault.PARTITION:
            return replace(step, groups=_random_groups(rng, nodeids))
        case Fault.HANG | Fault.CLOCK_JUMP | Fault.STOP_DEVICE:
            seconds = rng.choice([0.02, 0.5, 3.0, 20.0]) * rng.uniform(0.5, 1.5)
            return replace(step, seconds=round(seconds, 6))
        case Fault.FLOOD:
            return replace(step, count=rng.choice([10, 40, 150]))
        case Fault.SET_EXPECTED | Fault.SET_VOTES:
            return replace(step, votes=rng.randint(0, len(nodeids) + 2))
        case Fault.RELOAD:
            return replace(step, change=rng.choice(list(ConfigChange)))
        case _:
            return step


def _random_groups(rng: random.Random, nodeids: tuple[int, ...]) -> tuple[tuple[int, ...], ...]:
    """Divide the nodes into at most three groups. The third group is the least likely."""
    groups: list[list[int]] = [[], [], []]
    for nodeid in nodeids:
        candidates = groups[: rng.choice([2, 2, 3])]
        rng.choice(candidates).append(nodeid)
    return tuple(tuple(group) for group in groups if group)
