"""A loop over a watcher learns the state, whatever `current` has returned in between."""

from contextlib import aclosing

import trio

from harness.backends import all_backends, fail_after
from harness.waiting import DEADLINE
from votequorum_ipc import QuorumChanged, QuorumState, watch_quorum
from votequorum_ipc.testing import simulated_cluster


@all_backends()
async def test_loop_gets_state_that_current_saw(threaded_cluster):
    steps = [
        (lambda: threaded_cluster.partition({1}), QuorumState.NOT_QUORATE),
        (threaded_cluster.heal, QuorumState.QUORATE),
        (lambda: threaded_cluster.kill(1), QuorumState.UNKNOWN),
    ]
    async with watch_quorum(threaded_cluster.address(1), patience=DEADLINE) as watcher:
        views = [await anext(watcher)]
        for change, state in steps:
            change()
            with fail_after(DEADLINE):
                views += [await watcher.current(), await anext(watcher)]
            assert [view.state for view in views[-2:]] == [state, state]
    changes = [change for view in views for change in view.changes]
    assert [change.quorate for change in changes if isinstance(change, QuorumChanged)] == [False, True]


@all_backends()
async def test_async_for_starts_after_current(threaded_cluster):
    async with watch_quorum(threaded_cluster.address(1), patience=DEADLINE) as watcher:
        await watcher.current()
        with fail_after(DEADLINE):
            async for view in watcher:
                assert (view.quorate, view.changes) == (True, ())
                break


async def test_closing_iterator_keeps_watcher_open():
    async with simulated_cluster(3) as cluster, watch_quorum(cluster.address(1)) as watcher:
        async with aclosing(aiter(watcher)) as views:
            await anext(views)
        assert (await watcher.current()).quorate


async def test_loop_ends_alarm_of_current(autojump_clock):
    """The state equals that of the loop's last view, but the program may have acted on `current`."""
    async with simulated_cluster(3) as cluster, watch_quorum(cluster.address(1)) as watcher:
        await anext(watcher)
        cluster.set_busy(1)
        assert (await watcher.current()).quorate is None
        cluster.set_busy(1, False)
        with trio.fail_after(DEADLINE):
            assert (await anext(watcher)).quorate


async def test_zero_timeout_loop_beside_current(autojump_clock):
    """Every call of the loop is cancelled, so the loop only gets the views that earlier calls have left."""
    async with simulated_cluster(3) as cluster, watch_quorum(cluster.address(1)) as watcher:
        view = await anext(watcher)
        for groups, quorate in [([{1}], False), ([], True)]:
            cluster.partition(*groups)
            for _ in range(3):
                await watcher.current()
                with trio.move_on_after(0):
                    view = await anext(watcher)
            assert view.quorate is quorate
