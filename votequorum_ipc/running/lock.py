"""A lock that one node of the quorate partition holds: the permit of `run --lock` and `lock=`.

Strategy: `rules.Contender` decides. Here it hears what has happened, and its messages are sent. Nothing runs
between calls: the lock lives from being asked for its standing. When corosync is lost, the lease goes on, and
the member joins again as the same one.
"""

from __future__ import annotations

import contextlib
import math
import os
from typing import Final

from .._util.kernel import boottime
from ..errors import Access, CsError, InvalidParam, Security, TryAgain
from ..ipc.backend import checkpoint, move_on_after
from ..ipc.preload import survive_upgrades
from ..node.failover import FailoverTimes
from ..node.services import Patience, Reconnecting
from .group import LockGroup
from .permit import Standing
from .rules import HEARTBEAT, Contender, Says, Terms
from .settings import read_terms

_ANSWERS_WITHIN: Final = 10.0
"""How many seconds corosync may take to accept a connection and to answer."""


class LockPermit:
    """Permits work on one node of the quorate partition at a time: the `Permit` of `run --lock`."""

    def __init__(
        self,
        name: str,
        *,
        stop_within: float,
        fenced: bool = False,
        address: str | os.PathLike[str] | None = None,
    ) -> None:
        """`name` is the lock's; all its members must have the same `stop_within`.

        `fenced` accepts a configuration in which two partitions may be quorate, because something else
        switches lost nodes off. Raises `InvalidParam` for an invalid name or address, or an endless
        `stop_within`.
        """
        if stop_within == math.inf:
            raise InvalidParam("stop_within is endless, and the other nodes would wait for ever")
        survive_upgrades()
        self._stop_within = stop_within
        self._fenced = fenced
        self._name, self._address = name, address
        terms = Terms(FailoverTimes.of({}).total, stop_within)
        self._contender = Contender(os.urandom(8).hex(), terms, boottime())
        self._prepare_connection()
        self._next_tick = 0.0
        self._knows_terms = False
        self._told: Standing | None = None

    def _prepare_connection(self) -> None:
        group, self._patience = LockGroup(self._name, self._address), Patience()
        self._contender.names = group.names

        def lost(_: CsError) -> None:
            self._contender.disconnected(boottime())

        self._group = Reconnecting(self._patience, group.connect, LockGroup.aclose, limits=(), lost=lost)

    async def aclose(self) -> None:
        self._contender.disconnected(boottime())
        await self._group.aclose()

    async def standing(self) -> Standing:
        """See `Permit`.

        Raises `InvalidParam` if the configuration cannot keep two nodes apart or another member has another
        `stop_within`, and `Access` or `Security` where this user may not ask.
        """
        await checkpoint()
        if self._group.current is None:
            await self._step()
        while True:
            if self._contender.refusal is not None:
                raise InvalidParam(self._contender.refusal)
            standing = Standing(self._contender.until, self._contender.reason)
            if standing != self._told:
                self._told = standing
                return standing
            await self._step()

    async def ended(self, *, for_good: bool) -> None:
        """See `Permit`. With `for_good`, returns when the other members know."""
        self._told = None
        self._contender.ended(boottime(), for_good=for_good)
        while for_good and self._group.current and not self._contender.finished:
            await self._step()

    async def ended_in_guardian(self) -> None:
        """See `Permit`. Returns when the other members know."""
        # The connections of this copy belong to the other process.
        self._prepare_connection()
        self._contender.disconnected(boottime())
        self._contender.ended(boottime(), for_good=True)
        while not self._contender.finished:
            await self._step()

    async def _step(self) -> None:
        """Go on until something happens, or until the next heartbeat."""
        contender, group = self._contender, self._group
        if group.current is None:
            await self._patience.wait()
        contender.unreachable = await self._why_unreachable()
        if contender.unreachable:
            contender.disconnected(boottime())
            await group.drop(group.current)
        if (now := boottime()) >= self._next_tick:
            self._next_tick = now + HEARTBEAT
            contender.tick(now)
        if group.current is None:
            contender.outgoing.clear()

    async def _why_unreachable(self) -> str:
        """Exchange news with the group; returns why that was not possible, or an empty text."""
        with move_on_after(_ANSWERS_WITHIN):
            try:
                await self._group.ask(self._exchange)
            except CsError as error:
                if isinstance(error, Access | Security) and not self._knows_terms:
                    raise
                return str(error)
            return ""
        return "corosync does not answer"

    async def _exchange(self, group: LockGroup) -> None:
        outgoing = self._contender.outgoing
        if group.unsettled:
            await self._read_terms(group)
        while outgoing:
            message = outgoing.pop(0)
            # Without terms that hold now there is no claim, and no lease is renewed.
            if message.kind is Says.STOPPED or not group.unsettled:
                await group.say(message)
        await group.wait(max(self._next_tick - boottime(), 0))
        group.tell(self._contender)

    async def _read_terms(self, group: LockGroup) -> None:
        """Ask whether this cluster can keep two nodes apart, and how long things take in it."""
        with contextlib.suppress(TryAgain), move_on_after(HEARTBEAT):
            terms, why_not = await read_terms(group.cmap, group.votequorum, self._stop_within)
            if why_not and not self._fenced:
                why_not += "; or use --fenced, if a lost node is switched off by something else"
                # With a device, the reason may be that it has not registered yet.
                if not self._knows_terms and not terms.device:
                    self._contender.refusal = why_not
            self._contender.terms = terms
            self._contender.forbid("" if self._fenced else why_not)
            self._knows_terms, group.unsettled = True, False
