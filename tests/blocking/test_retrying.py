"""Tests for the blocking `retry`."""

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
