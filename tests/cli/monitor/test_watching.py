"""Tests that the queries for `--exec` don't disturb what `monitor` reports."""

import pytest
import trio

from harness.waiting import DEADLINE, eventually_async
from votequorum_ipc.cli.monitor.watching import Watching
from votequorum_ipc.testing import simulated_cluster

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("turns", range(0, 40, 3))
async def test_query_races_with_change(turns):
    """Each change is reported once, before the query returns, whichever task notices it first."""
    notices = []

    def events():
        return [notice.event for notice in notices if notice.event in ("status", "quorum")]

    async with simulated_cluster(nodes=3) as cluster, trio.open_nursery() as nursery:
        watching = Watching(cluster.address(1), DEADLINE, notices.append)
        nursery.start_soon(watching.run)
        await eventually_async(events)
        cluster.kill(2, 3)
        for _ in range(turns):
            await trio.lowlevel.checkpoint()
        assert not (await watching.now()).quorate
        assert events() == ["status", "quorum"]

        cluster.up(2, 3)
        await eventually_async(lambda: any(n.event == "quorum" and n.values["quorate"] for n in notices))
        assert events() == ["status", "quorum", "quorum"]
        nursery.cancel_scope.cancel()
