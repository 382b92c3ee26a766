"""The effective totem settings, which corosync publishes in cmap under `runtime.config.totem.`.

Sources: corosync.conf(5), and `totem_volatile_config_read` and `calc_knet_ping_timers` in exec/totemconfig.c
of corosync 3.1.7.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from ..types import TypedValue, ValueType
from .config import MAX_UINT32

_DEFAULTS: Final = {
    "downcheck": 1000,
    "fail_recv_const": 2500,
    "heartbeat_failures_allowed": 0,
    "join": 50,
    "knet_compression_threshold": 0,
    "knet_mtu": 0,
    "knet_pmtud_interval": 30,
    "max_messages": 17,
    "max_network_delay": 50,
    "merge": 200,
    "miss_count_const": 5,
    "send_join": 0,
    "seqno_unchanged_const": 30,
    "token": 3000,
    "token_retransmits_before_loss_const": 4,
    "token_warning": 75,
    "window_size": 50,
}
"""The numeric settings whose defaults do not depend on other settings."""

_ZERO_IS_VALID: Final = frozenset({"token_coefficient", "token_warning"})
"""The settings for which 0 is taken literally. For all other settings, 0 selects the default."""

_FLAG_DEFAULTS: Final = {"block_unlisted_ips": "yes", "cancel_token_hold_on_retransmit": "no"}

_COMPRESSION_DEFAULTS: Final = {
    "knet_compression_level": TypedValue(ValueType.INT32, 0),
    "knet_compression_model": TypedValue(ValueType.STRING, "none"),
}

_TOKEN_COEFFICIENT: Final = 650
"""The default number of milliseconds that each node beyond the second adds to the token timeout."""

_PONG_COUNT: Final = 2
"""The default number of pongs after which knet considers a link up."""

_TIMER_RESOLUTION: Final = 10
"""corosync's `1000 / HZ`, in milliseconds."""


def totem_settings(keys: Mapping[str, TypedValue], node_count: int) -> dict[str, int]:
    """Return the effective numeric settings, keyed by their names in the totem section.

    Args:
        keys: The cmap keys that corosync.conf or a client has set.
        node_count: The number of configured nodes. Larger clusters get a longer token timeout.
    """
    settings = {name: _number(keys, name, default) for name, default in _DEFAULTS.items()}
    if node_count > 2:
        coefficient = _number(keys, "token_coefficient", _TOKEN_COEFFICIENT)
        settings["token"] = (settings["token"] + (node_count - 2) * coefficient) & MAX_UINT32

    token = settings["token"]
    retransmits = settings["token_retransmits_before_loss_const"]
    retransmit = _number(keys, "token_retransmit", int(token / (retransmits + 0.2)))
    settings["token_retransmit"] = retransmit
    settings["hold"] = _number(keys, "hold", int(retransmit * 0.8 - _TIMER_RESOLUTION))
    settings["consensus"] = _number(keys, "consensus", token * 6 // 5)
    return settings


def uses_knet(keys: Mapping[str, TypedValue]) -> bool:
    """Return whether the transport is knet, which is the default."""
    transport = keys.get("totem.transport")
    return transport is None or transport.value == "knet"


class PingSettings(NamedTuple):
    """How knet monitors a link. Times are in milliseconds."""

    interval: int
    timeout: int
    pong_count: int


def ping_settings(keys: Mapping[str, TypedValue], token: int, link: int) -> PingSettings:
    """Return the effective settings of a link, given the effective token timeout."""
    pong_count = _number(keys, f"interface.{link}.knet_pong_count", _PONG_COUNT)
    interval = _number(keys, f"interface.{link}.knet_ping_interval", token // (2 * pong_count))
    timeout = _number(keys, f"interface.{link}.knet_ping_timeout", token // pong_count)
    return PingSettings(interval, timeout, pong_count)


def runtime_keys(
    keys: Mapping[str, TypedValue], node_count: int, links: Iterable[int]
) -> dict[str, TypedValue]:
    """Return the cmap keys under `runtime.config.totem.`.

    Args:
        keys: The cmap keys that corosync.conf or a client has set.
        node_count: The number of configured nodes.
        links: The numbers of the configured links.
    """
    numbers = totem_settings(keys, node_count)
    for link in links:
        pings = ping_settings(keys, numbers["token"], link)
        numbers[f"interface.{link}.knet_ping_timeout"] = pings.timeout
        numbers[f"interface.{link}.knet_ping_interval"] = pings.interval

    values = {name: TypedValue(ValueType.UINT32, number) for name, number in numbers.items()}
    for name, default in _FLAG_DEFAULTS.items():
        _, text = _setting(keys, name, TypedValue(ValueType.STRING, default))
        if text not in ("yes", "no"):
            text = default
        values[name] = TypedValue(ValueType.UINT32, int(text == "yes"))
    for name, typed_default in _COMPRESSION_DEFAULTS.items():
        values[name] = _setting(keys, name, typed_default)
    return {f"runtime.config.totem.{name}": value for name, value in values.items()}


def _setting(keys: Mapping[str, TypedValue], name: str, default: TypedValue) -> TypedValue:
    """Return a key of the totem section, or `default` if it is not set or has a different type."""
    value = keys.get(f"totem.{name}", default)
    if value.type is not default.type:
        return default
    return value


def _number(keys: Mapping[str, TypedValue], name: str, default: int) -> int:
    """Return a numeric key of the totem section, or `default` if it is not set or is not a UINT32."""
    type_, value = keys.get(f"totem.{name}", (None, None))
    if type_ is ValueType.UINT32 and isinstance(value, int) and (value != 0 or name in _ZERO_IS_VALID):
        return value
    return default & MAX_UINT32
