"""The exporter's limits on its clients, and when it queries corosync."""

import contextlib
import urllib.parse
from unittest import mock

import pytest
import trio
import trio.testing

from votequorum_ipc.cli.exporter import serving
from votequorum_ipc.cli.exporter.serving import (
    CLIENT_TIMEOUT,
    IDLE_POLL_INTERVAL,
    MAX_CLIENTS,
    Poller,
    ScrapeServer,
    write_forever,
)
from votequorum_ipc.node.overview import Observer

REQUEST = b"GET /metrics HTTP/1.0\r\n\r\n"


@pytest.fixture
async def observer(cluster):
    async with Observer(cluster.address(1)) as observer:
        with mock.patch.object(observer, "read", wraps=observer.read):
            yield observer


@pytest.fixture
async def connect(observer):
    """Start a server, and return a function that connects to it."""
    sender, urls = trio.open_memory_channel(1)
    server = ScrapeServer(Poller(observer), tls=None, warn=print)
    async with contextlib.AsyncExitStack() as clients, trio.open_nursery() as nursery:
        nursery.start_soon(server.serve, "127.0.0.1", 0, sender.send_nowait)
        port = urllib.parse.urlsplit(await urls.receive()).port

        async def connect():
            client = await clients.enter_async_context(await trio.open_tcp_stream("127.0.0.1", port))
            await trio.testing.wait_all_tasks_blocked()
            return client

        yield connect
        nursery.cancel_scope.cancel()


async def response_to(request, client):
    """Return the response, which is empty if the server has closed the connection instead."""
    try:
        await client.send_all(request)
        return b"".join([chunk async for chunk in client])
    except trio.BrokenResourceError:
        return b""


async def test_scrape_can_select_metrics(connect):
    request = b"GET /metrics?name[]=ha_cluster_corosync_quorate HTTP/1.0\r\n\r\n"
    _, _, body = (await response_to(request, await connect())).partition(b"\r\n\r\n")
    samples = [line for line in body.splitlines() if not line.startswith(b"#")]
    assert samples == [b"ha_cluster_corosync_quorate 1.0"]


@pytest.mark.parametrize(("kilobytes", "is_served"), [(60, True), (140, False)])
async def test_request_size_is_limited(mock_clock, connect, kilobytes, is_served):
    header = b"Padding: " + b"x" * 10_000 + b"\r\n"
    request = b"GET /metrics HTTP/1.0\r\n" + header * (kilobytes // 10) + b"\r\n"
    assert bool(await response_to(request, await connect())) == is_served


async def test_incomplete_request_causes_no_query(mock_clock, connect, observer):
    client = await connect()
    await client.send_all(b"GET /metrics HTTP/1.0\r\n")
    await client.send_eof()
    assert await client.receive_some() == b""
    observer.read.assert_not_called()


async def test_slow_client_is_disconnected(mock_clock, connect):
    client = await connect()
    mock_clock.jump(CLIENT_TIMEOUT)
    await trio.testing.wait_all_tasks_blocked()
    assert await response_to(REQUEST, client) == b""


async def test_blocked_response_times_out(mock_clock, connect, monkeypatch):
    is_blocked = trio.Event()

    async def block(stream, data):
        is_blocked.set()
        await trio.sleep_forever()

    client = await connect()
    monkeypatch.setattr(trio.SocketStream, "send_all", block)
    await client.socket.send(REQUEST)
    await is_blocked.wait()
    mock_clock.jump(CLIENT_TIMEOUT)
    assert await client.receive_some() == b""


async def test_excess_client_replaces_oldest(mock_clock, connect):
    clients = [await connect() for _ in range(MAX_CLIENTS + 2)]
    assert [bool(await response_to(REQUEST, client)) for client in clients[:3]] == [False, False, True]


async def test_server_polls_without_scrapes(autojump_clock, connect, observer):
    await trio.sleep(2 * IDLE_POLL_INTERVAL + 1)
    assert observer.read.call_count == 2


async def test_late_scrapes_share_next_query(autojump_clock, cluster, observer):
    """They arrive during the first query, whose result may predate them."""
    poller = Poller(observer)
    cluster.pause(1)
    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(poller.poll)
            await trio.sleep(0.1)
    assert observer.read.call_count == 2


async def test_each_outage_warns_once(autojump_clock, cluster, observer):
    warnings = []
    poller = Poller(observer, warn=warnings.append)
    for change in (cluster.kill, cluster.up, cluster.kill):
        change(1)
        for _ in range(2):
            await trio.sleep(1)
            await poller.poll()
    assert len(warnings) == 2


async def test_textfile_follows_quorum(autojump_clock, cluster, observer, tmp_path):
    path = tmp_path / "corosync.prom"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(write_forever, Poller(observer), path, 10, print)
        await trio.sleep(1)
        cluster.kill(2, 3)
        await trio.sleep(10)
        assert "ha_cluster_corosync_quorate 0" in path.read_text()
        nursery.cancel_scope.cancel()


async def test_every_write_outage_removes_textfile(autojump_clock, observer, tmp_path):
    path = tmp_path / "corosync.prom"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(write_forever, Poller(observer), path, 10, print)
        for _ in range(2):
            await trio.sleep(11)
            assert path.exists()
            with mock.patch.object(serving, "write_to_textfile", side_effect=OSError):
                await trio.sleep(10)
            assert not path.exists()
        nursery.cancel_scope.cancel()
