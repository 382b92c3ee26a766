"""The token's age, as a node reports it in `stats.srp.time_since_token_last_received`.

This statistic is the only sign of a failure that a client gets before the next ring forms.

Source: `corosync_totem_stats_updater` in exec/main.c of corosync 3.1.7.
"""

from __future__ import annotations

from typing import Final

_UPDATE_INTERVAL: Final = 1.5
"""How often corosync updates the statistic, in seconds."""


class TokenAge:
    """Tracks when one node last received the token. All times are in seconds, on the cluster's clock."""

    def __init__(self, started_at: float) -> None:
        self._started_at = started_at
        self._received_at: float | None = None
        """When the last token arrived, or None while the token circulates."""

    def on_token(self) -> None:
        """Record that the token circulates.

        corosync keeps the old age until its next update. We don't, because virtual time may stand still.
        """
        self._received_at = None

    def on_stall(self, now: float) -> None:
        """Record that the token does not circulate."""
        if self._received_at is None:
            self._received_at = now

    def milliseconds(self, now: float) -> int:
        """Return the age as of the most recent update."""
        if self._received_at is None:
            return 0
        updated_at = now - (now - self._started_at) % _UPDATE_INTERVAL
        return max(round((updated_at - self._received_at) * 1000), 0)
