"""Tests for the blocking `retry`."""

from unittest import mock

import pytest

from votequorum_ipc import TryAgain, blocking


def test_retry_repeats_call_on_try_again(any_shm_daemon):
    refusals = [TryAgain("busy")] * 2

    def getinfo(nodeid):
        if refusals:
            raise refusals.pop()
        return vq.getinfo(nodeid)

    with blocking.Votequorum.initialize() as vq:
        with pytest.raises(TryAgain, match="busy"):
            blocking.retry(getinfo, 1, timeout=0)
        assert blocking.retry(getinfo, 1).node_id == 1
        refusals.append(TryAgain("busy again"))
        assert blocking.retry(getinfo, 1, timeout=None).node_id == 1
        assert not refusals


def test_every_argument_is_passed():
    assert blocking.retry(divmod, 7, 2) == (3, 1)


@pytest.mark.parametrize("limit", ["timeout", "deadline"])
def test_retrying_stops_at_limit(blocking_clock, limit):
    """Each attempt takes 1000 seconds, so the limit is reached during the second one."""

    def refuse():
        blocking_clock.jump(1000)
        raise TryAgain("busy")

    limits = {"timeout": 1500, "deadline": blocking_clock.monotonic() + 1500}
    call = mock.Mock(wraps=refuse, side_effect=[mock.DEFAULT, mock.DEFAULT, "third attempt"])
    with pytest.raises(TryAgain):
        blocking.retry(call, **{limit: limits[limit]})
    assert call.call_count == 2
