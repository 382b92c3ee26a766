"""Checks the arguments of `simulated_cluster`. A wrong type would otherwise fail deep inside the model."""

from __future__ import annotations

from numbers import Integral
from typing import get_args

from ..cluster import ClusterConfig, Latency, effective_rules
from ..daemon.admission import AccessRule
from ..types import TransportName


def check_arguments(config: object, transport: object, access: object, latency: object) -> None:
    """Raise `TypeError` or `ValueError` for an invalid argument."""
    if not isinstance(config, ClusterConfig | None):
        raise TypeError(f"config must be a ClusterConfig, such as configuration(3), got {config!r}")
    if transport not in get_args(TransportName):
        raise ValueError(f"transport must be 'shm' or 'socket', got {transport!r}")
    if not isinstance(access, AccessRule | None):
        raise TypeError(
            f"access must be an AccessRule, such as votequorum_ipc.daemon.AccessRule.of(), got {access!r}"
        )
    if not isinstance(latency, Latency | None):
        raise TypeError(f"latency must be a Latency, such as Latency(most=0.005), got {latency!r}")


def check_expected_votes(config: ClusterConfig) -> None:
    """Raise `TypeError` if the nodes would compute their quorum from a float."""
    expected_votes = effective_rules(config).initial_expected_votes(tracked=0)
    if config.provider and not isinstance(expected_votes, Integral):
        raise TypeError(f"expected_votes must be an int, got {expected_votes!r}")
