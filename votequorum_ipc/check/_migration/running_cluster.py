"""Model what each step does to a running cluster, and how many more node failures it then tolerates."""

from __future__ import annotations

import enum
import itertools
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace

from ...cluster import ClusterConfig, effective_rules
from .._configuration.qdevice_keys import device_kind, has_custom_device
from .._configuration.quorum_calculator import HealthyCluster
from ..devices import DeviceKind
from ..failures import FailureAnalysis
from .plan import NO_QUORUM
from .stored_votes import StoredVotes
from .timers import PingTimers
from .transition import Deviations, Transition, with_startup_options
from .vote_changes import VoteChanges, total_votes


class Dip(enum.Enum):
    """The votes whose change can interrupt quorum during a reload."""

    NODE_VOTES = enum.auto()
    DEVICE_VOTES = enum.auto()


@dataclass(frozen=True)
class Reload:
    """What a reload requires of the operator.

    Attributes:
        deviations: How the file to install differs from the new file.
        ping_timers_lag: Whether it takes a second reload to update knet's ping timers.
        votes_can_overshoot: Whether it takes a second reload to correct the expected votes.
    """

    deviations: Deviations
    ping_timers_lag: bool
    votes_can_overshoot: bool


class RunningCluster:
    """The state of a cluster during one plan, with a method for each action of the operator.

    An action raises `ConfigurationError` if votequorum would reject the configuration.

    Attributes:
        config: The configuration as of the last reload, as the longest-running nodes use it.
        survives: The number of further node failures that the cluster tolerates, or `NO_QUORUM`. This is 0
            before the first action, when we only assume that the cluster is quorate.
        stored_votes: The expected votes that the nodes retain.
        dips: Why the reloads so far can interrupt quorum.
        has_risky_lease_move: Whether moving a lease off a node that stops can interrupt quorum.
        has_new_file: Whether the nodes have reloaded the new file itself.
    """

    def __init__(self, transition: Transition, ping_timers: PingTimers) -> None:
        self.config = transition.old
        self.survives = 0
        self.stored_votes = StoredVotes(transition.old, transition.new)
        self.dips: set[Dip] = set()
        self.has_risky_lease_move = False
        self.has_new_file = False
        self._transition = transition
        self._ping_timers = ping_timers
        self._device_runs = transition.old.device is not None
        self._has_old_links = bool(transition.links)
        self._has_started_node = False
        """Whether a node has started, and so uses the new file's startup options."""

    @property
    def is_quorate(self) -> bool:
        return self.survives != NO_QUORUM

    def vote_changes(self, config: ClusterConfig) -> VoteChanges:
        """Return how a reload of `config` would change the votes."""
        return VoteChanges(
            self.config, config, device_runs=self._device_runs, stored=self.stored_votes.highest
        )

    def stop_device(self) -> None:
        self._device_runs = False
        self.survives = self._tolerance()

    def start_device(self) -> None:
        self._device_runs = True
        self.survives = self._tolerance()

    def change_links(self) -> None:
        self._has_old_links = False
        if not self._transition.links.keeps(0):
            self._ping_timers.on_link_0_change()
        self.survives = self._tolerance()

    def stop_node(self, nodeid: int) -> None:
        self.survives = self._tolerance_without_one_of([nodeid])
        self._check_lease_move()

    def start_added_node(self) -> None:
        # Unlike the running nodes, this one uses the new file's startup options, so it may reject the file.
        effective_rules(with_startup_options(self.config, self._transition.new))
        self._has_started_node = True
        self.stored_votes.on_node_start(self.config)
        self.survives = self._tolerance()

    def reload(self, config: ClusterConfig, absent: Collection[int] = ()) -> Reload:
        """Install and reload `config`, whose `absent` nodes haven't joined yet."""
        deviations = self._transition.deviations(config, has_old_links=self._has_old_links)
        ping_timers_lag = self._ping_timers.lag_behind(config)
        votes = self.vote_changes(config)

        self.config = config
        self.has_new_file = not deviations
        self._ping_timers.on_reload(config)
        self.stored_votes.on_reload(config, votes, absent, has_started_node=self._has_started_node)

        can_dip = votes.node_votes_can_dip()
        # Once quorum has been interrupted, wait_for_all applies again.
        self.survives = self._tolerance(absent, wait_for_all=can_dip)
        if can_dip:
            self.dips.add(Dip.NODE_VOTES)
        if votes.device_votes_can_dip() and self.is_quorate:
            self.dips.add(Dip.DEVICE_VOTES)
        return Reload(deviations, ping_timers_lag, votes.can_overshoot())

    def restart_each_node(self) -> None:
        """Do a rolling restart. `survives` and `config` describe its worst moment, when a node is down."""
        was_quorate = self.is_quorate
        has_added_node = self._has_started_node
        self._has_started_node = True
        representatives: set[int] = set()
        for config in (self.config, self._transition.new):
            classes = HealthyCluster(config, device_kind(config)).node_classes()
            representatives.update(members[0] for members in classes)
        self.survives = self._tolerance_without_one_of(representatives)
        self._check_lease_move()
        self.stored_votes.on_rolling_restart(
            was_quorate=was_quorate, stays_quorate=self.is_quorate, has_added_node=has_added_node
        )

    def _check_lease_move(self) -> None:
        """A lease must move before its holder stops, and no node has the device's votes meanwhile."""
        if not self.is_quorate or not has_custom_device(self.config):
            return
        expected = max(self.stored_votes.highest, total_votes(self.config))
        for config in self._configs_in_use():
            if tolerated_failures(config, device_runs=False, expected=expected) == NO_QUORUM:
                self.has_risky_lease_move = True

    def _tolerance(self, absent: Collection[int] = (), *, wait_for_all: bool = False) -> int:
        """Return the failures that the cluster tolerates if all nodes but `absent` have joined."""
        expected = self.stored_votes.highest
        if has_custom_device(self.config):
            # A Lease only votes for a majority of all configured votes, even if corosync expects fewer.
            expected = max(expected, total_votes(self.config))
        return min(
            tolerated_failures(
                config, absent, device_runs=self._device_runs, wait_for_all=wait_for_all, expected=expected
            )
            for config in self._configs_in_use()
        )

    def _tolerance_without_one_of(self, nodeids: Iterable[int]) -> int:
        """Return the worst case if one of these nodes stops. The others keep expecting all votes."""
        expected = max(self.stored_votes.highest, total_votes(self.config))
        cases = itertools.product(self._configs_in_use(), nodeids)
        return min(tolerated_failures(config, [nodeid], expected=expected) for config, nodeid in cases)

    def _configs_in_use(self) -> list[ClusterConfig]:
        """Return the current configuration with each set of startup options that a running node can have."""
        restarted = with_startup_options(self.config, self._transition.new)
        if self._has_started_node and restarted != self.config:
            # A node that joins adopts the expected votes of the others.
            return [self.config, replace(restarted, expected_votes=None)]
        return [self.config]


def tolerated_failures(
    config: ClusterConfig,
    absent: Collection[int] = (),
    *,
    device_runs: bool = True,
    wait_for_all: bool = False,
    expected: int = 0,
) -> int:
    """Return the number of further node failures that the cluster tolerates, or `NO_QUORUM`.

    The nodes expect at least `expected` votes, whatever `config` says.
    """
    if set(config.nodeids).issubset(absent):
        return NO_QUORUM
    device = device_kind(config) if device_runs else DeviceKind.NONE
    cluster = HealthyCluster(config, device, absent, wait_for_all=wait_for_all, tracked=expected)
    return FailureAnalysis(cluster).tolerated()
