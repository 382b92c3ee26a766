"""corosync's quorum protocol in pure Python: an async client, a definition of every message, and fuzzing.

`Votequorum`, `Quorum`, `Cmap`, `Cfg` and `Cpg` are the clients, for trio and asyncio, and `blocking` has them
for programs without an event loop. `wire` defines the messages in construct, `strategies` draws them for
hypothesis, and `testing` has a cluster to try all that on. `ipc` is the client half of libqb by itself.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any, Final

from . import errors, types
from .errors import *
from .retry import retry

if TYPE_CHECKING:
    from .cfg import Cfg
    from .cmap import Cmap
    from .cpg import Cpg
    from .node.follow import cluster_status
    from .node.watch import QuorumWatcher, watch_quorum
    from .quorum import Quorum
    from .running.coroutine import run_while_quorate
    from .types import (
        Change,
        ClusterStatus,
        Connected,
        CpgAddress,
        CpgConfchg,
        CpgMessage,
        CpgReason,
        CpgTotemConfchg,
        Device,
        DeviceChanged,
        DispatchFlags,
        ExpectedVotesChanged,
        ExpectedVotesNotification,
        InfoFlags,
        KeyChange,
        LinkStatus,
        Lost,
        Margin,
        Member,
        MembershipChanged,
        NameChanged,
        Node,
        NodeInfo,
        NodelistNotification,
        NodeState,
        NodeStatus,
        NodeVotesChanged,
        QdeviceExtraInfoNotification,
        QuorumChanged,
        QuorumNodelistNotification,
        QuorumNotification,
        QuorumState,
        QuorumType,
        QuorumV0Notification,
        QuorumV1Notification,
        QuorumView,
        RingId,
        RingStatus,
        ShutdownFlags,
        ShutdownNotification,
        TrackFlags,
        TrackType,
        TypedValue,
        ValueType,
        VotesChanged,
    )
    from .votequorum import Votequorum

__version__ = "0.1.0"

__path__.append(f"{__path__[0]}/_compat")  # modules that programs import at earlier names

__all__ = [
    "Cfg",
    "Change",
    "ClusterStatus",
    "Cmap",
    "Connected",
    "Cpg",
    "CpgAddress",
    "CpgConfchg",
    "CpgMessage",
    "CpgReason",
    "CpgTotemConfchg",
    "Device",
    "DeviceChanged",
    "DispatchFlags",
    "ExpectedVotesChanged",
    "ExpectedVotesNotification",
    "InfoFlags",
    "KeyChange",
    "LinkStatus",
    "Lost",
    "Margin",
    "Member",
    "MembershipChanged",
    "NameChanged",
    "Node",
    "NodeInfo",
    "NodeState",
    "NodeStatus",
    "NodeVotesChanged",
    "NodelistNotification",
    "QdeviceExtraInfoNotification",
    "Quorum",
    "QuorumChanged",
    "QuorumNodelistNotification",
    "QuorumNotification",
    "QuorumState",
    "QuorumType",
    "QuorumV0Notification",
    "QuorumV1Notification",
    "QuorumView",
    "QuorumWatcher",
    "RingId",
    "RingStatus",
    "ShutdownFlags",
    "ShutdownNotification",
    "TrackFlags",
    "TrackType",
    "TypedValue",
    "ValueType",
    "Votequorum",
    "VotesChanged",
    "cluster_status",
    "retry",
    "run_while_quorate",
    "watch_quorum",
]
__all__ += errors.__all__

_LATER: Final = {
    "Cfg": "cfg",
    "Cmap": "cmap",
    "Cpg": "cpg",
    "Quorum": "quorum",
    "Votequorum": "votequorum",
    "QuorumWatcher": "node.watch",
    "cluster_status": "node.follow",
    "run_while_quorate": "running.coroutine",
    "watch_quorum": "node.watch",
}
"""Names, and the modules that have them: imported when first used, since no program uses all of them. The
values are in `types`, which does the same."""

_MODULES: Final = ("blocking", "ipc", "qdevice", "testing", "wire")
"""Public modules, imported when first used."""


def __getattr__(name: str) -> Any:
    if name in _LATER:
        return getattr(importlib.import_module(f".{_LATER[name]}", __name__), name)
    if name in __all__:
        return getattr(types, name)
    if name in _MODULES:
        return importlib.import_module(f".{name}", __name__)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__, *_MODULES})
