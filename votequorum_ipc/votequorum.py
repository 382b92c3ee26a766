"""The votequorum service: ask for votes and quorum, change them, follow them, and be a quorum device.

Strategy: each call of the C library is a method of the same name that encodes one request and decodes one
response. The C library checks a device's name before it sends it, and so does this module. Sources:
corosync's include/corosync/votequorum.h and the man pages votequorum_*(3).
"""

from __future__ import annotations

import functools
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Any, Final

from .errors import CsError, InvalidParam
from .handle import Handle, event_decoder, warn
from .ipc import Address, connect
from .ipc.connecting import connecting
from .types import (
    QDEVICE_EXTRA_INFO_MAXSIZE,
    QDEVICE_MAX_NAME_LEN,
    ExpectedVotesNotification,
    InfoFlags,
    Node,
    NodeInfo,
    NodelistNotification,
    NodeState,
    QdeviceExtraInfoNotification,
    QuorumNotification,
    RingId,
    TrackFlags,
    VotequorumEvent,
)
from .wire import votequorum as wire
from .wire.call import Call
from .wire.text import encode_text

SERVICE: Final = "votequorum"

_NO_DEVICE = "no quorum device is registered on this node: call qdevice_register first"
_OTHER_DEVICE = "the device registered on this node is not called {name!r}: getinfo tells its name"
_NO_NODE = "this node does not know a node {nodeid}: votequorum-ipc status lists the members"
_MAY_NOT = (
    "corosync's configuration leaves no room for a quorum device: the line 'configuration error' in its log "
    "says why. two_node rules a device out; so do last_man_standing, auto_tie_breaker and allow_downscale "
    "if they were on when corosync started, and missing or too many votes for the device"
)
_NEWER_DAEMON = "this daemon does not know the call; extra info is newer than corosync 3.1.10"

_HINTS: Final = {
    "getinfo NOT_EXIST": _NO_NODE,
    "setexpected INVALID_PARAM": "{expected_votes} is below the votes present, or would lose quorum",
    "setvotes NAME_NOT_FOUND": _NO_NODE,
    "setvotes INVALID_PARAM": "{votes} votes for node {nodeid} would lose quorum: bring up more nodes first",
    "trackstart EXIST": "this handle already tracks; the current state was sent again",
    "trackstop NOT_EXIST": "this handle does not track",
    "qdevice_register ACCESS": _MAY_NOT,
    "qdevice_register EXIST": "a device with another name than {name!r} is registered: getinfo tells which",
    "qdevice_register TRY_AGAIN": "another registration is under way: try again",
    "qdevice_unregister NOT_EXIST": _NO_DEVICE,
    "qdevice_unregister INVALID_PARAM": _OTHER_DEVICE,
    "qdevice_update NOT_EXIST": _NO_DEVICE,
    "qdevice_update INVALID_PARAM": "the device here is not called {oldname!r}: getinfo tells its name",
    "qdevice_poll ACCESS": _MAY_NOT,
    "qdevice_poll NOT_EXIST": _NO_DEVICE,
    "qdevice_poll INVALID_PARAM": _OTHER_DEVICE,
    "qdevice_poll MESSAGE_ERROR": "{ring_id} is not the current ring id, which the last node list has",
    "qdevice_master_wins ACCESS": _MAY_NOT,
    "qdevice_master_wins NOT_EXIST": _NO_DEVICE,
    "qdevice_master_wins INVALID_PARAM": _OTHER_DEVICE,
    "qdevice_set_extra_info INVALID_PARAM": _NEWER_DAEMON,
    "qdevice_get_extra_info INVALID_PARAM": _NEWER_DAEMON,
}

_flags: Final = functools.lru_cache(maxsize=64)(InfoFlags)
_STATES: Final = {int(state): state for state in NodeState}
"""Several times faster than calling the enumeration, which matters for lists of hundreds of nodes."""


class Votequorum(Handle[VotequorumEvent]):
    """A handle on the votequorum service of the daemon on this machine.

    ```python
    async with Votequorum.initialize() as vq:
        info = await vq.getinfo()
        print(info.total_votes, info.quorum, InfoFlags.QUORATE in info.flags)
    ```

    Any number of tasks may call at once. Cancelling a call leaves the handle usable. Each call raises,
    besides what it lists: `Library` when the daemon is gone, `TryAgain` while it cannot answer,
    `BadHandle` when the handle was finalized, `MessageError` for an answer that cannot be decoded.
    """

    STARTS_EVENTS = "trackstart"

    @classmethod
    @connecting
    async def initialize(
        cls,
        *,
        quorum_notify: Callable[[QuorumNotification], Awaitable[None] | None] | None = None,
        nodelist_notify: Callable[[NodelistNotification], Awaitable[None] | None] | None = None,
        expectedvotes_notify: Callable[[ExpectedVotesNotification], Awaitable[None] | None] | None = None,
        extra_info_notify: Callable[[QdeviceExtraInfoNotification], Awaitable[None] | None] | None = None,
        address: Address = None,
        server_uids: Collection[int] | None = None,
    ) -> Votequorum:
        """Connect to the service (votequorum_initialize(3)).

        `dispatch` calls the callbacks, which are plain or async functions of one event. `address` is None for
        corosync on this machine; see `votequorum_ipc.ipc.connect` for others, and for `server_uids`, the
        users whose server is trusted. Raises `Library` when it is not running, or runs without votequorum,
        `Access` when this user may not use it, `Security` when another user's program answers in its place,
        `TryAgain` while it starts.
        """
        connection = await connect(SERVICE, address=address, server_uids=server_uids)
        callbacks = {
            "QuorumNotification": quorum_notify,
            "NodelistNotification": nodelist_notify,
            "ExpectedVotesNotification": expectedvotes_notify,
            "QdeviceExtraInfoNotification": extra_info_notify,
        }
        return cls(connection, EVENT_DECODERS, callbacks, _HINTS)

    async def getinfo(self, nodeid: int = 0) -> NodeInfo:
        """Return what this node knows about a node and about the cluster (votequorum_getinfo(3)).

        `nodeid` 0 is this node. Raises `NotExist` for a node that this daemon has never seen as a member.
        """
        return _node_info(await self._call(Call(wire.GETINFO, wire.GETINFO_RESPONSE, nodeid=nodeid)))

    async def getinfo_all(
        self, nodeids: Sequence[int], *, context: int | None = None
    ) -> list[NodeInfo | CsError]:
        """Ask `getinfo` about several nodes at once. An error is returned in its node's place.

        With a `context`, corosync also sends its current state, in two events with this context. They come
        after the answer for the first node.
        """
        calls: list[Call[Any]] = []
        for nodeid in nodeids:
            calls.append(Call(wire.GETINFO, wire.GETINFO_RESPONSE, nodeid=nodeid))
        if context is not None:
            track = Call(
                wire.TRACKSTART, wire.STATUS_RESPONSE, context=context, track_flags=TrackFlags.CURRENT
            )
            calls.insert(1, track)
        results: list[NodeInfo | CsError] = []
        for call, response in zip(calls, await self._call_all(calls), strict=True):
            if call.request is wire.GETINFO:
                results.append(response if isinstance(response, CsError) else _node_info(response))
        return results

    async def setexpected(self, expected_votes: int) -> None:
        """Change how many votes the cluster expects (votequorum_setexpected(3)).

        Raises `InvalidParam` when that is below the votes present or would lose quorum.
        """
        await self._call(Call(wire.SETEXPECTED, wire.STATUS_RESPONSE, expected_votes=expected_votes))

    async def setvotes(self, nodeid: int, votes: int) -> None:
        """Change how many votes a node has (votequorum_setvotes(3)).

        Raises `NameNotFound` for an unknown node, `InvalidParam` when quorum would be lost.
        """
        await self._call(Call(wire.SETVOTES, wire.STATUS_RESPONSE, nodeid=nodeid, votes=votes))

    async def trackstart(self, context: int = 0, flags: TrackFlags = TrackFlags.CHANGES) -> None:
        """Ask for events (votequorum_trackstart(3)); `context`, a uint64, comes back in each of them.

        With CURRENT or CHANGES the daemon first sends the current state: a node list, then a quorum
        notification. Raises `Exist` if this handle already tracks; the current state is sent anyway.
        """
        if isinstance(context, TrackFlags):
            warn(f"the context comes first: trackstart(flags=TrackFlags.{context.name})")
        self._events_started = True
        await self._call(Call(wire.TRACKSTART, wire.STATUS_RESPONSE, context=context, track_flags=flags))

    async def trackstop(self) -> None:
        """Stop the events (votequorum_trackstop(3)). Raises `NotExist` if this handle does not track."""
        await self._call(Call(wire.TRACKSTOP, wire.STATUS_RESPONSE))

    # --- being a quorum device ---

    async def qdevice_register(self, name: str) -> None:
        """Register a quorum device on this node (votequorum_qdevice_register(3)).

        `votequorum_ipc.qdevice.run_qdevice` does this, and everything that has to follow.

        Returns when the cluster has confirmed it. `name` has 1 to 254 bytes in UTF-8, else `InvalidParam`.
        The same name can be registered again. Raises `Exist` when a device with another name is registered
        here or elsewhere in the cluster, `Access` when the configuration does not allow a device, `TryAgain`
        while another registration is under way.
        """
        await self._call(
            Call(wire.QDEVICE_REGISTER, wire.STATUS_RESPONSE, name=_device_name(name)), deferred=True
        )

    async def qdevice_unregister(self, name: str) -> None:
        """Withdraw the device and its vote (votequorum_qdevice_unregister(3)).

        Raises `NotExist` when no device is registered, `InvalidParam` when it has another name.
        """
        await self._call(Call(wire.QDEVICE_UNREGISTER, wire.STATUS_RESPONSE, name=_device_name(name)))

    async def qdevice_update(self, oldname: str, newname: str) -> None:
        """Rename the device (votequorum_qdevice_update(3)).

        Raises `NotExist` when no device is registered, `InvalidParam` when it is not called `oldname`.
        """
        old, new = _device_name(oldname), _device_name(newname)
        await self._call(Call(wire.QDEVICE_UPDATE, wire.STATUS_RESPONSE, oldname=old, newname=new))

    async def qdevice_poll(self, name: str, cast_vote: bool | int, ring_id: RingId) -> None:
        """Report that the device is alive, and whether it votes (votequorum_qdevice_poll(3)).

        `votequorum_ipc.qdevice.run_qdevice` makes this call in time, with the right ring id.

        The vote is lost unless this is repeated within quorum.device.timeout (10 s by default), and after a
        membership change within quorum.device.sync_timeout (30 s). `cast_vote` is a uint32, as in C: the
        device votes unless it is 0. `ring_id` is that of the last `NodelistNotification`; an older one raises
        `MessageError`. Raises `NotExist` when no device is registered, `InvalidParam` when it has another
        name or the vote is no uint32, `Access` when the configuration does not allow a device.
        """
        try:
            vote = int.from_bytes(int(cast_vote).to_bytes(4), signed=True)  # the message has an int32
        except OverflowError:
            raise InvalidParam(f"cast_vote is a uint32, not {cast_vote}") from None
        await self._call(
            Call(
                wire.QDEVICE_POLL,
                wire.STATUS_RESPONSE,
                name=_device_name(name),
                cast_vote=vote,
                ring_id=ring_id,
            )
        )

    async def qdevice_master_wins(self, name: str, allow: bool) -> None:
        """Say whether the partition with the device's vote is quorate, however many votes it lacks
        (votequorum_qdevice_master_wins(3)).

        Raises `NotExist`, `InvalidParam` and `Access` as `qdevice_poll` does.
        """
        await self._call(
            Call(wire.QDEVICE_MASTER_WINS, wire.STATUS_RESPONSE, name=_device_name(name), allow=int(allow))
        )

    async def qdevice_set_extra_info(self, data: bytes) -> None:
        """Publish up to 4096 bytes about this node's device. Needs a corosync newer than 3.1.10.

        Raises `InvalidParam` for more bytes, and on a daemon that does not know the call.
        """
        if len(data) > QDEVICE_EXTRA_INFO_MAXSIZE:
            raise InvalidParam(f"extra info has at most {QDEVICE_EXTRA_INFO_MAXSIZE} bytes, not {len(data)}")
        await self._call(Call(wire.QDEVICE_SET_EXTRA_INFO, wire.STATUS_RESPONSE, extra_info=data))

    async def qdevice_get_extra_info(self, nodeid: int) -> bytes:
        """Return what a node's device has published. Needs a corosync newer than 3.1.10.

        Raises `InvalidParam` on a daemon that does not know the call.
        """
        most = wire.QDEVICE_GET_EXTRA_INFO_RESPONSE.least_size + QDEVICE_EXTRA_INFO_MAXSIZE
        answer = await self._call(
            Call(wire.QDEVICE_GET_EXTRA_INFO, wire.QDEVICE_GET_EXTRA_INFO_RESPONSE, nodeid=nodeid),
            response_size=most,
        )
        return bytes(answer.extra_info)


def _node_info(response: wire.GetinfoResponse) -> NodeInfo:
    return NodeInfo(
        response.nodeid,
        _STATES.get(response.state) or NodeState(response.state),
        response.votes,
        response.expected_votes,
        response.highest_expected,
        response.total_votes,
        response.quorum,
        _flags(response.flags),
        response.qdevice_votes,
        response.qdevice_name,
    )


def _device_name(name: str) -> str:
    if not isinstance(name, str):
        raise InvalidParam(f"a quorum device's name is a str, not {name!r}")
    size = len(encode_text(name, "name"))
    if not 0 < size < QDEVICE_MAX_NAME_LEN or "\0" in name:
        raise InvalidParam(
            f"a quorum device's name has 1 to {QDEVICE_MAX_NAME_LEN - 1} bytes and no NUL; this has {size}"
        )
    return name


def _quorum_notification(event: wire.QuorumNotification) -> QuorumNotification:
    entries = ((nodeid, _STATES.get(state) or NodeState(state)) for nodeid, state in event.node_list)
    nodes = tuple(map(Node._make, entries))
    return QuorumNotification(event.context, bool(event.quorate), nodes)


EVENT_DECODERS: Final[dict[int, Callable[[bytes], VotequorumEvent]]] = {
    **event_decoder(wire.QUORUM_NOTIFICATION, _quorum_notification),
    **event_decoder(
        wire.NODELIST_NOTIFICATION,
        lambda event: NodelistNotification(event.context, event.ring_id, event.node_list),
    ),
    **event_decoder(
        wire.EXPECTEDVOTES_NOTIFICATION,
        lambda event: ExpectedVotesNotification(event.context, event.expected_votes),
    ),
    **event_decoder(
        wire.QDEVICE_EXTRA_INFO_NOTIFICATION,
        lambda event: QdeviceExtraInfoNotification(event.context, event.nodeid, event.extra_info),
    ),
}
