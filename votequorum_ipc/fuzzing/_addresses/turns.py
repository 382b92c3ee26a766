"""Make tests in different processes take turns at an address, as the workers of pytest-xdist must.

Each of a server's sockets has a lock, so that "@shop" conflicts with "@{service}" if the service is "shop".
We don't know all of a server's sockets before it has started, so the address as a whole has a lock too. A
check holds it throughout. A block releases it once the server listens, because the block may be waiting for
another process that uses another service. Because "@cpg" is both an address and a socket, a separate "start
at" lock tells a check there, whose server comes and goes, from a block, whose server stays.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from ..._addresses import KNOWN_SERVICES
from .locks import Lock, process_holds_locks
from .wait_notice import NOTICE_DELAY, show_wait_notice

_POLL_INTERVAL: Final = 0.01

_UNKNOWN_SERVICE: Final = "*"
"""Servers whose services we don't know take turns at this one, because they may need the same socket."""

LATER_SERVICES: Final = "+"
"""Stands for those of corosync's services that a running server may not have started yet."""


@dataclass(frozen=True)
class _LockPlan:
    """The locks for one turn."""

    required: set[Lock]
    """The test must have these before it starts a server."""
    precautions: set[Lock]
    """These guard against a possible conflict. The test also waits for them, unless a descendant has them."""
    lasting: set[Lock]
    """Those of both kinds that the test keeps once its server is listening."""


class Turn:
    """The locks that a test holds. `lasting` are those that it needs until its server stops."""

    def __init__(self, lasting: set[Lock]) -> None:
        self._lasting = lasting
        self._held: dict[Lock, contextlib.ExitStack] = {}

    def acquire(self, locks: Iterable[Lock]) -> Lock | None:
        """Acquire locks without waiting. Stop at the first that another test holds, and return it."""
        for lock in sorted(locks):
            stack = self._held.setdefault(lock, contextlib.ExitStack())
            if not lock.try_acquire(stack) and not lock.is_nested():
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

    def release(self, keep: Collection[Lock] = ()) -> None:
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
    plan = _plan_locks(address, services, command, steady)
    turn = Turn(plan.lasting)
    try:
        while contended := turn.acquire(plan.required | _except_descendants(plan.precautions)):
            turn.release()  # Its holder may need our other locks for a nested block.
            _wait_for(contended, address)
        yield turn
    finally:
        turn.release()


def possible_services(address: str) -> set[str]:
    """Return the corosync services that a checked server may have, even if a case doesn't use them."""
    if process_holds_locks():
        return set()  # Within a block, waiting for a socket that we may not need could deadlock.
    services = set()
    for service in KNOWN_SERVICES:
        locks = _service_locks(os.fspath(address), [service])
        # A helper process may be waiting for this test.
        if not any(lock.is_held_by_descendant() for lock in locks):
            services.add(service)
    return services


def is_reserved(socket_name: str) -> bool:
    """Return whether a socket belongs to a test that we would have to wait for."""
    return Lock.for_resource(socket_name).is_contended()


def _plan_locks(
    address: str, services: Collection[str] | None, command: object, steady: Iterable[str]
) -> _LockPlan:
    """Choose the locks for the arguments of `turn_at`."""
    wanted = set(services or KNOWN_SERVICES)
    required = _socket_locks([address]) | _service_locks(address, wanted)
    required |= {Lock.for_resource(f"start at {name}") for name in [address, *steady]}

    lasting = _service_locks(address, services or [_UNKNOWN_SERVICE])
    if command:
        lasting.add(Lock.for_resource(f"{address} {command!r}"))

    precautions = lasting - required
    if not wanted.isdisjoint(KNOWN_SERVICES):
        precautions |= _service_locks(address, [LATER_SERVICES])
    return _LockPlan(required, precautions, lasting)


def _service_locks(address: str, services: Iterable[str]) -> set[Lock]:
    return _socket_locks(address.replace("{service}", service) for service in services)


def _socket_locks(sockets: Iterable[str]) -> set[Lock]:
    locks = set()
    for name in sockets:
        # Lock a relative path too. The kernel lists it without its directory, so `serving` sees a conflict.
        locks.add(Lock.for_resource(name))
        if not name.startswith("@") and "\0" not in name:
            locks.add(Lock.for_resource(os.path.realpath(name)))
    return locks


def _except_descendants(locks: Iterable[Lock]) -> set[Lock]:
    """Omit the locks of our helper processes, which may be waiting for this test."""
    return {lock for lock in locks if not lock.is_held_by_descendant()}


def _wait_for(lock: Lock, address: str) -> None:
    start = time.monotonic()
    with contextlib.ExitStack() as stack:
        if not lock.try_announce_wait(stack):
            raise RuntimeError(
                f"deadlock: the test that uses {address} is waiting for a server of this test to stop; "
                "start the servers in the same order in all tests, for example by making one fixture "
                "depend on the other"
            )
        next_notice = start + NOTICE_DELAY
        while lock.is_contended():
            if time.monotonic() >= next_notice:
                # Look again later, because the holder can change, and a job can move to the foreground.
                next_notice += NOTICE_DELAY
                for pid in lock.foreign_holders():  # Within a run of pytest-xdist, waiting is normal.
                    show_wait_notice(pid, address)
            time.sleep(_POLL_INTERVAL)

    # `serving` must work without hypothesis.
    if sys.modules.get("hypothesis"):
        from .._shrinking.time_limits import extend_deadlines

        extend_deadlines(time.monotonic() - start)
