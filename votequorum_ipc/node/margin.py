"""Computes how many more failures a partition can tolerate, from the `getinfo` results of its members.

We apply the quorum rules to hypothetical failures. There is no need to try every set of nodes, because the
nodes with the most votes are the ones whose failure does the most damage. If several nodes have the same
number of votes, we fail the tie-breaker node first. If a device votes for only some members, its vote
disappears once all of those members have failed, so we try that case as well.

Failures are assumed to be simultaneous, and an unknown device is assumed to keep voting for the same members.
With last_man_standing, the partition can survive further failures once last_man_standing_window has elapsed.

We only know how corosync-qdevice behaves: it votes for every member that is connected to qnetd, and
`qnetd_vote` predicts whether it keeps doing so if other members fail. For any other device, we also count the
failures that need no vote from it.

We duplicate the rules from `cluster.votes`, so that programs that only watch quorum don't have to import the
cluster model. Tests check that the two agree. Source: `are_we_quorate` in exec/votequorum.c of corosync
3.1.7.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TypeGuard

from ..types import InfoFlags, Margin, NodeInfo, NodeState, TieBreaker, Value
from ._config.qnetd_vote import QnetdVote

_MASTER = InfoFlags.QDEVICE_MASTER_WINS | InfoFlags.QDEVICE_CAST_VOTE

_COROSYNC_QDEVICE = "Qdevice"
"""The name that corosync-qdevice registers. Other devices must not use it. The alert rules match it too."""


def is_corosync_qdevice(info: NodeInfo) -> bool:
    """Return whether the cluster's quorum device is corosync-qdevice."""
    return info.qdevice_name == _COROSYNC_QDEVICE


def takes_part(info: NodeInfo | None) -> TypeGuard[NodeInfo]:
    """Return whether votequorum counts the votes of a member, given its `getinfo` result.

    A member without a quorum provider is unknown to votequorum, or stays dead if it had a provider before.
    """
    return info is not None and info.node_state is not NodeState.DEAD


def margin(
    infos: Mapping[int, NodeInfo],
    local: int,
    tie_breaker: TieBreaker | tuple[int, ...] = TieBreaker.NONE,
    *,
    keys: Mapping[str, Value] | None = None,
) -> Margin:
    """Return the margin of the partition that contains node `local`.

    Args:
        infos: Maps the node id of each member, including `local`, to its `getinfo` result.
        local: The local node's id.
        tie_breaker: The tie-breaker mode, or node ids in order of preference. Ignored unless the
            AUTO_TIE_BREAKER flag is set.
        keys: The cmap values that `QnetdVote` needs.
    """
    if not infos[local].quorate:
        return Margin(False)
    qnetd = None
    if is_corosync_qdevice(infos[local]):
        qnetd = QnetdVote(keys or {}, infos.keys(), wait_for_all=InfoFlags.WAIT_FOR_ALL in infos[local].flags)
    partition = _Partition(infos, infos[local], tie_breaker, qnetd)
    fatal = partition.smallest_fatal_set()
    return Margin(
        quorate=True,
        nodes=len(fatal) - 1,
        fatal=tuple(sorted(fatal)),
        alone=tuple(nodeid for nodeid in sorted(infos) if not partition.survives([nodeid])),
        device=partition.survives_without_device(),
        strict=partition.every_set_is_fatal(len(fatal)),
        standby=partition.standby,
        unconditional=None if _is_vote_assured(infos, qnetd) else partition.failures_without_device(),
        _cause=partition.why_vote_is_lost(fatal),
    )


def _is_vote_assured(infos: Mapping[int, NodeInfo], qnetd: QnetdVote | None) -> bool:
    """Return whether the device's votes show that every member is connected to qnetd."""
    if qnetd is None or qnetd.outlasts_connection:
        return False
    return all(
        is_corosync_qdevice(info) and InfoFlags.QDEVICE_CAST_VOTE in info.flags for info in infos.values()
    )


class _Partition:
    """A quorate partition. Predicts whether it would stay quorate if some of its nodes failed."""

    def __init__(
        self,
        infos: Mapping[int, NodeInfo],
        local: NodeInfo,
        tie_breaker: TieBreaker | tuple[int, ...],
        qnetd: QnetdVote | None,
    ) -> None:
        self._qnetd = qnetd
        self._votes = {nodeid: info.node_votes for nodeid, info in infos.items()}
        self._total = sum(self._votes.values())
        self._local = local
        self._voted_for = _with_flags(infos, InfoFlags.QDEVICE_CAST_VOTE)
        self._masters = _with_flags(infos, _MASTER)
        alive = _with_flags(infos, InfoFlags.QDEVICE_ALIVE)
        votes_for_some = bool(self._voted_for) and not alive <= self._voted_for
        self.standby = votes_for_some and not is_corosync_qdevice(local)
        """True if the device votes for some members, and may be withholding its other votes on purpose."""
        self._breaker = None
        if InfoFlags.AUTO_TIE_BREAKER in local.flags:
            self._breaker = _tie_breaker_node(infos, tie_breaker)
        self._two_node = InfoFlags.TWONODE in local.flags
        self._worst_first = sorted(
            infos, key=lambda nodeid: (-self._votes[nodeid], nodeid != self._breaker, -nodeid)
        )
        self._vote_holders = [self._masters, self._voted_for]
        """The device's vote, or its master-wins vote, is lost once all nodes in one of these sets fail."""
        if qnetd is not None:
            for nodeid in (qnetd.favorite, qnetd.host):
                if nodeid is not None and nodeid in infos:
                    self._vote_holders.append(frozenset([nodeid]))

    def smallest_fatal_set(self) -> list[int]:
        """Find the fewest nodes that must fail for the partition to lose quorum, and return their ids."""
        failure_orders = {}
        for first in (frozenset[int](), *self._vote_holders):
            rest = [nodeid for nodeid in self._worst_first if nodeid not in first]
            failure_orders[first] = [*first, *rest]
        for size in range(1, len(self._votes) + 1):
            for first, order in failure_orders.items():
                if len(first) <= size and not self.survives(order[:size]):
                    return order[:size]
        raise AssertionError("unreachable: a partition cannot be quorate after all its nodes have failed")

    def every_set_is_fatal(self, size: int) -> bool:
        """Return whether quorum is lost no matter which `size` nodes fail.

        If there is a tie-breaker node, we don't try to work this out, and always return False.
        """
        if self._breaker is not None:
            return False
        # Usually, the best case is that the failed nodes are the ones with the fewest votes. But keeping the
        # device's vote can matter more, so we also try sparing one of the nodes that the device votes for.
        fewest_votes_first = sorted(self._votes, key=self._votes.__getitem__)
        spare_candidates: list[int | None] = [None]
        for group in self._vote_holders:
            if group:
                spare_candidates.append(max(group, key=self._votes.__getitem__))
        for spared in spare_candidates:
            lost = [nodeid for nodeid in fewest_votes_first if nodeid != spared][:size]
            if self.survives(lost):
                return False
        return True

    def survives(self, lost: Collection[int]) -> bool:
        """Return whether at least one member stays quorate if these nodes fail simultaneously."""
        if self._refusal(lost):
            return self._has_quorum(lost, device_votes=False)
        return self._survives_with_current_votes(lost)

    def why_vote_is_lost(self, fatal: Collection[int]) -> str:
        """Explain why a set of failures is fatal although the votes would be enough, or return ""."""
        if self._survives_with_current_votes(fatal):
            return self._refusal(fatal)
        return ""

    def _refusal(self, lost: Collection[int]) -> str:
        if self._qnetd is None or len(lost) == len(self._votes):
            return ""
        return self._qnetd.refusal(self._votes.keys() - lost)

    def _survives_with_current_votes(self, lost: Collection[int]) -> bool:
        if len(lost) == len(self._votes):
            return False
        if self._masters.difference(lost):
            return True
        return self._has_quorum(lost, device_votes=bool(self._voted_for.difference(lost)))

    def survives_without_device(self) -> bool | None:
        """Return whether quorum would survive the loss of the device, or None if the device isn't voting."""
        if not self._voted_for:
            return None
        return self._has_quorum((), device_votes=False)

    def failures_without_device(self) -> int | None:
        """Return how many nodes may fail if the device stops voting, or None if it isn't voting now."""
        if not self._voted_for:
            return None
        for size in range(len(self._votes) - 1, 0, -1):
            if self._has_quorum(self._worst_first[:size], device_votes=False):
                return size
        return 0

    def _has_quorum(self, lost: Collection[int], *, device_votes: bool) -> bool:
        remaining_nodes = len(self._votes) - len(lost)
        quorum = self._local.quorum
        if self._two_node and remaining_nodes <= 2:
            quorum = 1

        node_votes = self._total - sum(self._votes[nodeid] for nodeid in lost)
        total_votes = node_votes
        if device_votes:
            total_votes += self._local.qdevice_votes
        if total_votes >= quorum:
            return True

        is_tie = node_votes == self._local.node_expected_votes // 2 and len(lost) < quorum
        return is_tie and self._breaker is not None and self._breaker not in lost


def _with_flags(infos: Mapping[int, NodeInfo], flags: InfoFlags) -> frozenset[int]:
    return frozenset(nodeid for nodeid, info in infos.items() if flags in info.flags)


def _tie_breaker_node(infos: Mapping[int, NodeInfo], tie_breaker: TieBreaker | tuple[int, ...]) -> int | None:
    """Return the member that would break the next tie, if any."""
    if tie_breaker is TieBreaker.LOWEST:
        return min(infos)
    if tie_breaker is TieBreaker.HIGHEST:
        return max(infos)
    if not isinstance(tie_breaker, TieBreaker):
        for nodeid in tie_breaker:
            if nodeid in infos:
                return nodeid
    return None
