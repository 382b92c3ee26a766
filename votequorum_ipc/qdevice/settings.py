"""Reads the quorum device's settings from cmap.

cmap does not respond while the nodes synchronize, and the nodes may be waiting for this device's next poll.
Reads therefore have a short timeout. If a read fails, we keep the previous values (initially the defaults)
and read again after the next poll.

For the settings that are incompatible with a device, see votequorum(5) and `votequorum_readconfig` in
corosync 3.1.7.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Collection
from typing import Final, TypeVar

from .._runtime.backend import move_on_after
from ..cmap import Cmap
from ..errors import CsError
from ..ipc import Address
from ..node.failover import MODEL, TIMEOUT_KEYS, FailoverTimes
from ..node.services import Services
from ..types import FEATURES, InfoFlags
from .schedule import Timeouts

T = TypeVar("T")

_READ_TIMEOUT: Final = 0.25
"""Seconds to wait for cmap. It normally responds in less than a millisecond."""

MODEL_NOT_SET: Final = (
    f"{MODEL} is not set, so a quorum device has no votes on this node; add a device section with "
    "'model: votequorum-ipc' and 'votes: 1' to the quorum section of corosync.conf on all nodes, then reload "
    "(for a simulated cluster, use votequorum-ipc serve --device 1)"
)


class Settings:
    """The most recently read quorum device settings.

    Args:
        address: votequorum's address. If we can't derive cmap's address from it, we use the default settings.
        server_uids: The users that the server may run as.
    """

    def __init__(self, address: Address, server_uids: Collection[int] | None) -> None:
        self.timeouts = Timeouts()
        self.model_missing = False
        """Whether quorum.device.model is known to be unset."""
        self._services = Services(address, server_uids)

    async def refresh(self) -> Timeouts:
        """Reread the settings if cmap is responding, and return the timeouts."""
        keys = await self._query(lambda cmap: cmap.get_all(TIMEOUT_KEYS))
        if keys is not None:
            times = FailoverTimes.of(keys)
            defaults = Timeouts()
            self.timeouts = Timeouts(
                timeout=times.device or defaults.timeout,
                sync_timeout=times.decision or defaults.sync_timeout,
            )
            self.model_missing = not keys.get(MODEL)
        return self.timeouts

    async def explain_rejection(self, flags: InfoFlags) -> str:
        """Explain which setting made votequorum reject the device. Return "" if the cause is unknown.

        Args:
            flags: This node's flags from `getinfo`.
        """
        keys = await self._query(lambda cmap: cmap.items("quorum."))
        if keys is None:
            return ""
        if MODEL not in keys:
            return MODEL_NOT_SET
        # Check the flags rather than the keys: corosync reads most of these options only at startup.
        for feature in FEATURES:
            if feature.excludes_device and feature.flag in flags:
                return f"quorum.{feature.key} is enabled, and is incompatible with a quorum device"

        expected_votes = keys.get("quorum.expected_votes")
        device_votes = keys.get("quorum.device.votes")
        if device_votes is None:
            if expected_votes is None:
                return "quorum.device.votes must be set unless every node has one vote"
            return "quorum.device.votes must be set if quorum.expected_votes is set"
        if not isinstance(expected_votes, int) or not isinstance(device_votes, int):
            return ""
        if 0 < expected_votes < device_votes + 2:
            return "quorum.expected_votes must exceed quorum.device.votes by at least 2"
        return ""

    async def aclose(self) -> None:
        await self._services.aclose()

    async def _query(self, call: Callable[[Cmap], Awaitable[T]]) -> T | None:
        """Return the result of a cmap call, or None if it fails or times out."""
        with move_on_after(_READ_TIMEOUT), contextlib.suppress(CsError):
            return await self._services.configuration.call(call)
        return None
