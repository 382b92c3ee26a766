"""Finds new connections to a server and opens their ring files.

Connections can be very short-lived. For example, `corosync-quorumtool -e 3` is connected for about two
milliseconds, and then its ring files are deleted. We can still read the files afterwards if we opened them in
time. A helper process therefore does nothing but wait for new directories in /dev/shm, at a real-time
priority below corosync's. It opens the files and passes the file descriptors to the tracer. It exits when the
tracer or corosync does.

The files belong to the client and are untrusted, so we don't follow symlinks, and we only read regular files.
Any user could keep the helper busy by creating files in /dev/shm. To limit its CPU use, the helper sleeps
after each burst of work for as long as the burst took.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import select
import signal
import socket
import stat
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Final, NamedTuple

from ..errors import NoResources
from ..ring.files import SHM_DIRECTORY
from .directory_watch import DirectoryWatch
from .messages import Client, Program
from .programs import program

_RING_FILES: Final = (
    "qb-request-{service}-header",
    "qb-request-{service}-data",
    "qb-response-{service}-header",
    "qb-response-{service}-data",
    "qb-event-{service}-header",
    "qb-event-{service}-data",
)
"""The files of a connection, in the order in which corosync creates them."""

_LAST_RING_FILE: Final = re.compile(_RING_FILES[-1].format(service="(.+)"))

_DIRECTORY_FLAGS: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_FILE_FLAGS: Final = os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC

_RING_CREATION_TIMEOUT: Final = 5.0
"""If a connection's files are still incomplete after this many seconds, we assume that it was refused."""
_FAST_POLL_DURATION: Final = 0.05
"""How long to block waiting for a new connection's files before falling back to polling, in seconds."""
_RING_CREATION_POLL_INTERVAL: Final = 0.00005

_SERVER_CHECK_INTERVAL_MS: Final = 500
_DIRECTORY_POLL_INTERVAL_MS: Final = 10
"""How often we poll if inotify is unavailable, or if a connection's files are incomplete."""

_SEND_BUFFER_SIZE: Final = 16384
"""The size of the helper process's send buffer, which has space for about twenty connections.

We keep the buffer small because each queued connection pins up to 3 MiB of shared memory.
"""

_MAX_MESSAGE_SIZE: Final = 1 << 16


class ConnectionChange(NamedTuple):
    """Reports that a connection was opened, refused or closed."""

    directory: str
    """The name of the connection's directory in /dev/shm."""
    client: Client | None = None
    """The client that connected, or None if the connection was closed."""
    is_new: bool = True
    """Whether the connection was opened after the trace started."""
    problem: str = ""
    """Why the connection can't be traced, or "" if it can."""
    fds: tuple[int, ...] = ()
    """The file descriptors of the ring files, in the order of `_RING_FILES`. Empty if `problem` is set."""


class _Credentials(NamedTuple):
    uid: int
    gid: int


class _Arrival(NamedTuple):
    """What we knew about a client when its connection's directory appeared."""

    credentials: _Credentials | None
    program: Program
    deadline: float
    """When to stop waiting for the ring files."""


class Discovery:
    """Starts a helper process that watches for clients of the process `server_pid`."""

    def __init__(self, server_pid: int, *, is_corosync: bool = True) -> None:
        self.server_exited = False
        self.uses_inotify = True
        self._socket, helper_socket = socket.socketpair(type=socket.SOCK_SEQPACKET)
        helper_socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_SIZE)
        self._helper_pid = os.fork()
        if self._helper_pid == 0:
            # The child must never return into the caller's code.
            with contextlib.suppress(BaseException):
                self._socket.close()
                _Helper(server_pid, helper_socket, is_corosync=is_corosync).run()
            os._exit(0)
        helper_socket.close()
        self._initial_scan_done = False

    def close(self) -> None:
        """Stop the helper process and wait for it to exit."""
        self._socket.close()
        os.waitpid(self._helper_pid, 0)

    def wait(self, timeout: float) -> Iterator[ConnectionChange]:
        """Wait up to `timeout` seconds for changes and yield them.

        The first call ignores the timeout and yields all existing connections.

        Raises:
            NoResources: If the helper process failed to start.
        """
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        while not self._initial_scan_done or poll.poll(timeout * 1000):
            change = self._receive()
            if change is None:
                return
            yield change
            timeout = 0

    def _receive(self) -> ConnectionChange | None:
        """Receive one message. Return None at the end of the initial scan, or if the helper has exited."""
        data, fds, _, _ = socket.recv_fds(self._socket, _MAX_MESSAGE_SIZE, len(_RING_FILES))
        if not data:
            if not self._initial_scan_done:
                raise NoResources(
                    f"cannot list connections; check that /proc and {SHM_DIRECTORY} are readable"
                )
            self.server_exited = True
            return None
        message = json.loads(data)
        if message["type"] == "ready":
            self._initial_scan_done = True
            self.uses_inotify = message["uses_inotify"]
            return None
        if message["type"] == "closed":
            return ConnectionChange(message["directory"])
        client = Client(Program(**message["program"]), message["service"])
        return ConnectionChange(
            message["directory"], client, message["is_new"], message["problem"], tuple(fds)
        )


class _Helper:
    """The code that runs in the helper process."""

    def __init__(self, server_pid: int, tracer: socket.socket, *, is_corosync: bool) -> None:
        self._is_corosync = is_corosync
        self._server_directory = Path(f"/proc/{server_pid}")
        self._tracer = tracer
        self._connection_name = re.compile(rf"qb-{server_pid}-(?P<client_pid>\d+)-\d+-\w+")
        self._trusted_uids = {0, self._server_directory.stat().st_uid}
        """A connection's directory must be owned either by the client or by one of these users."""
        self._incomplete: dict[str, _Arrival] = {}
        """The connections whose ring files are still missing, by directory name."""

    def run(self) -> None:
        """Report connections until corosync or the tracer exits."""
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # The tracer handles Ctrl-C.
        _request_realtime_priority()
        watch = DirectoryWatch(SHM_DIRECTORY)
        for name in watch.initial_names:
            self._report_opened(name, is_new=False)
        self._send({"type": "ready", "uses_inotify": watch.fd is not None})

        poll = select.poll()
        poll.register(self._tracer, 0)  # Hangups are always reported.
        if watch.fd is not None:
            poll.register(watch.fd, select.POLLIN)
        while self._server_directory.exists():
            timeout = _SERVER_CHECK_INTERVAL_MS
            if watch.fd is None or self._incomplete:
                timeout = _DIRECTORY_POLL_INTERVAL_MS
            if self._tracer.fileno() in dict(poll.poll(timeout)):
                return
            started = time.process_time()
            changes = list(watch.read())
            # Check the incomplete connections first, so that we report each one before its removal.
            for name in list(self._incomplete):
                self._report_opened(name, is_new=True)
            for name, is_created in changes:
                if is_created:
                    self._report_opened(name, is_new=True)
                elif self._connection_name.fullmatch(name):
                    self._send({"type": "closed", "directory": name})
            time.sleep(time.process_time() - started)

    def _send(self, message: dict[str, object], fds: Sequence[int] = ()) -> None:
        socket.send_fds(self._tracer, [json.dumps(message).encode()], fds)

    def _report_opened(self, name: str, *, is_new: bool) -> None:
        """Send a connection's details and ring files to the tracer.

        Do nothing if `name` is not the directory of a connection. If the files are incomplete, add the
        connection to `_incomplete` instead.
        """
        match = self._connection_name.fullmatch(name)
        if not match:
            return
        arrival = self._incomplete.pop(name, None)
        wait = 0.0
        if arrival is None:
            # Read /proc first, because the client may exit at any time.
            pid = int(match["client_pid"])
            arrival = _Arrival(_credentials(pid), program(pid), time.monotonic() + _RING_CREATION_TIMEOUT)
            wait = _FAST_POLL_DURATION
        credentials = arrival.credentials

        service = ""
        problem = ""
        fds: list[int] = []
        with contextlib.ExitStack() as stack:
            try:
                directory = os.open(SHM_DIRECTORY + name, _DIRECTORY_FLAGS)
                stack.callback(os.close, directory)
                if credentials and os.fstat(directory).st_uid not in {credentials.uid, *self._trusted_uids}:
                    return  # Another user created this directory.
                service = _wait_for_ring_files(directory, wait)
                fds = _open_ring_files(directory, service, stack)
            except TimeoutError:
                if time.monotonic() < arrival.deadline:
                    self._incomplete[name] = arrival
                    return
                problem = _explain_refusal(credentials, is_corosync=self._is_corosync)
            except FileNotFoundError:
                problem = _explain_refusal(credentials, is_corosync=self._is_corosync)
            except OSError as error:
                problem = f"cannot be traced: {error.strerror or error}"
            message = {
                "type": "opened",
                "directory": name,
                "program": asdict(arrival.program),
                "service": service,
                "is_new": is_new,
                "problem": problem,
            }
            self._send(message, fds)


def _request_realtime_priority() -> None:
    """Switch to the lowest real-time priority, if this build of Python and the kernel allow it."""
    if hasattr(os, "sched_setscheduler"):
        with contextlib.suppress(OSError):
            os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))


def _credentials(pid: int) -> _Credentials | None:
    """Return the uid and gid of a process, or None if it has exited."""
    try:
        status = Path(f"/proc/{pid}").stat()
    except OSError:
        return None
    return _Credentials(status.st_uid, status.st_gid)


def _wait_for_ring_files(directory: int, timeout: float) -> str:
    """Wait until corosync has created all of a connection's files, and return the name of the service.

    Raises:
        FileNotFoundError: If the directory was removed, because the connection was refused or has closed.
        TimeoutError: If the files are still incomplete after `timeout` seconds.
    """
    deadline = time.monotonic() + timeout
    while os.fstat(directory).st_nlink > 0:
        for name in os.listdir(directory):
            match = _LAST_RING_FILE.fullmatch(name)
            if match and os.stat(name, dir_fd=directory, follow_symlinks=False).st_size > 0:
                return match[1]
        if time.monotonic() >= deadline:
            raise TimeoutError
        time.sleep(_RING_CREATION_POLL_INTERVAL)
    raise FileNotFoundError


def _open_ring_files(directory: int, service: str, stack: contextlib.ExitStack) -> list[int]:
    """Open the ring files of a connection, and register them with `stack` for cleanup."""
    fds = []
    for template in _RING_FILES:
        name = template.format(service=service)
        try:
            fd = os.open(name, _FILE_FLAGS | os.O_NOATIME, dir_fd=directory)
        except PermissionError:
            # O_NOATIME requires ownership of the file or CAP_FOWNER.
            fd = os.open(name, _FILE_FLAGS, dir_fd=directory)
        stack.callback(os.close, fd)
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            raise OSError(f"{name} is not a regular file")
        fds.append(fd)
    return fds


def _explain_refusal(credentials: _Credentials | None, *, is_corosync: bool) -> str:
    """Guess why a client was refused. See `cs_ipcs_connection_accept` in corosync's exec/ipc_glue.c."""
    if not is_corosync:
        return "was refused, or disconnected before it could be traced"
    if credentials is None:
        return "was refused, or disconnected before it could be traced, and has since exited"
    uid, gid = credentials
    if uid == 0 or gid == 0:
        return "was refused because corosync was not ready, or disconnected before it could be traced"
    return (
        f"was refused because uidgid in corosync.conf allows neither uid {uid} nor gid {gid}, "
        "or disconnected before it could be traced"
    )
