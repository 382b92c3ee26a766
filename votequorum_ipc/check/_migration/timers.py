"""Model the timers that one reload doesn't update: the heartbeat timeout, and knet's ping timers."""

from __future__ import annotations

from ...cluster import ClusterConfig
from ...cluster.corosync_conf import CorosyncConf
from .._configuration.settings import (
    derives_ping_timers,
    effective_settings,
    heartbeat_timeout,
    token_timeout,
)


class Heartbeat:
    """How the new file affects the heartbeat timeout, which corosync only computes at startup.

    Attributes:
        changes: Whether a node gets a different timeout when it restarts.
        expires: Whether an idle ring will hold the token for longer than the running nodes wait for it.
    """

    def __init__(self, old: CorosyncConf, new: CorosyncConf) -> None:
        self.changes = heartbeat_timeout(old) != heartbeat_timeout(new)
        self.expires = _hold(old) < heartbeat_timeout(old) <= _hold(new)

    @property
    def needs_restart(self) -> bool:
        return self.changes and self.expires


class PingTimers:
    """Tracks the token timeout of the running nodes, from which corosync derives knet's ping timers.

    If a reload changes the token timeout, only a second reload updates the ping timers. If a link's timeout
    stayed above the token timeout, knet would fail over too late.
    """

    def __init__(self, old: CorosyncConf, new: CorosyncConf) -> None:
        self._new_settings = effective_settings(new)
        self._are_derived = derives_ping_timers(new)
        self._token: int | None = token_timeout(effective_settings(old), _nodes_on_link_0(old.cluster))
        """The token timeout that the running nodes use, or None if we don't know it."""

    def lag_behind(self, config: ClusterConfig) -> bool:
        """Return whether one reload of `config` would leave the ping timers outdated."""
        return self._are_derived and self._token_with(config) != self._token

    def on_reload(self, config: ClusterConfig) -> None:
        self._token = self._token_with(config)

    def on_link_0_change(self) -> None:
        self._token = None  # It depends on the number of nodes on link 0.

    def _token_with(self, config: ClusterConfig) -> int:
        return token_timeout(self._new_settings, _nodes_on_link_0(config))


def _hold(conf: CorosyncConf) -> int:
    return int(effective_settings(conf)["totem.hold"])


def _nodes_on_link_0(config: ClusterConfig) -> int:
    return sum(0 in node.links for node in config.nodes)
