"""Exposes the model's quorum service to IPC clients. Source: exec/vsf_quorum.c of corosync 3.1.7."""

from __future__ import annotations

from typing import ClassVar

from ...cluster import messages
from ...types import QuorumNodelistNotification, QuorumV0Notification, QuorumV1Notification
from ...wire import quorum as wire
from ..service import Route, routes
from .base import ModelService, encoder, forward, track_flags


class QuorumService(ModelService):
    name = "quorum"
    number = 3

    routes: ClassVar[dict[int, Route]] = routes(
        forward(wire.GETQUORATE, lambda m: messages.GetQuorate()),
        forward(wire.TRACKSTART, lambda m: messages.TrackStart(track_flags(m.track_flags))),
        forward(wire.TRACKSTOP, lambda m: messages.TrackStop()),
        forward(wire.GETTYPE, lambda m: messages.GetType()),
        forward(wire.MODEL_GETTYPE, lambda m: messages.ModelGetType(m.model)),
    )

    events: ClassVar = {
        QuorumV0Notification: encoder(wire.NOTIFICATION, ["quorate", "ring_seq", "view_list"]),
        QuorumV1Notification: encoder(wire.V1_QUORUM_NOTIFICATION, ["ring_id", "quorate", "view_list"]),
        QuorumNodelistNotification: encoder(
            wire.V1_NODELIST_NOTIFICATION, ["ring_id", "member_list", "joined_list", "left_list"]
        ),
    }
