"""Decide which services `check_server` must reserve.

A server may listen for corosync's services even if the steps don't use them, and would be blamed for a socket
that another test has taken. But most servers with a service of their own don't, and must not wait for
corosync's sockets. A trial run tells the two apart.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator, Sequence
from typing import Final

from ..._addresses import KNOWN_SERVICES
from ...strategies.steps import Connect, Step
from .._addresses.turns import is_reserved, possible_services, turn_at
from .._programs.memory import process_memory
from .._shrinking.time_limits import extend_deadlines
from ..command import services_at
from .against_hostile_client import ServerCheck

_STARTUP_TIME: Final = 1.0
"""Seconds that we allow a server for opening its other sockets after the first."""


@contextlib.contextmanager
def turn_for(server: ServerCheck, steps: Sequence[Step]) -> Iterator[None]:
    """Reserve the services of the steps, and corosync's too, unless the server works without them."""
    address = os.fspath(server.address)
    used = {step.service for step in steps if isinstance(step, Connect)}
    possible = possible_services(address) if used else set()
    # In the file system, a trial run could replace the other test's socket.
    if possible and used.isdisjoint(KNOWN_SERVICES) and address.startswith("@"):
        sockets = {service: address.replace("{service}", service) for service in possible}
        with turn_at(address, used, server.command, steady=sockets.values()):
            taken = frozenset(service for service, name in sockets.items() if is_reserved(name))
            if not taken or _works_without(taken, server, used, steps):
                yield
                return
    with turn_at(address, used | possible, server.command):
        yield


def _works_without(taken: frozenset[str], server: ServerCheck, used: set[str], steps: Sequence[Step]) -> bool:
    """Try the server beside other tests. Like the wait that it replaces, this counts toward no deadline."""
    address = os.fspath(server.address)
    trial = (repr(server.command), address, taken)
    if trial in process_memory.passed_trials:
        return True

    def are_occupied() -> bool:
        """If the other server stops, ours can take its socket, and the trial proves nothing."""
        return taken.issubset(services_at(address))

    start = time.monotonic()
    time.sleep(_STARTUP_TIME)  # The other server may have just started.
    if are_occupied() and server.can_serve(used, steps, after=_STARTUP_TIME) and are_occupied():
        process_memory.passed_trials.add(trial)
    extend_deadlines(time.monotonic() - start)
    return trial in process_memory.passed_trials
