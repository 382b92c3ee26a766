"""The group of a lock: its members' messages, and what corosync tells about rings and quorum.

Messages are JSON, in a group of the lock's name. What cannot be read is no message of a member.
"""

from __future__ import annotations

import contextlib
import json
import math
import os
from typing import Final, Self, cast

from .._util.kernel import boottime
from ..addresses import Address, locate, sibling
from ..cmap import Cmap
from ..cpg import Cpg
from ..errors import InvalidParam
from ..ipc import wait_for_any
from ..ipc.backend import move_on_after, shielded
from ..node.nodelist import PREFIX, listed_nodes
from ..quorum import Quorum
from ..types import (
    ALL_TRACK_TYPES,
    CpgConfchg,
    CpgTotemConfchg,
    QuorumNodelistNotification,
    QuorumType,
    QuorumV1Notification,
    RingId,
)
from ..votequorum import Votequorum
from .rules import HEARTBEAT, Contender, Message, Says, Terms

_GROUP: Final = "votequorum-ipc:{}"
_LONGEST_NAME: Final = 128 - len(_GROUP.format(""))
"""Bytes of a lock's name: a group's name has 128."""

_CLOSING: Final = 1.5
"""How many seconds the end of the connections may take if corosync does not answer."""

_RELOADS: Final = "config.reload_in_progress"


class LockGroup:
    """One member's connections to the group of a lock. `connect` makes them, and `aclose` ends them."""

    def __init__(self, name: str, address: Address) -> None:
        """Raises `InvalidParam` for an invalid name or address of a daemon."""
        size = len(os.fsencode(name))
        if not 0 < size <= _LONGEST_NAME or "\0" in name:
            raise InvalidParam(f"a lock's name has 1 to {_LONGEST_NAME} bytes, and no NUL: {name!r}")
        for service in ("cpg", "quorum", "cmap"):
            # A socket leads to one service, and `sibling` refuses it.
            locate(service, cast("str | None", sibling(address, service)))
        self._name = _GROUP.format(name)
        self._address = address
        self._connections = contextlib.AsyncExitStack()
        self.cmap: Cmap
        self.votequorum: Votequorum | None = None
        """Without a quorum provider there is none."""
        self.names: dict[int, str] = {}
        """The names of nodes; empty for a node that has none."""
        self._node_id = 0
        self._in_group = False
        self.unsettled = True
        """Whether the configuration may have changed. Whoever has read it sets this to False."""

    async def connect(self) -> Self:
        """Join the group."""
        address = self._address
        async with contextlib.AsyncExitStack() as stack:
            enter = stack.enter_async_context
            self._quorum = await enter(Quorum.initialize(address=sibling(address, "quorum")))
            await self._quorum.trackstart()
            self.votequorum = None
            if self._quorum.quorum_type is QuorumType.SET:
                self.votequorum = await enter(Votequorum.initialize(address=sibling(address, "votequorum")))
            self.cmap = await enter(Cmap.initialize(address=sibling(address, "cmap")))
            await self.cmap.track_add(_RELOADS, ALL_TRACK_TYPES)
            nodes = listed_nodes(await self.cmap.items(PREFIX))
            self.names.update((node_id, name) for node_id, (name, _) in nodes.items())
            cpg = Cpg.initialize(deliver_initial_totem_conf=True, address=sibling(address, "cpg"))
            self._cpg = await enter(cpg)
            self._node_id = await self._cpg.local_get()
            self._in_group, self.unsettled = False, True
            await self._cpg.join(self._name)
            self._connections = stack.pop_all()
        return self

    async def aclose(self) -> None:
        """End the connections, also to a corosync that does not answer."""
        await shielded(_CLOSING, self._connections.aclose)

    def node(self, node_id: int) -> tuple[str, bool]:
        """A node's name, empty if the node list has none, and whether it is this one."""
        return self.names.get(node_id, ""), node_id == self._node_id

    async def say(self, message: Message) -> None:
        """Send it, or drop it if corosync does not take it soon."""
        with move_on_after(HEARTBEAT):
            await self._cpg.mcast(encode(message))

    async def wait(self, seconds: float) -> None:
        """Wait until there is something to `tell`, for at most that long."""
        await wait_for_any([handle.connection for handle in (self._quorum, self._cpg, self.cmap)], seconds)

    def tell(self, contender: Contender) -> None:
        """Pass on what has happened. Raises `CsError` when the connection is lost."""
        while (key := self.cmap.next_event_nowait()) is not None:
            self.unsettled = self.unsettled or not key.new
        while (decision := self._quorum.next_event_nowait()) is not None:
            if isinstance(decision, QuorumV1Notification):
                self.unsettled = True
                contender.decided(decision.ring_id, decision.quorate, boottime())
            elif self.votequorum is None and isinstance(decision, QuorumNodelistNotification):
                contender.decided(decision.ring_id, True, boottime())
        while (event := self._cpg.next_event_nowait()) is not None:
            if isinstance(event, CpgConfchg):
                self._in_group = True  # corosync tells only members who joined, and so first of this one
            elif isinstance(event, CpgTotemConfchg):
                # What others said before this member has joined, it has not heard.
                if self._in_group:
                    contender.joined(event.ring_id, boottime())
            elif (message := decode(event.message)) is not None:
                contender.heard(message, event.sender.nodeid, boottime())


def encode(message: Message) -> bytes:
    """A message for the group. Later releases may add keys, but change none: nodes are updated one by one."""
    terms = message.terms
    fields = {
        "says": message.kind.value,
        "id": message.id,
        "ring": message.ring,
        "sent": message.sent,
        "terms": [terms.lease, terms.stop_within, terms.device],
    }
    return json.dumps(fields).encode()


def decode(raw: bytes) -> Message | None:
    """Return the message, or None if no member of this group would send that."""
    try:
        fields = json.loads(raw)
        ring = fields["ring"]
        terms = [float(seconds) for seconds in fields["terms"][:3]]
        sent = float(fields["sent"])
        if not all(0 <= seconds < math.inf for seconds in (*terms, sent)):
            return None
        return Message(
            Says(fields["says"]),
            str(fields["id"]),
            None if ring is None else RingId(int(ring[0]), int(ring[1])),
            sent,
            Terms(*terms),
        )
    except (ValueError, TypeError, LookupError, OverflowError, RecursionError):
        return None
