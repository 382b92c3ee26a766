"""Tests for the blocking `retry`."""

import math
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


@pytest.mark.parametrize(
    ("timeout", "deadline"), [(1500, math.inf), (None, 1500), (1500, 9000), (9000, 1500)]
)
def test_retrying_stops_at_first_limit(blocking_clock, timeout, deadline):
    """Each attempt takes 1000 seconds, so the limit is reached during the second one."""

    def refuse():
        blocking_clock.jump(1000)
        raise TryAgain("busy")

    call = mock.Mock(wraps=refuse, side_effect=[mock.DEFAULT, mock.DEFAULT, "third attempt"])
    with pytest.raises(TryAgain):
        blocking.retry(call, timeout=timeout, deadline=blocking_clock.monotonic() + deadline)
    assert call.call_count == 2
