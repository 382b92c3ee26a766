"""Members and events of closed process groups."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from .nodes import RingId

_PROBE_GROUP_PREFIX: Final = "votequorum-ipc-probe:"
"""The start of the group names that `node._following.token_probe` uses."""


class CpgReason(enum.IntEnum):
    """Why a member joined or left (`cpg_reason_t`)."""

    UNDEFINED = 0
    JOIN = 1
    """The process joined."""
    LEAVE = 2
    """The process called `leave`."""
    NODEDOWN = 3
    """The process's node left the partition."""
    NODEUP = 4
    """The process's node joined the partition."""
    PROCDOWN = 5
    """The process exited or disconnected without calling `leave`, or its node's daemon shut down cleanly."""


class CpgAddress(NamedTuple):
    """A process in a group (`struct cpg_address` without the `reason` field).

    Attributes:
        nodeid: The id of the process's node.
        pid: The pid that the process joined with.
    """

    nodeid: int
    pid: int

    @property
    def node_id(self) -> int:
        """The same as `nodeid`."""
        return self.nodeid


@dataclass(frozen=True, slots=True)
class CpgMessage:
    """A message to the group. All members receive messages in the same order (`cpg_deliver_fn_t`).

    Attributes:
        group: The group's name.
        sender: The process that sent the message.
        message: The payload.
    """

    group: str
    sender: CpgAddress
    message: bytes


@dataclass(frozen=True, slots=True)
class CpgConfchg:
    """Members joined or left the group (`cpg_confchg_fn_t`).

    Attributes:
        group: The group's name.
        members: The members after the change, sorted by node id and pid.
        joined: The processes that joined, each with the reason.
        left: The processes that left, each with the reason.
    """

    group: str
    members: tuple[CpgAddress, ...]
    joined: Mapping[CpgAddress, CpgReason] = field(hash=False)
    left: Mapping[CpgAddress, CpgReason] = field(hash=False)


@dataclass(frozen=True, slots=True)
class CpgTotemConfchg:
    """The cluster's membership changed (`cpg_totem_confchg_fn_t`).

    Attributes:
        ring_id: The id of the new membership.
        members: The node ids in this partition.
    """

    ring_id: RingId
    members: tuple[int, ...]


CpgEvent = CpgMessage | CpgConfchg | CpgTotemConfchg
"""Any event that `Cpg.events` can yield."""
