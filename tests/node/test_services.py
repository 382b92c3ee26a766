"""Tests how the connections to cfg and cmap are opened, shared and replaced."""

from __future__ import annotations

from functools import partial
from unittest import mock

import pytest
import trio
import trio.testing

from harness.daemon import Daemon
from tests.support import assert_no_leaks
from votequorum_ipc import Access, BadHandle, Cfg, InvalidParam, Library
from votequorum_ipc.daemon.services.cfg import CfgService
from votequorum_ipc.node.services import ReconnectBackoff, Reconnecting, Services
from votequorum_ipc.testing import simulated_cluster


def reconnecting_cfg(address, **options) -> Reconnecting[Cfg]:
    connect = partial(Cfg.initialize, address=address)
    return Reconnecting(ReconnectBackoff(), connect, lambda cfg: cfg.connection.aclose(), **options)


async def test_call_reconnects_after_restart() -> None:
    async with simulated_cluster(2) as cluster:
        services = Services(cluster.address(1))
        assert await services.cfg.call(Cfg.local_get) == 1
        cluster.kill(1)
        with pytest.raises(Library):
            await services.cfg.call(Cfg.local_get)
        cluster.up(1)
        assert await services.cfg.call(Cfg.local_get) == 1
        cluster.kill(1)
        cluster.up(1)
        assert await services.cfg.call(Cfg.local_get) == 1
        await services.aclose()


async def test_stalled_calls_retry_on_new_connection(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """While nodes synchronize, corosync doesn't respond on connections that were already open."""
    async with simulated_cluster(1) as cluster:
        services = Services(cluster.address(1))
        old: list[Cfg] = []
        clients = []

        def defers_first_client(_: CfgService, client: object) -> bool:
            clients.append(client)
            return client is clients[0]

        await services.cfg.call(Cfg.local_get)
        monkeypatch.setattr(CfgService, "is_paused_for", defers_first_client)

        async def held_back(cfg: Cfg) -> int:
            old.append(cfg)
            return await cfg.local_get()

        async def ask() -> None:
            assert await services.cfg.call(held_back) == 1

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            nursery.start_soon(ask)
        assert len({*map(id, old)}) == 2
        await services.aclose()


@pytest.mark.parametrize("is_new", [True, False], ids=["new connection", "old connection"])
async def test_call_survives_drop_by_other_task(is_new: bool) -> None:
    """A task that times out drops the connection that another task is still using."""
    async with simulated_cluster(2) as cluster:
        losses = []
        shared = reconnecting_cfg(cluster.address(2), lost=losses.append)
        if not is_new:
            await shared.call(Cfg.local_get)

        async def local_get(cfg: Cfg) -> int:
            if not losses:
                await shared.drop(cfg)
            return await cfg.local_get()

        assert await shared.call(local_get) == 2
        assert len(losses) == 1
        await shared.aclose()


async def test_exit_after_drop_raises_library() -> None:
    """Callers take `BadHandle` for a mistake of their own, and don't retry."""
    async with simulated_cluster(2) as cluster:
        shared = reconnecting_cfg(cluster.address(1))
        await shared.call(Cfg.local_get)

        async def local_get(cfg: Cfg) -> int:
            await shared.drop(cfg)
            cluster.kill(1)
            return await cfg.local_get()

        with pytest.raises(Library):
            await shared.call(local_get)


async def test_close_during_first_call_raises() -> None:
    async with simulated_cluster(1) as cluster:
        losses = []
        shared = reconnecting_cfg(cluster.address(1), lost=losses.append)

        async def local_get(cfg: Cfg) -> int:
            await shared.aclose()
            return await cfg.local_get()

        with pytest.raises(BadHandle):
            await shared.call(local_get)
        assert losses == []


async def test_concurrent_calls_share_connection(shm_daemon: Daemon) -> None:
    with assert_no_leaks():
        services = Services(None)
        handles = []

        async def local_get(cfg: Cfg) -> None:
            handles.append(cfg)
            await cfg.local_get()

        async with trio.open_nursery() as nursery:
            for _ in range(5):
                nursery.start_soon(services.cfg.call, local_get)
        assert handles == [handles[0]] * 5
        await services.aclose()
        with pytest.raises(BadHandle):
            await services.cfg.call(Cfg.local_get)


async def test_cfg_call_fails_with_votequorum_only_address() -> None:
    services = Services("@votequorum-alone")
    with pytest.raises(InvalidParam):
        await services.cfg.call(Cfg.local_get)
    await services.aclose()


async def test_refused_connections_are_retried_slowly(
    autojump_clock: trio.testing.MockClock,
) -> None:
    """corosync logs every refused connection, so frequent retries would flood its log."""
    attempts = 0

    async def refused() -> Cfg:
        nonlocal attempts
        attempts += 1
        raise Access("refused")

    backoff = ReconnectBackoff()
    connections = [Reconnecting(backoff, refused, Cfg.finalize) for _ in range(3)]
    while trio.current_time() < 60:
        for connection in connections:
            with pytest.raises(Access):
                await connection.call(Cfg.local_get)
        await trio.sleep(0.1)
    assert attempts < 20


async def test_connect_that_ends_after_close_is_undone():
    async def connect():
        await reconnecting.aclose()
        return "connection"

    close = mock.AsyncMock()
    reconnecting = Reconnecting(ReconnectBackoff(), connect, close)
    with pytest.raises(BadHandle):
        await reconnecting.call(mock.AsyncMock())
    close.assert_awaited_once_with("connection")
