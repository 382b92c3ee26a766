"""The simulator's cpg service. Tests that use `any_shm_daemon` also run against corosync."""

import pytest

from tests.daemon.events import delivered
from votequorum_ipc import Cpg, CsErrorCode
from votequorum_ipc.testing import Latency, simulated_cluster
from votequorum_ipc.types import CpgConfchg, CpgTotemConfchg
from votequorum_ipc.types.cpg import _PROBE_GROUP_PREFIX
from votequorum_ipc.wire import cpg as wire

from .support import call

GROUP = wire.GROUP_NAME.build("group")


@pytest.fixture
async def cpg(any_shm_daemon):
    """A member of "group"."""
    async with Cpg.initialize() as cpg:
        await cpg.join("group")
        await cpg.next_event()
        yield cpg


async def start_iteration(cpg, name=GROUP):
    return await call(
        cpg, wire.ITERATION_INITIALIZE, group_name=name, iteration_type=wire.ITERATION_ONE_GROUP
    )


@pytest.mark.parametrize("name", ["gro", "group2"])
async def test_similar_group_has_no_members(cpg, name):
    assert await cpg.membership_get(name) == ()
    handle = (await start_iteration(cpg, wire.GROUP_NAME.build(name))).iteration_handle
    assert await call(cpg, wire.ITERATION_NEXT, iteration_handle=handle) is CsErrorCode.NO_SECTIONS


async def test_iterators_are_limited(cluster, monkeypatch):
    monkeypatch.setattr("votequorum_ipc.daemon.services.cpg.MAX_HANDLES", 1)
    async with Cpg.initialize(address=cluster.address(1)) as cpg:
        assert (await start_iteration(cpg)).error == CsErrorCode.OK
        assert await start_iteration(cpg) is CsErrorCode.NO_MEMORY


@pytest.mark.parametrize(
    ("group", "has_token", "events"),
    [
        ("group", True, []),
        ("group", False, []),
        (_PROBE_GROUP_PREFIX, True, [CpgConfchg]),
        (_PROBE_GROUP_PREFIX, False, [CpgTotemConfchg]),
    ],
)
async def test_only_token_probe_skips_latency(group, has_token, events):
    async with simulated_cluster(3, latency=Latency(), detection_delay=True) as cluster:
        if not has_token:
            cluster.kill(3)
        async with Cpg.initialize(address=cluster.address(1)) as cpg:
            await call(cpg, wire.JOIN, group_name=group, pid=7, flags=0)
            assert [type(event) for event in delivered(cpg)] == events
