"""Holds back a device's change to yes until the ring is known to pass its token.

A change that is made while the token is lost waits in totem's queue, and corosync restores it on the next
ring (see `last_vote`). If the device is gone by then, an old yes never expires.

The proof is a cpg join. On a slow ring, the join outlasts the round that started it, and lets a later round's
yes through. While the nodes synchronize, corosync refuses joins, so a yes passes without proof. totem then
uses a separate queue, whose messages precede the polls for any later ring. Only a vote from the last token
rotation of the synchronization can end up in the regular queue.

A join can still complete just after a fault, probably because the first node of an idle ring holds the token
for `totem.hold`, and can then pass it on. With two nodes, the window is only a few milliseconds. See "Holding
back a yes" in docs/reference/api/qdevice.md.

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
        self._open_until = -math.inf
        self._cpg: Connection | None = None
        """The connection of the pending probe."""
        self._pending_at = -math.inf
        """When we last found the probe pending. If it has completed since, its token is no older."""
        self._was_silent = False
        """Whether cpg failed to respond the last time that we started a probe."""
        self._waiters: set[Event] = set()

    @property
    def is_pending(self) -> bool:
        """Whether a probe has started, and is not known to have completed."""
        return self._cpg is not None

    def is_open(self) -> bool:
        """Check on a pending probe, and return whether a change to yes may be sent now."""
        if self.is_pending:
            if self._has_probe_ended():
                # Any loop that keeps the device alive casts its next vote in this time.
                self.open_until(self._pending_at + self._schedule.timeouts.timeout)
            else:
                self._pending_at = steady_time()
        return steady_time() < self._open_until

    def open_until(self, deadline: float) -> None:
        """Let the next vote through if it is cast before the deadline, and stop waiting for a probe."""
        self._open_until = deadline
        self._cpg = None
        for waiter in self._waiters:
            waiter.set()

    def require_probe(self) -> None:
        """Discard any proof, so that the next change to yes needs a new one."""
        self.open_until(-math.inf)
        self._was_silent = False

    async def start_probe(self, timeout: float) -> None:
        """Start a probe, and give it `timeout` seconds to complete."""
        deadline = steady_time() + timeout
        cpg = None
        with move_on_after_silence(timeout) as silence, contextlib.suppress(CsError):
            cpg = await self._probe.start()
        if silence.cancelled_caught and not self._was_silent:
            # corosync may be paused, which also stops the token. Give cpg a second chance.
            self._was_silent = True
        elif cpg is None:
            # Either cpg is unavailable, or the nodes are synchronizing.
            self.open_until(steady_time() + self._schedule.timeouts.timeout)
        elif not self.is_open():  # Another task may have seen a new ring by now.
            self._cpg = cpg
            self._pending_at = steady_time()
            # Any cpg event ends the wait. The simulator relies on that, because its clock may stand still.
            with move_on_after(deadline - steady_time()):
                while self.is_pending and not cpg.has_news():
                    await self.wait_for_news()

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

    def _has_probe_ended(self) -> bool:
        try:
            return self._probe.has_completed()
        except CsError:
            return True
