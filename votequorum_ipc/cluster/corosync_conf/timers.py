"""Validates the totem timeouts.

If the file omits a timeout, we use the same default as corosync. Some defaults depend on other settings.

This follows `totem_volatile_config_read` and `totem_volatile_config_validate` in exec/totemconfig.c of
corosync 3.1.7.
"""

from __future__ import annotations

from typing import Final

from ..config import MAX_UINT32, ConfigurationError
from .keys import FileKeys, config_error, get_number

_MIN_TIMEOUT_MS: Final = 30
_MIN_HOLD_MS: Final = 14


def check_timers(entries: FileKeys, node_count: int) -> None:
    """Raise `ConfigurationError` for the first timeout that is too short."""

    def value(key: str, default: int) -> int:
        # corosync treats 0 as "use the default".
        return get_number(entries, f"totem.{key}", 0) or default

    token = _token_timeout(entries, node_count)
    overflows = token > MAX_UINT32
    token &= MAX_UINT32
    retransmit_count = value("token_retransmits_before_loss_const", 4)
    retransmit = value("token_retransmit", int(token / (retransmit_count + 0.2)))
    hold = value("hold", int(retransmit * 0.8 - 10))
    join = value("join", 50)
    consensus = value("consensus", int(1.2 * token))

    warning_percent = get_number(entries, "totem.token_warning", 0)
    if warning_percent > 100:
        reason = f"The token warning parameter ({warning_percent}%) must be between 0 (disabled) and 100."
        raise _timer_error(entries, "token_warning", reason)

    # Each row has the key, its name in corosync's message, the effective value and the minimum.
    limits = [
        ("max_network_delay", "max_network_delay", value("max_network_delay", 50), _MIN_TIMEOUT_MS),
        ("token", "token timeout", token, _MIN_TIMEOUT_MS),
        ("token_retransmit", "token retransmit timeout", retransmit, _MIN_TIMEOUT_MS),
        ("hold", "token hold timeout", hold, _MIN_HOLD_MS),
        ("join", "join timeout", join, _MIN_TIMEOUT_MS),
        ("consensus", "consensus timeout", consensus, max(_MIN_TIMEOUT_MS, join)),
        ("merge", "merge timeout", value("merge", 200), _MIN_TIMEOUT_MS),
        ("downcheck", "downcheck timeout", value("downcheck", 1000), _MIN_TIMEOUT_MS),
    ]
    for key, name, milliseconds, minimum in limits:
        if milliseconds < minimum:
            error = _too_short(entries, key, name, milliseconds, minimum)
            if overflows and key in ("token", "token_retransmit"):
                error.remedy = "token + (nodes - 2) * token_coefficient overflows 32 bits; use smaller values"
            raise error


def link_timeout(entries: FileKeys, link: int, node_count: int) -> int:
    """Return a knet link's effective `knet_ping_timeout`, in milliseconds."""
    prefix = f"totem.interface.{link}."
    token = _token_timeout(entries, node_count) & MAX_UINT32
    pong_count = get_number(entries, prefix + "knet_pong_count", 0) or 2
    return get_number(entries, prefix + "knet_ping_timeout", 0) or token // pong_count


def _token_timeout(entries: FileKeys, node_count: int) -> int:
    """Return the token timeout before corosync truncates it to 32 bits."""
    token = get_number(entries, "totem.token", 0) or 3000
    return token + max(0, node_count - 2) * get_number(entries, "totem.token_coefficient", 650)


def _too_short(entries: FileKeys, key: str, name: str, milliseconds: int, minimum: int) -> ConfigurationError:
    if key == "token_retransmit" and "totem.token_retransmit" not in entries:
        # The file does not set this value, so report one of the settings that it was derived from.
        # The wording is corosync's.
        reason = "Not appropriate token or token_retransmits_before_loss_const value set"
        if "totem.token" in entries:
            return _timer_error(entries, "token", reason)
        return _timer_error(entries, "token_retransmits_before_loss_const", reason)
    limit = f"({minimum} ms)"
    if minimum > _MIN_TIMEOUT_MS:
        limit = f"join timeout {limit}"
    return _timer_error(
        entries, key, f"The {name} parameter ({milliseconds} ms) may not be less than {limit}."
    )


def _timer_error(entries: FileKeys, key: str, reason: str) -> ConfigurationError:
    remedy = "increase the timeouts that are too short, or remove them to use the defaults"
    if f"totem.{key}" in entries:
        remedy = f"remove {key} to use the default"
    return config_error(entries, reason, remedy, f"totem.{key}")
