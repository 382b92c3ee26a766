"""Computes failover times from the timeouts that corosync publishes in cmap."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple, Self

from ...types import Value

_TOKEN: Final = "runtime.config.totem.token"
_CONSENSUS: Final = "runtime.config.totem.consensus"
_CONFIGURED_TOKEN: Final = "totem.token"
MODEL: Final = "quorum.device.model"
_DEVICE_TIMEOUT: Final = "quorum.device.timeout"
_SYNC_TIMEOUT: Final = "quorum.device.sync_timeout"

TIMEOUT_KEYS: Final = (_TOKEN, _CONFIGURED_TOKEN, _CONSENSUS, MODEL, _DEVICE_TIMEOUT, _SYNC_TIMEOUT)
"""The cmap keys that `FailoverTimes.of` reads."""

TIMEOUT_PREFIXES: Final = ("runtime.config.totem.", "quorum.device.")
"""The cmap prefixes to track, so that we notice when a reload of corosync.conf changes a timeout."""

_MARGIN: Final = 2.0
"""Extra time to allow for a busy machine to form a ring, in seconds."""


class FailoverTimes(NamedTuple):
    """A node's timeouts, in seconds."""

    token: float
    """The totem token timeout."""
    consensus: float
    """The totem consensus timeout."""
    device: float
    """The quorum device's poll timeout, or 0 if there is no device."""
    decision: float
    """How long votequorum waits for the device's vote after a membership change, or 0 if there is no
    device."""

    @classmethod
    def of(cls, found: Mapping[str, Value]) -> Self:
        """Create an instance from the values of `TIMEOUT_KEYS`, using defaults for missing keys."""

        def seconds(key: str, default: float) -> float:
            value = found.get(key)
            if isinstance(value, int) and value > 0:
                return value / 1000
            return default

        # The defaults are from corosync.conf(5) and votequorum(5).
        token = seconds(_TOKEN, seconds(_CONFIGURED_TOKEN, 3.0))
        consensus = seconds(_CONSENSUS, 1.2 * token)
        if MODEL not in found:
            return cls(token, consensus, 0.0, 0.0)
        return cls(token, consensus, seconds(_DEVICE_TIMEOUT, 10.0), seconds(_SYNC_TIMEOUT, 30.0))

    @property
    def lost(self) -> float:
        """How long this node can stay unresponsive before the others form a ring without it."""
        return self.token + self.consensus

    @property
    def total(self) -> float:
        """The maximum duration of a normal failover, from a node failure to the next quorum decision."""
        return self.lost + self.device + _MARGIN
