"""Proves that a ring is passing its token, by joining a cpg group.

corosync completes a join when totem has sent it, which takes a valid token of an operational ring. Unlike the
statistics, a join can't be misled by a retransmitted token, or by the tokens of a ring that is still forming.
However, it involves every node, and takes seconds on a slow network. It is therefore only used in doubt, and
it continues between queries.

On a slow network, corosync can deliver a short-lived probe's leave before its join. The probe then remains a
member of its group until corosync restarts, which is harmless.

Sources: corosync's exec/cpg.c, and `orf_token_mcast` in exec/totemsrp.c.
"""

from __future__ import annotations

import os
from typing import Final

from ..._runtime.silence import move_on_after_silence, wait_for_daemon
from ...cpg import SERVICE, Cpg
from ...errors import TryAgain
from ...ipc import Connection, connect, sibling
from ...types.cpg import _PROBE_GROUP_PREFIX, CpgConfchg
from ...wire.call import Call
from ...wire.cpg import JOIN, JOIN_RESPONSE
from ..services import ReconnectBackoff, Reconnecting, Services

_JOIN_WAIT: Final = 0.03
"""How long a query waits for the join that it has sent, in seconds. That is enough on a local network."""


class TokenProbe:
    """One cpg join at a time. Its connection stays open until `reset`."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._group = ""
        # With the node's shared backoff, a refusal by cpg would also block the other services.
        self._cpg = Reconnecting(ReconnectBackoff(), self._connect, _disconnect, limits=())

    async def has_seen_token(self) -> bool:
        """Start a join unless one is pending, and return whether it has completed. If so, call `reset`.

        Raises:
            CsError: If cpg is unavailable.
        """
        return await self._cpg.call(self._join)

    async def start(self) -> Connection:
        """Start a new join. Return the connection, which has news when `has_completed` is worth calling.

        Raises:
            TryAgain: If corosync accepts no join, as during a synchronization.
            CsError: If cpg is unavailable.
        """
        await self.reset()
        return await self._cpg.call(self._join_without_retry)

    def has_completed(self) -> bool:
        """Return whether the join of `start` has completed since the last call.

        Raises:
            CsError: If the connection was lost.
        """
        cpg = self._cpg.current
        return cpg is not None and _has_joined(cpg)

    async def reset(self) -> None:
        """Discard the join, so that only a token that arrives from now on counts."""
        await self._cpg.drop(self._cpg.current)

    async def aclose(self) -> None:
        """Close the connection for good."""
        await self._cpg.aclose()

    async def _connect(self) -> Cpg:
        # `Cpg.initialize` would take 3 MiB of shared memory, for messages that we never send.
        address = sibling(self._services.address, SERVICE)
        connection = await connect(SERVICE, address=address, server_uids=self._services.server_uids)
        # In a group of its own, the only membership change is our own join.
        self._group = _PROBE_GROUP_PREFIX + os.urandom(8).hex()
        return Cpg(connection, callbacks={}, flags=0)

    async def _join(self, cpg: Cpg) -> bool:
        connection = cpg.connection
        if cpg.member is None:
            await cpg.join(self._group)
            with move_on_after_silence(_JOIN_WAIT):
                await wait_for_daemon(lambda: not connection.has_news(), connection.wait_for_news)
        return _has_joined(cpg)

    async def _join_without_retry(self, cpg: Cpg) -> Connection:
        if cpg.connection._is_paused():
            raise TryAgain("corosync is synchronizing")
        await cpg._call(Call(JOIN, JOIN_RESPONSE, group_name=self._group, pid=os.getpid(), flags=0))
        return cpg.connection


def _has_joined(cpg: Cpg) -> bool:
    while (event := cpg.next_event_nowait()) is not None:
        if isinstance(event, CpgConfchg):
            return True
    return False


async def _disconnect(cpg: Cpg) -> None:
    await cpg.connection.aclose()
