"""Runs one plan: start the programs, inject the faults, let the cluster settle, and check the final state.

Some of the library's limits are too high for a short history to reach, so a plan can lower them.
"""

from __future__ import annotations

import contextlib
import logging
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final
from unittest import mock

import trio
from trio.testing import MockClock

from votequorum_ipc.cluster import SetExpected, SetVotes
from votequorum_ipc.daemon import connection as daemon_connection
from votequorum_ipc.daemon import listener as daemon_listener
from votequorum_ipc.ipc import exchange
from votequorum_ipc.node import watch

from . import schedule
from .actors import Actor, DeviceActor, StatusActor, WatcherActor, running
from .invariants import SLACK
from .plan import Fault, Plan, ProgramKind, Step, generate_plan
from .world import SlowConnection, World, open_world

SETTLE_TIME: Final = 8.0
"""How many seconds the cluster runs without faults at the end, on top of any delay caused by a device.

After a daemon has been unresponsive for a long time, its quorum state stays unknown until totem's timeouts
have passed, which takes 6.6 s.
"""

_LIMITS: Final[dict[str, tuple[Any, str]]] = {
    "batch": (daemon_connection, "MAX_BATCH"),
    "queued bytes": (daemon_connection, "MAX_OUTBOX_BYTES"),
    "changes": (watch, "CHANGE_LIMIT"),
    "event bytes": (exchange, "MAX_UNREAD_EVENT_BYTES"),
}
"""The module and the constant for each key of `Plan.limits`."""


@dataclass(slots=True)
class Outcome:
    """The outcome of a history."""

    seed: int
    violation: str | None
    trace: list[str] = field(repr=False)
    results: int
    """The number of views and statuses that were checked."""
    votes: int
    """The number of device votes that were checked."""
    faults: int
    seconds: float
    """Virtual time."""


def run(seed: int) -> Outcome:
    """Run the history for a seed, and return its outcome."""
    plan = generate_plan(seed)

    async def program(clock: MockClock) -> Outcome:
        return await _run_history(plan, clock)

    with _lowered_limits(plan), slow_daemons(plan.request_delay, plan.seed), logging_disabled():
        return schedule.run(program, seed)


@contextlib.contextmanager
def logging_disabled() -> Iterator[None]:
    """Silence the log: devices log each failed decision, and many fail here."""
    previous_level = logging.root.manager.disable
    logging.disable(logging.CRITICAL)
    try:
        yield
    finally:
        logging.disable(previous_level)


@contextlib.contextmanager
def _lowered_limits(plan: Plan) -> Iterator[None]:
    with contextlib.ExitStack() as patches:
        for name, value in plan.limits.items():
            module, constant = _LIMITS[name]
            patches.enter_context(mock.patch.object(module, constant, value))
        yield


@contextlib.contextmanager
def slow_daemons(request_delay: float, seed: int) -> Iterator[None]:
    """Make the daemons take up to `request_delay` seconds for each request."""
    with contextlib.ExitStack() as patches:
        if request_delay:
            SlowConnection.request_delay = request_delay
            SlowConnection.rng = random.Random(seed)
            patches.enter_context(mock.patch.object(daemon_connection, "MAX_BATCH", 1))
            patches.enter_context(mock.patch.object(daemon_listener, "ServerConnection", SlowConnection))
        yield


async def _run_history(plan: Plan, clock: MockClock) -> Outcome:
    async with open_world(plan, clock) as world:
        # The actors run inside the world's cancel scope, which is cancelled at the first violation.
        actors = _create_actors(world, plan)
        with world.scope:
            try:
                await _run_actors(world, plan, actors)
            except Exception as error:
                world.report_violation(f"{type(error).__name__}: {error}")
                raise
            finally:
                for actor in actors:
                    if isinstance(actor, WatcherActor):
                        with trio.CancelScope(shield=True):
                            await actor.watcher.aclose()
        return Outcome(
            seed=plan.seed,
            violation=world.violation,
            trace=world.trace,
            results=sum(actor.invariants.checked for actor in actors if not isinstance(actor, DeviceActor)),
            votes=sum(actor.invariants.checked for actor in actors if isinstance(actor, DeviceActor)),
            faults=len(plan.steps),
            seconds=world.now,
        )


def _create_actors(world: World, plan: Plan) -> list[Actor]:
    actor_classes: dict[ProgramKind, Callable[..., Actor]] = {
        ProgramKind.ITERATE: WatcherActor,
        ProgramKind.CURRENT: WatcherActor,
        ProgramKind.STATUS: StatusActor,
    }
    actors = [actor_classes[program.kind](world, program) for program in plan.programs]
    return [*actors, *(DeviceActor(world, program) for program in plan.devices)]


async def _run_actors(world: World, plan: Plan, actors: list[Actor]) -> None:
    """Run the actors while the faults occur and the cluster settles. Then check the final state."""
    async with running(actors) as actors_scope:
        rng = random.Random(plan.seed + 1)
        async with trio.open_nursery() as nursery:
            for step in plan.steps:
                await trio.sleep(max(step.at - world.now, 0))
                world.log(step.describe())
                if step.fault is Fault.HANG:
                    nursery.start_soon(_hang, world, step)
                else:
                    _inject_fault(world, step, actors, rng)
            nursery.cancel_scope.cancel()
        await _repair_and_settle(world, plan, actors)
        for actor in actors:
            if isinstance(actor, WatcherActor):
                actor.check_last_view()
        actors_scope.cancel()
    for actor in actors:
        await actor.check_final_state()


async def _hang(world: World, step: Step) -> None:
    world.hang(step.node)
    await trio.sleep(step.seconds)
    world.resume(step.node)
    world.log(f"node {step.node} resumes")


def _inject_fault(world: World, step: Step, actors: list[Actor], rng: random.Random) -> None:
    if step.fault is Fault.STOP_DEVICE:
        for actor in actors:
            if isinstance(actor, DeviceActor) and actor.program.node == step.node:
                actor.stop(step.seconds)
    elif step.fault is Fault.DISCONNECT:
        world.disconnect_client(step.node, rng)
    else:
        _INJECTORS[step.fault](world, step)


def _reform(world: World, step: Step) -> None:
    if world.is_up(step.node):
        world.reform(step.node)


def _flip_decision(world: World, step: Step) -> None:
    world.device_decision[step.node] = not world.device_decision[step.node]


_INJECTORS: Final[dict[Fault, Callable[[World, Step], None]]] = {
    Fault.PARTITION: lambda world, step: world.partition(*step.groups),
    Fault.HEAL: lambda world, _: world.heal(),
    Fault.KILL: lambda world, step: world.kill(step.node),
    Fault.START: lambda world, step: world.up(step.node),
    Fault.LEAVE: lambda world, step: world.leave(step.node),
    Fault.REFORM: _reform,
    Fault.FLOOD: lambda world, step: world.flood(step.node, step.count),
    Fault.CLOCK_JUMP: lambda world, step: world.jump_clock(step.seconds),
    Fault.SET_EXPECTED: lambda world, step: world.send_operator_request(step.node, SetExpected(step.votes)),
    Fault.SET_VOTES: lambda world, step: world.send_operator_request(
        step.node, SetVotes(step.node, step.votes)
    ),
    Fault.FLIP_DECISION: _flip_decision,
    Fault.RELOAD: lambda world, step: world.change_configuration(step.node, step.change),
}


async def _repair_and_settle(world: World, plan: Plan, actors: list[Actor]) -> None:
    """Repair all faults, and wait until the programs must know the final state."""
    world.log("all faults are repaired")
    for nodeid in plan.config.nodeids:
        world.resume(nodeid)
    world.heal()
    world.up(*plan.config.nodeids)
    world.faults_over.set()
    await trio.sleep(world.sync_timeout + SETTLE_TIME)
    # A device's decisions can still fail, and the programs need a moment to report the resulting change.
    while world.now < (settled_at := world.quorum_announced_at + SLACK):
        await trio.sleep_until(settled_at)
