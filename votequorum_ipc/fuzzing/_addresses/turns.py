"""Make tests in different processes take turns at an address, as the workers of pytest-xdist must.

Each of a server's sockets has a lock, so that "@shop" conflicts with "@{service}" if the service is "shop".
We don't know all of a server's sockets before it has started, so the address as a whole has a lock too. A
check holds it throughout. A block releases it once the server listens, because the block may be waiting for
another process that uses another service. Because "@cpg" is both an address and a socket, a separate "start
at" lock tells a check there, whose server comes and goes, from a block, whose server stays.

A lock is a bound abstract socket, which belongs to the network namespace and vanishes with its process. The
names of three more kinds of socket describe the locks:

- `LOCK-held-by-PID` lets blocks nest. We skip a lock that this process or an ancestor holds.
- `LOCK-waits-for-LOCK` reveals a deadlock between tests that nest their blocks in different orders.
- `LOCK-owner-PID-RUN` identifies the holder and its run of pytest-xdist, for the notice about a long wait.

These are datagram sockets. A listening socket could report its owner through SO_PEERCRED, but each query
would stay in its backlog, and `serving` could mistake it for a server.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import os
import re
import socket
import sys
import threading
import time
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Final

from ..._process.procfs import descendants_of, own_lineage, own_proc_pid
from ..._runtime.forking import call_in_child, close_in_child, delays_fork
from ...addresses import KNOWN_SERVICES
from .wait_notice import NOTICE_DELAY, show_wait_notice

_PREFIX: Final = "votequorum-ipc-turn-"
_POLL_INTERVAL: Final = 0.01

_UNKNOWN_SERVICE: Final = "*"
"""Servers whose services we don't know take turns at this one, because they may need the same socket."""

LATER_SERVICES: Final = "+"
"""Stands for those of corosync's services that a running server may not have started yet."""

_holders: Final[dict[str, int]] = {}
"""The thread that has acquired each of this process's locks."""

call_in_child(_holders.clear)


class Turn:
    """The locks that a test holds. `lasting` are those that it needs until its server stops."""

    def __init__(self, lasting: set[str]) -> None:
        self._lasting = lasting
        self._held: dict[str, contextlib.ExitStack] = {}

    def acquire(self, locks: Iterable[str]) -> str | None:
        """Acquire locks without waiting. Stop at the first that another test holds, and return it."""
        pid = own_proc_pid() or os.getpid()
        for lock in sorted(locks):
            stack = self._held.setdefault(lock, contextlib.ExitStack())
            if _bind(lock, stack):
                _bind(f"{lock}-held-by-{pid}", stack)
                _bind(f"{lock}-owner-{pid}-{_xdist_run()}", stack)
                stack.callback(_holders.pop, lock, None)
                _holders[lock] = threading.get_ident()
            elif not _is_nested(lock):
                return lock
        return None

    def narrow(self, sockets: Iterable[str] = ()) -> None:
        """Let other tests use the rest of the address, now that the server is listening.

        Args:
            sockets: Sockets to reserve, in addition to those of the services that the test has named.
        """
        locks = _socket_locks(sockets)
        self.acquire(locks)
        self.release(keep=self._lasting | locks)

    def release(self, keep: Collection[str] = ()) -> None:
        for lock, stack in self._held.items():
            if lock not in keep:
                stack.close()


@contextlib.contextmanager
def turn_at(
    address: str | None,
    services: Collection[str] | None,
    command: object = None,
    *,
    steady: Iterable[str] = (),
) -> Iterator[Turn]:
    """Wait until no test in another process uses these services, and reserve the address for a `with` block.

    Args:
        address: The server's address. None stands for a unique address, which needs no lock.
        services: The names of the services. If there are none, the server's services are unknown.
        command: A server that may listen for other services too, and so must not run twice at this address.
        steady: Other addresses, at which blocks may stay open, but no test may start or check a server.

    Raises:
        RuntimeError: If waiting would deadlock.
    """
    if not address:
        yield Turn(set())
        return
    address = os.fspath(address)
    wanted = set(services or KNOWN_SERVICES)
    required = _socket_locks([address]) | _service_locks(address, wanted)
    required |= {_lock_name(f"start at {name}") for name in [address, *steady]}
    lasting = _service_locks(address, services or [_UNKNOWN_SERVICE])
    if command:
        lasting.add(_lock_name(f"{address} {command!r}"))
    precautions = lasting - required
    if not wanted.isdisjoint(KNOWN_SERVICES):
        precautions |= _service_locks(address, [LATER_SERVICES])
    turn = Turn(lasting)
    try:
        while contended := turn.acquire(required | _except_descendants(precautions)):
            turn.release()  # Its holder may need our other locks for a nested block.
            _wait_for(contended, address)
        yield turn
    finally:
        turn.release()


def possible_services(address: str) -> set[str]:
    """Return the corosync services that a checked server may have, even if a case doesn't use them."""
    if _holders:
        return set()  # Within a block, waiting for a socket that we may not need could deadlock.
    services = set()
    for service in KNOWN_SERVICES:
        locks = _service_locks(os.fspath(address), [service])
        if not any(map(_is_held_by_descendant, locks)):  # A helper process may be waiting for this test.
            services.add(service)
    return services


def _except_descendants(locks: Iterable[str]) -> set[str]:
    """Omit the locks of our helper processes, which may be waiting for this test."""
    return {lock for lock in locks if not _is_held_by_descendant(lock)}


def _is_held_by_descendant(lock: str) -> bool:
    if not _is_bound(lock):
        return False
    return any(_is_bound(f"{lock}-held-by-{pid}") for pid in descendants_of(own_proc_pid() or os.getpid()))


def is_reserved(socket_name: str) -> bool:
    """Return whether a socket belongs to a test that we would have to wait for."""
    return _is_contended(_lock_name(socket_name))


def _service_locks(address: str, services: Iterable[str]) -> set[str]:
    return _socket_locks(address.replace("{service}", service) for service in services)


def _socket_locks(sockets: Iterable[str]) -> set[str]:
    locks = set()
    for name in sockets:
        # Lock a relative path too. The kernel lists it without its directory, so `serving` sees a conflict.
        locks.add(_lock_name(name))
        if not name.startswith("@") and "\0" not in name:
            locks.add(_lock_name(os.path.realpath(name)))
    return locks


def _lock_name(resource: str) -> str:
    # An address can already have the maximum length of a socket's name.
    return hashlib.blake2s(os.fsencode(resource), digest_size=12).hexdigest()


def _is_contended(lock: str) -> bool:
    return _is_bound(lock) and not _is_nested(lock)


def _is_nested(lock: str) -> bool:
    return any(_is_bound(f"{lock}-held-by-{pid}") for pid in own_lineage())


def _wait_for(lock: str, address: str) -> None:
    start = time.monotonic()
    held = [name for name, thread in _holders.copy().items() if thread == threading.get_ident()]
    with contextlib.ExitStack() as stack:
        # Each test announces its wait before it looks for a cycle, so the last one to arrive finds it.
        for name in held:
            _bind(f"{name}-waits-for-{lock}", stack)
        if held and _depends_on(lock, held):
            raise RuntimeError(
                f"deadlock: the test that uses {address} is waiting for a server of this test to stop; "
                "start the servers in the same order in all tests, for example by making one fixture "
                "depend on the other"
            )
        next_notice = start + NOTICE_DELAY
        while _is_contended(lock):
            if time.monotonic() >= next_notice:
                # Look again later, because the holder can change, and a job can move to the foreground.
                next_notice += NOTICE_DELAY
                _report_holder(lock, address)
            time.sleep(_POLL_INTERVAL)

    # `serving` must work without hypothesis.
    if sys.modules.get("hypothesis"):
        from .._shrinking.time_limits import extend_deadlines

        extend_deadlines(time.monotonic() - start)


def _report_holder(lock: str, address: str) -> None:
    """Show who holds a lock, unless it belongs to our run of pytest-xdist, where waiting is normal."""
    for pid, run in _find_names(rf"{lock}-owner-(\d+)-(\w*)"):
        if not run or run != _xdist_run():
            show_wait_notice(int(pid), address)


def _xdist_run() -> str:
    """Return a name for the run of pytest-xdist that this process belongs to, or an empty string."""
    if run_id := os.environ.get("PYTEST_XDIST_TESTRUNUID"):
        return _lock_name(run_id)
    return ""


def _depends_on(lock: str, others: Collection[str]) -> bool:
    """Return whether the holder of `lock` is waiting for one of the other locks, directly or indirectly."""
    waits = _find_names(r"(\w+)-waits-for-(\w+)")
    reached = {lock}
    while new := {wanted for held, wanted in waits if held in reached} - reached:
        reached |= new
    return not reached.isdisjoint(others)


def _find_names(pattern: str) -> list[tuple[str, str]]:
    """Return the pattern's two groups for each bound name that matches. Without /proc, there are none."""
    try:
        sockets = os.fsdecode(Path("/proc/thread-self/net/unix").read_bytes())
    except OSError:
        return []
    return re.findall(f"@{_PREFIX}{pattern}", sockets)


@delays_fork
def _bind(name: str, stack: contextlib.ExitStack) -> bool:
    """Occupy a name until `stack` is closed. Return False if it is taken."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    stack.callback(_close, sock)
    close_in_child(sock)
    try:
        sock.bind(f"\0{_PREFIX}{name}")
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        return False
    return True


@delays_fork
def _close(sock: socket.socket) -> None:
    sock.close()


def _is_bound(name: str) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        return sock.connect_ex(f"\0{_PREFIX}{name}") != errno.ECONNREFUSED
