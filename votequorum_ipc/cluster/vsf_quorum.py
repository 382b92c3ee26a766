"""A node's `quorum` service, which reports whether the node is quorate and who the members are.

The service makes no decisions of its own. It gets the quorum state from votequorum through `set_quorum`, and
it works out which nodes have joined or left whenever a new ring forms. Clients that use protocol model 0 get
a single event with the quorum state and the members. With model 1, they also get a separate event for each
new node list.

Source: exec/vsf_quorum.c of corosync 3.1.7.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from typing import Final

from ..errors import CsErrorCode
from ..types import (
    QuorumEvent,
    QuorumNodelistNotification,
    QuorumType,
    QuorumV0Notification,
    QuorumV1Notification,
    RingId,
)
from .effects import Effects
from .messages import Conn, GetQuorate, GetType, Handlers, ModelGetType, Response, TrackStart, TrackStop

NO_RING = RingId(0, 0)
"""The ring id of a node that has not joined a ring yet."""


@dataclass(slots=True)
class VsfQuorum:
    """The state of the quorum service on one node."""

    effects: Effects
    quorate: bool = False
    quorum_type: QuorumType = QuorumType.SET
    """Whether a quorum provider is configured. If there is no provider, the node is always quorate."""
    ring_id: RingId = NO_RING
    view: tuple[int, ...] = ()
    sync_ring_id: RingId = NO_RING
    sync_members: tuple[int, ...] = ()
    trackers: dict[Conn, int] = field(default_factory=dict)
    models: dict[Conn, int] = field(default_factory=dict)

    def set_quorum(self, members: tuple[int, ...], quorate: bool, ring_id: RingId) -> None:
        """Record votequorum's decision, and notify the trackers even if nothing has changed."""
        self.view = members
        self.quorate = quorate
        self.ring_id = ring_id
        self.effects.notify(self.trackers, self._quorum_event)

    def synchronize(self, transitional: frozenset[int], members: tuple[int, ...], ring_id: RingId) -> None:
        """Report a new ring. A node that left and came back appears in both `left` and `joined`.

        Args:
            transitional: The members of the new ring that were also in this node's previous ring.
            members: The members of the new ring.
            ring_id: The id of the new ring.
        """
        left = tuple(nodeid for nodeid in self.sync_members if nodeid not in transitional)
        stayed = transitional.intersection(self.sync_members)
        joined = tuple(nodeid for nodeid in members if nodeid not in stayed)
        self.sync_members = members
        self.sync_ring_id = ring_id
        self.effects.notify(self.trackers, partial(self._nodelist_event, joined=joined, left=left))

    def disconnect(self, conn: Conn) -> None:
        self.trackers.pop(conn, None)
        self.models.pop(conn, None)

    def _quorum_event(self, conn: Conn, _context: int) -> QuorumEvent:
        if self.models.get(conn, 0) == 0:
            return QuorumV0Notification(self.quorate, self.ring_id.seq, self.view)
        return QuorumV1Notification(self.ring_id, self.quorate, self.view)

    def _nodelist_event(
        self, conn: Conn, _context: int, joined: tuple[int, ...] = (), left: tuple[int, ...] = ()
    ) -> QuorumNodelistNotification | None:
        if self.models.get(conn, 0) == 0:
            return None
        return QuorumNodelistNotification(self.sync_ring_id, self.sync_members, joined, left)

    def _getquorate(self, _conn: Conn, request: GetQuorate) -> Response:
        return Response(request, value=self.quorate)

    def _gettype(self, _conn: Conn, request: GetType) -> Response:
        return Response(request, value=self.quorum_type)

    def _model_gettype(self, conn: Conn, request: ModelGetType) -> Response:
        if request.model not in (0, 1):
            return Response(request, CsErrorCode.INVALID_PARAM, self.quorum_type)
        self.models[conn] = request.model
        return Response(request, value=self.quorum_type)

    def _trackstart(self, conn: Conn, request: TrackStart) -> CsErrorCode:
        return self.effects.track(self.trackers, conn, request, self._nodelist_event, self._quorum_event)

    def _trackstop(self, conn: Conn, _request: TrackStop) -> CsErrorCode:
        # This succeeds even if the client wasn't tracking. corosync 3.1.7 sets the error to NOT_EXIST in that
        # case, but then overwrites it with OK.
        self.trackers.pop(conn, None)
        return CsErrorCode.OK


HANDLERS: Final[Handlers] = {
    GetQuorate: VsfQuorum._getquorate,
    TrackStart: VsfQuorum._trackstart,
    TrackStop: VsfQuorum._trackstop,
    GetType: VsfQuorum._gettype,
    ModelGetType: VsfQuorum._model_gettype,
}
