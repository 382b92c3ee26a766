"""Runs a scenario on the simulator and then on real nodes, and compares the programs' timelines.

The simulator goes first, in virtual time and with the timing of `check_application`. After each step, the
real cluster then has to reach the state that the simulator has reached, so no step depends on the speed of
the machine.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import itertools
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

import trio
from trio.testing import MockClock

from harness.cluster import Cluster
from harness.daemon import Daemon
from harness.waiting import eventually
from votequorum_ipc.cluster import ClusterConfig
from votequorum_ipc.fuzzing._check_application.virtual_time import time_module_following
from votequorum_ipc.testing import simulated_cluster

from .program import Program

BRIEF: Final = 2.0
"""A watcher can miss a state that lasts fewer seconds, because it may wait that long before it reconnects."""

_STEP_TIME: Final = 30.0
"""Every step has had its full effect on the simulator after this many seconds."""

_ACTION_TIME: Final = 0.2
"""The seconds between two simulated actions, because a real daemon doesn't restart instantly."""

Step = Sequence[Callable[[Any], None]]
"""Actions that inject or repair a fault. Each gets a `SimulatedCluster` or a `RealCluster`."""

States = list[tuple[str, float]]


@dataclass(frozen=True)
class Outcome:
    """What the programs saw during one step."""

    summaries: list[tuple[object, ...]]
    timelines: dict[str, States]


class RealCluster:
    """Real daemons with the methods of a simulated cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.partition = cluster.partition
        self.heal = cluster.heal

    def kill(self, node: int) -> None:
        self._cluster[node].kill()

    def leave(self, node: int) -> None:
        self._cluster[node].stop()

    def up(self, node: int) -> None:
        self._cluster[node].start()

    def pause(self, node: int) -> None:
        self._cluster[node].signal(signal.SIGSTOP)

    def resume(self, node: int) -> None:
        self._cluster[node].signal(signal.SIGCONT)


@contextlib.contextmanager
def _running_on(daemon: Daemon, program: Program) -> Iterator[Program]:
    """Run a program in a thread on a daemon's host."""
    stop = threading.Event()

    async def main() -> None:
        with daemon.namespace():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(program.run)
                while not stop.is_set():
                    await trio.sleep(0.1)
                nursery.cancel_scope.cancel()

    with concurrent.futures.ThreadPoolExecutor(1) as executor:
        future = executor.submit(trio.run, main)
        try:
            yield program
        finally:
            stop.set()
            future.result()


def _summaries(programs: dict[int, Program]) -> list[tuple[object, ...]]:
    return [program.summary() for program in programs.values()]


def _take_outcome(programs: dict[int, Program]) -> Outcome:
    timelines = {}
    for node, program in programs.items():
        timelines[f"the watcher of node {node}"] = program.views.take()
        timelines[f"the work of node {node}"] = program.work.take()
    return Outcome(_summaries(programs), timelines)


def simulate(config: ClusterConfig, steps: Sequence[Step]) -> list[Outcome]:
    """Return the outcome of the start, followed by that of each step."""

    async def main() -> list[Outcome]:
        async with (
            simulated_cluster(config=config, detection_delay=True) as cluster,
            trio.open_nursery() as nursery,
        ):
            cluster.model._delay_links()
            nursery.start_soon(cluster.keep_time)
            programs = {}
            for node in config.nodeids:
                programs[node] = Program(cluster.address(node), has_device=config.device is not None)
                nursery.start_soon(programs[node].run)
            await trio.sleep(_STEP_TIME)
            outcomes = [_take_outcome(programs)]
            for step in steps:
                for action in step:
                    action(cluster)
                    await trio.sleep(_ACTION_TIME)
                await trio.sleep(_STEP_TIME)
                outcomes.append(_take_outcome(programs))
            nursery.cancel_scope.cancel()
        return outcomes

    clock = MockClock(autojump_threshold=0)
    with time_module_following(clock):
        return trio.run(main, clock=clock)


def reproduce(
    cluster: Cluster, config: ClusterConfig, steps: Sequence[Step], simulated: Sequence[Outcome]
) -> list[Outcome]:
    """Like `simulate`, on real nodes. Fails if they don't reach a state that the simulator has reached."""

    def reach(expected: Outcome) -> Outcome:
        eventually(
            lambda: _summaries(programs) == expected.summaries,
            otherwise=lambda: f"the programs see {expected.summaries}, not {_summaries(programs)}",
        )
        return _take_outcome(programs)

    with contextlib.ExitStack() as stack:
        programs = {}
        for daemon in cluster:
            program = Program(None, has_device=config.device is not None)
            programs[daemon.nodeid] = stack.enter_context(_running_on(daemon, program))
        outcomes = [reach(simulated[0])]
        for step, expected in zip(steps, simulated[1:], strict=True):
            for action in step:
                action(RealCluster(cluster))
            outcomes.append(reach(expected))
    return outcomes


def differences(simulated: Outcome, real: Outcome) -> Iterator[str]:
    """Describe each timeline in which one side has a state that the other lacks, or has in another order."""
    for name, ours in simulated.timelines.items():
        theirs = real.timelines[name]
        if not (_occurs_in(ours, theirs) and _occurs_in(theirs, ours)):
            yield f"{name}: simulated {_describe(ours)}; real {_describe(theirs)}"


def _occurs_in(states: States, other: States) -> bool:
    """Return whether `other` has the lasting states in order. Even a brief start or stop counts."""
    lasting = [state for state, duration in states if duration >= BRIEF or state in ("running", "stopped")]
    remaining = (state for state, _ in other)
    return all(state in remaining for state, _ in itertools.groupby(lasting))


def _describe(states: States) -> str:
    return ", ".join(f"{state} ({duration:.1f} s)" for state, duration in states)
