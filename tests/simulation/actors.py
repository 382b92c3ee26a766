"""The client programs in a history. They query, sleep and get cancelled, and we check every result.

A program keeps querying for as long as faults are being injected. Once the cluster has settled, each program
queries again in `check_final_state`, and this time the result must be the true state.
"""

from __future__ import annotations

import contextlib
import random
from collections.abc import AsyncIterator, Sequence
from typing import Final

import trio

from votequorum_ipc import CsError, cluster_status, watch_quorum
from votequorum_ipc.errors import BeingDecided
from votequorum_ipc.node._config.failover_times import FailoverTimes
from votequorum_ipc.node.watch import QuorumWatcher
from votequorum_ipc.qdevice import QuorumDevice, View, run_qdevice
from votequorum_ipc.types import ClusterStatus, Lost, QuorumState, QuorumView

from .invariants import DeviceInvariants, StatusInvariants, WatcherInvariants
from .plan import DeviceProgram, Program, ProgramKind
from .schedule import cancelled_after
from .world import Query, World

MAX_STEPS: Final = 40
"""A query is cancelled after at most this many steps of its task."""

FINAL_QUERIES: Final = 3
"""The number of final queries. One may be needed to detect a lost connection, and another to reconnect."""

RESTART_DELAY: Final = 1.0
"""The seconds until a device that has failed is restarted."""

_MAX_LATENCY_WAITS: Final = 100
"""How long we wait for a node's own messages after its device exits, as a multiple of the latency."""


class WatcherActor:
    """A program that uses a watcher, either with `async for` or by calling `current()` periodically."""

    def __init__(self, world: World, program: Program) -> None:
        self.world = world
        self.program = program
        self.rng = random.Random(program.seed)
        self.invariants = WatcherInvariants(world, program)
        self.last_view: QuorumView | None = None
        self._pending_query: Query | None = None
        """The query in progress, or the previous query if that was cancelled."""
        self.watcher = watch_quorum(
            world.address(program.node),
            patience=program.patience,
            require_provider=program.require_provider,
        )

    async def run(self) -> None:
        may_cancel = True
        while True:
            last_view = self.last_view
            if (
                may_cancel
                and not self.world.faults_over.is_set()
                and self.rng.random() < self.program.cancel_rate
            ):
                with cancelled_after(self.rng.randint(1, MAX_STEPS)):
                    await self.query_once()
            else:
                await self.query_once()
            # After two cancellations in a row, a view may predate its call. `callers` checks such programs.
            may_cancel = self.program.kind is not ProgramKind.ITERATE or self.last_view is not last_view
            await self.world.sleep_between_queries(self.program, self.invariants.checked, self.rng)

    async def query_once(self) -> None:
        query = self.world.begin_query(self.program.node)
        cancelled = self._pending_query
        self._pending_query = query
        if self.program.kind is ProgramKind.ITERATE:
            view = await anext(self.watcher)
        else:
            view = await self.watcher.current()
        self._pending_query = None
        # There is no checkpoint between getting the view and checking it, so the cluster can't have changed.
        withdraws_quorum = self.last_view is not None and self.last_view.quorate and not view.quorate
        self.last_view = view
        self.world.log(f"{self.program.name}: {format_view(view)}")
        if self.program.kind is ProgramKind.ITERATE and withdraws_quorum:
            self.invariants.check(view, query, saved_since=cancelled)
        else:
            self.invariants.check(view, query)

    def check_last_view(self) -> None:
        """Check that `async for` has reported the true state, now that the cluster has settled."""
        world = self.world
        program = self.program
        if program.kind is ProgramKind.ITERATE and world.config.provider:
            if world.model.node(program.node).quorate:
                expected = QuorumState.QUORATE
            else:
                expected = QuorumState.NOT_QUORATE
            if self.last_view is None or self.last_view.state is not expected:
                state = None if self.last_view is None else self.last_view.state.value
                self.invariants.report_violation(f"the last view of `async for` is {state}")

    async def check_final_state(self) -> None:
        """Check that a query now returns the true state."""
        world = self.world
        program = self.program
        if program.kind is ProgramKind.ITERATE:
            # The cancelled `anext` may have saved changes, which only the iterating task receives.
            _become_iterating_task(self.watcher)
        for _ in range(FINAL_QUERIES):
            query = world.begin_query(program.node)
            view = await self.watcher.current()
            world.log(f"{program.name}, in the end: {format_view(view)}")
            self.invariants.check(view, query)
            if isinstance(view.error, BeingDecided):  # The daemon may have hung since the last query.
                await trio.sleep(FailoverTimes.of({}).lost)
        expects_status = bool(world.config.provider) or not program.require_provider
        has_status = view.status is not None
        if has_status != expects_status:
            self.invariants.report_violation(f"unexpected final view {format_view(view)}: {view.error}")


def _become_iterating_task(watcher: QuorumWatcher) -> None:
    """Make the watcher treat the current task as the task that runs `async for`."""
    watcher._views.iterate(trio.lowlevel.current_task())


def format_view(view: QuorumView) -> str:
    """Format a view as one line, without anything that differs between runs."""
    changes = [
        f"Lost({type(change.error).__name__})" if isinstance(change, Lost) else type(change).__name__
        for change in view.changes
    ]
    shown = changes
    if len(changes) >= 8:
        shown = [*changes[:3], f"... {len(changes) - 6} more", *changes[-3:]]
    dropped = f", {view.dropped} dropped" if view.dropped else ""
    error = f" ({type(view.error).__name__})" if view.error else ""
    return f"{view.state.value}{error}, ring {view.ring_id}, [{', '.join(shown)}]{dropped}"


class StatusActor:
    """A program that reads the status periodically."""

    def __init__(self, world: World, program: Program) -> None:
        self.world = world
        self.program = program
        self.rng = random.Random(program.seed)
        self.invariants = StatusInvariants(world, program)

    async def run(self) -> None:
        while True:
            if not self.world.faults_over.is_set() and self.rng.random() < self.program.cancel_rate:
                with cancelled_after(self.rng.randint(1, MAX_STEPS)):
                    await self.query_once()
            else:
                await self.query_once()
            await self.world.sleep_between_queries(self.program, self.invariants.checked, self.rng)

    async def query_once(self) -> ClusterStatus | None:
        query = self.world.begin_query(self.program.node)
        status = None
        with trio.move_on_after(self.program.patience):
            try:
                status = await cluster_status(self.world.address(self.program.node), require_provider=False)
            except CsError as error:
                self.world.log(f"{self.program.name}: {type(error).__name__}")
                return None
        self.world.log(f"{self.program.name}: {_format_status(status)}")
        if status is not None:
            # `cluster_status` disconnects before it returns. That takes a moment, so the status may already
            # be out of date.
            self.invariants.check_status(status, query, must_be_latest=False)
        return status

    async def check_final_state(self) -> None:
        """Check that a status is available, now that the cluster has settled."""
        if await self.query_once() is None:
            self.invariants.report_violation("no status at the end")


def _format_status(status: ClusterStatus | None) -> str:
    if status is None:
        return "timed out"
    return f"quorate {status.quorate}, ring {status.ring_id}"


class DeviceActor:
    """A program that runs a quorum device, and restarts it whenever it exits."""

    def __init__(self, world: World, program: DeviceProgram) -> None:
        self.world = world
        self.program = program
        self.rng = random.Random(program.seed)
        self.invariants = DeviceInvariants(world, program.node)
        self.scope = trio.CancelScope()
        self.restart_delay = 0.0

    def stop(self, seconds: float) -> None:
        """Stop the device, and restart it after `seconds`."""
        self.restart_delay = seconds
        self.scope.cancel()

    async def run(self) -> None:
        while True:
            self.scope = trio.CancelScope()
            self.restart_delay = RESTART_DELAY
            devices: list[QuorumDevice] = []
            try:
                with self.scope:
                    await self._run_device(devices)
            finally:
                if devices and not self.program.leave_registered:
                    with trio.CancelScope(shield=True):
                        await self._check_withdrawal(devices[0].left_behind)
            await trio.sleep(self.restart_delay)

    async def _check_withdrawal(self, left_behind: Sequence[str]) -> None:
        """Wait for the node's in-flight messages, which can restore old flags. Then check invariant 12."""
        latency = self.world.model.latency
        for _ in range(_MAX_LATENCY_WAITS):
            if latency is None or self.world.model.is_settled or not self.invariants.remaining_flags():
                break
            await trio.sleep(latency.most)
        self.invariants.check_withdrawal(left_behind)

    async def _run_device(self, devices: list[QuorumDevice]) -> None:
        """Run a device; append it to `devices`."""
        name = f"device on node {self.program.node}"
        self.world.log(f"{name}: starts")
        try:
            async with trio.open_nursery() as nursery:
                devices.append(await nursery.start(self._run_qdevice))
        except* CsError as errors:
            self.world.log(f"{name}: fails with {type(errors.exceptions[0]).__name__}")
        finally:
            left_behind = devices[0].left_behind if devices else ()
            self.world.log(f"{name}: exits, {len(left_behind)} left behind")

    async def _run_qdevice(self, task_status: trio.TaskStatus[QuorumDevice]) -> None:
        program = self.program
        await run_qdevice(
            "simulated",
            self._decide,
            program.interval,
            address=self.world.address(program.node),
            master_wins=program.master_wins,
            leave_registered=program.leave_registered,
            task_status=task_status,
        )

    async def _decide(self, view: View) -> bool:
        decision = self.invariants.begin_decision(view)
        vote = self.world.device_decision[self.program.node]
        if vote:
            self.invariants.record_yes(decision)
        if self.rng.random() < self.program.failure_rate:
            if self.rng.random() < 0.5:
                decision.vote = False
                raise OSError("the decision fails")
            await trio.sleep_forever()
        await trio.sleep(self.program.decision_time * self.rng.random())
        decision.vote = vote
        return vote

    async def check_final_state(self) -> None:
        """Do nothing. The device is checked whenever the model changes."""


Actor = WatcherActor | StatusActor | DeviceActor


@contextlib.asynccontextmanager
async def running(actors: list[Actor]) -> AsyncIterator[trio.CancelScope]:
    """Run all actors until the block exits or the yielded scope is cancelled."""
    async with trio.open_nursery() as nursery:
        for actor in actors:
            nursery.start_soon(actor.run)
        yield nursery.cancel_scope
        nursery.cancel_scope.cancel()
