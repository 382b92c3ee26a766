"""The failover times that follow from corosync's timeouts."""

from votequorum_ipc.node._config.failover_times import FailoverTimes


def test_failover_includes_device_and_margin():
    times = FailoverTimes(token=10, consensus=200, device=3000, decision=40_000)
    assert (times.lost, times.total) == (210, 3212)


def test_effective_timeouts_are_used():
    keys = {
        "totem.token": 1000,
        "runtime.config.totem.token": 2000,
        "runtime.config.totem.consensus": 3000,
        "quorum.device.model": "net",
        "quorum.device.timeout": 4000,
        "quorum.device.sync_timeout": 5000,
    }
    assert FailoverTimes.of(keys) == FailoverTimes(token=2, consensus=3, device=4, decision=5)


def test_unset_timeouts_have_defaults():
    keys = {"totem.token": 5000, "runtime.config.totem.token": 0, "quorum.device.model": "net"}
    assert FailoverTimes.of(keys) == FailoverTimes(token=5, consensus=6, device=10, decision=30)
