"""Publishes the metrics over HTTP, or in a file that is rewritten periodically.

trio accepts connections, handles TLS and disconnects slow clients. The standard library parses each request,
and `prometheus_client` generates the response.

All scrapes that arrive while we are querying corosync share the next query. If corosync hangs, a scrape
therefore waits for at most two timeouts, no matter how many clients there are.
"""

from __future__ import annotations

import contextlib
import io
import math
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Final, NoReturn

import trio
from prometheus_client import CollectorRegistry, MetricsHandler, write_to_textfile

from ...errors import CsError
from ...node.overview import Observer, Overview
from ...qdevice.failure import with_device_failure
from .certificates import Certificates
from .collector import CorosyncCollector

IDLE_POLL_INTERVAL: Final = 120.0
"""The number of seconds between background queries, which we make even if there are no scrapes."""

CLIENT_TIMEOUT: Final = 5.0
"""The timeout for receiving a request, in seconds. Sending the response has a timeout of the same length."""

MAX_CLIENTS: Final = 32
"""Maximum number of concurrent connections. If another client connects, we close the oldest connection."""

_MAX_REQUEST_SIZE: Final = 65536

_BAD_REQUEST: Final = b"HTTP/1.0 400 Bad Request\r\nContent-Length: 0\r\n\r\n"


class Poller:
    """Queries corosync over persistent connections on behalf of any number of tasks.

    Args:
        observer: The `Observer` that we use to query corosync.
        ring_id: See `CorosyncCollector`.
        warn: Called with a message when the quorum state becomes unknown, and again if the reason changes.
    """

    def __init__(
        self, observer: Observer, *, ring_id: bool = False, warn: Callable[[str], None] = lambda _: None
    ) -> None:
        self._observer = observer
        self._warn = warn
        self._quorum_error: CsError | None = None
        self._lock = trio.Lock()
        self._polled_at = -math.inf
        self._latest: Overview
        self.registry = CollectorRegistry()
        """The metrics from the most recent query."""
        self.registry.register(CorosyncCollector(lambda: self._latest, ring_id=ring_id))

    async def poll(self) -> Overview:
        """Query corosync and return the result.

        The result never comes from a query that started before this call. If several callers are waiting for
        the next query, they share its result.
        """
        called_at = trio.current_time()
        async with self._lock:
            if self._polled_at < called_at:
                started_at = trio.current_time()
                overview = await self._observer.read()
                self._latest = with_device_failure(overview, self._observer.watcher.services.address)
                self._polled_at = started_at
                self._report_quorum_error(self._latest.errors.get("quorum"))
            return self._latest

    def _report_quorum_error(self, error: CsError | None) -> None:
        if error is not None and type(error) is not type(self._quorum_error):
            self._warn(f"the quorum state is unknown: {error}")
        self._quorum_error = error

    async def poll_forever(self) -> NoReturn:
        """Poll periodically, so that unread notifications do not pile up in corosync between scrapes."""
        while True:
            await trio.sleep(IDLE_POLL_INTERVAL)
            await self.poll()


class ScrapeServer:
    """Serves the metrics over HTTP, or over HTTPS if `tls` is given.

    `warn` is called with a message when a TLS handshake fails or a request is malformed.
    """

    def __init__(self, poller: Poller, tls: Certificates | None, warn: Callable[[str], None]) -> None:
        self._poller = poller
        self._tls = tls
        self._warn = warn
        self._clients: dict[trio.CancelScope, None] = {}
        """The cancel scope of each open connection, oldest first."""

    async def serve(self, host: str, port: int, ready: Callable[[str], None]) -> None:
        """Serve until cancelled. Calls `ready` with the URL once the server is listening.

        Raises:
            OSError: If the address cannot be bound.
        """
        listeners = await trio.open_tcp_listeners(port, host=host)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._poller.poll_forever)
            await nursery.start(trio.serve_listeners, self._handle_connection, listeners)
            scheme = "http" if self._tls is None else "https"
            url_host = f"[{host}]" if ":" in host else host
            bound_port = listeners[0].socket.getsockname()[1]
            ready(f"{scheme}://{url_host}:{bound_port}/metrics")

    async def _handle_connection(self, stream: trio.SocketStream) -> None:
        with trio.CancelScope() as scope:
            self._clients[scope] = None
            if len(self._clients) > MAX_CLIENTS:
                oldest = next(iter(self._clients))
                oldest.cancel()
            try:
                # Ignore client disconnects.
                with contextlib.suppress(trio.BrokenResourceError, OSError):
                    async with stream:
                        await self._handle_request(stream)
            finally:
                del self._clients[scope]

    async def _handle_request(self, stream: trio.SocketStream) -> None:
        client: trio.abc.Stream = stream
        request = b""
        with trio.move_on_after(CLIENT_TIMEOUT):
            if self._tls is not None:
                client = await self._start_tls(stream, self._tls.context())
            request = await _receive_request(client)
        if not request:
            return

        await self._poller.poll()
        memory_socket = _MemorySocket(request)
        try:
            MetricsHandler.factory(self._poller.registry)(memory_socket, ("", 0), None)
        except Exception as error:
            peer = stream.socket.getpeername()[0]
            self._warn(f"{peer}: malformed request: {error}")
            memory_socket.response = _BAD_REQUEST

        with trio.move_on_after(CLIENT_TIMEOUT):
            await client.send_all(memory_socket.response)
            await client.aclose()

    async def _start_tls(self, stream: trio.SocketStream, context: ssl.SSLContext) -> trio.abc.Stream:
        peer = stream.socket.getpeername()[0]
        tls_stream = trio.SSLStream(stream, context, server_side=True, https_compatible=True)
        try:
            await tls_stream.do_handshake()
        except trio.BrokenResourceError as error:
            self._warn(f"{peer}: TLS handshake failed: {error.__cause__}")
            raise
        return tls_stream


async def _receive_request(client: trio.abc.Stream) -> bytes:
    """Read a request up to the end of its headers. Return `b""` if the request is too long or incomplete."""
    request = b""
    while len(request) < _MAX_REQUEST_SIZE:
        chunk = await client.receive_some()
        if not chunk:
            break
        request += chunk
        if b"\n\r\n" in request or b"\n\n" in request:
            return request
    return b""


class _MemorySocket:
    """A fake socket that passes one request to `http.server` and collects the response in memory."""

    def __init__(self, request: bytes) -> None:
        self._request = request
        self.response = b""

    def makefile(self, *_: object) -> io.BytesIO:
        return io.BytesIO(self._request)

    def sendall(self, data: bytes) -> None:
        self.response += data


async def write_forever(poller: Poller, path: Path, interval: float, warn: Callable[[str], None]) -> NoReturn:
    """Write the metrics to a file every `interval` seconds.

    The file is removed on exit, and whenever it cannot be updated (on a full disk, for example). If we left
    it in place, node_exporter would keep serving stale values, and could report quorum after it has been
    lost.

    Raises:
        OSError: If the first write fails. If a later write fails, we call `warn` and keep trying.
    """
    await poller.poll()
    write_to_textfile(str(path), poller.registry)
    failing = False
    try:
        while True:
            await trio.sleep(interval)
            await poller.poll()
            try:
                write_to_textfile(str(path), poller.registry)
                failing = False
            except OSError as error:
                if not failing:
                    warn(f"cannot write {path}: {error.strerror}; will retry")
                    _remove(path)
                failing = True
    finally:
        _remove(path)


def _remove(path: Path) -> None:
    with contextlib.suppress(OSError):
        path.unlink()
