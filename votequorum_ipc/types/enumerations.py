"""Enumerations and flags, named as in the C API.

`NodeState` and the flags accept unknown values, because a newer daemon may send them. Even corosync 3.1.7
sends a value that its headers don't define: it reports the state of a quorum device as 0.
"""

from __future__ import annotations

import enum
from typing import Final


class NodeState(enum.IntEnum):
    """The state of a node in votequorum (VOTEQUORUM_NODESTATE_* in votequorum.h).

    Any other value is preserved, with a name such as UNKNOWN_0. In events, a quorum device has that state,
    because corosync never sets its state.
    """

    MEMBER = 1
    DEAD = 2
    LEAVING = 3

    @classmethod
    def _missing_(cls, value: object) -> NodeState | None:
        if not isinstance(value, int):
            return None
        member = int.__new__(cls, value)
        member._name_ = f"UNKNOWN_{value}"
        member._value_ = value
        return member


class OpenFlag(enum.IntFlag):
    """An `IntFlag` that preserves unknown bits, but doesn't cache the values that contain them.

    `enum` caches every combination of bits that it sees, at about 400 bytes each. If we cached values with
    unknown bits, a peer could grow that cache to 4 billion entries.
    """

    @classmethod
    def _missing_(cls, value: object) -> object:
        member = super()._missing_(value)
        known = sum(int(flag) for flag in cls.__members__.values())
        if isinstance(member, cls) and member._value_ & ~known:
            cls._value2member_map_.pop(member._value_, None)
        return member


class InfoFlags(OpenFlag):
    """`NodeInfo.flags` (VOTEQUORUM_INFO_* in votequorum.h).

    A dead node keeps its last QDEVICE flags, so check `NodeInfo.node_state` first.

    Attributes:
        TWONODE: `two_node` is in effect: one vote out of two is enough for quorum.
        QUORATE: The local node has quorum, whichever node was queried.
        WAIT_FOR_ALL: `wait_for_all` is in effect, whether or not the node is still waiting.
        LAST_MAN_STANDING: `last_man_standing` is in effect: the expected votes fall after nodes fail.
        AUTO_TIE_BREAKER: `auto_tie_breaker` is in effect: one half of an even split keeps quorum.
        ALLOW_DOWNSCALE: `allow_downscale` is in effect: the expected votes fall after a clean shutdown.
        QDEVICE_REGISTERED: The queried node has a registered quorum device.
        QDEVICE_ALIVE: That device has polled within its timeout.
        QDEVICE_CAST_VOTE: That device casts its vote.
        QDEVICE_MASTER_WINS: That device has enabled `Votequorum.qdevice_master_wins`.
        QDEVICE_HAS_EXTRA_INFO: That device has set extra info (corosync 3.2.0 or later).
    """

    TWONODE = 1
    QUORATE = 2
    WAIT_FOR_ALL = 4
    LAST_MAN_STANDING = 8
    AUTO_TIE_BREAKER = 16
    ALLOW_DOWNSCALE = 32
    QDEVICE_REGISTERED = 64
    QDEVICE_ALIVE = 128
    QDEVICE_CAST_VOTE = 256
    QDEVICE_MASTER_WINS = 512
    QDEVICE_HAS_EXTRA_INFO = 1024


DEVICE_FLAGS: Final = (
    InfoFlags.QDEVICE_REGISTERED
    | InfoFlags.QDEVICE_ALIVE
    | InfoFlags.QDEVICE_CAST_VOTE
    | InfoFlags.QDEVICE_MASTER_WINS
    | InfoFlags.QDEVICE_HAS_EXTRA_INFO
)
"""The flags that describe one node's device. The remaining flags describe the cluster."""


class TrackFlags(OpenFlag):
    """Which events `trackstart` subscribes to (CS_TRACK_* in corotypes.h).

    Attributes:
        CURRENT: Report the current state once.
        CHANGES: Report the current state, and then every change.
        CHANGES_ONLY: Report every change, but don't send the current state first.
    """

    CURRENT = 1
    CHANGES = 2
    CHANGES_ONLY = 4


class DispatchFlags(enum.IntEnum):
    """How many events `dispatch` handles, and whether it blocks (CS_DISPATCH_* in corotypes.h).

    Attributes:
        ONE: Wait for one event and dispatch it.
        ALL: Dispatch all pending events without waiting.
        BLOCKING: Dispatch events until the handle is finalized or the connection is lost.
        ONE_NONBLOCKING: Dispatch one pending event, or raise `TryAgain` if there is none.
    """

    ONE = 1
    ALL = 2
    BLOCKING = 3
    ONE_NONBLOCKING = 4


class QuorumType(enum.IntEnum):
    """Whether a quorum provider is configured (QUORUM_FREE and QUORUM_SET in quorum.h)."""

    FREE = 0
    SET = 1
