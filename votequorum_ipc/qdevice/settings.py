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
from typing import Final

from .._runtime.silence import move_on_after_silence
from ..cmap import Cmap
from ..errors import CsError, TryAgain
from ..ipc import Address
from ..node._config.configured_votes import VOTE_KEYS, ConfiguredVotes, member_votes
from ..node._config.failover_times import MODEL, TIMEOUT_KEYS, FailoverTimes
from ..node._config.nodelist import PREFIX
from ..node._config.nodelist_reader import read_nodelist
from ..node.services import Services
from ..types import ALL_TRACK_TYPES, FEATURES, InfoFlags, NodeInfo, Value
from .schedule import Timeouts

_READ_TIMEOUT: Final = 0.25
"""Seconds to wait for cmap. It normally responds in less than a millisecond."""

_NODELIST_TIMEOUT: Final = 1.0
"""Seconds to wait for the node list, which takes one request per key."""

_BARRIER: Final = "runtime.votequorum.ev_barrier"
"""The expected votes as of the last start, reload, setexpected, or change to a `quorum.` key."""

_POLLED_KEYS: Final = (*TIMEOUT_KEYS, *VOTE_KEYS, _BARRIER)
"""We poll these keys, because a tracker of `quorum.` makes corosync read freed memory when an operator sets
`quorum.cancel_wait_for_all`."""

MODEL_NOT_SET: Final = (
    f"{MODEL} is not set, so a quorum device has no votes on this node; once all nodes are up, add a device "
    "section with 'model: votequorum-ipc' to the quorum section of corosync.conf on all nodes, then reload; "
    "unless every node has one vote, also set 'votes' there "
    "(first read docs/operations/add-a-device.md, or resources may stop and nodes may reboot; "
    "for a simulated cluster, use votequorum-ipc serve --nodes 2 --device 1)"
)


class Settings:
    """The most recently read quorum device settings.

    Args:
        address: votequorum's address. If we can't derive cmap's address from it, we use the default settings.
        server_uids: The users that the server may run as.
    """

    def __init__(self, address: Address, server_uids: Collection[int] | None) -> None:
        self.timeouts = Timeouts()
        self.failover = FailoverTimes.of({})
        self.model_missing = False
        """Whether quorum.device.model is known to be unset."""
        self.votes: ConfiguredVotes | None = None
        """The configured votes, or None if we have not been able to read them."""
        self._services = Services(address, server_uids)
        self._cmap_failed = False
        """Whether the last read failed with an error, as opposed to succeeding or timing out."""
        self._tracking: Cmap | None = None
        """The connection on which we track the node list."""
        self._votes_outdated = True
        self._keys: dict[str, Value] = {}
        """The node list and `_POLLED_KEYS`, from which `votes` was computed."""

    @property
    def node_ids(self) -> tuple[int, ...]:
        """The ids from `node_votes`. Without a node list, we assume several nodes whose ids are unknown."""
        if self.votes is None or not self.votes.nodes:
            return (-1, -2)
        return tuple(self.votes.nodes)

    async def refresh(self) -> Timeouts:
        """Reread the settings if cmap is responding, and return the timeouts."""
        keys = await self._query(lambda cmap: cmap.get_all(_POLLED_KEYS), _READ_TIMEOUT)
        if keys is not None:
            self.failover = FailoverTimes.of(keys)
            defaults = Timeouts()
            self.timeouts = Timeouts(
                timeout=self.failover.device or defaults.timeout,
                sync_timeout=self.failover.decision or defaults.sync_timeout,
            )
            self.model_missing = not keys.get(MODEL)
            if any(keys.get(name) != self._keys.get(name) for name in _POLLED_KEYS):
                self._votes_outdated = True
            await self._query(self._refresh_votes, _NODELIST_TIMEOUT)
        return self.timeouts

    async def confirm_override(self, members: Collection[int], info: NodeInfo) -> None:
        """Refresh the settings if a minority is about to get the vote because of setexpected.

        The expected votes may have been reset since the last poll, which outdated settings can't show.
        """
        votes = self.votes
        if votes is not None and self._is_overridden(votes, info) and votes.refusal(members, info):
            await self.refresh()

    def minority_reason(self, members: Collection[int], info: NodeInfo) -> str:
        """Explain why a `Lease` must leave the vote to another partition, or return "" if it may vote.

        master_wins and setexpected exist to make a minority quorate, so we don't object to them.
        """
        if InfoFlags.QDEVICE_MASTER_WINS in info.flags:
            return ""
        if self.votes is None:
            # Wait for a busy cmap, but don't withdraw the vote that an earlier process has left in place.
            if self._cmap_failed or InfoFlags.QDEVICE_CAST_VOTE in info.flags:
                return ""
            return "corosync has not reported the node list yet"

        if self._is_overridden(self.votes, info):
            return ""
        # A `Lease` must also let go if `cast` withholds its yes, or neither partition would have the vote.
        return self.votes.refusal(members, info)

    async def rival_reason(self, members: Collection[int], getinfo: Callable[[], Awaitable[NodeInfo]]) -> str:
        """Explain that a yes could make a second partition quorate, unless setexpected asks for that."""
        votes = self.votes
        if votes is None or not votes.rival_reason(members):
            return ""
        info = await getinfo()
        if self._is_overridden(votes, info):
            return ""
        return votes.rival_reason(members, member_votes(info))

    def _is_overridden(self, votes: ConfiguredVotes, info: NodeInfo) -> bool:
        """Return whether the expected votes are the result of a setexpected that can help a minority."""
        if votes.tracking:
            return False
        if not votes.minority_can_reach_quorum(info):
            return False  # A minority would only keep the lease from a partition that can use it.
        expected_votes = info.node_expected_votes
        initial = votes.initial_expected
        if expected_votes < initial:
            return True
        barrier = self._keys.get(_BARRIER)
        if expected_votes > initial:
            return expected_votes == barrier
        if not isinstance(barrier, int) or barrier >= initial:
            return False  # A start, a reload or a key change on any member has the same result.
        # corosync raises the operator's value to the votes of the members and the device. If that doesn't
        # explain the initial value, other nodes have been back since, and may be quorate on their own.
        return max(barrier, member_votes(info)) + votes.device >= initial

    async def _refresh_votes(self, cmap: Cmap) -> None:
        if cmap is not self._tracking:
            await cmap.track_add(PREFIX, ALL_TRACK_TYPES)
            self._tracking = cmap
            self._votes_outdated = True
        while cmap.next_event_nowait() is not None:
            self._votes_outdated = True
        if self._votes_outdated:
            self._keys = await read_nodelist(cmap, _POLLED_KEYS)
            self.votes = ConfiguredVotes.of(self._keys)
            self._votes_outdated = False

    async def explain_rejection(self, flags: InfoFlags) -> str:
        """Explain which setting made votequorum reject the device. Return "" if the cause is unknown.

        Args:
            flags: This node's flags from `getinfo`.
        """
        keys = await self._query(lambda cmap: cmap.get_all((MODEL, *VOTE_KEYS)), _READ_TIMEOUT)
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
        async with contextlib.aclosing(self._services):
            if self._tracking is not None:
                await self._tracking.aclose()  # Only closing the handle deletes the tracker.

    async def _query[T](self, call: Callable[[Cmap], Awaitable[T]], timeout: float) -> T | None:
        """Return the result of a cmap call, or None if it fails or times out."""
        self._cmap_failed = False
        with move_on_after_silence(timeout):
            try:
                return await self._services.configuration.call(call)
            except CsError as error:
                self._cmap_failed = not isinstance(error, TryAgain)
        return None
