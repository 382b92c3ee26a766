"""Lets our client classes look up cmap keys, mainly to avoid sending requests that would crash the daemon.

corosync 2.x does not check request ids, so it crashes if it receives a request that was added in corosync 3.
The protocol has no version negotiation, so we detect 2.x by looking for a key under `runtime.totem.pg.`.
That key doesn't exist in corosync 3.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from .addresses import Address, sibling
from .cmap import COROSYNC_2_KEY, Cmap
from .errors import InvalidParam, Library, NotSupported
from .ipc import Connection, connect
from .ipc.handshake import nothing_listens
from .types import Value


class DaemonProbe:
    """Queries the cmap service of the daemon that `connection` is connected to.

    `address` must be the address that was used to open `connection`.

    Each query opens a new connection. While corosync is synchronizing, it holds back requests on existing
    connections, but still serves new ones.
    """

    def __init__(self, connection: Connection, address: Address, server_uids: Collection[int] | None) -> None:
        self._server_pid = connection.server_pid
        self._address = address
        self._server_uids = server_uids
        self._is_version_2: bool | None = None

    async def read(self, keys: Sequence[str]) -> dict[str, Value] | None:
        """Return the values of `keys`, omitting any keys that don't exist.

        If we can't find this daemon's cmap service, the result is None.

        Raises:
            CsError: The cmap service exists but could not be queried.
        """
        try:
            address = sibling(self._address, "cmap")
        except InvalidParam:
            return None
        try:
            # Avoid `Cmap.initialize`, because it allocates much larger rings that might not fit in /dev/shm.
            connection = await connect("cmap", address=address, server_uids=self._server_uids)
        except Library as error:
            if nothing_listens(error):
                return None
            raise
        async with Cmap(connection, None) as cmap:
            if cmap.connection.server_pid != self._server_pid:
                # corosync has restarted, or the caller has moved to another network namespace.
                return None
            return await cmap.get_all(keys)

    async def is_version_2(self) -> bool:
        """Return whether the daemon is known to be corosync 2.x. The result is cached."""
        if self._is_version_2 is None:
            values = await self.read([COROSYNC_2_KEY])
            self._is_version_2 = values is not None and COROSYNC_2_KEY in values
        return self._is_version_2

    async def reject_version_2(self, requirement: str) -> None:
        """Raise `NotSupported` on corosync 2.x.

        `requirement` is the first part of the error message. It should say which version is needed.
        """
        if await self.is_version_2():
            raise NotSupported(f"{requirement}, but this daemon is corosync 2.x")
