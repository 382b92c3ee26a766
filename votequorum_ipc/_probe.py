"""Lets our client classes look up cmap keys, mainly to avoid sending requests that would crash the daemon.

corosync 2.x does not check request ids, so it crashes if it receives a request that was added in corosync 3.
The protocol has no version negotiation, so we detect 2.x by looking for a key under `runtime.totem.pg.`.
That key doesn't exist in corosync 3.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from ._addresses import Address, sibling
from .cmap import COROSYNC_2_KEY, Cmap
from .errors import InvalidParam, Library, NotSupported
from .ipc import Connection
from .ipc.call_order import CallOrder, Turn
from .ipc.handshake import nothing_listens
from .ipc.opening import connect_for
from .types import Value

_TRANSPORT_KEY: Final = "totem.transport"


class DaemonProbe:
    """Queries the cmap service of the daemon that `connection` is connected to.

    The probe has at most one connection to cmap, which it opens on first use. Closing `connection` closes
    that connection too, and ends any query.

    Args:
        connection: The connection of the handle that owns this probe.
        address: The address that was used to open `connection`.
        server_uids: The users that the server may run as.
        keep_open: Whether the owner needs more than the version. If so, the probe also reads the transport,
            and stays connected, so that `read` keeps working if the process drops its privileges.
    """

    def __init__(
        self,
        connection: Connection,
        address: Address,
        server_uids: Collection[int] | None,
        *,
        keep_open: bool = False,
    ) -> None:
        self._owner = connection
        self._address = address
        self._server_uids = server_uids
        self._keep_open = keep_open
        self._order = CallOrder(connection)
        self._cmap: Cmap | None = None
        self._facts: dict[str, Value] | None = None
        """The keys that can't change while the daemon runs. Empty if its cmap service can't be found."""

    async def read(self, keys: Sequence[str]) -> dict[str, Value]:
        """Return the values of `keys`, omitting any keys that don't exist. Requires `keep_open`.

        If we can't find this daemon's cmap service, the result is empty.

        Raises:
            CsError: The cmap service exists but could not be queried.
        """
        await self.learn()
        if self._cmap is None:
            return {}
        return await self._cmap.get_all(keys)

    async def learn(self) -> dict[str, Value]:
        """Read the keys that can't change, unless that has been done. Raises the same errors as `read`."""
        if self._facts is not None:
            return self._facts
        await self._owner._check_connected()
        return await self._order.run(self._learn_in_turn)

    async def _learn_in_turn(self, turn: Turn) -> dict[str, Value]:
        await self._order.hold(turn)
        if self._facts is None:
            self._facts = await self._read_facts()
        return self._facts

    async def _read_facts(self) -> dict[str, Value]:
        try:
            address = sibling(self._address, "cmap")
        except InvalidParam:
            return {}
        try:
            # Avoid `Cmap.initialize`, because it allocates much larger rings that might not fit in /dev/shm.
            connection = await connect_for(self._owner, "cmap", address, self._server_uids)
        except Library as error:
            if nothing_listens(error):
                return {}
            raise
        try:
            if connection.server_pid != self._owner.server_pid:
                # corosync has restarted, or the caller has moved to another network namespace.
                return {}
            cmap = Cmap(connection, None)
            if not self._keep_open:
                return await cmap.get_all([COROSYNC_2_KEY])
            facts = await cmap.get_all([COROSYNC_2_KEY, _TRANSPORT_KEY])
            self._cmap = cmap
            return {_TRANSPORT_KEY: "", **facts}
        finally:
            if self._cmap is None:
                await connection.aclose()

    async def transport(self) -> Value | None:
        """Return `totem.transport`: "" if it is not set, and None if it is unknown. Requires `keep_open`."""
        return (await self.learn()).get(_TRANSPORT_KEY)

    async def is_version_2(self) -> bool:
        """Return whether the daemon is known to be corosync 2.x."""
        return COROSYNC_2_KEY in await self.learn()

    async def reject_version_2(self, requirement: str) -> None:
        """Raise `NotSupported` on corosync 2.x.

        `requirement` is the first part of the error message. It should say which version is needed.
        """
        if await self.is_version_2():
            raise NotSupported(f"{requirement}, but this daemon is corosync 2.x")
