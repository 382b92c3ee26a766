"""Runs a scenario, and records what happens."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import signal
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from typing import Any, Final

import anyio

import votequorum_ipc
from votequorum_ipc.qdevice import run_qdevice

from .doubles import LIFETIME, Hang, ScriptedCluster, VirtualLoop
from .scenarios import BLOCK_STOPS, Api, Scenario, Stop
from .steps import Interpreter

_SETTLING_TURNS: Final = 5
"""A postponed cancellation arrives within this many turns."""

_VOTES_AFTER_STOP: Final = 2


class EnoughVotes(Exception):
    """Ends a device that nothing has stopped."""


@dataclass
class Call:
    """One call of the function."""

    started_at: float
    is_running: bool = True
    served_to_end: bool = False
    is_cleanup_interrupted: bool = False
    error: BaseException | None = None


@dataclass
class Arrival:
    """A stop that arrived while the service was running."""

    stop: Stop
    time: float
    call: Call | None
    """The call that was running."""


@dataclass
class Ending:
    """How the service ended, as its caller sees it."""

    result: object = None
    error: BaseException | None = None
    left_running: list[str] = field(default_factory=list)
    is_cancelled: bool = False
    """Whether the caller got a `CancelledError`, from the service or right after it."""
    cancellation_left_block: bool = False
    """Whether that error also came out of the block around the service."""
    has_stray_cancellation: bool = False
    """Whether the caller was cancelled after that block."""
    cancelling: int | None = None
    """The caller's final `Task.cancelling`."""


@dataclass
class History:
    turns: list[int] = field(default_factory=list)
    """The turns in which the service was running."""
    calls: list[Call] = field(default_factory=list)
    arrivals: list[Arrival] = field(default_factory=list)
    ending: Ending | None = None

    def running_call(self) -> Call | None:
        return next((call for call in self.calls if call.is_running), None)


def run_scenario(scenario: Scenario) -> History:
    """Run a scenario in a new event loop. This must be the main thread, which receives Ctrl-C."""
    history = History()
    cluster = ScriptedCluster()
    stopper = _Stopper(scenario, history, cluster)
    program = _Program(scenario, history, stopper)
    # `asyncio.Runner` only handles Ctrl-C if it finds the default handler.
    previous_handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    runner = asyncio.Runner(loop_factory=lambda: VirtualLoop(stopper.on_turn))
    try:
        with cluster.installed(), contextlib.suppress(Hang), runner:
            runner.run(program.main())
    finally:
        signal.signal(signal.SIGINT, previous_handler)
    return history


class _Stopper:
    """Sends each stop of a scenario in its turn."""

    def __init__(self, scenario: Scenario, history: History, cluster: ScriptedCluster) -> None:
        self._scenario = scenario
        self._history = history
        self._cluster = cluster
        self._turn = 0
        self._caller: asyncio.Task[Any] | None = None
        self._stop_block: Callable[[], object] = lambda: None
        self._is_signal_pending = False

    @contextlib.asynccontextmanager
    async def block(self) -> AsyncIterator[None]:
        """Enter the block that the scenario's stop needs around the service, if any."""
        self._caller = asyncio.current_task()
        stops = [stop for _, stop in self._scenario.stops]
        async with contextlib.AsyncExitStack() as stack:
            if Stop.TIMEOUT in stops:
                timeout = await stack.enter_async_context(asyncio.timeout(None))
                self._stop_block = lambda: timeout.reschedule(0)
            elif Stop.ANYIO_SCOPE in stops:
                self._stop_block = stack.enter_context(anyio.CancelScope()).cancel
            elif Stop.TASK_GROUP in stops:
                group = await stack.enter_async_context(asyncio.TaskGroup())
                self._stop_block = lambda: group.create_task(_fail())
            yield

    def on_turn(self) -> None:
        self._turn += 1
        if not self._is_serving():
            return
        self._history.turns.append(self._turn)
        for turn, stop in self._scenario.stops:
            if turn != self._turn:
                continue
            if stop is Stop.CTRL_C:
                self._send(stop)
            elif stop is Stop.CTRL_C_IN_FUNCTION:
                self._is_signal_pending = True
            else:
                asyncio.get_running_loop().call_soon(self._send, stop, context=contextvars.Context())

    def before_step(self) -> None:
        if self._is_signal_pending:
            self._is_signal_pending = False
            self._send(Stop.CTRL_C_IN_FUNCTION)

    def _is_serving(self) -> bool:
        return self._caller is not None and self._history.ending is None

    def _send(self, stop: Stop) -> None:
        if not self._is_serving():
            return
        self._history.arrivals.append(Arrival(stop, _now(), self._history.running_call()))
        if stop is Stop.LOSS:
            self._lose_quorum()
        elif stop in (Stop.CTRL_C, Stop.CTRL_C_IN_FUNCTION):
            signal.raise_signal(signal.SIGINT)
        elif stop in BLOCK_STOPS:
            self._stop_block()
        elif stop is Stop.CANCEL_ALL:
            self._cancel_all_tasks()
        else:
            assert self._caller is not None
            self._caller.cancel()

    def _lose_quorum(self) -> None:
        self._cluster.set_quorate(False)
        if self._scenario.api is Api.WORK:
            loop = asyncio.get_running_loop()
            loop.call_later(self._scenario.outage_seconds, self._cluster.set_quorate, True)

    def _cancel_all_tasks(self) -> None:
        # A set has no reproducible order. Try both the order of creation and its reverse.
        is_reversed = self._turn % 2 == 0
        for task in sorted(asyncio.all_tasks(), key=_creation_order, reverse=is_reversed):
            task.cancel()


class _Program:
    """The user's side: the function, and the caller that starts the service."""

    def __init__(self, scenario: Scenario, history: History, stopper: _Stopper) -> None:
        self._scenario = scenario
        self._history = history
        self._stopper = stopper
        self._interpreter = Interpreter(stopper.before_step)

    async def main(self) -> None:
        ending = Ending()
        try:
            with contextlib.suppress(Exception):
                async with self._stopper.block():
                    await self._observe_service(ending)
        except asyncio.CancelledError:
            ending.cancellation_left_block = True
        try:
            await _settle()
        except asyncio.CancelledError:
            ending.has_stray_cancellation = True
        caller = asyncio.current_task()
        assert caller is not None
        ending.cancelling = caller.cancelling()

    async def _observe_service(self, ending: Ending) -> None:
        try:
            ending.result = await self._run_service()
        except (asyncio.CancelledError, Exception) as error:
            ending.error = error
        ending.left_running = _library_tasks()
        if self._history.running_call() is not None:
            ending.left_running.append("the function")
        self._history.ending = ending
        try:
            if isinstance(ending.error, asyncio.CancelledError):
                raise ending.error
            await _settle()
        except asyncio.CancelledError:
            ending.is_cancelled = True
            raise

    async def _run_service(self) -> object:
        if self._scenario.api is Api.WORK:
            return await votequorum_ipc.run_while_quorate(self._function, watchdog=False)
        if self._scenario.api is Api.VOTE:
            return await run_qdevice("device", self._function, report=self._count_votes)
        return await self._function()

    def _count_votes(self, ballot: object) -> None:
        latest_stop = max((arrival.time for arrival in self._history.arrivals), default=0)
        later_calls = [call for call in self._history.calls if call.started_at > latest_stop]
        if len(later_calls) >= _VOTES_AFTER_STOP:
            raise EnoughVotes

    async def _function(self, view: object = None) -> bool:
        call = Call(_now())
        self._history.calls.append(call)
        try:
            await self._serve_and_clean_up(call)
        except BaseException as error:
            call.error = error
            raise
        finally:
            call.is_running = False
        return True

    async def _serve_and_clean_up(self, call: Call) -> None:
        try:
            await self._interpreter.run(self._scenario.body)
            if self._scenario.api is not Api.VOTE:
                await asyncio.sleep(LIFETIME)
                call.served_to_end = True
        except asyncio.CancelledError:
            call.is_cleanup_interrupted = True
            with anyio.CancelScope(shield=True):
                await asyncio.sleep(self._scenario.cleanup_seconds)
            call.is_cleanup_interrupted = False
            if not self._scenario.catches_stop:
                raise


def _now() -> float:
    return asyncio.get_running_loop().time()


async def _fail() -> None:
    await asyncio.sleep(0)
    raise ConnectionResetError


async def _settle() -> None:
    for _ in range(_SETTLING_TURNS):
        await asyncio.sleep(0)


def _creation_order(task: asyncio.Task[Any]) -> tuple[int, str]:
    """Sort names such as "Task-9" and "Task-10" by their number."""
    name = task.get_name()
    return len(name), name


def _library_tasks() -> list[str]:
    """Return the names of the library's functions that are running as tasks."""
    names = []
    for task in asyncio.all_tasks():
        code = getattr(task.get_coro(), "cr_code", None)
        if code is not None and code.co_filename.startswith(votequorum_ipc.__path__[0]):
            names.append(code.co_qualname)
    return names
