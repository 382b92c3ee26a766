"""`initialize` can be entered with `async with`, awaited, or started as a task."""

from __future__ import annotations

import asyncio
import functools
from unittest import mock

import pytest
import trio

from harness.backends import all_backends
from votequorum_ipc import BadHandle, Cfg, Cmap, Cpg, Library, NodelistNotification, Quorum, Votequorum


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
