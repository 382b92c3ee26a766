"""A simulated quorum device that casts a fixed vote and always polls before its timeout expires."""

from __future__ import annotations

import contextlib

from ...cluster import (
    ConnectionClosed,
    Output,
    QdevicePoll,
    QdeviceRegister,
    QdeviceUnregister,
    Request,
    Response,
    ServiceKind,
    TrackStart,
)
from ...errors import Access, CsErrorCode, Library, error_from_code
from ...types import NodelistNotification, RingId
from ..engine import Engine

_POLLS_PER_TIMEOUT = 3


class SimulatedDevice:
    """The quorum device of one node. It calls the cluster model directly instead of going through IPC.

    Attributes:
        is_running: False once the node has stopped or the device has been unregistered.

    Raises:
        Access: If no device is configured.
        Exist: If a device with a different name is registered.
    """

    def __init__(self, engine: Engine, nodeid: int, name: str, vote: bool) -> None:
        if engine.model.config.device is None:
            # votequorum would accept the registration, but the device would have no votes.
            raise Access("quorum.device.model is not set")
        self.name = name
        self.is_running = True
        self._engine = engine
        self._vote = vote
        self._ring_id: RingId | None = None
        self._error = CsErrorCode.OK
        self._alarm = -1
        self._conn = engine.attach(nodeid, ServiceKind.VOTEQUORUM, self._receive)
        engine.submit(self._conn, QdeviceRegister(name))
        if not self.is_running:
            raise error_from_code(self._error, f"cannot register a quorum device on node {nodeid}")
        if self._ring_id is None:
            # The registration is pending. Without an alarm, the engine could deliver its response late.
            self._schedule_poll()

    def set_vote(self, vote: bool) -> None:
        """Change the vote and poll immediately."""
        self._vote = vote
        self._poll()

    def withdraw(self) -> None:
        """Unregister the device and stop polling."""
        if self.is_running:
            self._submit(QdeviceUnregister(self.name))
            self._stop()

    def _receive(self, output: Output) -> None:
        if isinstance(output, NodelistNotification):
            self._ring_id = output.ring_id
            self._poll()
        elif isinstance(output, ConnectionClosed):
            self._stop()
        elif isinstance(output, Response) and isinstance(output.request, QdeviceRegister | QdevicePoll):
            # MESSAGE_ERROR only means that a new ring has formed since the poll was sent.
            if output.error not in (CsErrorCode.OK, CsErrorCode.MESSAGE_ERROR):
                self._error = output.error
                self._stop()
            elif isinstance(output.request, QdeviceRegister):
                self._submit(TrackStart())

    def _poll(self) -> None:
        self._engine.cancel_alarm(self._alarm)
        if self.is_running and self._ring_id is not None:
            self._submit(QdevicePoll(self.name, self._vote, self._ring_id))
        self._schedule_poll()

    def _schedule_poll(self) -> None:
        device = self._engine.model.config.device
        if self.is_running and device is not None:
            interval = device.timeout / 1000 / _POLLS_PER_TIMEOUT
            self._alarm = self._engine.set_alarm(interval, self._poll)

    def _submit(self, request: Request) -> None:
        # If the node has stopped, its last events reach us before `ConnectionClosed` does.
        with contextlib.suppress(Library):
            self._engine.submit(self._conn, request)

    def _stop(self) -> None:
        self.is_running = False
        self._engine.cancel_alarm(self._alarm)
        self._engine.detach(self._conn)
