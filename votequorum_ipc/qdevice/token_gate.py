"""Holds back a device's change to yes until the ring is known to pass its token.

A change that is made while the token is lost waits in totem's queue, and corosync restores it on the next
ring (see `last_vote`). If the device is gone by then, an old yes never expires.

The proof is a probe of two cpg joins, one after the other. The first node of an idle ring holds the token for
`totem.hold`, and can still pass it on after a fault, so one join proves little. The second needs a token that
has passed every node since the first.

A probe only counts for the vote that started it, because the network may fail during the next decision. The
last section of `TokenGate` lists the exemptions from that rule. "Old votes" in docs/reference/api/qdevice.md
lists the windows that remain.

This favors safety over availability. A device on the winning side that votes no during a fault can't change
back to yes in time, so corosync restores the no.
"""

from __future__ import annotations

import contextlib
import math

from .._runtime.backend import current, move_on_after, steady_time
from .._runtime.backend_protocol import Event
from .._runtime.silence import move_on_after_silence
from ..errors import CsError
from ..ipc import Connection, wait_for_any
from ..node._following.token_probe import TokenProbe
from ..types import DispatchFlags
from ..votequorum import Votequorum
from .schedule import Schedule


class TokenGate:
    """Decides whether a device's next vote may be a change to yes. Times are `steady_time` values.

    Args:
        probe: The probe to use. The caller closes it.
        votequorum: The device's handle. While we wait, we dispatch its events, to notice a new ring.
        schedule: The device's schedule.
    """

    def __init__(self, probe: TokenProbe, votequorum: Votequorum, schedule: Schedule) -> None:
        self._probe = probe
        self._votequorum = votequorum
        self._schedule = schedule
        self._exempt_until = -math.inf
        self._cpg: Connection | None = None
        """The connection of the pending join."""
        self._pending_at = -math.inf
        """When we last found the probe pending. If it has completed since, its token is no older."""
        self._probes = 0
        """How many probes we have started for the current change to yes."""
        self._waiters: set[Event] = set()

    @property
    def is_pending(self) -> bool:
        """Whether a probe has started, and is not known to have completed."""
        return self._cpg is not None

    def is_open(self) -> bool:
        """Check on a pending probe, and return whether an exemption lets a change to yes through now."""
        if self.is_pending:
            if self._has_probe_ended():
                self._end_probe()
            else:
                self._pending_at = steady_time()
        return steady_time() < self._exempt_until

    def require_probe(self) -> None:
        """End any exemption, so that the next change to yes needs a new probe."""
        self._probes = 0
        self._stop_waiting(exempt_until=-math.inf)

    async def probe(self, deadline: float) -> bool:
        """Return whether a new probe completes in time for a vote's deadline. If not, it may stay pending."""
        timeout = (deadline - steady_time()) / 2  # The other half is for sending the vote.
        self._probes += 1
        for _ in range(2):
            await self._join(timeout, deadline - timeout)
            if not self.is_pending or steady_time() > deadline or not self._has_probe_ended():
                return False
            self._cpg = None
        self._end_probe()
        return True

    async def wait_for_news(self) -> None:
        """Wait until the pending probe or votequorum has an event, and dispatch votequorum's events."""
        assert self._cpg is not None
        # Another task may dispatch the notification of a new ring before we see it.
        opened = current().event()
        self._waiters.add(opened)
        try:
            await wait_for_any([self._cpg, self._votequorum.connection], interrupt=opened)
        finally:
            self._waiters.remove(opened)
        await self._votequorum.dispatch(DispatchFlags.ALL)

    async def disconnect_if_idle(self) -> None:
        """Close the connection to cpg, unless a probe is pending."""
        if not self.is_pending:
            await self._probe.reset()

    async def _join(self, timeout: float, deadline: float) -> None:
        """Give cpg `timeout` seconds to accept a join, and wait for its token until the deadline."""
        cpg = None
        with move_on_after_silence(timeout) as silence, contextlib.suppress(CsError):
            cpg = await self._probe.start()
        if silence.cancelled_caught and self._probes == 1:
            return  # corosync may be paused, which also stops the token. Give cpg a second chance.
        if cpg is None:
            self._exempt_without_join()
        elif not self.is_open():  # Another task may have seen a new ring by now.
            self._cpg = cpg
            self._pending_at = steady_time()
            # Any cpg event ends the wait. The simulator relies on that, because its clock may stand still.
            with move_on_after(deadline - steady_time()):
                while self.is_pending and not cpg.has_news():
                    await self.wait_for_news()

    def _end_probe(self) -> None:
        if self._probes == 1:
            self._stop_waiting(exempt_until=-math.inf)
        else:
            self._exempt_after_repeated_probe()

    def _has_probe_ended(self) -> bool:
        try:
            return self._probe.has_completed()
        except CsError:
            return True

    def _stop_waiting(self, *, exempt_until: float) -> None:
        """Discard any pending probe, and replace the exemption."""
        self._exempt_until = exempt_until
        self._cpg = None
        for waiter in self._waiters:
            waiter.set()

    # --- When a change to yes needs no probe of its own, and for how long ---
    # The next vote ends an exemption early, unless it is held back. Any loop that keeps the device alive
    # votes within `timeout`.

    def exempt_vote_for_new_ring(self) -> None:
        """The nodes synchronize for as long as the ring waits for our vote.

        totem then uses a separate queue, whose messages precede the polls for any later ring. Only a vote
        from the last token rotation of the synchronization can end up in the regular queue.
        """
        self._stop_waiting(exempt_until=self._schedule.ring_waits_until)

    def _exempt_without_join(self) -> None:
        """Either corosync refuses joins because the nodes are synchronizing, or cpg is unavailable."""
        self._stop_waiting(exempt_until=steady_time() + self._schedule.timeouts.timeout)

    def _exempt_after_repeated_probe(self) -> None:
        """On a slow ring or in a slow event loop, no probe is ever in time for its own vote."""
        self._stop_waiting(exempt_until=self._pending_at + self._schedule.timeouts.timeout)
