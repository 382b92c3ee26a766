"""Tests the timeouts that count only the daemon's silence. A jump of the clock stands for a blocked loop."""

import contextvars

import pytest
import trio

from votequorum_ipc._runtime.silence import move_on_after_silence, sleep_for_daemon, wait_for_daemon


async def never_responds():
    await wait_for_daemon(lambda: True)


async def test_silence_expires_on_time(autojump_clock):
    with move_on_after_silence(1.5) as scope:
        await sleep_for_daemon(1)
        await never_responds()
    assert scope.cancelled_caught
    assert trio.current_time() == pytest.approx(1.5)


async def test_waiting_response_counts(autojump_clock):
    async def block_loop():
        autojump_clock.jump(60)
        await trio.sleep_forever()

    with move_on_after_silence(1) as scope:
        for _ in range(20):
            await wait_for_daemon(lambda: False, block_loop)
    assert not scope.cancelled_caught


async def test_blocked_loop_does_not_hide_silence(autojump_clock):
    async def block_loop():
        autojump_clock.jump(60)
        await trio.sleep_forever()

    with move_on_after_silence(1) as scope:
        await wait_for_daemon(lambda: True, block_loop)
    assert scope.cancelled_caught
    assert trio.current_time() == pytest.approx(2 * 60)


@pytest.mark.parametrize(("responds", "expected"), [(False, 0.5), (True, 1.5)])
async def test_response_forgives_earlier_silence(autojump_clock, responds, expected):
    with move_on_after_silence(1.5, earlier_silence=1):
        if responds:
            await wait_for_daemon(lambda: False)
        await never_responds()
    assert trio.current_time() == pytest.approx(expected)


async def test_outer_scope_passes_through_inner(autojump_clock):
    with move_on_after_silence(1) as outer, move_on_after_silence(2) as inner:
        await never_responds()
    assert (outer.cancelled_caught, inner.cancelled_caught) == (True, False)


async def test_child_task_is_not_limited(autojump_clock):
    with move_on_after_silence(1) as scope:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(sleep_for_daemon, 2)
    assert not scope.cancelled_caught


async def test_abandoned_call_keeps_other_scopes(autojump_clock):
    """The garbage collector may close the coroutine of an abandoned task while any other task is running."""

    async def call():
        with move_on_after_silence(1):
            await trio.lowlevel.checkpoint()

    abandoned = call()
    contextvars.Context().run(abandoned.send, None)
    with trio.fail_after(60), move_on_after_silence(1) as scope:
        abandoned.close()
        await never_responds()
    assert scope.cancelled_caught
