"""An exception that passes through the library is chained exactly as it is without the library."""

from __future__ import annotations

from functools import partial

import pytest

from harness.backends import all_backends, in_each_loop
from votequorum_ipc import DispatchFlags, Votequorum, blocking, run_while_quorate, watch_quorum
from votequorum_ipc._runtime.backend import checkpoint
from votequorum_ipc.daemon import open_server
from votequorum_ipc.qdevice import run_qdevice
from votequorum_ipc.testing import simulated_cluster, simulated_cluster_in_thread

pytestmark = pytest.mark.sweep

ERRORS = {
    "error": partial(LookupError, "second"),
    "exit": partial(SystemExit, "second"),
    "group": lambda: ExceptionGroup("second", [LookupError("member")]),
}


def fail_alone(error):
    error.add_note("a note")
    raise error


def fail_in_cleanup(error):
    try:
        raise FileNotFoundError("first")
    finally:
        fail_alone(error)


def fail_with_cause(error):
    try:
        raise FileNotFoundError("first")
    except FileNotFoundError:
        raise error from ValueError("cause")


def fail_without_context(error):
    try:
        raise FileNotFoundError("first")
    except FileNotFoundError:
        raise error from None


each_error = pytest.mark.parametrize("make_error", ERRORS.values(), ids=ERRORS)
each_failure = pytest.mark.parametrize(
    "fail", [fail_alone, fail_in_cleanup, fail_with_cause, fail_without_context]
)
in_handler_or_not = pytest.mark.parametrize("in_handler", [False, True], ids=["normal", "in-handler"])


def describe(error):
    if error is None:
        return None
    return {
        "error": repr(error),
        "notes": getattr(error, "__notes__", None),
        "cause": describe(error.__cause__),
        "context": describe(error.__context__),
        "suppress_context": error.__suppress_context__,
    }


async def describe_failure(function, in_handler):
    try:
        if in_handler:
            try:
                raise ConnectionError("handled by the caller")
            except ConnectionError:
                await function()
        else:
            await function()
    except BaseException as error:
        return describe(error)
    pytest.fail("nothing was raised")


async def assert_same_chain(call, fail, make_error, in_handler):
    """Compare `call(function)` with a direct call of a function that fails."""

    def function(*args):
        fail(make_error())

    async def call_directly():
        function()

    expected = await describe_failure(call_directly, in_handler)
    assert await describe_failure(partial(call, function), in_handler) == expected


@in_each_loop
@each_error
@each_failure
@in_handler_or_not
async def test_run_while_quorate(module_pair, fail, make_error, in_handler):
    async def work(function):
        await checkpoint()
        function()

    call = partial(run_while_quorate, work, address=module_pair.address())
    await assert_same_chain(call, fail, make_error, in_handler)


@in_each_loop
@each_failure
@in_handler_or_not
async def test_exit_from_vote(module_pair, fail, in_handler):
    call = partial(run_qdevice, "device", address=module_pair.address())
    await assert_same_chain(call, fail, ERRORS["exit"], in_handler)


@in_each_loop
@in_handler_or_not
async def test_report_callback(module_pair, in_handler):
    async def call(function):
        await run_qdevice("device", lambda view: True, address=module_pair.address(), report=function)

    await assert_same_chain(call, fail_in_cleanup, ERRORS["error"], in_handler)


@each_error
@each_failure
@in_handler_or_not
@pytest.mark.parametrize(
    "open_block", [partial(simulated_cluster, 1), open_server], ids=["cluster", "server"]
)
async def test_server_block(open_block, fail, make_error, in_handler):
    async def call(function):
        async with open_block():
            function()

    await assert_same_chain(call, fail, make_error, in_handler)


@pytest.mark.parametrize("error", [StopIteration, StopAsyncIteration])
async def test_end_of_iteration_in_simulated_cluster(error):
    with pytest.raises(error):
        async with simulated_cluster(1):
            raise error


@in_handler_or_not
async def test_simulated_cluster_in_thread(in_handler):
    async def call(function):
        with simulated_cluster_in_thread(1):
            function()

    await assert_same_chain(call, fail_in_cleanup, ERRORS["error"], in_handler)


@in_each_loop
async def test_watcher_block(module_pair):
    async def call(function):
        async with watch_quorum(module_pair.address()) as watcher:
            await watcher.current()
            function()

    await assert_same_chain(call, fail_in_cleanup, ERRORS["error"], in_handler=False)


@all_backends()
@in_handler_or_not
async def test_dispatch(module_pair, in_handler):
    async def call(function):
        async with Votequorum.initialize(
            address=module_pair.address(), nodelist_notify=function
        ) as votequorum:
            await votequorum.trackstart()
            await votequorum.dispatch()

    await assert_same_chain(call, fail_in_cleanup, ERRORS["error"], in_handler)


@each_failure
@pytest.mark.parametrize("error", [LookupError, StopIteration])
def test_blocking_dispatch(module_pair, fail, error):
    """A coroutine can't pass on `StopIteration`, so `dispatch` has to unwrap it."""
    with pytest.raises(error) as expected:
        fail(error())
    client = blocking.Votequorum.initialize(
        address=module_pair.address(), nodelist_notify=lambda _: fail(error())
    )
    with client:
        client.trackstart()
        with pytest.raises(error) as caught:
            client.dispatch(DispatchFlags.ONE)
    assert describe(caught.value) == describe(expected.value)
