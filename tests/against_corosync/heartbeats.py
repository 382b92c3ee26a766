"""A configuration for clusters that have a long token timeout, but must not be slow to start."""

from __future__ import annotations

from harness.config import Config, Section

_PING_INTERVAL = 100
_SECOND_LINK_TIMEOUT = 2500


class FastHeartbeats(Config):
    """A knet configuration in which links come up immediately, and a failed second link is noticed soon.

    A link is up after two heartbeats. By default, they are a quarter of the token timeout apart.
    """

    def _totem(self) -> Section:
        totem = super()._totem()
        timeouts = [dict(totem)["token"] // 2]  # corosync's default
        if self.nodes[0].second_link:
            timeouts.append(_SECOND_LINK_TIMEOUT)
        for number, timeout in enumerate(timeouts):
            link = [
                ("linknumber", number),
                ("knet_ping_interval", _PING_INTERVAL),
                ("knet_ping_timeout", timeout),
            ]
            totem.append(("interface", link))
        return totem
