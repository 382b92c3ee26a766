"""The file descriptors and shared memory of a connection, and how to release them.

The daemon normally removes a connection's files. If the daemon has died, the client removes them, as libqb's
client does.
"""

from __future__ import annotations

import os
import select

from .._runtime.forking import delays_fork
from .._util.proc_stat import read_stat
from ..ring.sockets import HANG_UP
from .handshake import Setup
from .transport import Transport


class Resources:
    """A connection's setup socket and transport, and the epoll object that watches them."""

    def __init__(self, setup: Setup, transport: Transport, epoll: select.epoll) -> None:
        self.setup = setup
        self.transport = transport
        self.epoll = epoll

    def consume_edges(self) -> bool:
        """Consume the pending epoll events. Return True if the daemon has hung up."""
        for fd, events in self.epoll.poll(0):
            if events & HANG_UP and fd == self.setup.socket.fileno():
                return True
        return False

    def server_is_dead(self) -> bool:
        pid = self.setup.server.pid
        if not pid:
            # We can't check without a pid, so we assume that the daemon is dead. libqb's client does the
            # same, and removes the files whenever the connection was lost.
            return True
        return _has_exited(pid)

    def server_is_this_process(self) -> bool:
        return self.setup.server.pid == os.getpid()

    def release(self, *, is_lost: bool) -> None:
        """Disconnect and release everything. `is_lost` says whether the connection had broken."""
        server_gone = is_lost and self.server_is_dead()
        self.epoll.close()
        # Like libqb's client, close the socket first, so that the server is notified before the rings change.
        self.setup.socket.close()
        self.transport.close(server_gone=server_gone)

    def release_copy(self) -> None:
        """Release what a forked child has inherited, without affecting the parent's connection."""
        self.epoll.close()
        self.setup.socket.close()
        self.transport.close_copy()


@delays_fork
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
    stat = read_stat(pid)
    return stat is not None and stat.state in ("Z", "X")
