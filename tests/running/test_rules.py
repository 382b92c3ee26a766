"""The rules of the lock protocol, each shown on one member. All times are in seconds."""

from dataclasses import replace

import pytest

from votequorum_ipc import RingId
from votequorum_ipc._running.rules import Contender, Message, MessageKind, Terms

CLAIM = MessageKind.CLAIM
HOLD = MessageKind.HOLD
STOPPED = MessageKind.STOPPED
HEARTBEAT = MessageKind.HEARTBEAT

RING = RingId(1, 4)
NEXT_RING = RingId(1, 8)

LEASE = 10
TERMS = Terms(LEASE, stop_within=4)
QUIET_PERIOD = 15

DEVICE_TIME = 5
DEVICE_TERMS = replace(TERMS, device=DEVICE_TIME)


def join(member, ring, *, at, quorate=True):
    member.on_ring(ring, at)
    member.on_quorum(ring, quorate, at)


def receive(member, kind, *, at, node=2, ring=RING, terms=TERMS):
    """Deliver another member's message."""
    member.on_message(Message(kind, f"peer {node}", ring, at, terms), node, at)


def echo(member, kind, *, at, delay=0, ring=RING):
    """Deliver the message that the member itself sent `delay` seconds earlier."""
    member.on_message(Message(kind, member.id, ring, at - delay, member.terms), 1, at)


def confirm(member, kind, *, at, ring=RING):
    """Deliver two of the member's messages, the second of which confirms the first."""
    echo(member, kind, at=at, ring=ring)
    echo(member, kind, at=at, ring=ring)


def tick(member, *, at):
    """Return the kinds of the messages that the member sends at this time."""
    member.outgoing.clear()
    member.tick(at)
    return [message.kind for message in member.outgoing]


def next_claim(member, *, since):
    """Tick every second for a minute, and return the time of the first claim, if any."""
    for now in range(since, since + 60):
        if CLAIM in tick(member, at=now):
            return now
    return None


def newcomer(terms=TERMS, *, at=0):
    """A member that has just joined a quorate ring."""
    member = Contender("me", terms, at)
    join(member, RING, at=at)
    return member


def claimant(terms=TERMS):
    """A member that has sent its first claim at time 0."""
    joined_at = -int(terms.quiet_period)
    member = newcomer(terms, at=joined_at)
    assert next_claim(member, since=joined_at) == 0
    return member


def holder(terms=TERMS):
    """A member that has acquired the lock at time 0."""
    member = claimant(terms)
    confirm(member, CLAIM, at=0)
    assert member.deadline == LEASE
    return member


# --- The quiet period ---


def test_quiet_period_is_sum_of_terms():
    """One more second allows for scheduling delays."""
    assert Terms(lease=10, stop_within=200, device=3000).quiet_period == 3211


def test_claim_follows_quiet_period():
    assert next_claim(newcomer(), since=0) == QUIET_PERIOD


def test_no_claim_without_quorum():
    member = newcomer()
    member.on_quorum(RING, False, 1)
    assert next_claim(member, since=1) is None


def test_quorum_of_old_ring_does_not_count():
    member = newcomer()
    member.on_ring(NEXT_RING, 1)
    assert next_claim(member, since=1) is None


@pytest.mark.parametrize("kind", [HOLD, CLAIM])
def test_rival_restarts_quiet_period(kind):
    member = newcomer()
    receive(member, kind, at=7)
    assert next_claim(member, since=7) == 7 + QUIET_PERIOD


def test_heartbeat_does_not_delay_claim():
    member = newcomer()
    receive(member, HEARTBEAT, at=7)
    assert next_claim(member, since=7) == QUIET_PERIOD


def test_new_ring_restarts_quiet_period():
    member = newcomer()
    join(member, NEXT_RING, at=7)
    assert next_claim(member, since=7) == 7 + QUIET_PERIOD


def test_reconnect_restarts_quiet_period():
    """The member may have missed a holder's messages, although the ring is the same."""
    member = newcomer()
    member.on_disconnect(6)
    join(member, RING, at=7)
    assert next_claim(member, since=7) == 7 + QUIET_PERIOD


@pytest.mark.parametrize("kind", [HOLD, CLAIM])
@pytest.mark.parametrize(("lease", "wait"), [(LEASE + 20, QUIET_PERIOD + 20), (1, QUIET_PERIOD)])
def test_longest_quiet_period_applies(kind, lease, wait):
    member = newcomer()
    receive(member, kind, at=7, terms=replace(TERMS, lease=lease))
    assert next_claim(member, since=7) == 7 + wait


def test_slowest_peer_sets_quiet_period():
    member = newcomer()
    receive(member, HOLD, at=0, node=2, terms=replace(TERMS, lease=LEASE + 20))
    receive(member, CLAIM, at=0, node=3)
    member.tick(1)
    assert member.reason.startswith(f"waiting up to {QUIET_PERIOD + 20} s")


def test_peer_terms_outlast_ring():
    """The peer may have renewed its long lease, unheard, until the new ring formed."""
    member = newcomer()
    receive(member, HOLD, at=0, terms=replace(TERMS, lease=LEASE + 20))
    join(member, NEXT_RING, at=100)
    assert next_claim(member, since=100) == 100 + QUIET_PERIOD + 20


# --- Claims ---


def test_lease_starts_when_claim_was_sent():
    member = claimant()
    echo(member, CLAIM, at=1, delay=1)
    assert member.deadline is None
    echo(member, CLAIM, at=2, delay=1)
    assert member.deadline == LEASE


def test_overlapping_echo_confirms_nothing():
    """Both claims were queued before the first came back, so one stale token can deliver both."""
    member = claimant()
    echo(member, CLAIM, at=2, delay=2)
    echo(member, CLAIM, at=2, delay=1)
    assert member.deadline is None


def test_second_claim_loses():
    member = claimant()
    receive(member, CLAIM, at=0)
    confirm(member, CLAIM, at=0)
    assert member.deadline is None


def test_first_claim_wins():
    member = claimant()
    echo(member, CLAIM, at=0)
    receive(member, CLAIM, at=0)
    echo(member, CLAIM, at=0)
    assert member.deadline == LEASE


def test_holder_defeats_first_claim():
    member = claimant()
    echo(member, CLAIM, at=0)
    receive(member, HOLD, at=0)
    echo(member, CLAIM, at=0)
    assert member.deadline is None


def test_earlier_win_does_not_count():
    member = holder()
    member.on_work_stopped(0)
    echo(member, STOPPED, at=0)
    receive(member, CLAIM, at=1)
    assert next_claim(member, since=1) == 1 + QUIET_PERIOD


def test_withdrawn_claim_wins_nothing():
    """The claim of time 0 only comes back during the next attempt, in which the peer is first."""
    member = claimant()
    receive(member, HOLD, at=1)
    receive(member, STOPPED, at=2)
    echo(member, CLAIM, at=3, delay=3)
    receive(member, CLAIM, at=3)
    confirm(member, CLAIM, at=3)
    assert member.deadline is None


def test_confirmed_heartbeat_is_no_claim():
    member = claimant(DEVICE_TERMS)
    echo(member, HEARTBEAT, at=0, delay=1)
    echo(member, CLAIM, at=0)
    assert member.deadline is None


def test_lost_claim_wins_nothing():
    member = claimant(DEVICE_TERMS)
    confirm(member, HEARTBEAT, at=0)
    assert member.deadline is None


def test_claim_grants_only_one_lease():
    member = holder()
    member.terms = replace(TERMS, lease=1)
    member.tick(0)
    member.tick(1)
    confirm(member, CLAIM, at=1)
    assert member.deadline is None


def test_new_ring_cancels_claim():
    member = claimant()
    echo(member, CLAIM, at=0)
    join(member, NEXT_RING, at=1)
    assert next_claim(member, since=1) == 1 + QUIET_PERIOD


def test_late_confirmation_grants_no_lease():
    member = claimant()
    echo(member, CLAIM, at=0)
    echo(member, CLAIM, at=LEASE)
    assert (member.deadline, member.needs_release) == (None, False)


def test_unsafe_configuration_stops_claims():
    member = claimant()
    member.set_unsafe("two_node is set")
    confirm(member, CLAIM, at=0)
    assert member.deadline is None
    assert next_claim(member, since=0) is None


def test_leaving_stops_claims():
    member = claimant()
    member.on_work_stopped(0, final=True)
    confirm(member, CLAIM, at=0)
    assert member.deadline is None
    assert next_claim(member, since=0) is None


@pytest.mark.parametrize("stop_within", [3, 5])
def test_other_stop_timeout_is_fatal(stop_within):
    member = newcomer()
    receive(member, HOLD, at=0, terms=replace(TERMS, stop_within=stop_within))
    assert f"node 2 uses {stop_within} s, but this node uses 4 s" in member.fatal_error


# --- The lease ---


def test_holder_announces_itself():
    member = holder()
    assert member.outgoing[-1].kind is HOLD
    assert tick(member, at=1) == [HOLD]


def test_only_confirmed_message_renews():
    member = holder()
    echo(member, HOLD, at=3)
    echo(member, HOLD, at=5)
    assert member.deadline == 3 + LEASE


def test_message_of_old_ring_does_not_renew():
    member = holder()
    join(member, NEXT_RING, at=1)
    confirm(member, HOLD, at=1, ring=RING)
    assert member.deadline == LEASE


def test_confirmation_cannot_span_rings():
    member = holder()
    echo(member, HOLD, at=1)
    join(member, NEXT_RING, at=2)
    echo(member, HOLD, at=2, ring=NEXT_RING)
    assert member.deadline == LEASE


def test_expired_lease_is_not_renewed():
    member = holder()
    confirm(member, HOLD, at=LEASE)
    member.tick(LEASE)
    assert member.deadline is None


@pytest.mark.parametrize(("new_lease", "granted"), [(LEASE + 2, LEASE), (LEASE - 2, LEASE - 2)])
def test_renewal_uses_shorter_lease(new_lease, granted):
    """The timeouts change between a message, which announces the old lease, and its confirmation."""
    member = holder()
    echo(member, HOLD, at=5)
    member.terms = replace(TERMS, lease=new_lease)
    echo(member, HOLD, at=5)
    assert member.deadline == 5 + granted


def test_reduced_timeouts_shorten_lease():
    member = holder()
    member.terms = replace(TERMS, lease=2)
    member.tick(1)
    assert member.deadline == 1 + 2


def test_quorum_loss_ends_lease():
    member = holder()
    join(member, NEXT_RING, at=1, quorate=False)
    assert (member.deadline, member.reason) == (None, "this node has lost quorum")


def test_unsafe_configuration_ends_lease():
    member = holder()
    member.set_unsafe("two_node is set")
    assert (member.deadline, member.needs_release) == (None, True)


def test_lease_outlasts_corosync_restart():
    member = holder()
    member.on_disconnect(1)
    join(member, NEXT_RING, at=2, quorate=False)
    assert member.deadline == LEASE


def test_second_holder_gives_up():
    member = holder()
    receive(member, HOLD, at=1)
    assert (member.deadline, member.reason) == (None, "node 2 also holds the lock")


def test_first_holder_ignores_rivals():
    member = holder()
    echo(member, HOLD, at=0)
    receive(member, CLAIM, at=1)
    receive(member, HOLD, at=1, terms=replace(TERMS, stop_within=99))
    assert (member.deadline, member.fatal_error) == (LEASE, None)


# --- Releasing the lock ---


def test_silence_until_work_has_stopped():
    """After the lease has expired, the member must neither release the lock nor claim it again."""
    assert tick(holder(), at=LEASE + QUIET_PERIOD) == []


def test_release_is_repeated_until_echoed():
    member = holder()
    member.on_work_stopped(1, final=True)
    receive(member, STOPPED, at=1)
    assert tick(member, at=2) == [STOPPED]
    assert (member.deadline, member.finished) == (None, False)
    echo(member, STOPPED, at=2)
    assert member.finished


def test_all_holders_must_release():
    member = newcomer()
    receive(member, HOLD, at=0, node=2)
    receive(member, HOLD, at=0, node=3)
    receive(member, STOPPED, at=1, node=2)
    assert tick(member, at=1) == []
    receive(member, STOPPED, at=2, node=3)
    assert tick(member, at=2) == [CLAIM]


def test_holder_of_old_ring_releases_nothing():
    member = newcomer()
    receive(member, HOLD, at=0)
    join(member, NEXT_RING, at=1)
    receive(member, STOPPED, at=2, ring=NEXT_RING)
    assert next_claim(member, since=2) == 1 + QUIET_PERIOD


def test_replaced_holder_releases_nothing():
    member = newcomer()
    receive(member, HOLD, at=0, node=2)
    receive(member, CLAIM, at=1, node=3)
    receive(member, STOPPED, at=2, node=2)
    assert next_claim(member, since=2) == 1 + QUIET_PERIOD


def test_winner_replaces_silent_holder():
    member = newcomer()
    receive(member, HOLD, at=0)
    member.tick(QUIET_PERIOD)
    confirm(member, CLAIM, at=QUIET_PERIOD)
    echo(member, HOLD, at=QUIET_PERIOD)
    assert member.holder == 1


def test_release_admits_one_successor():
    member = newcomer()
    receive(member, HOLD, at=0, node=2)
    receive(member, STOPPED, at=1, node=2)
    receive(member, CLAIM, at=1, node=3)
    assert next_claim(member, since=1) == 1 + QUIET_PERIOD


# --- With a quorum device, a delay of more than 2 s counts as a freeze ---


def test_heartbeats_only_with_device():
    assert tick(newcomer(DEVICE_TERMS), at=1) == [HEARTBEAT]
    assert tick(newcomer(TERMS), at=1) == []


@pytest.mark.parametrize(("released_at", "sent"), [(102, HEARTBEAT), (103, CLAIM)])
def test_newcomer_distrusts_early_release(released_at, sent):
    member = newcomer(DEVICE_TERMS, at=100)
    receive(member, HOLD, at=101)
    receive(member, STOPPED, at=released_at)
    assert tick(member, at=released_at) == [sent]


def test_freeze_suspends_renewals():
    member = holder(DEVICE_TERMS)
    trusted_at = 3 + DEVICE_TIME
    for now in range(3, trusted_at):
        confirm(member, HOLD, at=now)
    assert member.deadline == LEASE
    confirm(member, HOLD, at=trusted_at)
    assert member.deadline == trusted_at + LEASE


def test_freeze_restarts_quiet_period():
    member = newcomer(DEVICE_TERMS)
    assert next_claim(member, since=3) == 3 + QUIET_PERIOD + DEVICE_TIME


def test_freeze_delays_claim_after_release():
    member = newcomer(DEVICE_TERMS)
    receive(member, HOLD, at=3)
    receive(member, STOPPED, at=3)
    assert next_claim(member, since=3) == 3 + DEVICE_TIME


def test_late_echo_counts_as_freeze():
    member = holder(DEVICE_TERMS)
    member.tick(2)
    echo(member, HOLD, at=3, delay=3)
    confirm(member, HOLD, at=3)
    assert member.deadline == LEASE


def test_echo_delayed_by_new_ring_is_no_freeze():
    member = holder(DEVICE_TERMS)
    join(member, NEXT_RING, at=2)
    echo(member, HOLD, at=3, delay=3, ring=RING)
    confirm(member, HOLD, at=3, ring=NEXT_RING)
    assert member.deadline == 3 + LEASE


def test_peer_clock_is_no_freeze():
    member = holder(DEVICE_TERMS)
    member.on_message(Message(HEARTBEAT, "peer", RING, sent=-1000, terms=DEVICE_TERMS), node=2, now=1)
    confirm(member, HOLD, at=1)
    assert member.deadline == 1 + LEASE


def test_freeze_in_majority_affects_next_ring():
    """The majority renews its lease despite the freeze, but the next ring may depend on the device."""
    member = holder(DEVICE_TERMS)
    member.majority_ring = RING
    confirm(member, HOLD, at=3)
    join(member, NEXT_RING, at=4)
    confirm(member, HOLD, at=4, ring=NEXT_RING)
    assert member.deadline == 3 + LEASE


def test_freeze_in_majority_does_not_delay_claim():
    member = newcomer(DEVICE_TERMS)
    member.majority_ring = RING
    assert next_claim(member, since=3) == QUIET_PERIOD + DEVICE_TIME
