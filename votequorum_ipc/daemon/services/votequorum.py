"""Exposes the model's votequorum service to IPC clients. Source: exec/votequorum.c of corosync 3.1.7."""

from __future__ import annotations

from typing import ClassVar

from ...cluster import messages
from ...types import ExpectedVotesNotification, NodelistNotification, QuorumNotification
from ...wire import votequorum as wire
from ..service import Route, routes
from .base import ModelService, encoder, forward, track_flags


class VotequorumService(ModelService):
    name = "votequorum"
    number = 5
    waits_for_sync = False

    routes: ClassVar[dict[int, Route]] = routes(
        forward(wire.GETINFO, lambda m: messages.GetInfo(m.nodeid)),
        forward(wire.SETEXPECTED, lambda m: messages.SetExpected(m.expected_votes)),
        forward(wire.SETVOTES, lambda m: messages.SetVotes(m.nodeid, m.votes)),
        forward(wire.TRACKSTART, lambda m: messages.TrackStart(track_flags(m.track_flags), m.context)),
        forward(wire.TRACKSTOP, lambda m: messages.TrackStop()),
        forward(wire.QDEVICE_REGISTER, lambda m: messages.QdeviceRegister(m.name)),
        forward(wire.QDEVICE_UNREGISTER, lambda m: messages.QdeviceUnregister(m.name)),
        forward(wire.QDEVICE_UPDATE, lambda m: messages.QdeviceUpdate(m.oldname, m.newname)),
        forward(wire.QDEVICE_POLL, lambda m: messages.QdevicePoll(m.name, bool(m.cast_vote), m.ring_id)),
        forward(wire.QDEVICE_MASTER_WINS, lambda m: messages.QdeviceMasterWins(m.name, bool(m.allow))),
    )

    events: ClassVar = {
        QuorumNotification: encoder(wire.QUORUM_NOTIFICATION, ["context", "quorate", "node_list"]),
        ExpectedVotesNotification: encoder(wire.EXPECTEDVOTES_NOTIFICATION, ["context", "expected_votes"]),
        NodelistNotification: encoder(wire.NODELIST_NOTIFICATION, ["context", "ring_id", "node_list"]),
    }
