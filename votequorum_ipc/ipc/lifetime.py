"""Ownership and teardown of a connection's resources.

| cause | effect |
|---|---|
| the program closes the connection | waiting tasks get `BadHandle`, and all resources are released |
| the connection is garbage collected, or the program exits | a `ResourceWarning`; the connection is closed |
| the daemon disconnects | calls raise `Library`; the program must still close the connection |
| the process forks | calls in the child raise `BadHandle`; the child only releases what it inherited |

The daemon normally removes a connection's files. If the daemon has died, the client removes them on close, as
libqb's client does. A daemon that is shutting down closes its connections a few milliseconds before it exits,
so the client waits briefly before it checks whether the daemon is still alive.
"""

from __future__ import annotations

import atexit
import copy
import os
import select
import sys
import threading
import time
import warnings
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from .._runtime.backend import current_run_lock, shielded, sleep
from .._runtime.backend_protocol import INFINITY, Backend
from ..errors import BadHandle, Library
from .handshake import Setup
from .transport import Transport
from .waiting import Waiting

_EXIT_CHECKS: Final = 3
"""How many times to check again if the server has not exited yet. libqb uses the same number."""

_POLL_INTERVAL: Final = 0.01
"""Seconds between checks while a connection is closing. libqb uses the same interval."""

MAX_LINGER: Final = 60.0
"""How long `aclose` waits for the response to a request that has a `rollback`, in seconds. This is long
enough for a membership change, even if a quorum device delays it by the default `sync_timeout` of 30
seconds."""

_MAX_LINGER_UNREAD: Final = 0.2
"""How long to wait, in seconds, if the daemon hasn't read the request from shared memory yet. This is much
shorter than `MAX_LINGER`, because disconnecting discards the request. With the socket transport, the daemon
may still read the request before it notices the disconnect, so we always use `MAX_LINGER`."""


class Lifetime:
    """Owns the resources of one connection, and decides who may use them."""

    def __init__(
        self, setup: Setup, transport: Transport, epoll: select.epoll, waiting: Waiting, backend: Backend
    ) -> None:
        self.run_lock = current_run_lock() if backend.name == "blocking" else None
        """The lock that threads must hold to use the connection. If None, only the thread that opened the
        connection may use it."""
        self.is_open = True
        """Whether the resources are still held. This stays true after the daemon disconnects."""
        self._thread = threading.get_ident()
        self._setup = setup
        self._transport = transport
        self._epoll = epoll
        self._waiting = waiting
        self._exchange = waiting.exchange
        self._backend = backend
        self._waited_for_server_exit = False

    def register(self) -> None:
        """Keep this object alive until it is closed.

        Don't call this until a `Connection` refers to the object. Otherwise, an exception from a signal
        handler could leave the object registered, with nothing to close it.
        """
        _open.add(self)

    def __repr__(self) -> str:
        if not self.is_open:
            state = "closed"
        elif self._exchange.error is not None:
            state = "lost"
        else:
            state = "open"
        return f"<{state} connection to {self._setup.service!r} over {self._transport.name}>"

    def allows_this_thread(self) -> bool:
        return self.run_lock is not None or threading.get_ident() == self._thread

    def check_thread(self) -> None:
        """Raise `BadHandle` if the connection is open and belongs to another thread."""
        if self.is_open and not self.allows_this_thread():
            raise BadHandle(
                f"{self!r} belongs to another thread; use votequorum_ipc.blocking to share a handle between "
                "threads"
            )

    def check_open(self) -> None:
        """Raise `BadHandle` if the connection is closed or belongs to another thread or process."""
        self.check_thread()
        if self._exchange.error is not None and not self.is_open:
            raise copy.copy(self._exchange.error)

    def check_connected(self) -> None:
        """Like `check_open`, but also raise the original error if the connection was lost."""
        self.check_thread()
        if self._exchange.error is not None:
            raise copy.copy(self._exchange.error)

    async def aclose(self) -> None:
        """Wait until it is safe to disconnect, then close. The wait is shielded from cancellation."""
        try:
            if self._has_pending_rollback():
                await shielded(INFINITY, self._linger)
            await wait_for_server_exit([self])
        finally:
            self.close()

    def close(self) -> None:
        """Release all resources. Any waiting tasks get `BadHandle`."""
        if not self.is_open:
            return
        server_gone = self._is_lost() and self._server_is_dead()
        # Wake the tasks before closing the file descriptors that they wait on.
        self._exchange.fail(BadHandle("this handle was finalized"))
        self.is_open = False
        _open.discard(self)
        self._waiting.close()
        self._epoll.close()
        if self._exchange.readiness is not None:
            self._backend.closing(self._exchange.readiness)
            self._exchange.readiness.close()
        # Like libqb's client, close the socket first, so that the server is notified before the rings change.
        self._setup.socket.close()
        self._transport.close(server_gone=server_gone)

    def close_leaked(self) -> None:
        """Emit a `ResourceWarning` and close the connection.

        The connection is closed even if a warnings filter turns the warning into an exception.
        """
        try:
            warnings.warn(f"unclosed {self!r}", ResourceWarning, source=self, stacklevel=1)
        finally:
            self._waiting.poll()
            self.close()

    def close_copy(self) -> None:
        """Release the file descriptors and mappings that a forked child has inherited.

        This doesn't wake any tasks or notify the event loop. The loop's own file descriptors are shared with
        the parent, so using them would interfere with the parent's loop.
        """
        self._exchange.error = BadHandle(
            f"{self!r} belongs to the parent process and cannot be used after fork(); connect again in the "
            "child"
        )
        self.is_open = False
        if self.run_lock is not None:
            self._waiting.close_copy()
        self._epoll.close()
        if self._exchange.readiness is not None:
            self._exchange.readiness.close()
        self._setup.socket.close()
        self._transport.close_copy()

    # --- requests that must be answered before disconnecting ---

    def _has_pending_rollback(self) -> bool:
        return any(call.rollback is not None for call in self._exchange.unanswered)

    async def _linger(self) -> None:
        for delay in self._linger_steps():
            await sleep(delay)

    def _linger_steps(self) -> Iterator[float]:
        """If a pending call has a `rollback`, wait for the response. Roll the call back if it was cancelled.

        This generator polls the connection. Between polls, it yields the number of seconds that the caller
        should sleep.
        """
        exchange = self._exchange
        if not self._has_pending_rollback():
            return
        call = exchange.unanswered[-1]  # the request is deferred, so nothing was sent after it
        was_read = False
        waited = 0.0
        while self.is_open:
            self._waiting.poll()
            if not (exchange.unanswered or exchange.unsent):
                return
            if was_read and not call.ready and not call.wanted and call.undo is None:
                # The daemon has read the request but hasn't responded, so it must still be executing the
                # request. This is the only case that needs a rollback. If the daemon had responded
                # immediately, that would mean that the request hadn't changed anything.
                exchange.schedule_rollback(call)
            was_read = was_read or self._transport.server_has_read_requests()
            is_discardable = not was_read and self._transport.name == "shm"
            if waited >= (_MAX_LINGER_UNREAD if is_discardable else MAX_LINGER):
                return
            yield _POLL_INTERVAL
            waited += _POLL_INTERVAL

    # --- the daemon's process ---

    def _is_lost(self) -> bool:
        return isinstance(self._exchange.error, Library)

    def _server_is_dead(self) -> bool:
        pid = self._setup.server.pid
        if not pid:
            # We can't check without a pid, so we assume that the daemon is dead. libqb's client does the
            # same, and removes the files whenever the connection was lost.
            return True
        return _has_exited(pid)

    def _server_may_be_exiting(self) -> bool:
        return not self._waited_for_server_exit and self._is_lost() and not self._server_is_dead()


def _has_exited(pid: int) -> bool:
    """Return whether a process is gone or is a zombie.

    We don't use pidfd_open(), because it is often unavailable.
    """
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    except OSError:
        pass  # the process belongs to another user
    try:
        stat = Path(f"/proc/{pid}/stat").read_bytes()
    except OSError:
        return False
    # The state follows the command name, which is in parentheses and may contain anything.
    return stat.rpartition(b") ")[2].startswith((b"Z", b"X"))


async def wait_for_server_exit(lifetimes: Sequence[Lifetime]) -> None:
    """If a connection was lost, wait up to 30 ms for its daemon to exit.

    The wait is shielded from cancellation.
    """
    lifetimes = [lifetime for lifetime in lifetimes if lifetime.is_open]
    for lifetime in lifetimes:
        lifetime.check_thread()
        lifetime._waiting.poll()

    def any_server_may_be_exiting() -> bool:
        return any(lifetime._server_may_be_exiting() for lifetime in lifetimes)

    async def wait() -> None:
        for _ in range(_EXIT_CHECKS):
            await sleep(_POLL_INTERVAL)
            if not any_server_may_be_exiting():
                break

    if any_server_may_be_exiting():
        await shielded(INFINITY, wait)
    for lifetime in lifetimes:
        lifetime._waited_for_server_exit = True


_open: Final[set[Lifetime]] = set()
"""All open connections of this process. Without these references, the garbage collector could finalize the
sockets of a leaked connection before the connection itself."""


def _close_copies() -> None:
    for lifetime in _open:
        lifetime.close_copy()
    _open.clear()


os.register_at_fork(after_in_child=_close_copies)


def _close_at_exit() -> None:
    """Close leaked connections before the interpreter tears down its modules.

    If another thread could still be using a connection, we leave it for the kernel to close.
    """
    for lifetime in list(_open):
        may_be_in_use = lifetime.run_lock is not None and threading.active_count() > 1
        if may_be_in_use or not lifetime.allows_this_thread():
            continue
        for delay in lifetime._linger_steps():
            time.sleep(delay)
        try:
            lifetime.close_leaked()
        except ResourceWarning as warning:
            sys.excepthook(type(warning), warning, warning.__traceback__)


atexit.register(_close_at_exit)
