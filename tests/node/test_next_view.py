"""Tests the rule by which the iterating task gets a view."""

import pytest

from tests.node.support import NOT_QUORATE, QUORATE, UNKNOWN
from votequorum_ipc import (
    Connected,
    ExpectedVotesChanged,
    Library,
    Lost,
    QuorumChanged,
    QuorumView,
    cluster_status,
)
from votequorum_ipc.node._watching.next_view import Handover, Origin
from votequorum_ipc.testing import simulated_cluster


@pytest.fixture
async def publish(autojump_clock):
    async with simulated_cluster(1) as cluster:
        status = await cluster_status(cluster.address(1))

    def publish(views, state, *changes):
        for change in changes:
            views.record(change)
        known = None if state is UNKNOWN else status
        due, dropped = views.next_changes(known)
        views.publish(QuorumView(state, 0, known, due, dropped, None, known))

    return publish


@pytest.fixture
def views():
    views = Handover(limit=2)
    views.iterate("task")
    return views


@pytest.mark.parametrize(
    ("seen", "latest", "origins"),
    [
        (QUORATE, QUORATE, set()),
        (UNKNOWN, UNKNOWN, set()),
        (UNKNOWN, QUORATE, {Origin.FRESH, Origin.SAVED_AND_VALID}),
        (QUORATE, UNKNOWN, set(Origin)),
        (QUORATE, NOT_QUORATE, set(Origin)),
        (UNKNOWN, NOT_QUORATE, set(Origin) - {Origin.EARLIER}),
    ],
)
async def test_offer_depends_on_origin(autojump_clock, views, publish, seen, latest, origins):
    publish(views, seen)
    views.take()
    publish(views, latest)
    assert {origin for origin in Origin if views.offers(origin)} == origins


async def test_waiting_change_voids_saved_quorum(autojump_clock, views, publish):
    publish(views, QUORATE)
    views.record(Connected())
    assert not views.offers(Origin.SAVED_AND_VALID)


async def test_only_one_view_expires(autojump_clock, views, publish):
    offers = []
    for _ in range(2):
        publish(views, UNKNOWN)
        views.expire()
        offers.append(views.offers(Origin.SAVED))
    assert offers == [False, True]


async def test_saved_quorum_does_not_use_up_expiry(autojump_clock, views, publish):
    for state in (QUORATE, UNKNOWN):
        publish(views, state)
        views.expire()
    assert not views.offers(Origin.SAVED)


async def test_unseen_changes_accumulate_up_to_limit(autojump_clock, views, publish):
    changes = [ExpectedVotesChanged(votes) for votes in range(5)]
    publish(views, QUORATE, *changes[:3])
    publish(views, QUORATE, *changes[3:])
    view = views.take()
    assert (view.changes, view.dropped) == (tuple(changes[3:]), 3)
    assert not views.has_update


@pytest.mark.parametrize(
    ("change", "since"), [(ExpectedVotesChanged(5), 0), (Connected(), 7), (QuorumChanged(True), 7)], ids=str
)
async def test_interruption_restarts_since(autojump_clock, views, publish, change, since):
    publish(views, QUORATE, Connected())
    views.record(change)
    assert views.state_since(QUORATE, now=7) == since


@pytest.mark.parametrize("first_state", [UNKNOWN, QUORATE])
async def test_change_waits_for_decided_view(autojump_clock, views, publish, first_state):
    """With QUORATE, another task's query has found the change, and the iterator has missed that view."""
    publish(views, first_state, Connected())
    publish(views, UNKNOWN)
    assert views.take().changes == ()
    assert not views.has_update
    publish(views, QUORATE)
    assert views.take().changes == (Connected(),)


@pytest.mark.parametrize("loss", [Lost(Library("exited")), QuorumChanged(False)], ids=["lost", "quorum"])
async def test_loss_does_not_wait(autojump_clock, publish, loss):
    views = Handover(limit=3)
    views.iterate("task")
    publish(views, UNKNOWN, ExpectedVotesChanged(5), loss, Connected())
    assert views.take().changes == (ExpectedVotesChanged(5), loss)
    publish(views, NOT_QUORATE)
    assert views.take().changes == (Connected(),)


async def test_waiting_changes_are_limited(autojump_clock, views, publish):
    changes = [ExpectedVotesChanged(votes) for votes in range(5)]
    for change in changes:
        publish(views, UNKNOWN, change)
    assert views.take().dropped == 0
    publish(views, QUORATE)
    view = views.take()
    assert (view.changes, view.dropped) == (tuple(changes[3:]), 3)
