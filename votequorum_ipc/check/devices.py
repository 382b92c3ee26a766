"""Models of quorum devices: which nodes can get the device's vote after a membership change.

Any program can register as a quorum device, and votequorum trusts it. The models therefore range from a
well-behaved device to an adversarial one. `exclusive` covers every device that never votes for two
partitions at the same time.

`ffsplit`, `lms` and `2nodelms` follow corosync-qnetd, assuming that there are no heuristics and that qnetd is
reachable either from all nodes or from none. See qnetd-algo-*.c and qdevice-net-algo-*.c in corosync-qdevice
3.0.3. Their choices assume that qnetd notices a crash immediately; `crash_hazard` covers the other case.

qnetd's lms algorithm only reconsiders a node's vote when that node's ring changes. This means that a small
partition can keep the vote even after a larger partition has formed elsewhere and received the vote too.
That takes three nodes, because lms refuses a node that starts alone while another partition has the vote.

If one of qnetd's algorithms has several choices, they are the outcomes of a race between the nodes' messages.
tests/against_corosync/test_qnetd.py reproduces them with the real qnetd.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain
from typing import Final

from .._qnetd import QnetdTiming, host_node
from ..cluster import ClusterConfig, TieBreaker
from ..cluster.corosync_conf.keys import NUMBER
from ..cluster.options import file_keys
from ..cluster.totem import totem_settings

Groups = tuple[tuple[int, ...], ...]
"""The members of each partition. Partitions are sorted by their first member."""


class DeviceKind(enum.StrEnum):
    """How the quorum device votes."""

    NONE = "none"
    """A device is configured, but it is not running or never votes."""
    FFSPLIT = "ffsplit"
    """qnetd's ffsplit algorithm, which votes for a partition that has at least half of the nodes.

    In an even split, only one of the two halves gets the vote.
    """
    LMS = "lms"
    """qnetd's last-man-standing algorithm, which votes for the largest partition."""
    EXCLUSIVE = "exclusive"
    """A device that votes for at most one partition. It may pick any partition, and switch at any time."""
    CARELESS = "careless"
    """A device that grants or denies its vote to each node separately, so it may vote for several partitions.

    This models the worst possible device.
    """
    TWO_NODE_LMS = "2nodelms"
    """qnetd's 2nodelms algorithm, which votes for the last of two nodes, or for the tie breaker in a split.

    It never votes in a cluster of any other size.
    """


_QNETD_KINDS: Final = (DeviceKind.FFSPLIT, DeviceKind.LMS, DeviceKind.TWO_NODE_LMS)


def totem_timeouts(config: ClusterConfig) -> dict[str, int]:
    """Return the effective settings of the totem section."""
    return totem_settings(file_keys(config), len(config.nodes))


def qnetd_timing(config: ClusterConfig, kind: DeviceKind | None) -> QnetdTiming | None:
    """Return the timing of corosync-qnetd with the algorithm `kind`, or None if the device isn't qnetd."""
    device = config.device
    if device is None or device.model != "net" or kind not in _QNETD_KINDS:
        return None
    totem = totem_timeouts(config)
    return QnetdTiming(
        algorithm=str(kind),
        timeout=device.timeout,
        sync_timeout=device.sync_timeout,
        membership_delay=totem["token"] + totem["consensus"],
        hold=totem["hold"],
        wait_for_all=bool(config.wait_for_all),
    )


def qnetd_node(config: ClusterConfig, kind: DeviceKind | None) -> int | None:
    """Return the node on which corosync-qnetd runs, or None if it is elsewhere or the device isn't qnetd."""
    if qnetd_timing(config, kind) is None:
        return None
    return host_node({name: value for name, (_, value) in file_keys(config).items()})


@dataclass(frozen=True)
class DeviceModel:
    """The voting behavior of a quorum device in a particular cluster.

    Attributes:
        kind: The voting algorithm.
        nodeids: All nodes of the cluster.
        tie_breaker: Which node breaks ties. This can be the lowest id, the highest id, or a specific id.
        keeps_active: Whether ffsplit prefers the half that previously had the vote.
        keeps_vote: If True, a node that loses contact with qnetd keeps the device's vote until the node's
            ring changes.
        timing: The timeouts of corosync-qnetd, or None for any other device.
    """

    kind: DeviceKind
    nodeids: tuple[int, ...]
    tie_breaker: TieBreaker | int = TieBreaker.LOWEST
    keeps_active: bool = True
    keeps_vote: bool = False
    timing: QnetdTiming | None = None

    @classmethod
    def from_config(cls, kind: DeviceKind, config: ClusterConfig) -> DeviceModel:
        """Create a model, using the `quorum.device.net` settings if `config` was read from a file."""

        def setting(name: str, default: str) -> str:
            entry = config.file_keys.get(f"quorum.device.net.{name}")
            return default if entry is None else str(entry.value)

        kind = DeviceKind(kind)  # A string equals its member, but we compare by identity.
        if kind is DeviceKind.TWO_NODE_LMS and len(config.nodes) != 2:
            kind = DeviceKind.NONE
        configured = setting("tie_breaker", "lowest")
        tie_breaker: TieBreaker | int = TieBreaker.LOWEST
        if configured == "highest":
            tie_breaker = TieBreaker.HIGHEST
        elif NUMBER.fullmatch(configured):
            tie_breaker = int(configured)
        keeps_active = setting("keep_active_partition_tie_breaker", "on").lower() in ("on", "yes", "1")
        keeps_vote = kind is DeviceKind.TWO_NODE_LMS or (kind is DeviceKind.LMS and bool(config.wait_for_all))
        return cls(kind, config.nodeids, tie_breaker, keeps_active, keeps_vote, qnetd_timing(config, kind))

    @property
    def special_nodes(self) -> tuple[int, ...]:
        """The nodes that the device treats differently from the rest.

        If a tie is possible, this contains the tie breaker node. Otherwise, it is empty.
        """
        can_split_evenly = len(self.nodeids) % 2 == 0
        if self.kind is DeviceKind.LMS or (self.is_qnetd and can_split_evenly):
            return (self._tie_breaker_node(self.nodeids),)
        return ()

    @property
    def is_qnetd(self) -> bool:
        """Whether the device uses one of corosync-qnetd's algorithms.

        The search has a separate event for a failure of qnetd. The other kinds of device don't need that
        event, because they may stop voting at any time anyway.
        """
        return self.kind in _QNETD_KINDS

    def crash_hazard(self, survivors: Collection[int]) -> str:
        """Explain why `survivors` can't rely on the vote after a silent crash, or return "" if they can."""
        if self.timing is None:
            return ""
        tie_breaker = self._tie_breaker_node(self.nodeids)
        return self.timing.crash_hazard(tie_breaker_survives=tie_breaker in survivors)

    def choices(
        self, groups: Groups, works: bool, voted_for: frozenset[int], old_groups: Groups = ()
    ) -> Iterator[frozenset[int]]:
        """Yield each set of nodes that the device may vote for after a membership change.

        Args:
            groups: The new partitions.
            works: False if the device has failed.
            voted_for: The nodes that had the vote before the change.
            old_groups: The partitions before the change; empty if the device has just recovered.
        """
        if self.kind in (DeviceKind.LMS, DeviceKind.TWO_NODE_LMS):
            yield from self._lms(groups, works, voted_for, old_groups)
        elif self.kind is DeviceKind.FFSPLIT and works:
            yield from self._ffsplit(groups, voted_for, old_groups)
        elif self.kind is DeviceKind.EXCLUSIVE:
            yield frozenset()
            yield from map(frozenset, groups)
        elif self.kind is DeviceKind.CARELESS:
            # We leave the votes unchanged here. The device may change them just before or just after the
            # membership change, but `spontaneous_changes` already covers that.
            yield voted_for.intersection(chain.from_iterable(groups))
        else:
            yield frozenset()

    def premature_choices(
        self, groups: Groups, voted_for: frozenset[int], old_groups: Groups
    ) -> Iterator[frozenset[int]]:
        """Yield the extra choices of a working qnetd that decides before all nodes have reported.

        Before lms decides about a partition, it only waits for the previous ring mates of its members. The
        other nodes may still appear in their old rings, so a partition that is forming can look too small.

        2nodelms waits for no other node. If a newcomer reports a change first, it is refused, because the
        node with the vote still appears in a different ring. It then remains a newcomer.
        """
        if self.kind is DeviceKind.TWO_NODE_LMS and voted_for and sum(map(len, groups)) == 2:
            for usual in self._lms(groups, True, voted_for, old_groups):
                yield usual & voted_for
        if self.kind is not DeviceKind.LMS or set(chain(*groups)) != set(chain(*old_groups)):
            return
        (usual,) = self._lms(groups, True, voted_for, old_groups)
        for group in groups:
            if group in old_groups or usual.issuperset(group):
                continue
            stale = [old for old in old_groups if set(old).isdisjoint(group)]
            reported = [tuple(set(new).difference(*stale)) for new in groups]
            if winners := self._lms_winners((*stale, *reported)).intersection(group):
                yield usual | winners

    def spontaneous_changes(
        self, groups: Groups, works: bool, voted_for: frozenset[int]
    ) -> Iterator[frozenset[int]]:
        """Yield each set of nodes that the device could switch its vote to without a membership change."""
        if self.kind is DeviceKind.CARELESS:
            for nodeid in chain.from_iterable(groups):
                yield voted_for ^ {nodeid}
        elif self.kind is DeviceKind.EXCLUSIVE:
            yield from self.choices(groups, works, voted_for)

    def _ffsplit(
        self, groups: Groups, voted_for: frozenset[int], old_groups: Groups
    ) -> Iterator[frozenset[int]]:
        # A partition needs at least half of the nodes to qualify. If two partitions qualify, the cluster has
        # split evenly and we need to break the tie.
        candidates = [group for group in groups if 2 * len(group) >= len(self.nodeids)]
        if not candidates:
            yield frozenset()
            return
        if len(candidates) > 1 and self.keeps_active:
            if not old_groups:
                # The device has no clients yet, so the first half to connect becomes the active one.
                yield from map(frozenset, candidates)
                return
            active = [group for group in candidates if not voted_for.isdisjoint(group)]
            candidates = active or candidates
        if len(candidates) > 1:
            tie_breaker = self._tie_breaker_node(self.nodeids)
            winners = [group for group in candidates if tie_breaker in group]
            candidates = winners or candidates
        yield from map(frozenset, candidates)

    def _lms(
        self, groups: Groups, works: bool, voted_for: frozenset[int], old_groups: Groups
    ) -> Iterator[frozenset[int]]:
        changed_nodes: set[int] = set()
        unchanged_nodes: set[int] = set()
        for group in groups:
            if group in old_groups:
                unchanged_nodes.update(group)
            else:
                changed_nodes.update(group)
        retained = voted_for & unchanged_nodes

        if not works:
            yield retained if self.keeps_vote else frozenset()
            return
        if len(groups) < 2:
            yield retained | changed_nodes
            return
        if not old_groups:
            # The device has no clients yet, so the first partition to connect gets the vote. With lms, it
            # loses the vote again if it reports its quorum after a better partition has been refused.
            yield from map(frozenset, groups)
            if self.kind is DeviceKind.LMS:
                yield frozenset()
            return

        granted = self._lms_winners(groups) & changed_nodes
        newcomers = granted.difference(*old_groups)
        if not retained or not newcomers:
            yield retained | granted
            return
        # qnetd refuses a newcomer while another partition has the vote. A node stops being a newcomer if it
        # has to wait for the other members of its ring to report, which can't happen to a node that is alone.
        yield retained | (granted - newcomers)
        if not any(newcomers == set(group) for group in groups if len(group) == 1):
            yield retained | granted

    def _lms_winners(self, groups: Groups) -> frozenset[int]:
        """Return the nodes that the lms algorithm votes for.

        These are normally the members of the largest partition. In a tie, the partition that contains the tie
        breaker wins. But if the tie breaker is configured as a specific node id, then only that node gets the
        vote, and the rest of its partition does not.
        """
        max_size = max(map(len, groups))
        largest = [group for group in groups if len(group) == max_size]
        if len(largest) == 1:
            return frozenset(largest[0])
        tie_breaker = self._tie_breaker_node(chain.from_iterable(groups))
        if not isinstance(self.tie_breaker, TieBreaker):
            return frozenset([tie_breaker])
        return frozenset(next(group for group in groups if tie_breaker in group))

    def _tie_breaker_node(self, nodeids: Iterable[int]) -> int:
        if not isinstance(self.tie_breaker, TieBreaker):
            return self.tie_breaker
        if self.tie_breaker is TieBreaker.HIGHEST:
            return max(nodeids)
        return min(nodeids)
