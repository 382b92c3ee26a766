"""`initialize` can be entered with `async with`, awaited, or started as a task."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from unittest import mock

import pytest
import trio
import trio.testing

from harness.backends import all_backends
from votequorum_ipc import (
    BadHandle,
    Cfg,
    Cmap,
    Cpg,
    Library,
    NodelistNotification,
    Quorum,
    Votequorum,
    blocking,
)
from votequorum_ipc._runtime.backend import move_on_after
from votequorum_ipc.testing import simulated_cluster


@all_backends()
@pytest.mark.parametrize("client", [Cfg, Cmap, Cpg, Quorum, Votequorum])
async def test_context_manager_closes_the_handle(client, simulated_cluster_in_thread):
    with simulated_cluster_in_thread(1) as cluster:
        async with client.initialize(address=cluster.address()) as handle:
            assert isinstance(handle, client)
            handle.fileno()
        with pytest.raises(BadHandle):
            handle.fileno()


@all_backends()
async def test_awaited_handle_is_a_context_manager(simulated_cluster_in_thread):
    with simulated_cluster_in_thread(1) as cluster:
        async with await Votequorum.initialize(address=cluster.address()) as vq:
            assert (await vq.getinfo()).node_id == 1
        with pytest.raises(BadHandle):
            vq.fileno()


@all_backends()
async def test_async_for_yields_events(simulated_cluster_in_thread):
    with simulated_cluster_in_thread(1) as cluster:
        async with Votequorum.initialize(address=cluster.address()) as vq:
            await vq.trackstart()
            async for event in vq:
                assert isinstance(event, NodelistNotification)
                break


@all_backends()
async def test_async_with_raises_if_connection_fails():
    with pytest.raises(Library):
        async with Votequorum.initialize(address="@nobody-listens-here"):
            pass


@pytest.mark.parametrize("client", [Cfg, Cmap, Cpg, Quorum, Votequorum])
async def test_refusal_is_a_checkpoint(client):
    with trio.testing.assert_checkpoints(), pytest.raises(Library):
        await client.initialize(address="@nobody-listens-here")


def test_blocking_refusal_precedes_timeout():
    with pytest.raises(Library):
        blocking.Votequorum.initialize(address="@nobody-listens-here", timeout=0)


@all_backends(without={"blocking": "each blocking call has its own timeout"})
async def test_reconnect_loop_can_be_cancelled():
    with move_on_after(0) as scope:
        for _ in range(100):
            with contextlib.suppress(Library):
                await Votequorum.initialize(address="@nobody-listens-here")
    assert scope.cancelled_caught


async def test_call_on_lost_connection_is_a_checkpoint():
    async with simulated_cluster(1) as cluster, cluster.connect() as vq:
        cluster.kill(1)
        for _ in range(2):
            with trio.testing.assert_checkpoints(), pytest.raises(Library):
                await vq.getinfo()


async def test_call_on_closed_handle_is_a_checkpoint():
    async with simulated_cluster(1) as cluster, cluster.connect() as vq:
        await vq.aclose()
        with trio.testing.assert_checkpoints(), pytest.raises(BadHandle):
            await vq.getinfo()


def test_initialize_can_run_as_asyncio_task(simulated_cluster_in_thread):
    async def under_asyncio(address):
        task = asyncio.create_task(Votequorum.initialize(address=address))
        async with await asyncio.wait_for(task, 5) as vq:
            return await vq.getinfo()

    with simulated_cluster_in_thread(1) as cluster:
        assert asyncio.run(under_asyncio(cluster.address())).node_id == 1
    with pytest.raises(Library):
        trio.run(functools.partial(Votequorum.initialize, address="@nobody-listens-here"))


def test_initialize_can_be_mocked():
    """`mock.patch` must recognize `initialize` as async, and replace it with an `AsyncMock`."""
    with mock.patch.object(Votequorum, "initialize") as initialize:
        assert isinstance(initialize, mock.AsyncMock)
