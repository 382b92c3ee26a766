"""The invariants ("claims") that we check for each result, at the moment when a program receives it.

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
from typing import Final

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

from .plan import Kind, Program
from .world import Announced, Fact, Life, Question, World

SLACK: Final = 0.5
"""The extra seconds that a program may take beyond its `patience`, for backoff and closing connections."""

_MAX_UINT32: Final = 2**32 - 1

Told = MembershipChanged | QuorumChanged


def derived(events: Sequence[Announced], quorate: bool) -> list[Told]:
    """Return the changes that `events` should produce. `quorate` is the state before the first event."""
    changes: list[Told] = []
    for event in events:
        if isinstance(event, QuorumNodelistNotification):
            changes.append(MembershipChanged(event.ring_id, event.members, event.joined, event.left))
        elif isinstance(event, QuorumV1Notification) and event.quorate != quorate:
            quorate = event.quorate
            changes.append(QuorumChanged(quorate))
    return changes


def _told(changes: Sequence[Change]) -> list[Told]:
    return [change for change in changes if isinstance(change, MembershipChanged | QuorumChanged)]


def _quorate_at(life: Life, position: int) -> bool:
    for event in reversed(life.events[:position]):
        if isinstance(event, QuorumV1Notification):
            return event.quorate
    return False


class StatusClaims:
    """Claims 1 to 3, for a program that queries one node."""

    def __init__(self, world: World, program: Program) -> None:
        self.world = world
        self.node = program.node
        self.name = program.name
        self.program = program
        self.judged = 0

    def violate(self, text: str) -> None:
        self.world.violate(f"{self.name} on node {self.node}: {text}")

    def judge_status(
        self, status: ClusterStatus, question: Question, patience: float = math.inf, *, present: bool = True
    ) -> list[Fact]:
        """Check a status, and return the facts that match it. If `present`, it must match the latest fact."""
        self.judged += 1
        world = self.world
        life = world.lives[self.node]
        if present and life.ended:
            self.violate("a status was reported although the daemon is down")
            return []
        lives = [life] if present or question.life in (life, None) else [question.life, life]
        facts = [
            fact for each in lives for fact in each.facts_since(question, patience) if fact.is_told_by(status)
        ]
        if not facts:
            self.violate(
                f"the status matches no state since the query: {_difference(status, life.facts[-1])}"
            )
        elif present and world.is_clear(self.node) and not life.facts[-1].announces(status):
            self.violate(f"the status is outdated: {_difference(status, life.facts[-1])}")
        return facts


def _difference(status: ClusterStatus, fact: Fact) -> str:
    """Summarize the differences between a status and a fact."""
    told = (status.quorate, status.ring_id, tuple(member.node_id for member in status.members))
    known = (fact.quorate, fact.ring_id, fact.members)
    texts = [f"got {told}, expected {known}"] if told != known else []
    if status.info != fact.own:
        texts.append(f"got {status.info}, expected {fact.own}")
    for member in status.members:
        if member.info != fact.infos.get(member.node_id):
            texts.append(f"got {member.info}, expected {fact.infos.get(member.node_id)}")
    return "; ".join(texts) or "no difference from the node's current state"


@dataclass(slots=True)
class _Figures:
    """The vote counts and flags that result from applying a watcher's changes."""

    expected_votes: int
    info: NodeInfo
    votes: dict[int, int] = field(default_factory=dict)
    devices: dict[int, InfoFlags] = field(default_factory=dict)
    partial: bool = False
    """Whether the watcher may know former members that we don't, from dropped changes or from a first status
    that a cancelled call read."""

    def apply(self, change: Change) -> bool:
        """Apply a change, and return whether it had any effect."""
        match change:
            case ExpectedVotesChanged(votes):
                new, self.expected_votes = self.expected_votes != votes, votes
            case VotesChanged(info):
                new, self.info = _own_figures(self.info) != _own_figures(info), info
            case NodeVotesChanged(node, votes):
                new, self.votes[node] = self.votes.get(node) != votes, votes
            case DeviceChanged(node, _, flags):
                known = node in self.devices or not self.partial
                new = not known or self.devices.get(node, InfoFlags(0)) != flags
                self.devices[node] = flags
            case _:
                new = True
        return new

    def missing(self, status: ClusterStatus) -> str:
        """Describe how `status` differs from these values, or return "" if it doesn't."""
        assert status.info is not None
        if status.info.node_expected_votes != self.expected_votes:
            return f"expected votes, {self.expected_votes} to {status.info.node_expected_votes}"
        if _own_figures(status.info) != _own_figures(self.info):
            return f"{_own_figures(self.info)} to {_own_figures(status.info)}"
        for member in status.members:
            if member.info is None:
                continue
            node = member.node_id
            knows_votes = node in self.votes or not self.partial
            if knows_votes and member.info.node_votes != self.votes.get(node):
                return f"the votes of node {node}"
            knows_device = node in self.devices or not self.partial
            if knows_device and member.info.flags & DEVICE_FLAGS != self.devices.get(node, InfoFlags(0)):
                return f"the device of node {node}"
        return ""

    @classmethod
    def of(cls, status: ClusterStatus) -> _Figures:
        assert status.info is not None
        figures = cls(status.info.node_expected_votes, status.info)
        figures.meet(status)
        return figures

    def meet(self, status: ClusterStatus) -> None:
        for member in status.members:
            if member.info is not None:
                self.votes[member.node_id] = member.info.node_votes
                self.devices[member.node_id] = member.info.flags & DEVICE_FLAGS


def _own_figures(info: NodeInfo) -> tuple[int, int, int, InfoFlags]:
    flags = info.flags & ~(DEVICE_FLAGS | InfoFlags.QUORATE)
    return info.total_votes, info.highest_expected, info.quorum, flags


class WatchClaims(StatusClaims):
    """Claims 1 to 9, for one watcher."""

    def __init__(self, world: World, program: Program) -> None:
        super().__init__(world, program)
        self._was_unknown = False
        """Whether the last view was UNKNOWN."""
        self._connected: bool | None = None
        self._reason: type[CsError] | None = None
        self._life: Life | None = None
        self._positions: set[int] = set()
        """The possible values for how many of the daemon's events the watcher has reported."""
        self._figures: _Figures | None = None
        self._is_saved = False
        """Whether the view that is being judged may come from a cancelled call."""
        self._has_dropped = False
        """Whether changes have been dropped since the last view that had a status."""
        self._expected: list[int] = []
        """The expected votes reported since `_expected_from`. Earlier values have already been checked."""
        self._expected_from: int | None = None

    def judge(self, view: QuorumView, question: Question, saved_since: Question | None = None) -> None:
        """Judge a view at the instant when it is returned.

        `saved_since` is the previous call, if that was cancelled and the manual allows it to supply the view.
        """
        self._is_saved = saved_since is not None
        jumped = self.world.jumped - question.jumped
        facts: list[Fact] = []
        if view.status is None:
            self.judged += 1
            self._judge_unknown(view, question.at, jumped)
            self._was_unknown = True
        else:
            self._was_unknown = False
            if saved_since is None:
                facts = self.judge_status(view.status, question, self.program.patience + jumped + SLACK)
            else:
                facts = self.judge_status(view.status, saved_since, present=False)
            self._judge_state(view, view.status)
        if self.program.kind is Kind.SAMPLE:
            taken = self.world.now - question.at - jumped
            limit = self.program.patience
            if self.world.hung_reload_at[self.node] >= question.at:
                # The notification ends the wait for an earlier query's response, and a new query begins.
                limit *= 2
            if taken > limit + SLACK:
                self.violate(f"current() took {taken:.3f} s")
        self._judge_changes(view, facts, question)

    def _must_be_current(self) -> bool:
        """Whether the view must include everything that the node has announced."""
        return self.world.is_clear(self.node) and not self._is_saved

    def _judge_state(self, view: QuorumView, status: ClusterStatus) -> None:
        expected = QuorumState.QUORATE if status.quorate else QuorumState.NOT_QUORATE
        if view.state is not expected:
            self.violate(f"{view.state} with a status that says {expected}")
        if self.program.require_provider and status.quorum_type is QuorumType.FREE:
            self.violate(f"{view.state} without a provider")

    def _judge_unknown(self, view: QuorumView, asked_at: float, jumped: float) -> None:
        if view.state is not QuorumState.UNKNOWN or view.error is None:
            self.violate(f"{view.state} without a status, error {view.error!r}")
        world, patience = self.world, self.program.patience
        gone = self.node in world.hangs or not world.is_up(self.node)
        waited = world.now - max(asked_at, world.gone_at[self.node]) - jumped
        # After an UNKNOWN view another one may come at any time, to report changes.
        if gone and not self._was_unknown and waited > 2 * patience + SLACK:
            self.violate(f"UNKNOWN only {waited:.3f} s after the daemon was gone")

    # --- changes ---

    def _judge_changes(self, view: QuorumView, facts: list[Fact], question: Question) -> None:
        if view.dropped and self.program.cancels and self._may_have_reconnected():
            self._resume_after_gap(view.changes)
        gathered: list[Change] = []
        fresh = False
        for change in view.changes:
            if isinstance(change, Lost):
                self._judge_end(gathered, bool(view.dropped), type(change.error))
                gathered = []
            elif isinstance(change, Connected):
                if self._connected or gathered:
                    self.violate(f"Connected again after {gathered}")
                self._connected = fresh = True
            else:
                gathered.append(change)
        if self._connected:
            self._judge_run(view, gathered, facts, fresh, question)

    def _may_have_reconnected(self) -> bool:
        return self._life is None or self._life.ended or self._life.has_dropped_client

    def _resume_after_gap(self, changes: Sequence[Change]) -> None:
        """Infer the state of the connection from the changes that were not dropped.

        Cancelled calls can reconnect without returning a view, so the dropped changes may include `Lost` and
        `Connected`. No view reports the events between those two, so the other changes can start anywhere.
        """
        self._connected = not isinstance(changes[0], Connected)
        self._reason = None
        if any(isinstance(change, Connected | Lost) for change in changes):
            self._life = None
        else:
            self._life = self.world.lives[self.node]
            self._positions = set(range(len(self._life.events) + 1))

    def _judge_end(self, gathered: list[Change], dropped: bool, reason: type[CsError]) -> None:
        if self._connected is False and reason is self._reason:
            self.violate("Lost twice for the same reason")
        self._reason = reason
        if self._connected and self._life is not None:
            told = _told(gathered)
            if not any(_begins(self._all_after(position), told, dropped) for position in self._positions):
                self.violate(f"changes before the loss were not announced: {short(told)}")
        self._connected, self._life, self._figures, self._expected_from = False, None, None, None
        self._positions = set()

    def _all_after(self, position: int, until: int | None = None) -> list[Told]:
        assert self._life is not None
        return derived(self._life.events[position:until], _quorate_at(self._life, position))

    def _judge_run(
        self, view: QuorumView, gathered: list[Change], facts: list[Fact], fresh: bool, question: Question
    ) -> None:
        world = self.world
        missed_first_status = fresh and bool(gathered)
        if fresh or self._life is None:
            # A cancelled call may have read the first state, and these changes are relative to that one.
            if gathered and not self.program.cancels:
                self.violate(f"changes before the first state: {gathered}")
            gathered = []
            self._life = world.lives[self.node]
            if view.status is None:  # without a provider
                facts = self._life.facts_since(question)
            self._positions = {fact.position for fact in facts}
            if view.status is None and self.program.cancels:
                # Nothing in the view shows whether an earlier, cancelled call read its state.
                self._positions = set(range(len(self._life.events) + 1))
        else:
            self._advance(view, _told(gathered), facts)
        self._has_dropped |= bool(view.dropped)
        if view.status is not None and view.status.info is not None:
            self._judge_figures(view, view.status, gathered, fresh)
        elif self._figures is not None:
            for change in gathered:
                self._figures.apply(change)
        if missed_first_status and self._figures is not None:
            self._figures.partial = True
        self._judge_expected(view, gathered, fresh)

    def _advance(self, view: QuorumView, told: list[Told], facts: list[Fact]) -> None:
        """Work out how many events the watcher has reported, and check that it hasn't missed any."""
        assert self._life is not None
        count = len(self._life.events)
        ends = range(count + 1) if view.status is None else sorted({fact.position for fact in facts})
        if view.status is not None and self._must_be_current():
            ends = [end for end in ends if end == count]
        reached = {
            end
            for position in self._positions
            for end in ends
            if end >= position and _is_all(self._all_after(position, end), told, view.dropped)
        }
        if not reached and self.world.violation is None:
            announced = self._all_after(min(self._positions)) if self._positions else []
            self.violate(f"reported {short(told)}, but {short(announced)} was announced")
        self._positions = reached

    def _judge_figures(
        self, view: QuorumView, status: ClusterStatus, gathered: list[Change], fresh: bool
    ) -> None:
        if self._figures is None or fresh or self._has_dropped:
            self._figures = _Figures.of(status)
            # If the first view had no status, the watcher already knows the members of that time.
            self._figures.partial = self._has_dropped or not fresh
            self._has_dropped = False
            return
        for change in gathered:
            if not self._figures.apply(change):
                self.violate(f"reported a change that has no effect: {change}")
        if missing := self._figures.missing(status):
            self.violate(f"the changes do not include {missing}")
        self._figures.meet(status)

    def _judge_expected(self, view: QuorumView, gathered: list[Change], fresh: bool) -> None:
        self._expected += [
            change.expected_votes for change in gathered if isinstance(change, ExpectedVotesChanged)
        ]
        if fresh or view.dropped:
            self._expected_from = None
        if view.status is None or view.status.info is None or not self._must_be_current():
            return
        assert self._life is not None
        if self._expected_from is not None:
            events = self._life.events[self._expected_from :]
            announced = [
                event.expected_votes & _MAX_UINT32
                for event in events
                if isinstance(event, ExpectedVotesNotification)
            ]
            if not _passes_through(self._expected, announced):
                self.violate(f"expected votes were {announced}, but reported as {self._expected}")
        self._expected = [view.status.info.node_expected_votes]
        self._expected_from = len(self._life.events)


def _passes_through(told: Sequence[int], announced: Sequence[int]) -> bool:
    """Return whether `told` contains the announced values in order, ignoring consecutive repeats."""
    at = 0
    for value in announced:
        while at < len(told) and told[at] != value:
            at += 1
    return at < len(told)


def _begins(announced: list[Told], told: list[Told], dropped: bool) -> bool:
    if dropped:
        return any(announced[at : at + len(told)] == told for at in range(len(announced) + 1))
    return announced[: len(told)] == told


def _is_all(announced: list[Told], told: list[Told], dropped: int) -> bool:
    if dropped:
        missing = len(announced) - len(told)
        return 0 <= missing <= dropped and announced[missing:] == told
    return announced == told


def short(changes: Sequence[Told]) -> str:
    texts = [
        f"ring {change.ring_id}" if isinstance(change, MembershipChanged) else f"quorate {change.quorate}"
        for change in changes
    ]
    if len(texts) > 12:
        texts = [*texts[:6], f"... {len(texts) - 12} more ...", *texts[-6:]]
    return "[" + ", ".join(texts) + "]"


# --- devices ---


_LEFT_BY_A_DEVICE: Final = (
    NodeFlags.QDEVICE_REGISTERED | NodeFlags.QDEVICE_CAST_VOTE | NodeFlags.QDEVICE_MASTER_WINS
)


@dataclass(slots=True)
class Decision:
    """A decision of a device."""

    ring_id: RingId
    began: float
    deadline: float
    answer: bool | None = None
    """None until the device has answered."""
    hung_for: float = 0.0


class DeviceClaims:
    """Claims 10 to 12, for the device of one node."""

    def __init__(self, world: World, node: int) -> None:
        self.world = world
        self.node = node
        self.judged = 0
        self._decisions: list[Decision] = []
        self._backed_until = 0.0
        self._backed_rings = 0
        self._backed_hung = 0.0
        self._backed_jumped = 0.0
        self._was_backed = False
        world.on_poll[node] = self._judge_poll
        world.on_change.append(self._judge_vote)

    def violate(self, text: str) -> None:
        self.world.violate(f"device on node {self.node}: {text}")

    def decide(self, view: View) -> Decision:
        """Record the start of a decision."""
        decision = Decision(view.ring_id, self.world.now, view.deadline, None, self.world.hung_for[self.node])
        self._decisions = [*self._decisions[-20:], decision]
        return decision

    def says_yes(self, decision: Decision) -> None:
        """Record that a decision has started while the device is allowed to vote."""
        device = self.world.config.device
        timeouts = (device.timeout, device.sync_timeout) if device else (10_000, 30_000)
        # The device has the remainder of a timeout to decide, so at most the longer of the two timeouts. Its
        # poll then stays valid for another `timeout`.
        self._backed_until = decision.began + (max(timeouts) + timeouts[0]) / 1000 + SLACK
        self._backed_rings = self.world.rings[self.node]
        self._backed_hung = self.world.hung_for[self.node]
        self._backed_jumped = self.world.jumped
        self._was_backed = True

    def _judge_poll(self, poll: QdevicePoll) -> None:
        self.judged += 1
        answered = [decision for decision in self._decisions if decision.answer is not None]
        if not answered:
            self.violate("votes without a decision")
            return
        last = answered[-1]
        late = self.world.now - last.deadline - (self.world.hung_for[self.node] - last.hung_for)
        if not last.answer:
            self.violate("votes although its decision said no")
        elif last.ring_id != poll.ring_id:
            self.violate(f"votes for ring {poll.ring_id} from a decision about {last.ring_id}")
        elif late > SLACK + self.world.jumped:
            self.violate(f"votes {late:.3f} s later than its decision allows")

    def _judge_vote(self) -> None:
        world = self.world
        if not world.is_up(self.node):
            return
        if not world.model.node(self.node).votequorum.has_flags(NodeFlags.QDEVICE_CAST_VOTE):
            return
        if not self._was_backed:
            self.violate("has a vote, but no decision ever said yes")
        hung = world.hung_for[self.node] - self._backed_hung
        if self.node in world.hangs:
            hung += world.now - world.gone_at[self.node]
        rings = world.rings[self.node] - self._backed_rings
        hung += world.jumped - self._backed_jumped  # the daemon notices its timeouts afterwards
        until = self._backed_until + hung + rings * world.sync_timeout
        if world.now > until:
            self.violate(f"still has a vote {world.now - until:.3f} s after the documented deadline")

    def holds_something(self) -> int:
        """Return the device flags that are set on the node, or 0 if the node is down or hung."""
        world = self.world
        if not world.is_up(self.node) or self.node in world.hangs:
            return 0
        return world.model.node(self.node).votequorum.db.us.flags & _LEFT_BY_A_DEVICE

    def judge_end(self, left_behind: Sequence[str]) -> None:
        """Check claim 12, after the device has withdrawn or its attempt to register again was rejected."""
        if not left_behind and (left := self.holds_something()):
            self.violate(f"exited without reporting that the flags {left!r} are still set")
