"""Finds settings in cmap that do harm although the quorum state looks healthy. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from ...types import FEATURES, NodeInfo, Value
from .configured_votes import VOTE_KEYS, ConfiguredVotes, member_votes
from .failover_times import MODEL

_EXPECTED_VOTES: Final = "quorum.expected_votes"
_DOWNSCALE: Final = "quorum.allow_downscale"
_TRACKING_KEYS: Final = ("quorum.expected_votes_tracking", _DOWNSCALE)
_DEVICE_CONFLICTS: Final = tuple(f"quorum.{feature.key}" for feature in FEATURES if feature.excludes_device)

SETTING_KEYS: Final = (MODEL, *VOTE_KEYS, _DOWNSCALE, *_DEVICE_CONFLICTS)


def setting_warnings(
    keys: Mapping[str, Value], info: NodeInfo | None, *, may_withhold_vote: bool = False
) -> dict[str, str]:
    """Map the name of each check to a message, which is empty if it passed.

    Args:
        keys: The values of `SETTING_KEYS`, and with `may_withhold_vote` also the node list.
        info: The result of `getinfo` for this node.
        may_withhold_vote: Whether the device may be one that applies `ConfiguredVotes.rival_reason`.
    """
    warnings = {"device_conflict": _device_conflict(keys)}
    if info is not None:
        message = _low_expected_votes(keys, info)
        if not message and may_withhold_vote and keys.get(MODEL):
            message = ConfiguredVotes.of(keys).failover_warning()
        warnings["expected_votes_too_low"] = message
    return warnings


def _device_conflict(keys: Mapping[str, Value]) -> str:
    conflicts = [key for key in _DEVICE_CONFLICTS if keys.get(key)]
    if not keys.get(MODEL) or not conflicts:
        return ""
    return (
        f"a quorum device excludes {', '.join(conflicts)}, so corosync can fail at its next start: "
        "correct corosync.conf and reload it"
    )


def _low_expected_votes(keys: Mapping[str, Value], info: NodeInfo) -> str:
    configured = keys.get(_EXPECTED_VOTES)
    if not configured or not isinstance(configured, int):
        return ""
    if any(map(keys.get, _TRACKING_KEYS)):
        return ""  # A node starts with the expected votes that it has stored.
    initial_quorum = configured // 2 + 1
    total = member_votes(info)
    if keys.get(MODEL):  # corosync still reports the votes of a device that a reload has removed.
        total += info.qdevice_votes
    if 2 * initial_quorum > total:
        return ""
    return (
        f"expected_votes is {configured}, but there are {total} votes, so two partitions can be quorate "
        "after a start or a reload: once all nodes are up, correct corosync.conf and reload it"
    )
