"""Check whether a server still works, by connecting as a well-behaved client and sending a *probe*.

Whom a server admits is its own policy: it may be full, busy or locked. So while the attacker is connected,
the server may refuse or defer that client, but not fail its probe. It must serve the client afterwards.
"""

from __future__ import annotations

import errno
from collections.abc import Sequence
from typing import Final, NamedTuple

from ..._runtime.backend import current
from ..._runtime.blocking_backend import run_blocking
from ...errors import CsError, CsErrorCode, FailedOperation, Timeout, TryAgain, error_from_code
from ...ipc import connect
from ...ipc.handshake import nothing_listens
from ...strategies.services import Service, service_name
from ...strategies.steps import Connect, Step
from ...wire import SERVICES, FuzzHints, ServiceMessages, reply_error, service_messages
from .._programs.startup_retries import DEFERRALS, Retries, is_deferral

SERVED: Final = "served"

_POLL_INTERVAL: Final = 0.001

_CONFIRMATION_TIMEOUT: Final = 1.0
"""The maximum timeout of the second probe, which confirms a hang."""


class Verdict(NamedTuple):
    """What has happened to the well-behaved client."""

    text: str
    """The result of `attack`."""
    is_premature: bool = False
    """True if the server has deferred a client, so it may have been starting, and has no other problem."""
    is_refusal: bool = False
    """True if the server has turned the client away, which it may do for a while."""

    @property
    def is_answer(self) -> bool:
        return self.text == SERVED or self.is_refusal


class _ProbeFailed(Exception):
    """Beside the attacker, the server has responded to the default probe with an error."""


def probed_service(steps: Sequence[Step]) -> Service:
    """Return the service that the well-behaved client uses, which is that of the first `Connect`."""
    for step in steps:
        if isinstance(step, Connect):
            return step.declaration or step.service
    return "votequorum"


def probe_server(
    address: str, service: Service, timeout: float, probe: bytes | None, is_beside_attacker: bool = False
) -> Verdict:
    """Like `is_served`, but confirm a timeout, and return any error as a verdict."""
    try:
        try:
            deferrals = is_served(address, service, timeout, probe, is_beside_attacker)
        except Timeout:
            # If the whole machine has stalled, the timeout expired before the server could respond.
            timeout = min(timeout, _CONFIRMATION_TIMEOUT)
            deferrals = is_served(address, service, timeout, probe, is_beside_attacker)
    except Timeout:
        return Verdict("not answered")
    except _ProbeFailed as error:
        return Verdict(f"refused: {error}")
    except CsError as error:
        if nothing_listens(error):
            return Verdict("alone: nothing listens any more")
        return Verdict(f"refused: {error}", is_premature=isinstance(error, TryAgain), is_refusal=True)
    return Verdict(SERVED, is_premature=bool(deferrals))


def wait_until_ready(address: str, steps: Sequence[Step], timeout: float, probe: bytes | None) -> Verdict:
    """Probe the server until it no longer defers or refuses the well-behaved client. Return the verdict."""
    retries = Retries(timeout)
    while True:
        verdict = probe_server(address, probed_service(steps), timeout, probe)
        # The default probe has its own retries, so it is only served by a ready server.
        if verdict.text == SERVED and probe is None:
            return Verdict(SERVED)
        if not (verdict.is_premature or verdict.is_refusal) or not retries.wait():
            return verdict


def is_served(
    address: str | None = None,
    service: Service = "votequorum",
    timeout: float = 5.0,
    probe: bytes | None = None,
    is_beside_attacker: bool = False,
) -> int:
    """Check that the server still works, by connecting as a well-behaved client and sending a request.

    `fuzzing.attack` explains `probe`. With `is_beside_attacker`, a deferred probe isn't repeated.

    Returns:
        The number of responses that told the client to try again.

    Raises:
        CsError: If the server refuses the connection, responds to the default probe with an error, or doesn't
            respond within `timeout` seconds.
    """
    return run_blocking(_send_probe(address, service, probe, is_beside_attacker), timeout)


async def _send_probe(
    address: str | None, service: Service, probe: bytes | None, is_beside_attacker: bool
) -> int:
    async with connect(service, address=address) as connection:
        if probe is not None:
            return int(is_deferral(await connection.request(probe)))
        hints = _hints(service)
        if hints.probe is None:
            return 0
        deferrals = 0
        while (error := reply_error(await connection.request(hints.probe))) != hints.success_code:
            if is_beside_attacker:
                if error in DEFERRALS:
                    return 1
                raise _ProbeFailed(_probe_error(error, hints))
            # corosync responds with TRY_AGAIN while the nodes synchronize.
            if error != CsErrorCode.TRY_AGAIN or hints.success_code != CsErrorCode.OK:
                raise _probe_error(error, hints)
            deferrals += 1
            await current().sleep(_POLL_INTERVAL)
        return deferrals


def _probe_error(code: int, hints: FuzzHints) -> CsError:
    if code == -errno.EAGAIN:
        return TryAgain(f"the probe failed with error {code}")
    if hints.success_code != CsErrorCode.OK:
        # The service doesn't use cs_error_t, so we can't interpret the code.
        return FailedOperation(f"the probe failed with error {code}")
    return error_from_code(code)


def _hints(service: Service) -> FuzzHints:
    """Return a service's hints. If they have no probe, fall back to the built-in service of the same name."""
    if isinstance(service, ServiceMessages) and service.fuzz_hints.probe is not None:
        return service.fuzz_hints
    name = service_name(service)
    if name in SERVICES:
        return service_messages(name).fuzz_hints
    return FuzzHints()
