"""Which query's result each caller of a `SharedQuery` gets."""

import trio

from votequorum_ipc.node._watching.shared_query import SharedQuery


async def test_result_never_predates_call(autojump_clock):
    """Each query takes 10 s, and returns the time at which it started."""
    shared = SharedQuery()
    results = {}

    async def query():
        started_at = trio.current_time()
        await trio.sleep(10)
        return started_at

    async def call_at(time):
        await trio.sleep_until(time)
        results[time] = await shared.run(query, after=shared.started)

    async with trio.open_nursery() as nursery:
        for time in (0, 1, 2, 11, 40):
            nursery.start_soon(call_at, time)
    assert results == {0: 0, 1: 10, 2: 10, 11: 20, 40: 40}
