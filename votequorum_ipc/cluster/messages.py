"""The inputs and outputs of a node: requests, responses, and multicasts between nodes.

These are immutable values that know nothing about their wire format. Events are defined in
`votequorum_ipc.types`. The names follow corosync's ipc_votequorum.h, ipc_quorum.h and ipc_cpg.h, and the
docstring of each request gives its service and message id.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from ..errors import CsErrorCode
from ..types import (
    CpgEvent,
    CpgMessage,
    NodeInfo,
    QuorumEvent,
    QuorumType,
    RingId,
    TrackFlags,
    VotequorumEvent,
)


class ServiceKind(enum.StrEnum):
    """The services that the model implements."""

    VOTEQUORUM = "votequorum"
    QUORUM = "quorum"
    CPG = "cpg"


class Request:
    """Base class of client requests."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class GetInfo(Request):
    """votequorum 0. Returns a `NodeInfo`, or fails with NOT_EXIST. Node id 0 selects the local node."""

    nodeid: int = 0


@dataclass(frozen=True, slots=True)
class SetExpected(Request):
    """votequorum 1. Sets the cluster's expected votes.

    Fails with INVALID_PARAM if the new value is lower than the number of votes present, or if the partition
    would lose quorum.
    """

    expected_votes: int


@dataclass(frozen=True, slots=True)
class SetVotes(Request):
    """votequorum 2. Sets a node's votes.

    Fails with NAME_NOT_FOUND if the node is unknown, and with INVALID_PARAM if the votes present after the
    change would not reach the quorum.
    """

    nodeid: int
    votes: int


@dataclass(frozen=True, slots=True)
class TrackStart(Request):
    """votequorum 3 and quorum 1. Starts tracking changes.

    Fails with EXIST if the client is already tracking. The quorum service ignores `context`.
    """

    flags: TrackFlags = TrackFlags.CHANGES
    context: int = 0


@dataclass(frozen=True, slots=True)
class TrackStop(Request):
    """votequorum 4 and quorum 2. votequorum fails with NOT_EXIST if the client is not tracking."""


@dataclass(frozen=True, slots=True)
class QdeviceRegister(Request):
    """votequorum 5. Fails with EXIST if the partition already has a device with a different name."""

    name: str


@dataclass(frozen=True, slots=True)
class QdeviceUnregister(Request):
    """votequorum 6. Unregisters the device.

    Fails with NOT_EXIST if no device is registered on this node, and with INVALID_PARAM if the device has a
    different name.
    """

    name: str


@dataclass(frozen=True, slots=True)
class QdeviceUpdate(Request):
    """votequorum 7. Renames the device. The errors are the same as for `QdeviceUnregister`."""

    oldname: str
    newname: str


@dataclass(frozen=True, slots=True)
class QdevicePoll(Request):
    """votequorum 8. Reports the device's vote. Fails with MESSAGE_ERROR if `ring_id` is not current."""

    name: str
    cast_vote: bool
    ring_id: RingId


@dataclass(frozen=True, slots=True)
class QdeviceMasterWins(Request):
    """votequorum 9. Sets whether the device's vote alone makes a partition quorate."""

    name: str
    allow: bool


@dataclass(frozen=True, slots=True)
class QdeviceSetExtraInfo(Request):
    """votequorum 10, added after corosync 3.1.10. Like 3.1.7, the model rejects it with INVALID_PARAM."""

    data: bytes


@dataclass(frozen=True, slots=True)
class QdeviceGetExtraInfo(Request):
    """votequorum 11, added after corosync 3.1.10. Like 3.1.7, the model rejects it with INVALID_PARAM."""

    nodeid: int


@dataclass(frozen=True, slots=True)
class GetQuorate(Request):
    """quorum 0. Returns a bool."""


@dataclass(frozen=True, slots=True)
class GetType(Request):
    """quorum 3. Returns a `QuorumType`."""


@dataclass(frozen=True, slots=True)
class ModelGetType(Request):
    """quorum 4. Selects the event model. Fails with INVALID_PARAM unless `model` is 0 or 1."""

    model: int


@dataclass(frozen=True, slots=True)
class CpgJoin(Request):
    """cpg 0. Joins a group.

    Fails with EXIST if the client or its process has already joined, and with TRY_AGAIN if the process is
    still leaving the group.
    """

    group: str
    pid: int
    deliver_initial_totem_conf: bool = False


@dataclass(frozen=True, slots=True)
class CpgLeave(Request):
    """cpg 1. Fails with BUSY while the client is joining, and with NOT_EXIST if it is not in a group."""

    group: str
    pid: int


@dataclass(frozen=True, slots=True)
class CpgMcast(Request):
    """cpg 2 (a whole message, without a response) and cpg 12 (a fragment).

    Fails with NOT_EXIST if the client is not in a group, and with INTERRUPT if the group has changed since
    the first fragment.
    """

    message: bytes
    msglen: int = 0
    """For a fragment, the size of the whole message in bytes."""
    type: int | None = None
    """1 for the first fragment, 2 for a continuation, 3 for the last fragment; None for a whole message."""


@dataclass(frozen=True, slots=True)
class UnknownRequest(Request):
    """A message id that the service does not implement. Fails with INVALID_PARAM."""

    id: int


@dataclass(frozen=True, slots=True)
class Response:
    """The response to a request. `value` is None if the response consists of an error code only."""

    request: Request
    error: CsErrorCode = CsErrorCode.OK
    value: NodeInfo | bool | QuorumType | None = None


Handlers = Mapping[type, Callable[..., CsErrorCode | Response | None]]
"""A service's handlers, by request type.

A handler takes the service's state, the connection and the request, and returns a response or an error code.
It returns None if it will respond later, or if the request has no response.
"""


@dataclass(frozen=True, slots=True)
class ConnectionClosed:
    """Signals that the connection's node has stopped. This is always the connection's last output."""


@dataclass(frozen=True, slots=True)
class Conn:
    """A client connection. `number` is unique within a `Cluster`."""

    nodeid: int
    service: ServiceKind
    number: int


@dataclass(frozen=True, slots=True)
class CpgFragment(CpgMessage):
    """A delivered fragment of a cpg message. The fields are those of `CpgMcast`."""

    msglen: int
    type: int


Output = Response | VotequorumEvent | QuorumEvent | CpgEvent | CpgFragment | ConnectionClosed
"""Anything that can be sent to a client."""


class NodeFlags:
    """votequorum's NODE_FLAGS_* bits. They are plain ints because enum operations are too slow here."""

    QUORATE = 1
    LEAVING = 2
    WFASTATUS = 4
    FIRST = 8
    QDEVICE_REGISTERED = 16
    QDEVICE_ALIVE = 32
    QDEVICE_CAST_VOTE = 64
    QDEVICE_MASTER_WINS = 128


class Multicast(NamedTuple):
    """A message to all nodes of a partition. Instead of bytes, it carries a handler for each node to run."""

    service: ServiceKind
    """The service whose state is passed to `handle`."""
    handle: Callable[..., None]
    """Called with the service's state, the sender's node id, and `args`."""
    args: tuple[Any, ...]
