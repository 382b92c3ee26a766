"""Runs one plan: start the cluster and the program, inject the faults, and check the promises."""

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
from ..actors import told
from ..history import Outcome, quiet, slow_daemons
from .backends import BACKENDS
from .cluster import NODE, Cluster, held_token
from .lockstep import Lockstep, StuckError, virtual_time
from .plan import Plan, plan
from .program import Program, Record
from .promises import violations

_TOKEN_COEFFICIENT: Final = 650
"""The milliseconds that corosync adds to the configured token timeout for the third node."""

_EXIT_TIMEOUT: Final = 30.0
"""The program must exit within this many seconds of the plan's end."""


def run(seed: int) -> Outcome:
    """Run the history for a seed, and return its outcome."""
    return run_plan(plan(seed))


def run_plan(chosen: Plan) -> Outcome:
    """Run a plan, and return its outcome."""
    with quiet(), slow_daemons(chosen.pace, chosen.seed), held_token(chosen.hold):
        return schedule.run(functools.partial(_carry_out, chosen), chosen.seed)


def _config(chosen: Plan) -> ClusterConfig:
    """With udpu, a restarted node joins immediately, so each fault ends exactly when the plan says."""
    config = ClusterConfig.of(3, token=round(chosen.token * 1000) - _TOKEN_COEFFICIENT)
    keys = file_keys(config) | {"totem.transport": TypedValue(ValueType.STRING, "udpu")}
    return replace(config, file_keys=keys)


async def _carry_out(chosen: Plan, clock: MockClock) -> Outcome:
    lockstep = Lockstep(clock, chosen.seed)
    backend = BACKENDS[chosen.backend](lockstep)
    with virtual_time(clock):
        async with (
            simulated_cluster(
                config=_config(chosen), transport=chosen.transport, detection_delay=True
            ) as simulated,
            trio.open_nursery() as nursery,
        ):
            cluster = Cluster(simulated, lockstep)
            program = Program(chosen, backend, simulated.address(NODE), lockstep.now)
            nursery.start_soon(simulated.keep_time)
            nursery.start_soon(cluster.suffer, chosen)
            lockstep.start(functools.partial(backend.run, program.main))
            try:
                await lockstep.run(chosen.end + _EXIT_TIMEOUT)
            except StuckError as error:
                violation = str(error)
            else:
                violation = next(violations(chosen, program.record, cluster.announced), None)
            nursery.cancel_scope.cancel()
    record = program.record
    answers = sum(map(len, record.results)) + len(record.work)
    trace = _trace(cluster.log, record)
    return Outcome(chosen.seed, violation, trace, answers, 0, len(chosen.episodes), lockstep.now())


def _trace(cluster_log: list[tuple[float, str]], record: Record) -> list[str]:
    lines = list(cluster_log)
    for number, results in enumerate(record.results):
        for result in results:
            call = "current()" if result.is_current else "next view"
            text = f"task {number}, {call} called at {result.called_at:.3f}: {told(result.view)}"
            lines.append((result.returned_at, text))
    for moment, is_running in record.work:
        lines.append((moment, "the function starts" if is_running else "the function stops"))
    lines.sort(key=lambda line: line[0])
    return [f"{moment:12.6f}  {text}" for moment, text in lines]
