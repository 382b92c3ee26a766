"""Exchanges the newest lease record with the devices on the other nodes, so that each can check its store.

A store shows each write to all nodes immediately, and never reverts. So once any node has read a record, a
later read that returns an older one proves that the store is another one, or has lost data. No timing is
involved: a message that is late or lost only delays the proof.

A message is the record's number and holder, as in b"17 2". A node sends one after each round, and whenever
the group changes. Nodes are upgraded one at a time, so later releases may add other messages, but must keep
this one.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Collection
from typing import Final, NoReturn

from .._runtime.backend import current
from ..cpg import SERVICE, Cpg
from ..errors import CsError
from ..ipc import Address, sibling, wait_for_any
from ..node.services import REFUSALS, ReconnectBackoff
from ..types import CpgMessage, DispatchFlags
from .lease import Lease

GROUP: Final = "votequorum-ipc-lease"

_log = logging.getLogger(__name__)


class LeaseGroup:
    """A `Lease`'s membership in a cpg group. It has a task of its own, so that it never delays a vote."""

    def __init__(self, lease: Lease, address: Address, server_uids: Collection[int] | None) -> None:
        self._lease = lease
        self._address = address
        self._server_uids = server_uids
        self._is_due = current().event()

    def announce(self) -> None:
        """Send the newest record that the lease knows of, as soon as corosync accepts it."""
        self._is_due.set()

    async def run(self, _cancel_main_task: object) -> NoReturn:
        """Send and receive until cancelled. This is a `BackgroundTask`."""
        backoff = ReconnectBackoff()
        has_warned = False
        while True:
            try:
                await self._exchange()
            except CsError as error:
                if isinstance(error, REFUSALS) and not has_warned:
                    _log.warning("cannot compare the lease store with the other nodes' stores: %s", error)
                    has_warned = True
                backoff.failed(error)
            await backoff.wait()

    async def _exchange(self) -> NoReturn:
        cpg = await Cpg.initialize(
            deliver=self._on_message,
            confchg=lambda _: self.announce(),
            address=sibling(self._address, SERVICE),
            server_uids=self._server_uids,
        )
        # Closing the handle itself would wait for corosync, and delay the withdrawal of the vote.
        async with contextlib.aclosing(cpg.connection):
            await cpg.join(GROUP)
            while True:
                self._is_due = current().event()
                await cpg.mcast(b"%d %d" % self._lease._newest_known)
                while not self._is_due.is_set():
                    await wait_for_any([cpg.connection], interrupt=self._is_due)
                    await cpg.dispatch(DispatchFlags.ALL)

    def _on_message(self, event: CpgMessage) -> None:
        with contextlib.suppress(ValueError):
            number, holder = map(int, event.message.split())
            self._lease._learn_of((number, holder))
