"""The cpg service: closed process groups. Programs on several nodes find each other and send messages, which
all members receive in one order.

Strategy: each call of the C library is a method of its name. A handle joins one group, once, as in corosync.
Messages and changes of membership are events, and all members see them in the same order. So a message is
sent when it comes back to its sender, not when `mcast` returns.

A message that does not fit a request goes in fragments, whole or not at all: corosync refuses the next
fragment when the group has changed in between, and the sender starts again. Receivers put fragments together
by sender, and drop what they have of a sender that leaves.

Sources: corosync's include/corosync/cpg.h, lib/cpg.c, exec/cpg.c, man cpg_*(3), cpg_overview(3).
"""

from __future__ import annotations

import os
import weakref
from collections.abc import Awaitable, Callable, Collection
from typing import Any, Final, TypeVar

from .errors import Busy, CsError, Exist, Interrupt, InvalidParam, MessageError, NotExist, TooBig, TryAgain
from .handle import Handle, event_decoder
from .ipc import Address, Connection, connect
from .ipc.backend import move_on_after, sleep
from .ipc.connecting import connecting
from .retry import Backoff
from .types import CpgAddress, CpgConfchg, CpgEvent, CpgMessage, CpgReason, CpgTotemConfchg
from .wire import cpg as wire
from .wire.call import Call

T = TypeVar("T")

SERVICE: Final = "cpg"

MAX_MESSAGE_SIZE: Final = 64 << 20
"""The most bytes of a message. corosync has no limit; a member holds up to this much for each sender."""

MAX_UNFINISHED_SIZE: Final = 16 * MAX_MESSAGE_SIZE
"""The most bytes that a member holds of messages whose last part is still to come."""

_OVERHEAD: Final = 1024
"""What a sender counts for, in bytes, however little it has sent."""

_FRAGMENT: Final = wire.MAX_MSG_SIZE - 1024
"""The most bytes of a message in one request, as in the C library."""

_FIRST_PAUSE: Final = 0.001
_LONGEST_PAUSE: Final = 0.05
"""Seconds between two attempts while the daemon is busy: at first, and at most."""

_GOODBYE: Final = 5.0
"""Seconds that a daemon may take to confirm the last messages at the end of a `with` block."""

_MAX_PID: Final = 1 << 22
"""Linux gives processes lower ids than this (PID_MAX_LIMIT)."""

_HINTS: Final = {
    "join EXIST": (
        "a handle joins one group, once, and two handles of a process cannot be in the same group: finalize "
        "the handle that joined before, even if it has left, and initialize another one"
    ),
    "leave NOT_EXIST": "this handle is in no group",
}


class Cpg(Handle[CpgEvent]):
    """A handle on the cpg service of the daemon on this machine.

    Any number of tasks may call at once. Cancelling a call leaves the handle usable. While the daemon is busy
    or the nodes synchronise, calls wait, for as long as their caller allows. Each call raises, besides what
    it lists: `Library` when the daemon is gone, `BadHandle` when the handle was finalized, `MessageError` for
    an answer that cannot be decoded.
    """

    member: CpgAddress | None = None
    """This handle as all members see it; None before it has joined."""

    def __init__(
        self, connection: Connection, callbacks: dict[str, Callable[[Any], Any] | None], flags: int
    ) -> None:
        """Not public: use `initialize`."""
        events: dict[int, Callable[[bytes], CpgEvent | None]] = {
            **event_decoder(
                wire.DELIVER_CALLBACK,
                lambda event: CpgMessage(event.group_name, _sender(event), event.message),
            ),
            **event_decoder(wire.PARTIAL_DELIVER_CALLBACK, self._add_fragment),
            **event_decoder(wire.CONFCHG_CALLBACK, self._confchg),
            **event_decoder(
                wire.TOTEM_CONFCHG_CALLBACK, lambda event: CpgTotemConfchg(event.ring_id, event.member_list)
            ),
        }
        super().__init__(connection, events, callbacks, _HINTS)
        self._flags = flags
        self._group: str | None = None
        """The group that this handle has joined, or may have joined."""
        self._pid = os.getpid()
        self._has_left = False
        self._sends_fragments = False
        self._begun: dict[CpgAddress, bytearray] = {}
        """What has arrived of messages whose last fragment is still to come."""

    @classmethod
    @connecting
    async def initialize(
        cls,
        *,
        deliver: Callable[[CpgMessage], Awaitable[None] | None] | None = None,
        confchg: Callable[[CpgConfchg], Awaitable[None] | None] | None = None,
        totem_confchg: Callable[[CpgTotemConfchg], Awaitable[None] | None] | None = None,
        deliver_initial_totem_conf: bool = False,
        address: Address = None,
        server_uids: Collection[int] | None = None,
    ) -> Cpg:
        """Connect to the service (cpg_initialize(3), cpg_model_initialize(3)).

        `dispatch` calls the callbacks, which are plain or async functions of one event. Each change of the
        cluster's membership brings a `CpgTotemConfchg`; with `deliver_initial_totem_conf` the current one
        comes right after the `CpgConfchg` of joining. Other arguments and errors are
        `Votequorum.initialize`'s. A connection takes 3 MiB of /dev/shm, as in C.
        """
        connection = await connect(
            SERVICE, max_msg_size=wire.MAX_MSG_SIZE, address=address, server_uids=server_uids
        )
        connection.leave_events()
        callbacks = {"CpgMessage": deliver, "CpgConfchg": confchg, "CpgTotemConfchg": totem_confchg}
        flags = wire.DELIVER_INITIAL_TOTEM_CONF if deliver_initial_totem_conf else 0
        return cls(connection, callbacks, flags)

    async def finalize(self) -> None:
        """End the connection and free everything, after the daemon has taken all messages (cpg_finalize(3)).

        A member that has not left leaves with `CpgReason.PROCDOWN`. If cancelled, the last messages may be
        lost. Raises `BadHandle` the second time, as in C; leaving the block afterwards does not.
        """
        try:
            if not self._finalized:
                await self._call(Call(wire.FINALIZE, wire.FINALIZE_RESPONSE))
        except CsError:
            pass  # the daemon is gone, and this handle with it
        finally:
            await super().finalize()

    async def __aexit__(self, *exc_info: object) -> None:
        with move_on_after(_GOODBYE):
            await super().__aexit__(*exc_info)

    # --- groups ---

    async def join(self, group: str) -> None:
        """Join a group (cpg_join(3)). The `CpgConfchg` that follows has this process in `joined`.

        A name has 1 to 128 bytes. Many C programs count the NUL at the end: their group is "name\\0" here.
        Raises `Exist` if this handle has joined a group before, even if it has left it, or if another handle
        of this process has joined this group. If cancelled, call it again to finish joining.
        """
        if not group:
            # The daemon takes it, but does not tell the other members when this one ends.
            raise InvalidParam("a group's name has at least 1 byte")
        if self.member is not None or self._group not in (None, group):
            raise Exist(_HINTS["join EXIST"])
        nodeid = await self.local_get()
        may_have_joined, self._group = self._group is not None, group
        try:
            try:
                await self._join(group)
            except Exist:
                if self._has_sibling_in(group):
                    raise
                if not may_have_joined:
                    # A process in another container has the same id.
                    self._pid = _MAX_PID + int.from_bytes(os.urandom(3))
                    await self._join(group)
        except CsError:
            self._group = None
            raise
        self.member = CpgAddress(nodeid, self._pid)
        _members.add(self)

    async def _join(self, group: str) -> None:
        call = Call(wire.JOIN, wire.JOIN_RESPONSE, group_name=group, pid=self._pid, flags=self._flags)
        await self._patiently(self._call, call)

    def _has_sibling_in(self, group: str) -> bool:
        """Return whether another handle of this process is in the group, at the same daemon."""
        return any(
            each._group == group and each._connection.server_pid == self._connection.server_pid
            for each in _members
            if not each._finalized
        )

    async def leave(self) -> None:
        """Leave the group (cpg_leave(3)). The `CpgConfchg` that follows has this process in `left`.

        Raises `NotExist` if this handle is in no group. To join again, initialize another handle.
        """
        if self._group is None or self._has_left:
            raise NotExist(_HINTS["leave NOT_EXIST"])
        call = Call(wire.LEAVE, wire.LEAVE_RESPONSE, group_name=self._group, pid=self._pid)
        try:
            await self._patiently(self._call, call)
        except NotExist:
            if self.member is None:
                raise
            # An earlier call was cancelled after corosync had got it.
        self._has_left = True

    async def membership_get(self, group: str) -> tuple[CpgAddress, ...]:
        """Return the members of any group, ordered by node id and pid (cpg_membership_get(3))."""
        answer = await self._call(Call(wire.MEMBERSHIP, wire.MEMBERSHIP_RESPONSE, group_name=group))
        size, raw = wire.ADDRESS.sizeof(), answer.member_list
        if answer.member_count * size > len(raw):
            raise MessageError(f"{answer.member_count} in {len(raw)} bytes", field="membership.member_count")
        members = wire.ADDRESS[answer.member_count].parse(raw)
        return tuple(CpgAddress(member.nodeid, member.pid) for member in members)

    async def local_get(self) -> int:
        """Return this node's id (cpg_local_get(3))."""
        answer = await self._call(Call(wire.LOCAL_GET, wire.LOCAL_GET_RESPONSE))
        return int(answer.local_nodeid)

    async def groups(self) -> list[str]:
        """Return the names of all groups that have members (cpg_iteration_initialize(3))."""
        return [item.group for item in await self._items(wire.ITERATION_NAME_ONLY)]

    async def members(self) -> dict[str, tuple[CpgAddress, ...]]:
        """Return the members of all groups (cpg_iteration_initialize(3))."""
        groups: dict[str, tuple[CpgAddress, ...]] = {}
        for item in await self._items(wire.ITERATION_ALL):
            groups[item.group] = (*groups.get(item.group, ()), CpgAddress(item.nodeid, item.pid))
        return groups

    async def _items(self, kind: int) -> list[wire.IterationNextResponse]:
        begin = Call(
            wire.ITERATION_INITIALIZE, wire.ITERATION_INITIALIZE_RESPONSE, group_name=b"", iteration_type=kind
        )
        return await self._iteration(begin, _iteration_next, _iteration_finalize)

    # --- sending ---

    async def mcast(self, message: bytes) -> None:
        """Send a message to all members of the group, this one included (cpg_mcast_joined(3)).

        The message is delivered, and has its place in the order, when it comes back as an event, and not when
        this returns. Raises `NotExist` if this handle is in no group, `TooBig` for more than
        `MAX_MESSAGE_SIZE` bytes. If cancelled, the message may be delivered or not, but never in part.
        """
        if self.member is None or self._has_left:
            raise NotExist("only members send to a group: join it first")
        if len(message) > MAX_MESSAGE_SIZE:
            raise TooBig(f"{len(message)} bytes, but a message has at most {MAX_MESSAGE_SIZE}")
        if len(message) <= _FRAGMENT:
            request = wire.MCAST.encode(guarantee=wire.AGREED, message=message)
            await self._patiently(self._connection.send, request)
        else:
            await self._patiently(self._mcast_fragments, message)

    async def _mcast_fragments(self, message: bytes) -> None:
        if self._sends_fragments:
            raise TryAgain("another task sends fragments, and receivers cannot tell them apart")
        self._sends_fragments = True
        try:
            start = 0
            while start < len(message):
                end = start + _FRAGMENT
                type_ = wire.PARTIAL_LAST if end >= len(message) else wire.PARTIAL_CONTINUED
                try:
                    call = Call(
                        wire.PARTIAL_MCAST,
                        wire.PARTIAL_MCAST_RESPONSE,
                        guarantee=wire.AGREED,
                        msglen=len(message),
                        type=type_ if start else wire.PARTIAL_FIRST,
                        message=message[start:end],
                    )
                    await self._patiently(self._call, call)
                    start = end
                except Interrupt:
                    # The group changed. The first fragment makes the receivers drop what they have.
                    start = 0
        finally:
            self._sends_fragments = False

    async def _patiently(self, call: Callable[..., Awaitable[T]], *args: Any) -> T:
        """Make a call, and repeat it while the daemon is busy."""
        backoff = Backoff(_FIRST_PAUSE, _LONGEST_PAUSE)
        while True:
            try:
                return await call(*args)
            except (TryAgain, Busy):  # Busy while the join is still on its way round the cluster
                await sleep(backoff.pause())

    # --- events ---

    def _add_fragment(self, event: wire.PartialDeliverCallback) -> CpgMessage | None:
        """Return the message whose last fragment this is, or None."""
        sender = _sender(event)
        if event.type == wire.PARTIAL_FIRST:
            self._begun[sender] = bytearray()
        if sender not in self._begun:
            # It began before this process joined.
            return None
        message = self._begun[sender]
        message += event.message
        if sum(len(begun) + _OVERHEAD for begun in self._begun.values()) > MAX_UNFINISHED_SIZE:
            del self._begun[sender]
            text = f"more than {MAX_UNFINISHED_SIZE} bytes of messages wait for their last parts"
            raise MessageError(text, field="partial_deliver_callback")
        complete = event.type == wire.PARTIAL_LAST
        if len(message) > min(event.msglen, MAX_MESSAGE_SIZE) or (complete and len(message) < event.msglen):
            del self._begun[sender]
            text = f"{event.msglen}, but {len(message)} bytes have come, and at most {MAX_MESSAGE_SIZE} may"
            raise MessageError(text, field="partial_deliver_callback.msglen")
        if not complete:
            return None
        del self._begun[sender]
        return CpgMessage(event.group_name, sender, bytes(message))

    def _confchg(self, event: wire.ConfchgCallback) -> CpgConfchg:
        left = _changes(event.left_list)
        for member in left:
            self._begun.pop(member, None)
        members = tuple(CpgAddress(nodeid, pid) for nodeid, pid, _ in event.member_list)
        return CpgConfchg(event.group_name, members, _changes(event.joined_list), left)


_members: Final = weakref.WeakSet[Cpg]()
"""The handles of this process that have joined a group."""


def _changes(addresses: tuple[tuple[int, int, int], ...]) -> dict[CpgAddress, CpgReason]:
    try:
        return {CpgAddress(nodeid, pid): CpgReason(reason) for nodeid, pid, reason in addresses}
    except ValueError as error:
        raise MessageError(str(error), field="confchg_callback.reason") from None


def _iteration_next(iterator: wire.IterationInitializeResponse) -> Call[wire.IterationNextResponse]:
    return Call(wire.ITERATION_NEXT, wire.ITERATION_NEXT_RESPONSE, iteration_handle=iterator.iteration_handle)


def _iteration_finalize(iterator: wire.IterationInitializeResponse) -> Call[Any]:
    handle = iterator.iteration_handle
    return Call(wire.ITERATION_FINALIZE, wire.ITERATION_FINALIZE_RESPONSE, iteration_handle=handle)


def _sender(event: wire.DeliverCallback | wire.PartialDeliverCallback) -> CpgAddress:
    return CpgAddress(event.nodeid, event.pid)
