"""How votequorum reads a configuration: what it rejects, disables and computes."""

from __future__ import annotations

import pytest

from votequorum_ipc.cluster import (
    Cluster,
    ClusterConfig,
    ConfigurationError,
    DeviceConfig,
    NodeConfig,
    TieBreaker,
    effective_rules,
    parse_tie_breaker,
)

UNEVEN = (NodeConfig(1, votes=2), NodeConfig(2))


@pytest.mark.parametrize(
    ("config", "reason"),
    [
        (ClusterConfig.of(2, two_node=True, device=DeviceConfig(votes=1)), "two_node and quorum device"),
        (
            ClusterConfig.of(3, auto_tie_breaker=TieBreaker.LOWEST, last_man_standing=True),
            "odd sized cluster",
        ),
        (ClusterConfig.of(2, last_man_standing=True, device=DeviceConfig()), "last_man_standing"),
        (ClusterConfig.of(2, auto_tie_breaker=TieBreaker.LOWEST, device=DeviceConfig()), "auto_tie_breaker"),
        (ClusterConfig.of(2, allow_downscale=True, device=DeviceConfig()), "allow_downscale"),
        (ClusterConfig.of(2, expected_votes=3, device=DeviceConfig()), "when quorum.expected_votes is set"),
        (ClusterConfig(UNEVEN, device=DeviceConfig()), "not all nodes votes 1"),
        (ClusterConfig.of(2, expected_votes=3, device=DeviceConfig(votes=2)), "too high"),
        (ClusterConfig.of([1, 1]), "same node id"),
        (ClusterConfig.of(0), "1 to 384 nodes"),
        (ClusterConfig.of(385), "1 to 384 nodes"),
        (ClusterConfig.of([0, 1]), "nodeid"),
        (ClusterConfig((NodeConfig(1, votes=-1),)), "quorum_votes"),
        (ClusterConfig.of(2, device=DeviceConfig(votes=1, timeout=0)), "device.timeout"),
    ],
)
def test_invalid_config_is_rejected(config: ClusterConfig, reason: str) -> None:
    with pytest.raises(ConfigurationError, match=reason):
        Cluster(config)


DISABLED = {"tie_breaker": TieBreaker.NONE}


@pytest.mark.parametrize(
    ("config", "rules"),
    [
        (ClusterConfig.of(3, allow_downscale=True), {"expected_votes_tracking": True}),
        (ClusterConfig.of(2, two_node=True), {"wait_for_all": True}),
        (ClusterConfig.of(2, two_node=True, wait_for_all=False), {"wait_for_all": False}),
        (
            ClusterConfig.of(2, two_node=True, auto_tie_breaker=TieBreaker.LOWEST),
            {"two_node": False, "wait_for_all": True, "tie_breaker": TieBreaker.LOWEST},
        ),
        (ClusterConfig.of(3, auto_tie_breaker=TieBreaker.HIGHEST), DISABLED),
        (ClusterConfig.of(3, auto_tie_breaker=(2, 1), wait_for_all=True), {"tie_breaker": TieBreaker.LIST}),
        (
            ClusterConfig.of(3, auto_tie_breaker=TieBreaker.LOWEST, device=DeviceConfig(votes=1)),
            {"has_device": True, **DISABLED},
        ),
        (ClusterConfig.of(4, device=DeviceConfig()), {"device_votes": 3}),
        (ClusterConfig.of(2, two_node=True, device=DeviceConfig(model="")), {"has_device": False}),
    ],
)
def test_effective_quorum_settings_are_computed(config: ClusterConfig, rules: dict[str, object]) -> None:
    """An option can enable, disable or supply a default for another setting."""
    effective = effective_rules(config)
    assert {name: getattr(effective, name) for name in rules} == rules


@pytest.mark.parametrize(
    ("config", "tracked", "expected"),
    [
        (ClusterConfig(UNEVEN), 0, 3),
        (ClusterConfig.of(3, expected_votes=5), 0, 5),
        (ClusterConfig.of(3, expected_votes=5, expected_votes_tracking=True), 7, 7),
        (ClusterConfig.of(3, expected_votes=5, expected_votes_tracking=True), 0, 3),
        (ClusterConfig.of(4, device=DeviceConfig()), 0, 7),
        (ClusterConfig.of(4, device=DeviceConfig(votes=1)), 0, 4),
    ],
)
def test_initial_expected_votes_depend_on_config(config: ClusterConfig, tracked: int, expected: int) -> None:
    assert effective_rules(config).initial_expected_votes(tracked) == expected


@pytest.mark.parametrize(
    ("enabled", "node", "meaning"),
    [
        (False, None, TieBreaker.NONE),
        (False, "highest", TieBreaker.NONE),
        (True, None, TieBreaker.LOWEST),
        (True, "lowest", TieBreaker.LOWEST),
        (True, "highest", TieBreaker.HIGHEST),
        (True, "3 1 2", (3, 1, 2)),
        (True, " 3  1", (3, 1)),
        (True, "3 1 x 2", (3, 1)),
        (True, "3,1", (3,)),
        (True, "3 0 1", (3,)),
        (True, "middle", TieBreaker.NONE),
        (True, "0", TieBreaker.NONE),
        (True, "", TieBreaker.NONE),
    ],
)
def test_tie_breaker_node_setting_is_parsed(
    enabled: bool, node: str | None, meaning: TieBreaker | tuple[int, ...]
) -> None:
    assert parse_tie_breaker(enabled, node) == meaning
