"""The effective rules that votequorum derives from a configuration.

`effective_rules` turns a `ClusterConfig` into the `Rules` that every node follows. It rejects the
combinations that prevent corosync from starting, disables the options that votequorum disables, and computes
the device's votes and the expected votes. Nodes read all their settings from their `Rules`. Options that
need no interpretation are available through `Rules.config`.

The order of the steps matters: for example, a tie breaker that has just been disabled no longer conflicts
with a device. `_STEPS` lists the steps in votequorum's order.

Source: `votequorum_readconfig` in exec/votequorum.c of corosync 3.1.7.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from numbers import Real
from typing import Any, Final

from ..types import FEATURES, PROCESSOR_COUNT_MAX, TieBreaker, ValueType
from .config import (
    DEVICE_OPTIONS,
    MAX_UINT32,
    PROVIDER,
    QUORUM_OPTIONS,
    ClusterConfig,
    ConfigurationError,
    DeviceConfig,
    Option,
)

MAX_QUORUM: Final = 0xFF
"""The maximum quorum. corosync stores it in a uint8_t, both in 3.1.7 and on the main branch."""

_MIN_TOKEN: Final = 30
"""The minimum token timeout in milliseconds (MINIMUM_TIMEOUT in exec/totemconfig.c)."""


@dataclass(slots=True)
class Rules:
    """The settings that votequorum actually uses, given `config`."""

    config: ClusterConfig
    two_node: bool
    wait_for_all: bool
    tie_breaker: TieBreaker
    tie_breaker_nodes: tuple[int, ...]
    expected_votes_tracking: bool
    has_device: bool
    device_votes: int | None
    device: DeviceConfig
    """The device's timeouts. If a reload removes the device, we keep using the old timeouts."""
    expected_votes: int
    """The configured expected votes, or 0 if they are not set."""
    nodelist_votes: int
    """The sum of the nodes' votes.

    If the configuration has a device but doesn't set its votes, the device's default votes are included too.
    """
    flags: int = 0
    """The `InfoFlags` of the enabled features."""
    device_can_operate: bool = True
    """False if a reload has introduced settings that conflict with the device.

    The device's requests then fail with ACCESS.
    """
    warnings: list[str] = field(default_factory=list)
    """Messages for the operator about settings that votequorum has overridden."""

    def value(self, key: str) -> Any:
        """Return the effective value of an option, which may differ from the configured one."""
        if hasattr(self, key):
            return getattr(self, key)
        return getattr(self.config, key)

    @property
    def auto_tie_breaker(self) -> bool:
        """Whether a tie breaker is enabled."""
        return self.tie_breaker is not TieBreaker.NONE

    def initial_expected_votes(self, tracked: int) -> int:
        """Return the expected votes that a node starts with.

        With expected_votes_tracking, `quorum.expected_votes` is always ignored. The node uses its stored
        value instead, or the sum of the votes in the node list if it hasn't stored a value yet.

        Args:
            tracked: The value that expected_votes_tracking has stored on the node's disk, or 0 if none.
        """
        nodelist_votes = self.nodelist_votes & MAX_UINT32  # corosync adds the votes in 32 bits.
        if self.expected_votes_tracking:
            return tracked or nodelist_votes
        return self.expected_votes or nodelist_votes


def effective_rules(config: ClusterConfig) -> Rules:
    """Return the rules that votequorum derives from a configuration at startup.

    Raises:
        ConfigurationError: If votequorum rejects the configuration.
    """
    check_ranges(config)
    rules = _initial_rules(config)
    if config.provider:
        for step in _STEPS:
            step(rules)
    rules.flags = _feature_flags(rules)
    return rules


def reloaded_rules(before: Rules, config: ClusterConfig, *, device_is_registered: bool) -> Rules:
    """Return the rules of a running node after a configuration reload.

    A reload can only change the nodes' votes, `expected_votes`, `two_node` and the device settings. The other
    options keep their startup values. If the new settings would prevent corosync from starting, the node
    keeps running, but its device is disabled.

    Args:
        before: The node's current rules.
        config: The new configuration, which must have passed `check_ranges`.
        device_is_registered: Whether a quorum device is registered on the node.
    """
    startup_values = {}
    for option in QUORUM_OPTIONS:
        if option.at_start:
            startup_values[option.name] = getattr(before.config, option.name)
    rules = _initial_rules(replace(config, **startup_values))
    if not rules.has_device:
        rules.device = before.device
    rules.device_can_operate = before.device_can_operate or rules.has_device
    if rules.two_node and rules.has_device and device_is_registered:
        rules.two_node = False
        rules.wait_for_all = bool(rules.config.wait_for_all)
    for step in _STEPS:
        try:
            step(rules)
        except ConfigurationError as error:
            if rules.has_device:
                rules.device_can_operate = False
            rules.warnings.append(str(error))
    rules.flags = _feature_flags(rules)
    return rules


def _feature_flags(rules: Rules) -> int:
    return sum(feature.flag for feature in FEATURES if rules.value(feature.key))


def check_ranges(config: ClusterConfig) -> None:
    """Raise `ConfigurationError` if a numeric setting is out of range or the provider is unknown.

    A setting of the wrong type raises `TypeError`.
    """
    if config.provider not in ("", PROVIDER):
        raise ConfigurationError(f"quorum.provider must be {PROVIDER}, got {config.provider!r}")
    nodeids = config.nodeids
    if not 1 <= len(nodeids) <= PROCESSOR_COUNT_MAX:
        raise ConfigurationError(f"a cluster must have 1 to {PROCESSOR_COUNT_MAX} nodes, got {len(nodeids)}")
    if len(set(nodeids)) != len(nodeids):
        raise ConfigurationError("two nodes have the same node id")
    for node in config.nodes:
        _check_range("nodeid", node.nodeid, minimum=1)
        _check_range("quorum_votes", node.votes, minimum=0)
    _check_options("", QUORUM_OPTIONS, config)
    if config.device is not None:
        if not isinstance(config.device, DeviceConfig):
            raise TypeError(f"device must be a DeviceConfig, such as DeviceConfig(), got {config.device!r}")
        _check_options("device.", DEVICE_OPTIONS, config.device)
    if config.token is not None:
        _check_range("token", config.token, minimum=_MIN_TOKEN, section="totem")


def _check_options(prefix: str, options: tuple[Option, ...], section: object) -> None:
    for option in options:
        value = getattr(section, option.name)
        if option.type is ValueType.UINT32 and value is not None:
            _check_range(prefix + option.name, value, minimum=option.least)


def _check_range(name: str, value: int, *, minimum: int, section: str = "quorum") -> None:
    if not isinstance(value, Real):
        raise TypeError(f"{name} must be an int, got {value!r}")
    if not minimum <= value <= MAX_UINT32:
        reason = f"{name} must be between {minimum} and {MAX_UINT32}, got {value}"
        raise ConfigurationError(reason, key=f"{section}.{name}")


def _initial_rules(config: ClusterConfig) -> Rules:
    """Return the rules as configured, before any of `_STEPS` has run."""
    if isinstance(config.auto_tie_breaker, TieBreaker):
        tie_breaker = config.auto_tie_breaker
        tie_breaker_nodes: tuple[int, ...] = ()
    else:
        tie_breaker = TieBreaker.LIST
        tie_breaker_nodes = config.auto_tie_breaker

    wait_for_all = config.wait_for_all
    if wait_for_all is None:
        wait_for_all = config.two_node

    rules = Rules(
        config=config,
        two_node=config.two_node,
        wait_for_all=wait_for_all,
        tie_breaker=tie_breaker,
        tie_breaker_nodes=tie_breaker_nodes,
        expected_votes_tracking=config.expected_votes_tracking or config.allow_downscale,
        has_device=False,
        device_votes=0,
        device=DeviceConfig(),
        expected_votes=config.expected_votes or 0,
        nodelist_votes=sum(node.votes for node in config.nodes),
    )
    if config.device is not None and config.device.model:
        rules.has_device = True
        rules.device = config.device
        rules.device_votes = config.device.votes
    return rules


def _reject_two_node_with_device(rules: Rules) -> None:
    if rules.two_node and rules.has_device:
        raise ConfigurationError(
            "two_node and quorum device cannot be configured at the same time",
            key="quorum.two_node",
            remedy="set two_node: 0, because the quorum device replaces that option",
        )


def _prefer_tie_breaker_to_two_node(rules: Rules) -> None:
    # Like votequorum, we leave wait_for_all enabled when we disable two_node, even if wait_for_all was only
    # enabled because two_node implies it.
    if rules.two_node and rules.auto_tie_breaker:
        rules.two_node = False
        rules.warnings.append("two_node is not compatible with auto_tie_breaker and has been disabled")


def _check_tie_breaker_with_odd_votes(rules: Rules) -> None:
    # With an odd number of votes, one side of a split is larger than the other. If the nodes on the larger
    # side go down one at a time, the smaller side can stay quorate because it has the tie-breaker node. When
    # those nodes reboot, they can't know that the smaller side is quorate, and their majority makes them
    # quorate too. Only wait_for_all prevents this split brain.
    if not rules.auto_tie_breaker or rules.nodelist_votes % 2 == 0 or rules.wait_for_all:
        return
    if rules.config.last_man_standing:
        raise ConfigurationError(
            "auto_tie_breaker & last_man_standing not available in odd sized cluster",
            key="quorum.last_man_standing",
            remedy="add wait_for_all: 1, or remove last_man_standing",
        )
    rules.tie_breaker = TieBreaker.NONE
    rules.warnings.append(
        "auto_tie_breaker has been disabled, because it requires wait_for_all if the number of votes is odd"
    )


def _reject_features_incompatible_with_device(rules: Rules) -> None:
    if not rules.has_device:
        return
    for feature in FEATURES:
        if feature.excludes_device and rules.value(feature.key):
            raise ConfigurationError(
                f"quorum.device is not compatible with {feature.key}",
                key=f"quorum.{feature.key}",
                remedy=f"remove either {feature.key} or the device",
            )


def _check_configured_device_votes(rules: Rules) -> None:
    if rules.device_votes and rules.expected_votes and rules.expected_votes - rules.device_votes < 2:
        raise ConfigurationError(
            "quorum.device.votes is too high or expected_votes is too low",
            key="quorum.expected_votes",
            remedy="remove expected_votes, which defaults to the sum of the votes",
        )


def _compute_device_votes(rules: Rules) -> None:
    # If the file doesn't set `quorum.device.votes`, we compute a default and add it to the initial expected
    # votes. An explicit value isn't added until later, when `recalculate_quorum` finds that the total exceeds
    # the expected votes.
    if rules.device_votes is not None:
        return
    if rules.expected_votes:
        raise _missing_device_votes("quorum.expected_votes is set")
    if len(rules.config.nodes) != rules.nodelist_votes:
        raise _missing_device_votes("not all nodes votes 1")  # corosync's wording
    rules.device_votes = rules.nodelist_votes - 1
    rules.nodelist_votes += rules.device_votes


def _missing_device_votes(condition: str) -> ConfigurationError:
    return ConfigurationError(
        f"quorum.device.votes must be specified when {condition}",
        key="quorum.device.model",
        remedy="add votes to the device section",
    )


def _warn_about_quorum_overflow(rules: Rules) -> None:
    votes = max(rules.expected_votes, rules.nodelist_votes)
    quorum = votes // 2 + 1
    if quorum > MAX_QUORUM:
        rules.warnings.append(
            f"with {votes} votes, the quorum should be {quorum}, but corosync truncates it to 8 bits "
            f"({quorum & MAX_QUORUM}), so several partitions can be quorate simultaneously; "
            f"reduce the total to at most {2 * MAX_QUORUM - 1} votes"
        )


_STEPS: tuple[Callable[[Rules], None], ...] = (
    _reject_two_node_with_device,
    _prefer_tie_breaker_to_two_node,
    _check_tie_breaker_with_odd_votes,
    _reject_features_incompatible_with_device,
    _check_configured_device_votes,
    _compute_device_votes,
    _warn_about_quorum_overflow,
)
