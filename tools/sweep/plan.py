"""The plans of the trials. Nothing else in a trial is random, so a plan repeats it, apart from the timing."""

from __future__ import annotations

import json
import math
import random
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Literal, get_args

from .timing import DEVICE, INTERVAL

type Program = Literal["device", "lock", "watcher"]
type Callback = Literal["lease", "plain"]
type Runner = Literal["command", "trio", "asyncio"]
type FirstFault = Literal["partition", "flap", "freeze", "store"]
type SecondFault = Literal["none", "kill", "stop", "pause", "short pause", "heal", "partition", "hang"]


@dataclass(frozen=True)
class Setup:
    """A kind of cluster."""

    size: int
    callback: Callback | None
    """The devices' vote callback, or None for a cluster without a device."""
    has_lock: bool = False
    weight: int = 1
    """Its share of the trials, relative to the other setups."""

    @property
    def nodes(self) -> range:
        return range(1, self.size + 1)

    @property
    def has_device(self) -> bool:
        return self.callback is not None


SETUPS = {
    "lease-3": Setup(3, "lease"),
    "lease-2": Setup(2, "lease"),
    "plain-3": Setup(3, "plain"),
    "plain-2": Setup(2, "plain"),
    "lock-3": Setup(3, None, has_lock=True, weight=3),
    "lock-lease-2": Setup(2, "lease", has_lock=True),  # Two nodes need a device, which slows the lock.
}

_LEASE_TRANSITIONS = ("renew", "take-over")
_RING_TRANSITIONS = ("grow", "shrink", "reload")
DEVICE_TRANSITIONS = (
    "yes",
    "no",
    "register",
    "succeed",
    "unregister",
    *_LEASE_TRANSITIONS,
    *_RING_TRANSITIONS,
)
LOCK_TRANSITIONS = ("hand-over", "release", "acquire", *_RING_TRANSITIONS)

TARGETS = (*DEVICE_TRANSITIONS, "lock")
"""Each target gets the same number of trials. The lock's transitions share theirs."""

_FAVOR = 4
"""A split needs a fault between the holder and the node of the transition, so such nodes get this weight."""


@dataclass(frozen=True)
class Plan:
    """One trial. Times are in seconds."""

    name: str
    setup_name: str
    transition: str
    holder: int
    """The node that holds the lease and the lock at first, or whose partition a plain callback votes for."""
    node: int
    """The node of the transition, unless only the holder or its successor can make that."""
    watched: int
    """The node that runs a watcher."""
    runner: Runner
    """Whether the lock is taken by `votequorum-ipc run`, or by `run_while_quorate` with a backend."""
    stagger: float
    """The time between the starts of two devices, which sets the phases of their decisions."""
    latency: float
    """How long the device of `node` takes to read its store."""
    downtime: float
    """How long a device is down before the transitions `register` and `succeed`."""
    first: FirstFault
    victim: int
    """The node that the first fault hits."""
    offset: float
    """The time from the transition to the first fault. A negative offset relies on a prediction."""
    length: float
    """How long a flap, a freeze or a short pause lasts."""
    flaps: int
    """How often a flapping link changes again after it has first failed."""
    second: SecondFault
    """This fault hits the node of the transition."""
    delay: float
    """The time from the first fault or the transition, whichever is later, to the second fault."""
    waits_for_ring: bool
    """Whether `delay` only starts with that node's next ring."""

    @property
    def setup(self) -> Setup:
        return SETUPS[self.setup_name]

    @property
    def program(self) -> Program:
        """The program whose transition is swept."""
        return "lock" if self.setup.has_lock else "device"

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> Plan:
        """Parse the result of `to_json`. Raises ValueError or TypeError if the text is no plan."""
        plan = cls(**json.loads(text))
        if plan.setup_name not in SETUPS or plan.transition not in DEVICE_TRANSITIONS + LOCK_TRANSITIONS:
            raise ValueError("unknown setup or transition")
        for name, names in ((plan.first, FirstFault), (plan.second, SecondFault), (plan.runner, Runner)):
            if name not in get_args(names.__value__):
                raise ValueError(f"unknown fault or runner {name!r}")
        return plan


def draw_plans(seed: int, trials: int, targets: Sequence[str], setup_names: Sequence[str]) -> Iterator[Plan]:
    """Yield `trials` plans for each target that one of the setups supports.

    The targets take turns, so that an interrupted sweep has covered them evenly. A target's plans depend
    neither on the other targets nor on `trials`.
    """
    weighted = [name for name in setup_names for _ in range(SETUPS[name].weight)]
    for number in range(trials):
        for target in targets:
            if suitable := [name for name in weighted if _supports(SETUPS[name], target)]:
                rng = random.Random(f"{seed} {target} {number}")
                yield _draw(rng, f"{target}-{number + 1}", target, suitable[number % len(suitable)])


def follow_ups(plan: Plan, *, was_preventable: bool) -> list[Plan]:
    """Return plans that test whether a brief old yes can last, by disabling the device before its ring."""
    faults: list[SecondFault] = ["stop", "hang"]
    if was_preventable:
        faults += ["kill", "pause"]  # After these, an unpreventable yes is known to last.
    return [
        replace(plan, name=f"{plan.name}-{fault}", second=fault, delay=0.5, waits_for_ring=False)
        for fault in faults
    ]


def _supports(setup: Setup, target: str) -> bool:
    if setup.has_lock:
        return target == "lock"
    if target in _LEASE_TRANSITIONS:
        return setup.callback == "lease"
    return target != "lock"


def _draw(rng: random.Random, name: str, target: str, setup_name: str) -> Plan:
    setup = SETUPS[setup_name]
    holder = rng.choice(setup.nodes)
    others = [node for node in setup.nodes if node != holder]
    runner: Runner = rng.choice(["command", "command", "trio", "asyncio"])
    return Plan(
        name=name,
        setup_name=setup_name,
        transition=rng.choice(LOCK_TRANSITIONS) if target == "lock" else target,
        holder=holder,
        node=rng.choice([holder, *others * _FAVOR]),
        watched=rng.choice(setup.nodes),
        runner=runner,
        stagger=round(rng.uniform(0, INTERVAL), 3),
        latency=rng.choice([0, 0.3]),
        downtime=round(rng.uniform(0.5, DEVICE.timeout), 3),
        first=rng.choice(_first_faults(setup)),
        victim=rng.choice([*[holder] * _FAVOR, *others]),
        offset=rng.choice([-1, 1]) * _log_uniform(rng, 0.003, 1),
        length=_log_uniform(rng, 0.2, 8),
        flaps=rng.randint(1, 4),
        second=rng.choice(_second_faults(setup, runner)),
        delay=_log_uniform(rng, 0.003, 3),
        waits_for_ring=rng.random() < 0.3,
    )


def _first_faults(setup: Setup) -> list[FirstFault]:
    faults: list[FirstFault] = ["partition", "partition", "partition", "flap", "freeze"]
    if setup.has_device:
        faults.append("store")
    return faults


def _second_faults(setup: Setup, runner: Runner) -> list[SecondFault]:
    faults: list[SecondFault] = ["none", "kill", "stop", "heal", "partition", "hang"]
    # Nothing can stop the function of a paused process. A command has a supervisor for that.
    if not setup.has_lock or runner == "command":
        faults += ["pause", "short pause"]
    return faults


def _log_uniform(rng: random.Random, minimum: float, maximum: float) -> float:
    """Draw a number so that each order of magnitude is equally likely, as the windows' widths are unknown."""
    return round(math.exp(rng.uniform(math.log(minimum), math.log(maximum))), 3)
