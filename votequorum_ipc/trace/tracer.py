"""Traces all connections to one server process.

Nothing notifies us of new messages, so we poll the rings, and poll faster while there is traffic. After each
poll, we sleep for at least as long as the poll took. That way we use at most half a CPU, no matter how busy
the clients are.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Final, Self

from ..errors import MessageError
from .connection import WatchedConnection
from .discovery import ConnectionChange, Discovery
from .messages import Client, Program, Seen, Trouble
from .programs import program

MAX_CONNECTIONS: Final = 150
"""The maximum number of connections to trace. Each takes 6 file descriptors, and the usual limit is 1024."""

_BUSY_POLL_INTERVAL: Final = 0.001
_IDLE_POLL_INTERVAL: Final = 0.03
_IDLE_AFTER: Final = 0.1
"""If we see no messages for this many seconds, we slow down to `_IDLE_POLL_INTERVAL`."""

_STALL_CHECK_INTERVAL: Final = 0.1

_FLOW_CONTROL_THRESHOLD: Final = 0.2
"""Report flow control if it lasts longer than this many seconds."""


class Tracer:
    """A context manager that traces the connections to one server process.

    Args:
        server_pid: The server's process id.
        wanted: A predicate that selects the clients to trace.
        is_corosync: Whether the server is corosync or stands in for it.
        aliases: Maps the name that a server uses for a service, such as "mine-votequorum", to the name that
            we report.
    """

    def __init__(
        self,
        server_pid: int,
        wanted: Callable[[Client], bool] = lambda _: True,
        *,
        is_corosync: bool = True,
        aliases: Mapping[str, str] | None = None,
    ) -> None:
        server_name = "corosync" if is_corosync else program(server_pid).name
        self._server = Client(Program(server_pid, server_name), "")
        self._wanted = wanted
        self._aliases = aliases or {}
        self._discovery = Discovery(server_pid, is_corosync=is_corosync)
        self._connections: dict[str, WatchedConnection] = {}
        self._cpu_time_at_wakeup = time.process_time()
        self._last_activity = 0.0
        self._last_stall_check = 0.0
        self._flow_controlled_since: float | None = None
        self._flow_control_reported = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._discovery.close()
        for connection in self._connections.values():
            connection.close()

    def __len__(self) -> int:
        return len(self._connections)

    @property
    def server_exited(self) -> bool:
        return self._discovery.server_exited

    @property
    def uses_inotify(self) -> bool:
        """Whether inotify is in use. If not, we may miss short connections.

        The value is only meaningful after the first call to `poll`.
        """
        return self._discovery.uses_inotify

    def poll(self) -> list[Seen]:
        """Wait for up to one polling interval, and return the records seen since the previous call."""
        records: list[Seen] = []
        closed = set()
        for change in self._discovery.wait(self._poll_interval()):
            if change.client is None:
                closed.add(change.directory)
            else:
                service = self._aliases.get(change.client.service, change.client.service)
                records += self._add_connection(change, Client(change.client.program, service))
        self._cpu_time_at_wakeup = time.process_time()
        started = time.monotonic()
        now = time.time()

        check_stalls = started - self._last_stall_check > _STALL_CHECK_INTERVAL
        if check_stalls:
            self._last_stall_check = started
            records += self._check_flow_control(now)
        for directory, connection in list(self._connections.items()):
            # A server that crashes leaves its directories behind.
            is_closed = directory in closed or self.server_exited
            try:
                records += connection.poll(now)
                if is_closed:
                    records += connection.unanswered(now)
                elif check_stalls:
                    records += connection.stalls(now)
            except MessageError as error:
                records.append(Trouble(now, connection.client, f"cannot be traced: {error}"))
                is_closed = True
            if is_closed:
                self._connections.pop(directory).close()
        if records:
            self._last_activity = started
        return records

    def _poll_interval(self) -> float:
        is_idle = time.monotonic() - self._last_activity > _IDLE_AFTER
        interval = _IDLE_POLL_INTERVAL if is_idle else _BUSY_POLL_INTERVAL
        worked = time.process_time() - self._cpu_time_at_wakeup
        return max(interval, worked)

    def _add_connection(self, change: ConnectionChange, client: Client) -> Iterator[Trouble]:
        problem = change.problem
        if not problem and len(self._connections) >= MAX_CONNECTIONS:
            problem = f"cannot be traced: the limit of {MAX_CONNECTIONS} connections has been reached"
        is_wanted = self._wanted(client)
        if is_wanted and not problem:
            self._connections[change.directory] = WatchedConnection(client, change.fds, is_new=change.is_new)
            return
        for fd in change.fds:
            os.close(fd)
        if is_wanted:
            yield Trouble(time.time(), client, problem)

    def _check_flow_control(self, now: float) -> Iterator[Trouble]:
        """Report when the server stops accepting requests, and when it resumes."""
        services = set()
        for connection in self._connections.values():
            if connection.is_flow_controlled():
                services.add(connection.client.service)

        if self._flow_controlled_since is None:
            if services:
                self._flow_controlled_since = now
            return
        duration = now - self._flow_controlled_since
        if not services:
            if self._flow_control_reported:
                yield Trouble(now, self._server, f"resumed accepting requests after {duration:.1f} s")
            self._flow_controlled_since = None
            self._flow_control_reported = False
        elif duration > _FLOW_CONTROL_THRESHOLD and not self._flow_control_reported:
            self._flow_control_reported = True
            yield Trouble(now, self._server, f"is not accepting requests for {', '.join(sorted(services))}")
