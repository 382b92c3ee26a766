"""`run_qdevice` and `run_while_quorate` call the program's function as a plain `await` would, under asyncio.

`test_exception_chains.py` checks the exceptions that come out of the function.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import sys
from functools import partial

import pytest

from harness.backends import TASKS, all_backends
from harness.waiting import DEADLINE
from votequorum_ipc import run_while_quorate
from votequorum_ipc._runtime.backend import checkpoint, current, move_on_after
from votequorum_ipc.qdevice import run_qdevice
from votequorum_ipc.testing import DeviceConfig, simulated_cluster_in_thread

in_asyncio = all_backends(without={"blocking": TASKS, "trio": "it calls the function directly"}, uvloop=True)

variable = contextvars.ContextVar("variable", default="unset")


class Voted(Exception):
    """Stops a device."""


@pytest.fixture
def cluster():
    with simulated_cluster_in_thread(2, device=DeviceConfig(votes=1)) as cluster:
        yield cluster


@pytest.fixture
def anyio():
    return pytest.importorskip("anyio")


async def call_directly(cluster, function):
    await function()


async def call_as_work(cluster, function):
    await run_while_quorate(function, address=cluster.address(), watchdog=False)


async def call_as_vote(cluster, function):
    async def vote(view):
        await function()
        return True

    def report(ballot):
        assert ballot.vote, ballot.reason
        raise Voted

    with contextlib.suppress(Voted):
        await run_qdevice("device", vote, address=cluster.address(), report=report)


@pytest.fixture(params=[call_as_work, call_as_vote], ids=["work", "vote"])
def call_in_library(request, cluster):
    """Returns an async function that has the library call its argument once."""
    return partial(request.param, cluster)


@pytest.fixture(params=[call_directly, call_as_work, call_as_vote], ids=["plain", "work", "vote"])
def call(request, cluster):
    """Like `call_in_library`, but the test must also pass with a plain `await`."""
    return partial(request.param, cluster)


def call_after(turns, function):
    """Call `function` after this many turns of the event loop."""
    if turns:
        asyncio.get_running_loop().call_soon(call_after, turns - 1, function)
    else:
        function()


async def take_turns():
    for _ in range(20):
        await asyncio.sleep(0)


async def wait_forever():
    await asyncio.Event().wait()


# --- The function cancels its own task, and never calls `uncancel` ---


async def fail_in_task_group():
    async def refuse():
        raise ConnectionRefusedError

    with pytest.raises(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(refuse())


async def time_out():
    """This is how aiohttp 3.8 and anyio 3 implement their timeouts."""
    asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
    with contextlib.suppress(asyncio.CancelledError):
        await wait_forever()


each_request = pytest.mark.parametrize("make_request", [fail_in_task_group, time_out])


@in_asyncio
@each_request
async def test_own_cancel_spares_caller(call_in_library, make_request):
    await call_in_library(make_request)
    assert asyncio.current_task().cancelling() == 0
    await take_turns()


@in_asyncio
@each_request
async def test_own_cancel_before_call(call, make_request):
    await make_request()
    await call(make_request)
    await take_turns()


@in_asyncio
@each_request
async def test_device_survives_own_cancel(cluster, make_request):
    votes = []

    async def vote(view):
        await make_request()
        if view.members == (1, 2) and votes:
            cluster.partition({1}, {2})
            await wait_forever()
        return True

    def report(ballot):
        votes.append(ballot.vote)
        if len(votes) == 3:
            raise Voted

    with pytest.raises(Voted):
        await run_qdevice("device", vote, 0.01, address=cluster.address(), report=report)
    assert votes == [True, None, True]


@in_asyncio
@each_request
async def test_work_restarts_after_own_cancel(cluster, make_request):
    starts = 0

    async def work():
        nonlocal starts
        starts += 1
        await make_request()
        if starts < 3:
            cluster.partition({1}, {2})
            try:
                await wait_forever()
            finally:
                cluster.heal()
        return starts

    assert await run_while_quorate(work, address=cluster.address()) == 3


@in_asyncio
@pytest.mark.parametrize("then", [wait_forever, None], ids=["waits", "returns"])
async def test_uncaught_own_cancel_propagates(call, then):
    async def function():
        asyncio.current_task().cancel("stop")
        if then is not None:
            await then()

    with pytest.raises(asyncio.CancelledError, match="stop"):
        await asyncio.create_task(call(function))


# --- The function seems to run in the caller's task ---


@in_asyncio
async def test_context_is_shared(call):
    """A token is only valid in the context that created it."""
    tokens = [variable.set("caller")]

    async def function():
        assert variable.get() == "caller"
        variable.reset(tokens.pop())
        tokens.append(variable.set("function"))

    await call(function)
    assert variable.get() == "function"
    variable.reset(tokens.pop())
    assert variable.get() == "unset"


@in_asyncio
async def test_handled_error_is_seen_after_timeout():
    """A timeout resumes only the innermost coroutine, which hides the exception until the task yields."""
    seen = []

    async def function():
        await checkpoint()
        seen.append(sys.exception())

    async def call_after_timeout():
        with move_on_after(0):
            await wait_forever()
        await current().isolated(function)

    error = LookupError()
    try:
        raise error
    except LookupError:
        await call_after_timeout()
    assert seen == [error]


@in_asyncio
async def test_task_name_is_kept(call):
    names = []

    async def function():
        names.append(asyncio.current_task().get_name())

    await asyncio.create_task(call(function), name="service")
    assert names == ["service"]


@in_asyncio
@pytest.mark.parametrize("error", [SystemExit, KeyboardInterrupt])
async def test_exit_request_can_be_caught(call, error):
    async def function():
        await take_turns()
        raise error

    with pytest.raises(error):
        await call(function)


@pytest.mark.skipif(sys.version_info < (3, 12), reason="eager tasks are new in Python 3.12")
def test_eager_task_factory(call):
    async def function():
        await time_out()
        variable.set("function")

    async def main():
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        await call(function)
        return variable.get()

    assert asyncio.run(main()) == "function"


# --- The caller is cancelled ---


class Service:
    """A function that waits until it is cancelled, and then needs some turns to clean up."""

    def __init__(self, *, swallows=False):
        self.started = asyncio.Event()
        self.is_clean = False
        self._swallows = swallows

    async def __call__(self):
        await time_out()
        self.started.set()
        try:
            await wait_forever()
        except asyncio.CancelledError:
            await take_turns()
            self.is_clean = True
            if not self._swallows:
                raise

    async def start(self, call):
        task = asyncio.create_task(call(self))
        await self.started.wait()
        return task


@in_asyncio
@pytest.mark.parametrize("swallows", [False, True], ids=["raises", "swallows"])
async def test_cancellation_waits_for_cleanup(call_in_library, swallows):
    service = Service(swallows=swallows)
    task = await service.start(call_in_library)
    task.cancel("stop")
    with pytest.raises(asyncio.CancelledError, match="stop"):
        await task
    assert service.is_clean


@in_asyncio
async def test_swallowed_timeout_is_raised(call_in_library):
    async def function():
        await time_out()
        timeout.reschedule(0)
        with contextlib.suppress(asyncio.CancelledError):
            await wait_forever()

    with pytest.raises(TimeoutError):
        async with asyncio.timeout(None) as timeout:
            await call_in_library(function)


async def withdraw_cancellation(caller):
    """This is how the asyncio documentation says to suppress a cancellation."""
    caller.cancel()
    try:
        await wait_forever()
    except asyncio.CancelledError:
        asyncio.current_task().uncancel()


@in_asyncio
async def test_uncancel_withdraws_cancellation(call):
    await call(partial(withdraw_cancellation, asyncio.current_task()))
    assert asyncio.current_task().cancelling() == 0


@in_asyncio
async def test_uncancel_withdraws_only_one(call_in_library):
    async def function():
        await withdraw_cancellation(caller)
        caller.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await wait_forever()

    caller = asyncio.create_task(call_in_library(function))
    await asyncio.wait([caller])
    assert caller.cancelled()


@in_asyncio
async def test_work_restarts_after_uncancel(cluster):
    caller = asyncio.current_task()
    starts = 0

    async def work():
        nonlocal starts
        starts += 1
        if starts == 1:
            await withdraw_cancellation(caller)
            cluster.partition({1}, {2})
            try:
                await wait_forever()
            except asyncio.CancelledError:
                asyncio.current_task().uncancel()
            cluster.heal()
        return starts

    assert await run_while_quorate(work, address=cluster.address()) == 2
    assert caller.cancelling() == 0


@in_asyncio
async def test_waiting_for_caller_is_explained(cluster):
    gatherings = asyncio.Queue()

    async def work():
        gathering = asyncio.gather(caller, return_exceptions=True)
        gatherings.put_nowait(gathering)
        await gathering

    caller = asyncio.create_task(call_as_work(cluster, work))
    gathering = await gatherings.get()
    try:
        with pytest.raises(RuntimeError, match=r"deadlock.*all_tasks"):
            caller.cancel()
    finally:
        gathering.set_result([])
        await asyncio.wait([caller])
    assert caller.cancelled()


@in_asyncio
async def test_second_cancellation_interrupts_cleanup(call):
    async def function():
        caller.cancel()
        try:
            await wait_forever()
        finally:
            caller.cancel()
            await wait_forever()

    caller = asyncio.create_task(call(function))
    with pytest.raises(asyncio.CancelledError):
        await caller


@in_asyncio
@pytest.mark.parametrize("caller_first", [False, True])
async def test_cancelling_all_tasks_spares_cleanup(call, caller_first):
    """Shutdown handlers and `asyncio.run` cancel the function's task as well as the caller's."""
    service = Service()
    task = await service.start(call)
    others = list(asyncio.all_tasks() - {asyncio.current_task(), task})
    for each in [task, *others] if caller_first else [*others, task]:
        each.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    assert service.is_clean


@in_asyncio
@pytest.mark.parametrize("turns", range(8))
@pytest.mark.parametrize("uncancels", [False, True], ids=["leaks", "uncancels"])
async def test_cancellation_as_function_returns(cluster, turns, uncancels):
    """Either the call has returned already, or it raises the cancellation."""
    accepted = []

    async def work():
        if uncancels:
            await withdraw_cancellation(task)
        else:
            await time_out()
        call_after(turns, lambda: accepted.append(task.cancel()))

    task = asyncio.create_task(call_as_work(cluster, work))
    await asyncio.wait([task])
    await take_turns()
    assert accepted == [task.cancelled()]


@in_asyncio
@pytest.mark.parametrize("turns", range(5))
async def test_cancellation_as_function_starts(cluster, monkeypatch, turns):
    running = []

    async def work():
        running.append(work)
        try:
            await wait_forever()
        finally:
            running.remove(work)

    monkeypatch.setattr("votequorum_ipc.running.coroutine._report", lambda *_: call_after(turns, task.cancel))
    task = asyncio.create_task(call_as_work(cluster, work))
    await asyncio.wait([task])
    assert task.cancelled()
    assert not running


# --- anyio cancels the caller ---


@pytest.fixture(params=[True, False], ids=["anyio4", "anyio3"])
def with_or_without_message(request, monkeypatch):
    """The cancellations of anyio 3 have no message to recognize them by."""
    if not request.param:
        monkeypatch.setattr("votequorum_ipc._runtime.asyncio_isolation.ANYIO_CANCEL_MESSAGE", "never sent")


@in_asyncio
@pytest.mark.usefixtures("with_or_without_message")
async def test_anyio_shield_protects_cleanup(call, anyio):
    finished = []

    async def function():
        try:
            scope.cancel()
            await wait_forever()
        finally:
            with anyio.CancelScope(shield=True):
                await take_turns()
                finished.append(True)

    with anyio.CancelScope() as scope:
        await call(function)
    assert scope.cancelled_caught
    assert finished


@in_asyncio
async def test_open_anyio_shield_holds(call, anyio):
    finished = []

    async def function():
        with anyio.CancelScope(shield=True):
            scope.cancel()
            await take_turns()
            finished.append(True)
        await wait_forever()

    with anyio.CancelScope() as scope:
        await call(function)
    assert scope.cancelled_caught
    assert finished


@in_asyncio
@pytest.mark.usefixtures("with_or_without_message")
async def test_anyio_cancellation_is_repeated(call, anyio):
    async def function():
        scope.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await wait_forever()
        await wait_forever()

    with anyio.CancelScope() as scope:
        await call(function)
    assert scope.cancelled_caught


@in_asyncio
async def test_anyio_does_not_spin_during_cleanup(call_in_library, anyio):
    """anyio cancels a task in every turn of the event loop, until it leaves the scope or is shielded."""
    requests = []

    async def function():
        with anyio.CancelScope(shield=True):
            scope.cancel()
            for _ in range(2):
                await take_turns()
                requests.append(caller.cancelling())

    caller = asyncio.current_task()
    with anyio.CancelScope() as scope:
        await call_in_library(function)
    assert scope.cancelled_caught
    assert requests[0] == requests[1]


@in_asyncio
async def test_quorum_loss_enters_anyio_shield(cluster, anyio):
    """The caller is waiting for shielded cleanup, but the function must stop nevertheless."""

    async def work():
        with anyio.CancelScope(shield=True):
            scope.cancel()
            await take_turns()
            cluster.partition({1}, {2})
            await asyncio.sleep(DEADLINE)
        pytest.fail("the function kept running without quorum")

    with anyio.CancelScope() as scope:
        await call_as_work(cluster, work)
    assert scope.cancelled_caught
