"""The invariants that we check for each result, at the moment when a program receives it.

For a status, or a view whose state is known ("the daemon" is the one on the program's node):

1. The result is consistent. At some moment after the query started, and no more than `patience` ago, the
   daemon was up and not hung, and the model had exactly this provider, quorum state, ring, membership and
   vote counts.
2. The result is current: its quorum state, ring and members are those of this moment. This doesn't apply if
   the daemon is hung, or has events queued that didn't fit into a client's buffer. A daemon that is down has
   no status.
3. A view's state agrees with its status. If there is no quorum provider, the state is only known if the
   program doesn't require a provider.

For the changes between two consecutive views from one watcher:

4. The membership and quorum changes are exactly those that the node announced in between, in order and
   without duplicates. In an UNKNOWN view, or before a `Lost`, they may be a prefix of the announcements. In
   a view that has dropped changes, they are a suffix.
5. The expected votes go through every announced value, in order.
6. Applying the changes in order to the first status gives the second status. No change is a no-op.
7. `Connected` and `Lost` alternate. If the program cancels calls, they may be among the dropped changes.

For queries to a daemon that is down or hung:

8. UNKNOWN is reported within `patience`, or within twice that time if the watcher was waiting for an
    announcement. `current()` takes at most `patience`, or twice that time if a hung daemon announces a reload
    during the call. Clock jumps don't count toward these limits.
9. Once the cluster has settled, the state is known, and `async for` has reported it.

For quorum devices:

10. Every vote that the daemon accepts comes from the device's latest decision. The vote is for the same ring
    as the decision, and arrives before the decision's deadline, unless the daemon hung.
11. A vote expires within the documented time, measured from the start of the device's last decision to vote.
    That time is the sum of the time allowed for deciding, `timeout`, one `sync_timeout` for each new ring,
    and the time for which the daemon was hung.
12. After a device has withdrawn, it is no longer registered on its node, unless `left_behind` says so or the
    daemon is gone. This also applies if a reload disallows the device while it is registering again.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from votequorum_ipc.cluster.messages import NodeFlags, QdevicePoll
from votequorum_ipc.errors import CsError
from votequorum_ipc.qdevice import View
from votequorum_ipc.types import (
    DEVICE_FLAGS,
    Change,
    ClusterStatus,
    Connected,
    DeviceChanged,
    ExpectedVotesChanged,
    ExpectedVotesNotification,
    InfoFlags,
    Lost,
    MembershipChanged,
    NodeInfo,
    NodeVotesChanged,
    QuorumChanged,
    QuorumNodelistNotification,
    QuorumState,
    QuorumType,
    QuorumV1Notification,
    QuorumView,
    RingId,
    VotesChanged,
)

from .plan import Program, ProgramKind
from .world import Announcement, DaemonRun, Query, Snapshot, World

SLACK: Final = 0.5
"""The extra seconds that a program may take beyond its `patience`, for backoff and closing connections."""

_MAX_UINT32: Final = 2**32 - 1

AnnouncedChange = MembershipChanged | QuorumChanged
"""The changes that correspond directly to a node's announcements."""


def expected_changes(events: Sequence[Announcement], quorate: bool) -> list[AnnouncedChange]:
    """Return the changes that `events` should produce. `quorate` is the state before the first event."""
    changes: list[AnnouncedChange] = []
    for event in events:
        if isinstance(event, QuorumNodelistNotification):
            changes.append(MembershipChanged(event.ring_id, event.members, event.joined, event.left))
        elif isinstance(event, QuorumV1Notification) and event.quorate != quorate:
            quorate = event.quorate
            changes.append(QuorumChanged(quorate))
    return changes


def _announced_changes(changes: Sequence[Change]) -> list[AnnouncedChange]:
    return [change for change in changes if isinstance(change, MembershipChanged | QuorumChanged)]


def _quorate_at(daemon_run: DaemonRun, position: int) -> bool:
    for event in reversed(daemon_run.events[:position]):
        if isinstance(event, QuorumV1Notification):
            return event.quorate
    return False


class StatusInvariants:
    """Invariants 1 to 3, for a program that queries one node."""

    def __init__(self, world: World, program: Program) -> None:
        self.world = world
        self.node = program.node
        self.name = program.name
        self.program = program
        self.checked = 0

    def report_violation(self, text: str) -> None:
        self.world.report_violation(f"{self.name} on node {self.node}: {text}")

    def check_status(
        self, status: ClusterStatus, query: Query, patience: float = math.inf, *, must_be_latest: bool = True
    ) -> list[Snapshot]:
        """Check a status, and return the snapshots that match it.

        With `must_be_latest`, its quorum state must also be that of the latest snapshot.
        """
        self.checked += 1
        world = self.world
        daemon_run = world.daemon_runs[self.node]
        if must_be_latest and daemon_run.ended:
            self.report_violation("a status was reported although the daemon is down")
            return []
        daemon_runs = [daemon_run]
        if not must_be_latest and query.daemon_run not in (daemon_run, None):
            # The daemon has restarted since the query, so either run may have responded.
            daemon_runs = [query.daemon_run, daemon_run]
        snapshots = []
        for candidate in daemon_runs:
            snapshots += [
                snapshot
                for snapshot in candidate.snapshots_since(query, patience)
                if snapshot.matches(status)
            ]
        if not snapshots:
            difference = _difference(status, daemon_run.snapshots[-1])
            self.report_violation(f"the status matches no state since the query: {difference}")
        elif (
            must_be_latest
            and world.has_delivered_all_events(self.node)
            and not daemon_run.snapshots[-1].matches_quorum_state(status)
        ):
            self.report_violation(f"the status is outdated: {_difference(status, daemon_run.snapshots[-1])}")
        return snapshots


def _difference(status: ClusterStatus, snapshot: Snapshot) -> str:
    """Summarize the differences between a status and a snapshot."""
    reported = (status.quorate, status.ring_id, tuple(member.node_id for member in status.members))
    known = (snapshot.quorate, snapshot.ring_id, snapshot.members)
    texts = []
    if reported != known:
        texts.append(f"got {reported}, expected {known}")
    if status.info != snapshot.own_info:
        texts.append(f"got {status.info}, expected {snapshot.own_info}")
    for member in status.members:
        if member.info != snapshot.member_infos.get(member.node_id):
            texts.append(f"got {member.info}, expected {snapshot.member_infos.get(member.node_id)}")
    return "; ".join(texts) or "no difference from the node's current state"


@dataclass(slots=True)
class _VoteState:
    """The vote counts and flags that result from applying a watcher's changes."""

    expected_votes: int
    info: NodeInfo
    votes: dict[int, int] = field(default_factory=dict)
    devices: dict[int, InfoFlags] = field(default_factory=dict)
    is_incomplete: bool = False
    """Whether the watcher may know former members that we don't, from dropped changes or from a first status
    that a cancelled call read."""

    def apply(self, change: Change) -> bool:
        """Apply a change, and return whether it had any effect."""
        match change:
            case ExpectedVotesChanged(votes):
                has_effect = self.expected_votes != votes
                self.expected_votes = votes
            case VotesChanged(info):
                has_effect = _totals(self.info) != _totals(info)
                self.info = info
            case NodeVotesChanged(node, votes):
                has_effect = self.votes.get(node) != votes
                self.votes[node] = votes
            case DeviceChanged(node, _, flags):
                known = node in self.devices or not self.is_incomplete
                has_effect = not known or self.devices.get(node, InfoFlags(0)) != flags
                self.devices[node] = flags
            case _:
                has_effect = True
        return has_effect

    def difference_from(self, status: ClusterStatus) -> str:
        """Describe how `status` differs from these values, or return "" if it doesn't."""
        assert status.info is not None
        if status.info.node_expected_votes != self.expected_votes:
            return f"expected votes, {self.expected_votes} to {status.info.node_expected_votes}"
        if _totals(status.info) != _totals(self.info):
            return f"{_totals(self.info)} to {_totals(status.info)}"
        for member in status.members:
            if member.info is None:
                continue
            node = member.node_id
            knows_votes = node in self.votes or not self.is_incomplete
            if knows_votes and member.info.node_votes != self.votes.get(node):
                return f"the votes of node {node}"
            knows_device = node in self.devices or not self.is_incomplete
            if knows_device and member.info.flags & DEVICE_FLAGS != self.devices.get(node, InfoFlags(0)):
                return f"the device of node {node}"
        return ""

    @classmethod
    def of(cls, status: ClusterStatus) -> _VoteState:
        assert status.info is not None
        vote_state = cls(status.info.node_expected_votes, status.info)
        vote_state.update_members(status)
        return vote_state

    def update_members(self, status: ClusterStatus) -> None:
        for member in status.members:
            if member.info is not None:
                self.votes[member.node_id] = member.info.node_votes
                self.devices[member.node_id] = member.info.flags & DEVICE_FLAGS


class _Totals(NamedTuple):
    """The part of a `NodeInfo` that `VotesChanged` reports."""

    total_votes: int
    highest_expected: int
    quorum: int
    flags: InfoFlags


def _totals(info: NodeInfo) -> _Totals:
    flags = info.flags & ~(DEVICE_FLAGS | InfoFlags.QUORATE)
    return _Totals(info.total_votes, info.highest_expected, info.quorum, flags)


class WatcherInvariants(StatusInvariants):
    """Invariants 1 to 9, for one watcher."""

    def __init__(self, world: World, program: Program) -> None:
        super().__init__(world, program)
        self._was_unknown = False
        """Whether the last view was UNKNOWN."""
        self._connected: bool | None = None
        """Whether `Connected` is more recent than `Lost`. None until the watcher reports either."""
        self._loss_reason: type[CsError] | None = None
        self._daemon_run: DaemonRun | None = None
        self._positions: set[int] = set()
        """The possible values for how many of the daemon's events the watcher has reported."""
        self._vote_state: _VoteState | None = None
        self._is_saved = False
        """Whether the view that is being checked may come from a cancelled call."""
        self._has_dropped = False
        """Whether changes have been dropped since the last view that had a status."""
        self._expected: list[int] = []
        """The expected votes reported since `_expected_from`. Earlier values have already been checked."""
        self._expected_from: int | None = None

    def check(self, view: QuorumView, query: Query, saved_since: Query | None = None) -> None:
        """Check a view at the instant when it is returned.

        `saved_since` is the previous call, if that was cancelled and the manual allows it to supply the view.
        """
        self._is_saved = saved_since is not None
        clock_jumps = self.world.clock_jumps - query.clock_jumps
        snapshots: list[Snapshot] = []
        if view.status is None:
            self.checked += 1
            self._check_unknown(view, query.at, clock_jumps)
            self._was_unknown = True
        else:
            self._was_unknown = False
            if saved_since is None:
                snapshots = self.check_status(view.status, query, self.program.patience + clock_jumps + SLACK)
            else:
                snapshots = self.check_status(view.status, saved_since, must_be_latest=False)
            self._check_state(view, view.status)
        if self.program.kind is ProgramKind.CURRENT:
            elapsed = self.world.now - query.at - clock_jumps
            limit = self.program.patience
            if self.world.hung_reload_at[self.node] >= query.at:
                # The notification ends the wait for an earlier query's response, and a new query begins.
                limit *= 2
            if elapsed > limit + SLACK:
                self.report_violation(f"current() took {elapsed:.3f} s")
        self._check_changes(view, snapshots, query)

    def _must_be_current(self) -> bool:
        """Whether the view must include everything that the node has announced."""
        return self.world.has_delivered_all_events(self.node) and not self._is_saved

    def _check_state(self, view: QuorumView, status: ClusterStatus) -> None:
        expected = QuorumState.QUORATE if status.quorate else QuorumState.NOT_QUORATE
        if view.state is not expected:
            self.report_violation(f"{view.state} with a status that says {expected}")
        if self.program.require_provider and status.quorum_type is QuorumType.FREE:
            self.report_violation(f"{view.state} without a provider")

    def _check_unknown(self, view: QuorumView, queried_at: float, clock_jumps: float) -> None:
        if view.state is not QuorumState.UNKNOWN or view.error is None:
            self.report_violation(f"{view.state} without a status, error {view.error!r}")
        world = self.world
        patience = self.program.patience
        is_unavailable = self.node in world.hangs or not world.is_up(self.node)
        waited = world.now - max(queried_at, world.unavailable_since[self.node]) - clock_jumps
        # After an UNKNOWN view another one may come at any time, to report changes.
        if is_unavailable and not self._was_unknown and waited > 2 * patience + SLACK:
            self.report_violation(f"UNKNOWN only {waited:.3f} s after the daemon was gone")

    # --- changes ---

    def _check_changes(self, view: QuorumView, snapshots: list[Snapshot], query: Query) -> None:
        """Check invariants 4 to 7. `Connected` and `Lost` divide the changes by connection."""
        if view.dropped and self.program.cancel_rate and self._may_have_reconnected():
            self._resume_after_gap(view.changes)
        changes: list[Change] = []
        is_new_connection = False
        for change in view.changes:
            if isinstance(change, Lost):
                self._check_lost_connection(changes, bool(view.dropped), type(change.error))
                changes = []
            elif isinstance(change, Connected):
                if self._connected or changes:
                    self.report_violation(f"Connected again after {changes}")
                self._connected = True
                is_new_connection = True
            else:
                changes.append(change)
        if self._connected:
            self._check_open_connection(view, changes, snapshots, is_new_connection, query)

    def _may_have_reconnected(self) -> bool:
        return self._daemon_run is None or self._daemon_run.ended or self._daemon_run.has_disconnected_client

    def _resume_after_gap(self, changes: Sequence[Change]) -> None:
        """Infer the state of the connection from the changes that were not dropped.

        Cancelled calls can reconnect without returning a view, so the dropped changes may include `Lost` and
        `Connected`. No view reports the events between those two, so the other changes can start anywhere.
        """
        self._connected = not isinstance(changes[0], Connected)
        self._loss_reason = None
        if any(isinstance(change, Connected | Lost) for change in changes):
            self._daemon_run = None
        else:
            self._daemon_run = self.world.daemon_runs[self.node]
            self._positions = set(range(len(self._daemon_run.events) + 1))

    def _check_lost_connection(self, changes: list[Change], dropped: bool, reason: type[CsError]) -> None:
        """Check a `Lost`, and the changes that precede it."""
        if self._connected is False and reason is self._loss_reason:
            self.report_violation("Lost twice for the same reason")
        self._loss_reason = reason
        if self._connected and self._daemon_run is not None:
            reported = _announced_changes(changes)
            if not any(
                _matches_start(self._announced_after(position), reported, dropped)
                for position in self._positions
            ):
                self.report_violation(
                    f"changes before the loss were not announced: {format_changes(reported)}"
                )
        self._connected = False
        self._daemon_run = None
        self._vote_state = None
        self._expected_from = None
        self._positions = set()

    def _announced_after(self, position: int, until: int | None = None) -> list[AnnouncedChange]:
        assert self._daemon_run is not None
        return expected_changes(
            self._daemon_run.events[position:until], _quorate_at(self._daemon_run, position)
        )

    def _check_open_connection(
        self,
        view: QuorumView,
        changes: list[Change],
        snapshots: list[Snapshot],
        is_new_connection: bool,
        query: Query,
    ) -> None:
        """Check the changes from the connection that is still open."""
        world = self.world
        missed_first_status = is_new_connection and bool(changes)
        if is_new_connection or self._daemon_run is None:
            # A cancelled call may have read the first state, and these changes are relative to that one.
            if changes and not self.program.cancel_rate:
                self.report_violation(f"changes before the first state: {changes}")
            changes = []
            self._daemon_run = world.daemon_runs[self.node]
            if view.status is None:  # without a provider
                snapshots = self._daemon_run.snapshots_since(query)
            self._positions = {snapshot.position for snapshot in snapshots}
            if view.status is None and self.program.cancel_rate:
                # Nothing in the view shows whether an earlier, cancelled call read its state.
                self._positions = set(range(len(self._daemon_run.events) + 1))
        else:
            self._advance_positions(view, _announced_changes(changes), snapshots)
        if view.dropped:
            self._has_dropped = True
        if view.status is not None and view.status.info is not None:
            self._check_vote_state(view, view.status, changes, is_new_connection)
        elif self._vote_state is not None:
            for change in changes:
                self._vote_state.apply(change)
        if missed_first_status and self._vote_state is not None:
            self._vote_state.is_incomplete = True
        self._check_expected_votes(view, changes, is_new_connection)

    def _advance_positions(
        self, view: QuorumView, reported: list[AnnouncedChange], snapshots: list[Snapshot]
    ) -> None:
        """Work out how many events the watcher has reported, and check that it hasn't missed any."""
        assert self._daemon_run is not None
        count = len(self._daemon_run.events)
        if view.status is None:
            ends = list(range(count + 1))
        else:
            ends = sorted({snapshot.position for snapshot in snapshots})
        if view.status is not None and self._must_be_current():
            ends = [end for end in ends if end == count]
        reached = {
            end
            for position in self._positions
            for end in ends
            if end >= position and _matches_all(self._announced_after(position, end), reported, view.dropped)
        }
        if not reached and self.world.violation is None:
            announced = self._announced_after(min(self._positions)) if self._positions else []
            self.report_violation(
                f"reported {format_changes(reported)}, but {format_changes(announced)} was announced"
            )
        self._positions = reached

    def _check_vote_state(
        self, view: QuorumView, status: ClusterStatus, changes: list[Change], is_new_connection: bool
    ) -> None:
        """Check invariant 6."""
        if self._vote_state is None or is_new_connection or self._has_dropped:
            self._vote_state = _VoteState.of(status)
            # If the first view had no status, the watcher already knows the members of that time.
            self._vote_state.is_incomplete = self._has_dropped or not is_new_connection
            self._has_dropped = False
            return
        for change in changes:
            if not self._vote_state.apply(change):
                self.report_violation(f"reported a change that has no effect: {change}")
        if difference := self._vote_state.difference_from(status):
            self.report_violation(f"the changes do not include {difference}")
        self._vote_state.update_members(status)

    def _check_expected_votes(self, view: QuorumView, changes: list[Change], is_new_connection: bool) -> None:
        """Check invariant 5."""
        self._expected += [
            change.expected_votes for change in changes if isinstance(change, ExpectedVotesChanged)
        ]
        if is_new_connection or view.dropped:
            self._expected_from = None
        if view.status is None or view.status.info is None or not self._must_be_current():
            return
        assert self._daemon_run is not None
        if self._expected_from is not None:
            events = self._daemon_run.events[self._expected_from :]
            announced = [
                event.expected_votes & _MAX_UINT32
                for event in events
                if isinstance(event, ExpectedVotesNotification)
            ]
            if not _contains_in_order(self._expected, announced):
                self.report_violation(f"expected votes were {announced}, but reported as {self._expected}")
        self._expected = [view.status.info.node_expected_votes]
        self._expected_from = len(self._daemon_run.events)


def _contains_in_order(reported: Sequence[int], announced: Sequence[int]) -> bool:
    """Return whether `reported` contains the announced values in order, ignoring consecutive repeats."""
    index = 0
    for value in announced:
        while index < len(reported) and reported[index] != value:
            index += 1
    return index < len(reported)


def _matches_start(announced: list[AnnouncedChange], reported: list[AnnouncedChange], dropped: bool) -> bool:
    """Return whether the reported changes are a prefix of the announced ones, or any slice if `dropped`."""
    if dropped:
        return any(
            announced[start : start + len(reported)] == reported for start in range(len(announced) + 1)
        )
    return announced[: len(reported)] == reported


def _matches_all(announced: list[AnnouncedChange], reported: list[AnnouncedChange], dropped: int) -> bool:
    """Return whether the reported changes are the announced ones, except for at most the first `dropped`."""
    if dropped:
        omitted = len(announced) - len(reported)
        return 0 <= omitted <= dropped and announced[omitted:] == reported
    return announced == reported


def format_changes(changes: Sequence[AnnouncedChange]) -> str:
    """Format changes as one line, and omit the middle of a long list."""
    texts = [
        f"ring {change.ring_id}" if isinstance(change, MembershipChanged) else f"quorate {change.quorate}"
        for change in changes
    ]
    if len(texts) > 12:
        texts = [*texts[:6], f"... {len(texts) - 12} more ...", *texts[-6:]]
    return "[" + ", ".join(texts) + "]"


# --- devices ---


_KEPT_DECISIONS: Final = 20
"""How many earlier decisions of a device we remember."""

_DEFAULT_TIMEOUT_MS: Final = 10_000
_DEFAULT_SYNC_TIMEOUT_MS: Final = 30_000
"""corosync's defaults for a quorum device."""

_REGISTRATION_FLAGS: Final = (
    NodeFlags.QDEVICE_REGISTERED | NodeFlags.QDEVICE_CAST_VOTE | NodeFlags.QDEVICE_MASTER_WINS
)


@dataclass(slots=True)
class Decision:
    """A decision of a device."""

    ring_id: RingId
    started_at: float
    deadline: float
    vote: bool | None = None
    """None until the device has decided."""
    hung_for: float = 0.0
    """The value of `World.hung_for` when the decision started."""


@dataclass(frozen=True, slots=True)
class _LastYes:
    """When a device's last decision to vote expires, and the world's counters at the decision's start."""

    expires_at: float
    ring_count: int
    hung_for: float
    clock_jumps: float


class DeviceInvariants:
    """Invariants 10 to 12, for the device of one node."""

    def __init__(self, world: World, node: int) -> None:
        self.world = world
        self.node = node
        self.checked = 0
        self._decisions: list[Decision] = []
        self._last_yes: _LastYes | None = None
        world.on_poll[node] = self._check_poll
        world.on_change.append(self._check_vote_expiry)

    def report_violation(self, text: str) -> None:
        self.world.report_violation(f"device on node {self.node}: {text}")

    def begin_decision(self, view: View) -> Decision:
        """Record the start of a decision."""
        decision = Decision(view.ring_id, self.world.now, view.deadline, None, self.world.hung_for[self.node])
        self._decisions = [*self._decisions[-_KEPT_DECISIONS:], decision]
        return decision

    def record_yes(self, decision: Decision) -> None:
        """Record that a decision has started while the device is allowed to vote."""
        device = self.world.config.device
        timeout = device.timeout if device else _DEFAULT_TIMEOUT_MS
        sync_timeout = device.sync_timeout if device else _DEFAULT_SYNC_TIMEOUT_MS
        # The device has the remainder of a timeout to decide, so at most the longer of the two timeouts. Its
        # poll then stays valid for another `timeout`.
        lifetime = (max(timeout, sync_timeout) + timeout) / 1000
        self._last_yes = _LastYes(
            expires_at=decision.started_at + lifetime + SLACK,
            ring_count=self.world.ring_count[self.node],
            hung_for=self.world.hung_for[self.node],
            clock_jumps=self.world.clock_jumps,
        )

    def _check_poll(self, poll: QdevicePoll) -> None:
        """Check invariant 10."""
        self.checked += 1
        finished = [decision for decision in self._decisions if decision.vote is not None]
        if not finished:
            self.report_violation("votes without a decision")
            return
        last = finished[-1]
        late = self.world.now - last.deadline - (self.world.hung_for[self.node] - last.hung_for)
        if not last.vote:
            self.report_violation("votes although its decision said no")
        elif last.ring_id != poll.ring_id:
            self.report_violation(f"votes for ring {poll.ring_id} from a decision about {last.ring_id}")
        elif late > SLACK + self.world.clock_jumps:
            self.report_violation(f"votes {late:.3f} s later than its decision allows")

    def _check_vote_expiry(self) -> None:
        """Check invariant 11."""
        world = self.world
        if not world.is_up(self.node):
            return
        if not world.model.node(self.node).votequorum.has_flags(NodeFlags.QDEVICE_CAST_VOTE):
            return
        last_yes = self._last_yes
        if last_yes is None:
            self.report_violation("has a vote, but no decision ever said yes")
            return
        hung = world.hung_for[self.node] - last_yes.hung_for
        if self.node in world.hangs:
            hung += world.now - world.unavailable_since[self.node]
        new_rings = world.ring_count[self.node] - last_yes.ring_count
        hung += world.clock_jumps - last_yes.clock_jumps  # the daemon notices its timeouts afterwards
        until = last_yes.expires_at + hung + new_rings * world.sync_timeout
        if world.now > until:
            self.report_violation(f"still has a vote {world.now - until:.3f} s after the documented deadline")

    def remaining_flags(self) -> int:
        """Return the device flags that are set on the node, or 0 if the node is down or hung."""
        world = self.world
        if not world.is_up(self.node) or self.node in world.hangs:
            return 0
        return world.model.node(self.node).votequorum.db.us.flags & _REGISTRATION_FLAGS

    def check_withdrawal(self, left_behind: Sequence[str]) -> None:
        """Check invariant 12, after the device has withdrawn or has failed to register again."""
        if not left_behind and (left := self.remaining_flags()):
            self.report_violation(f"exited without reporting that the flags {left!r} are still set")
