"""Runs one plan: start the cluster and the program, inject the faults, and check the invariants."""

from __future__ import annotations

import functools
from dataclasses import replace
from typing import Final

import trio
from trio.testing import MockClock

from votequorum_ipc.cluster.options import file_keys
from votequorum_ipc.testing import ClusterConfig, simulated_cluster
from votequorum_ipc.types import TypedValue, ValueType

from .. import schedule
from ..actors import format_view
from ..history import Outcome, logging_disabled, slow_daemons
from .backends import BACKENDS
from .cluster import NODE, Cluster, held_token, overloaded
from .invariants import violations
from .lockstep import Lockstep, StuckError, virtual_time
from .plan import Plan, generate_plan
from .program import Program, Record

_TOKEN_COEFFICIENT: Final = 650
"""The milliseconds that corosync adds to the configured token timeout for the third node."""

_EXIT_TIMEOUT: Final = 30.0
"""The program must exit within this many seconds of the plan's end."""


def run(seed: int) -> Outcome:
    """Run the history for a seed, and return its outcome."""
    return run_plan(generate_plan(seed))


def run_plan(plan: Plan) -> Outcome:
    """Run a plan, and return its outcome."""
    with (
        logging_disabled(),
        slow_daemons(plan.request_delay, plan.seed),
        overloaded(plan.overload),
        held_token(plan.token_hold),
    ):
        return schedule.run(functools.partial(_run_history, plan), plan.seed)


def _config(plan: Plan) -> ClusterConfig:
    """With udpu, a restarted node joins immediately, so each fault ends exactly when the plan says."""
    config = ClusterConfig.of(3, token=round(plan.token * 1000) - _TOKEN_COEFFICIENT)
    keys = file_keys(config) | {"totem.transport": TypedValue(ValueType.STRING, "udpu")}
    return replace(config, file_keys=keys)


async def _run_history(plan: Plan, clock: MockClock) -> Outcome:
    lockstep = Lockstep(clock, plan.seed)
    backend = BACKENDS[plan.backend](lockstep)
    with virtual_time(clock):
        async with (
            simulated_cluster(
                config=_config(plan), transport=plan.transport, detection_delay=True
            ) as simulated,
            trio.open_nursery() as nursery,
        ):
            cluster = Cluster(simulated, lockstep)
            program = Program(plan, backend, simulated.address(NODE), lockstep.now)
            nursery.start_soon(simulated.keep_time)
            nursery.start_soon(cluster.inject_faults, plan)
            lockstep.start(functools.partial(backend.run, program.main))
            try:
                await lockstep.run(plan.end + _EXIT_TIMEOUT)
            except StuckError as error:
                violation = str(error)
            else:
                violation = next(violations(plan, program.record, cluster.announced), None)
            nursery.cancel_scope.cancel()
    record = program.record
    return Outcome(
        seed=plan.seed,
        violation=violation,
        trace=_trace(cluster.log, record),
        results=sum(map(len, record.results)) + len(record.work),
        votes=0,
        faults=len(plan.episodes),
        seconds=lockstep.now(),
    )


def _trace(cluster_log: list[tuple[float, str]], record: Record) -> list[str]:
    lines = list(cluster_log)
    for number, results in enumerate(record.results):
        for result in results:
            call = "current()" if result.is_current else "next view"
            text = f"task {number}, {call} called at {result.called_at:.3f}: {format_view(result.view)}"
            lines.append((result.returned_at, text))
    for moment, is_running in record.work:
        lines.append((moment, "the function starts" if is_running else "the function stops"))
    lines.sort(key=lambda line: line[0])
    return [f"{moment:12.6f}  {text}" for moment, text in lines]
