"""When a watcher's `Poller` considers its last result valid, and when it reports a doubt without waiting."""

from contextlib import aclosing
from unittest import mock

import pytest
import trio
import trio.testing

from tests.node.support import TOKEN_AGE
from votequorum_ipc import Timeout
from votequorum_ipc.node._following.ring_check import RingCheck, RingHealth
from votequorum_ipc.node._watching.absence import Absence
from votequorum_ipc.node._watching.poller import Poller
from votequorum_ipc.node._watching.timeouts import DEFAULT_TIMEOUT
from votequorum_ipc.node.follow import Follower
from votequorum_ipc.node.services import Services


@pytest.fixture
def timeout():
    return DEFAULT_TIMEOUT


@pytest.fixture
async def poller(cluster, timeout):
    """Node 1's poller, which has just reported quorum."""
    async with (
        aclosing(Services(cluster.address(1))) as services,
        aclosing(Poller(services, timeout, decision_timeout=1, record=[].append)) as poller,
    ):
        assert (await poller.query(relied_on=None)).quorate
        assert poller.is_up_to_date()
        yield poller


async def test_notification_voids_result(autojump_clock, cluster, poller):
    cluster.kill(3)
    await trio.testing.wait_all_tasks_blocked()
    assert not poller.is_up_to_date()
    assert poller.is_due()


async def test_retry_voids_result(autojump_clock, cluster, poller):
    cluster.set_statistic(1, TOKEN_AGE, 9000)
    assert await poller.query(relied_on=None) is None
    assert not poller.is_up_to_date()


async def test_slow_query_shortens_validity(autojump_clock, poller, monkeypatch):
    """A result is valid for 2.5 s from corosync's confirmation."""

    async def slow_check(*args):
        await trio.sleep(2)
        return RingHealth(is_intact=True, has_statistics=True)

    monkeypatch.setattr(RingCheck, "run", slow_check)
    assert (await poller.query(relied_on=None)).quorate
    await trio.sleep(1)
    assert not poller.is_up_to_date()


@pytest.mark.parametrize(("timeout", "is_reported"), [(DEFAULT_TIMEOUT, True), (30, False)])
async def test_lost_token_is_urgent_by_default(autojump_clock, cluster, poller, is_reported):
    cluster.set_statistic(1, TOKEN_AGE, 9000)
    status = await poller.query(relied_on=cluster.model.node(1).ring_id)
    assert (status is not None) == is_reported


async def test_late_responses_blame_the_program(autojump_clock, poller, monkeypatch):
    """Unlike a rejected query, a late one is retried twice, even after the timeout."""

    async def slow_check(*args):
        await trio.sleep(4)
        return RingHealth(is_intact=True, has_statistics=True)

    monkeypatch.setattr(RingCheck, "run", slow_check)
    assert await poller.query(relied_on=None) is None
    assert await poller.query(relied_on=None) is None
    error = await poller.query(relied_on=None)
    assert isinstance(error, Timeout)
    assert "too late" in str(error)


async def test_inconsistent_poll_is_no_response(autojump_clock, poller, monkeypatch):
    """Only a poll that yields a status ends a hang or a suspend."""
    on_response = mock.Mock(return_value=None)
    monkeypatch.setattr(Absence, "on_response", on_response)
    monkeypatch.setattr(Follower, "_query", mock.AsyncMock(return_value=None))
    assert await poller.query(relied_on=None) is None
    on_response.assert_not_called()
