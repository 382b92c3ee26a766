"""The protocol of a cluster-wide lock, as a state machine with no I/O and no clock.

The lock protects a command or function, which we call "the work". Holding the lock means holding a lease,
which the holder renews by multicasting to a cpg group. Other members have to wait for a quiet period before
they claim the lock. The quiet period is long enough that, even if there is a holder that they can't hear, its
lease will have expired and its work will have stopped.

* A message counts only if it is delivered in the ring in which it was sent, and votequorum has declared that
  ring quorate.
* A member's own message is *confirmed* once it has been echoed (delivered back to its sender), and a second
  message, sent after that echo, has been echoed too. In between, the totem token has visited every node of
  the ring. A single echo is not enough, because a corosync daemon that was frozen can still deliver one
  message using a stale token.
* The work may run until `Terms.lease` seconds after the holder sent its last confirmed message. An expired
  lease is never renewed.
* A member may claim the lock after `Terms.quiet_period` seconds in one quorate ring without a message from a
  holder or a claimant.
* The first claim in delivery order wins, once it is confirmed. A new ring cancels all claims.
* When a holder that has been seen in the current ring sends STOPPED, the lock is released immediately. If a
  merge of two partitions has left the ring with several holders, all of them must send STOPPED.

Two nodes never hold the lock at the same time, because any two quorate rings share a node. Suppose that the
holder is in ring A, and a member of ring B claims the lock. The holder's last confirmed message proves that
the shared node was still in ring A when that message was sent, so ring B must have formed later. The quiet
period in ring B started later still, so by the time it ends, the holder's lease has expired and its work has
stopped. Within one ring, all members agree on the winner, because they receive the same messages in the same
order.

Every new ring restarts the quiet period, even if a majority has stayed together. A node that has left may
have renewed its lease with messages that reached nobody else, because the token can pass while multicasts are
lost.

With a quorum device, two quorate rings may have no node in common. Both rings can count the device's vote for
up to `Terms.device` seconds, so the quiet period is extended by that time.

In addition, a corosync daemon that was frozen may still count a vote that expired long ago. To detect this,
all members send heartbeats. If one of a member's own messages takes too long to come back, the member neither
acquires nor renews the lease for the next `Terms.device` seconds, except in a ring that has a majority of all
votes without the device. Such a ring shares a node with every other quorate ring, whichever way the device
votes. A member that has just joined cannot know whether corosync was frozen earlier. If it receives STOPPED
during its first `FREEZE_THRESHOLD` seconds, it therefore still waits for the full quiet period.

`python -m tests.running` checks this protocol against 10,000 simulated histories.
"""

from __future__ import annotations

import dataclasses
import enum
import math
from collections.abc import Mapping
from typing import Final, NamedTuple

from ..node.explain import name_of
from ..types import RingId

HEARTBEAT: Final = 0.5
"""Seconds between calls to `Contender.tick`."""

MARGIN: Final = 1.0
"""Seconds added to the quiet period to allow for scheduling delays."""

FREEZE_THRESHOLD: Final = 2.0
"""With a quorum device, we assume that corosync was frozen if one of our own messages takes more than this
many seconds to come back, or if there is a gap this long between two events."""

UNKNOWN_DELAY: Final = (
    "a membership change took too long, corosync did not respond in time, or this process was blocked"
)
"""The possible causes if a deadline passes and nothing has reported an error."""


class MessageKind(enum.Enum):
    """The state of a message's sender. The values are part of the wire format."""

    HEARTBEAT = "here"
    """The sender is waiting for the lock. Waiting members send this periodically and time how long it takes
    to come back, so that they notice if corosync freezes. It is only sent with a quorum device."""
    CLAIM = "claims"
    HOLD = "holds"
    STOPPED = "stopped"
    """The sender has stopped its command or function, and is releasing the lock."""


@dataclasses.dataclass(frozen=True, slots=True)
class Terms:
    """The timing parameters of a lock, in seconds."""

    lease: float
    """How long the holder keeps the lock if it can't renew its lease. This must be long enough to outlast a
    normal membership change."""
    stop_within: float
    """How long the holder's command or function is given to stop."""
    device: float = 0.0
    """An upper bound on how long two partitions can count the quorum device's vote at the same time. Zero if
    the cluster has no device."""

    @property
    def quiet_period(self) -> float:
        """How long a member must wait after the last HOLD or CLAIM message before it claims the lock."""
        return self.lease + self.stop_within + self.device + MARGIN


@dataclasses.dataclass(frozen=True, slots=True)
class Message:
    """A message that a member multicasts to the group."""

    kind: MessageKind
    id: str
    """The sender's member id. A member gets a new id each time it starts."""
    ring: RingId | None
    """The sender's ring, or None if unknown."""
    sent: float
    """The send time, on the sender's clock."""
    terms: Terms


class _Echo(NamedTuple):
    message: Message
    received: float


class _PeerTerms(NamedTuple):
    quiet_period: float
    last_seen: float


@dataclasses.dataclass(slots=True)
class _RingState:
    """The state that a member keeps for the current quorate ring. It is discarded when the ring changes."""

    ring: RingId
    joined_at: float
    quiet_since: float
    holders: dict[str, int] = dataclasses.field(default_factory=dict)
    """Maps each member that says it holds the lock to its node id, in delivery order.

    There can be several holders after two quorate partitions merge. The first one keeps the lock.
    """
    released: bool = False
    """Whether the last holder has sent STOPPED."""
    claimed_at: float | None = None
    """When this member began its current claim."""
    claim_won: bool = False
    """Whether this member's claim was delivered before any other."""
    last_echo: _Echo | None = None
    """One of our own messages that has been delivered back to us. It counts as confirmed once a second
    message, sent after that delivery, has come back too."""

    @property
    def holder(self) -> str | None:
        return next(iter(self.holders), None)

    def record_holder(self, member: str, node: int, now: float) -> None:
        self._restart_quiet_period(now)
        self.holders.setdefault(member, node)

    def record_unknown_holder(self, now: float) -> None:
        """Record that another member may hold the lock as of `now`, e.g. because it sent a claim."""
        self._restart_quiet_period(now)
        self.holders.clear()

    def withdraw_claim(self) -> None:
        self.claimed_at = None
        self.claim_won = False

    def is_part_of_claim(self, message: Message) -> bool:
        """Return whether we sent `message` as part of our current attempt to claim the lock."""
        return self.claimed_at is not None and message.sent >= self.claimed_at

    def _restart_quiet_period(self, now: float) -> None:
        self.quiet_since = now
        self.released = False
        self.withdraw_claim()


class Contender:
    """The state machine of one group member that is competing for the lock.

    Call `tick` every `HEARTBEAT` seconds, and the `on_*` methods as events occur. After each call, multicast
    the messages in `outgoing` in order. The work may run until `deadline`, and must not run if that is None.

    All times must come from one clock that keeps counting while the system is suspended.
    """

    def __init__(self, own_id: str, terms: Terms, now: float) -> None:
        self.id = own_id
        self.terms = terms
        """The lock's current timing parameters. The caller may replace them at any time."""
        self.majority_ring: RingId | None = None
        """A ring whose nodes have a majority of all votes without the quorum device. The caller sets this."""
        self.deadline: float | None = None
        """When the lease expires, or None if this member has no lease."""
        self.fatal_error: str | None = None
        """Why this member must leave the group, or None if it can stay."""
        self.names: Mapping[int, str] = {}
        """Maps node ids to the names to use in log and error messages."""
        self.connection_error = ""
        """Why corosync is unreachable. Empty while connected."""
        self.outgoing: list[Message] = []

        self._peer_terms: dict[str, _PeerTerms] = {}
        self._unsafe_reason = ""
        self._lease_lost_reason = ""
        self._work_may_be_running = False
        self._stop_unannounced = False
        """True from the moment we release the lock until we receive the echo of our STOPPED message."""
        self._leaving = False
        self._ring: RingId | None = None
        self._quorum_decision: tuple[RingId, bool] | None = None
        self._ring_state: _RingState | None = None
        self._was_quorate = False
        """Whether we have had quorum since connecting. After a restart, corosync isn't quorate until it finds
        its peers. We use this flag to avoid mistaking that for a loss of quorum."""
        self._wait_restarted = False
        """Whether a new ring has cut a quiet period short since we last heard from a holder."""
        self._last_event_at = now
        self._distrust_until = -math.inf

    @property
    def finished(self) -> bool:
        """Whether this member is leaving, and has told the group that it is no longer running the work."""
        return self._leaving and not self._stop_unannounced

    @property
    def needs_release(self) -> bool:
        """Whether this member has lost its lease, and can't claim the lock again until `on_work_stopped`."""
        return self.deadline is None and self._work_may_be_running

    @property
    def quorate(self) -> bool | None:
        """Whether the current ring is quorate, or None if votequorum has not decided yet."""
        if self._quorum_decision is None:
            return None
        ring, quorate = self._quorum_decision
        if ring != self._ring:
            return None
        return quorate

    @property
    def holder(self) -> int | None:
        """The id of the node that reports holding the lock, if any."""
        state = self._ring_state
        if state is None or state.holder is None:
            return None
        return state.holders[state.holder]

    @property
    def reason(self) -> str:
        """A one-line explanation of why this node does or doesn't hold the lock.

        The text only changes when the state does.
        """
        state = self._ring_state
        if self.deadline is not None:
            return "this node holds the lock"
        if self._work_may_be_running:
            return self._lease_lost_reason
        if self._unsafe_reason:
            return self._unsafe_reason
        if self.connection_error:
            return self.connection_error
        if self.quorate is False:
            return "this node does not have quorum"
        if self.holder is not None and state is not None and state.holder != self.id:
            return f"{name_of(self.holder, self.names)} holds the lock"
        if self._wait_restarted:
            return (
                f"each membership change restarts the {self._quiet_period:.0f} s wait for the lock; "
                "if this persists, look for a failing node or link in corosync's log"
            )
        if state is None or self._last_event_at < state.quiet_since + 2 * HEARTBEAT:
            return "the lock holder is not known yet"
        return f"waiting up to {self._quiet_period:.0f} s in case another node still holds the lock"

    @property
    def renewal_obstacle(self) -> str:
        """Why a lease cannot be renewed at the moment, or an empty string if we know of no reason."""
        if self.connection_error:
            return self.connection_error
        if self._ring_state is not None and self._distrusts_quorum(self._last_event_at):
            return (
                "this process, corosync or the network stalled, so the quorum device's vote may be outdated"
            )
        return ""

    @property
    def _quiet_period(self) -> float:
        """How long we must wait before claiming the lock.

        Other members may use longer timeouts than we do, so we use the longest quiet period that we know of:
        either our own, or one that was announced in a recent HOLD or CLAIM message.
        """
        longest = self.terms.quiet_period
        for peer in self._peer_terms.values():
            longest = max(longest, peer.quiet_period)
        return longest

    # --- Events ---

    def on_ring(self, ring: RingId, now: float) -> None:
        """Handle a new ring. Call this only after the member has joined the group."""
        self._detect_freeze(now)
        self._ring = ring
        self._update_ring_state(now)

    def on_disconnect(self, now: float) -> None:
        """Handle a lost connection to corosync. Losing the connection also removes us from the group."""
        self._detect_freeze(now)
        self._ring = None
        self._was_quorate = False
        self._update_ring_state(now)

    def on_quorum(self, ring: RingId, quorate: bool, now: float) -> None:
        """Handle a notification that says whether `ring` is quorate."""
        self._detect_freeze(now)
        self._quorum_decision = (ring, quorate)
        self._update_ring_state(now)

    def on_message(self, message: Message, node: int, now: float) -> None:
        """Handle a message from the group, which may be the echo of one that we sent."""
        self._detect_freeze(now)
        self._detect_late_echo(message, now)
        if message.kind is MessageKind.STOPPED:
            self._handle_stopped(message.id, now)
            return
        state = self._ring_state
        if state is None or message.ring != state.ring:
            # The message was queued in an earlier ring. Its sender ignores it too.
            return
        if message.kind is MessageKind.HOLD:
            self._wait_restarted = False
        if message.id == self.id:
            self._handle_echo(message, node, state, now)
        elif message.kind is not MessageKind.HEARTBEAT:
            self._handle_peer_message(message, node, state, now)

    def on_work_stopped(self, now: float, *, final: bool = False) -> None:
        """Release the lock after the work has stopped completely. If `final`, never claim it again."""
        self._detect_freeze(now)
        if self._work_may_be_running:
            self._stop_unannounced = True
        if final:
            self._leaving = True
        self._work_may_be_running = False
        self.deadline = None
        self._withdraw_claim()
        self._send_state(now)

    def set_unsafe(self, reason: str) -> None:
        """Give up the lock because the configuration is unsafe.

        Once the configuration is safe, call this with an empty `reason` to let this member claim the lock
        again.
        """
        self._unsafe_reason = reason
        if reason:
            self._withdraw_claim()
            self._drop_lease(reason)

    def tick(self, now: float) -> None:
        """Check for an expired lease, and queue the periodic message."""
        self._detect_freeze(now)
        self._send_state(now)

    # --- State transitions ---

    def _update_ring_state(self, now: float) -> None:
        ring = self._ring
        if ring is None or not self.quorate:
            was_waiting = self._ring_state is not None and self.holder is None and self.deadline is None
            is_new_ring = ring is not None and self.quorate is None
            if was_waiting and is_new_ring:
                self._wait_restarted = True
            self._ring_state = None
            if self._was_quorate and self.quorate is False:
                self._drop_lease("this node has lost quorum")
        elif self._ring_state is None or self._ring_state.ring != ring:
            self._ring_state = _RingState(ring, joined_at=now, quiet_since=now)
            self._was_quorate = True
            self._send_state(now)

    def _send_state(self, now: float) -> None:
        """Queue a message with our state.

        This is called on every tick, even if nothing has changed, because corosync may silently drop
        messages.
        """
        self._apply_terms(now)
        if self.deadline is not None and now >= self.deadline:
            self._drop_lease(f"the lease expired: {self.renewal_obstacle or UNKNOWN_DELAY}")

        if self._stop_unannounced:
            self._send(MessageKind.STOPPED, now)
            return
        state = self._ring_state
        if state is None:
            return
        if self.deadline is not None:
            self._send(MessageKind.HOLD, now)
        elif self._may_claim(state, now):
            if state.claimed_at is None:
                state.claimed_at = now
            self._send(MessageKind.CLAIM, now)
        elif self.terms.device:
            self._send(MessageKind.HEARTBEAT, now)

    def _send(self, kind: MessageKind, now: float) -> None:
        self.outgoing.append(Message(kind, self.id, self._ring, now, self.terms))

    def _apply_terms(self, now: float) -> None:
        """Shorten our lease if the timeouts were reduced, and forget the timeouts of peers that are gone.

        Each peer announces how long we must wait for it. If we haven't heard from a peer for that long, and
        the ring hasn't changed or lost quorum in the meantime, the peer can no longer be using the lock.
        """
        if self.deadline is not None:
            self.deadline = min(self.deadline, now + self.terms.lease)
        if self._ring_state is None:
            return
        for member, peer in list(self._peer_terms.items()):
            silent_since = max(peer.last_seen, self._ring_state.joined_at)
            if now - silent_since >= peer.quiet_period:
                del self._peer_terms[member]

    def _may_claim(self, state: _RingState, now: float) -> bool:
        if self._work_may_be_running or self._leaving or self._unsafe_reason:
            return False
        if self._distrusts_quorum(now):
            return False
        if state.released or state.claimed_at is not None:
            return True
        return now - state.quiet_since >= self._quiet_period

    def _withdraw_claim(self) -> None:
        if self._ring_state is not None:
            self._ring_state.withdraw_claim()

    def _handle_echo(self, message: Message, node: int, state: _RingState, now: float) -> None:
        # This message isn't confirmed until we send another one and get that back too. Normally, we leave the
        # sending to the next call to `tick`. But we send right away if this is the first message that we've
        # gotten back in this ring, or if we have just won the race for the lock.
        confirm_immediately = state.last_echo is None
        if message.kind is MessageKind.HOLD:
            state.record_holder(self.id, node, now)
        elif message.kind is MessageKind.CLAIM and state.is_part_of_claim(message):
            if not state.claim_won:
                confirm_immediately = True
            state.claim_won = True
            state.holders.clear()

        previous = state.last_echo
        if previous is None or message.sent >= previous.received:
            state.last_echo = _Echo(message, now)
            if previous is not None and not self._distrusts_quorum(now):
                self._handle_confirmed(previous.message, state, now)
        if confirm_immediately:
            self._send_state(now)

    def _handle_confirmed(self, message: Message, state: _RingState, now: float) -> None:
        """Renew or acquire the lease.

        We call this once we know that the token has visited every node since we sent `message`.
        """
        deadline = message.sent + min(message.terms.lease, self.terms.lease)
        if self.deadline is not None:
            if now < self.deadline:
                self.deadline = max(self.deadline, deadline)
        elif state.claim_won and state.is_part_of_claim(message):
            state.withdraw_claim()
            if now < deadline:
                self.deadline = deadline
                self._work_may_be_running = True
                self._send_state(now)

    def _handle_peer_message(self, message: Message, node: int, state: _RingState, now: float) -> None:
        """Handle a CLAIM or HOLD message from another member."""
        self._peer_terms[message.id] = _PeerTerms(message.terms.quiet_period, now)
        if message.kind is MessageKind.CLAIM:
            if self.deadline is None and not state.claim_won:
                state.record_unknown_holder(now)
            return

        state.record_holder(message.id, node, now)
        if self.deadline is not None and state.holder != self.id:
            self._drop_lease(f"{name_of(node, self.names)} also holds the lock")
        if not self._work_may_be_running and message.terms.stop_within != self.terms.stop_within:
            self.fatal_error = (
                f"the stop timeout must be the same on all nodes: {name_of(node, self.names)} uses "
                f"{message.terms.stop_within:g} s, but this node uses {self.terms.stop_within:g} s"
            )

    def _handle_stopped(self, sender: str, now: float) -> None:
        if sender == self.id:
            self._stop_unannounced = False
        state = self._ring_state
        if state is None or sender not in state.holders:
            return
        del state.holders[sender]
        # If we have only just joined, this message may be old, because corosync may have been frozen while
        # the message was queued.
        may_be_stale = self.terms.device > 0 and now - state.joined_at <= FREEZE_THRESHOLD
        state.released = not state.holders and not may_be_stale
        self._send_state(now)

    def _drop_lease(self, reason: str) -> None:
        if self.deadline is not None:
            self.deadline = None
            self._lease_lost_reason = reason

    def _detect_freeze(self, now: float) -> None:
        """If this process was frozen, assume that corosync was too."""
        if self.terms.device and now - self._last_event_at > FREEZE_THRESHOLD:
            self._distrust_quorum(now)
        self._last_event_at = now

    def _detect_late_echo(self, message: Message, now: float) -> None:
        """If our own message was delayed although the ring is unchanged, assume that corosync was frozen.

        This includes STOPPED, because we send nothing else until that has come back.
        """
        state = self._ring_state
        if message.id != self.id or state is None or message.ring != state.ring:
            return
        if self.terms.device and now - message.sent > FREEZE_THRESHOLD:
            self._distrust_quorum(now)

    def _distrust_quorum(self, now: float) -> None:
        """Don't acquire or renew the lease until any stale device vote has timed out.

        corosync may be counting a device vote that has expired, so we can't rely on its quorum state for the
        next `Terms.device` seconds. We record this even in `majority_ring`, because the next ring may depend
        on the device.
        """
        self._distrust_until = now + self.terms.device
        if self._ring_state is not None and self.deadline is None and self._distrusts_quorum(now):
            self._ring_state.record_unknown_holder(now)

    def _distrusts_quorum(self, now: float) -> bool:
        """Return whether the current ring may owe its quorum to a device vote that has expired."""
        return now < self._distrust_until and self._ring != self.majority_ring
