"""Predicts from a node's cmap keys whether corosync-qnetd will keep voting after members fail. No I/O.

corosync's flags only show how the device votes now. Tests check that the prediction agrees with `check`.

Sources: qnetd-algo-*.c and qdevice-net-algo-*.c in corosync-qdevice 3.0.3.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from ..._qnetd import HOST, QnetdTiming, host_hazard, host_node
from ...types import Value
from .configured_votes import node_votes
from .failover_times import MODEL, FailoverTimes

_ALGORITHM: Final = "quorum.device.net.algorithm"
_TIE_BREAKER: Final = "quorum.device.net.tie_breaker"
_WAIT_FOR_ALL: Final = "quorum.wait_for_all"
_HOLD: Final = "runtime.config.totem.hold"

QNETD_KEYS: Final = (HOST, _ALGORITHM, _TIE_BREAKER, _WAIT_FOR_ALL, _HOLD)
"""The cmap keys that `QnetdVote` reads, in addition to the node list and `TIMEOUT_KEYS`."""


class QnetdVote:
    """The rules by which corosync-qdevice votes in one cluster.

    Args:
        keys: The node list, and the values of `QNETD_KEYS` and `TIMEOUT_KEYS`. Empty if cmap is unavailable.
        members: The ids of the partition's members.
        wait_for_all: Whether that option is in effect. A reload changes its key, but not its effect.

    Attributes:
        outlasts_connection: Whether corosync-qdevice keeps its vote after losing qnetd, until the membership
            changes.
        favorite: With 2nodelms, the tie-breaker node. Otherwise, None.
        host: The member whose machine also runs corosync-qnetd, if any.
    """

    def __init__(self, keys: Mapping[str, Value], members: Collection[int], *, wait_for_all: bool) -> None:
        algorithm = str(keys.get(_ALGORITHM, "ffsplit"))
        self._node_ids = node_votes(keys).keys()
        # corosync-qdevice reads the key when it starts, which may have been before or after a reload.
        device_may_wait = wait_for_all or bool(keys.get(_WAIT_FOR_ALL))
        self.outlasts_connection = algorithm == "2nodelms" or (algorithm == "lms" and device_may_wait)
        self.favorite = None
        if algorithm == "2nodelms":
            self.favorite = _tie_breaker_node(str(keys.get(_TIE_BREAKER, "lowest")), self._node_ids)
        host = host_node(keys)
        self.host = host if host in members else None
        self._timing = None
        if keys.get(MODEL) == "net":
            times = FailoverTimes.of(keys)
            hold = keys.get(_HOLD)
            self._timing = QnetdTiming(
                algorithm=algorithm,
                timeout=round(1000 * times.device),
                sync_timeout=round(1000 * times.decision),
                membership_delay=round(1000 * times.lost),
                hold=hold if isinstance(hold, int) else 0,
                wait_for_all=wait_for_all,
            )

    def refusal(self, survivors: Collection[int]) -> str:
        """Explain why `survivors` can't rely on the vote if the other members crash, or return ""."""
        if self._timing is None:
            return ""
        if self.host is not None and self.host not in survivors:
            return host_hazard(self.host)
        if self._timing.algorithm == "ffsplit" and 2 * len(survivors) < len(self._node_ids):
            return "ffsplit never votes for less than half of the node list"
        return self._timing.crash_hazard(tie_breaker_survives=self.favorite in survivors)


def _tie_breaker_node(setting: str, node_ids: Collection[int]) -> int | None:
    """Return the node that `quorum.device.net.tie_breaker` selects, or None if it selects none."""
    if setting == "lowest":
        return min(node_ids, default=None)
    if setting == "highest":
        return max(node_ids, default=None)
    try:
        return int(setting)
    except ValueError:
        return None
