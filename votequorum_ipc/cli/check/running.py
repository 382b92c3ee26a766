"""`check --running`: read the configuration of a running corosync from cmap.

If an operator changes the votes or expected votes at run time, corosync does not update cmap. We check the
configured values, and warn if the current values differ from them.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from ..._util.printing import pluralize
from ...cluster import ClusterConfig, effective_rules
from ...cluster.corosync_conf import CorosyncConf, running_conf
from ...cmap import Cmap
from ...errors import CsError, error_from_code
from ...ipc import sibling
from ...node.explain import unread
from ...node.json_values import known_quorate
from ...node.overview import read_once
from ...types import ClusterStatus, Value

_KEY_PREFIXES: Final = ("totem.", "quorum.", "nodelist.node.")


async def query_running_cluster(address: str | None) -> tuple[CorosyncConf, ClusterStatus]:
    """Return the configuration and the current status of the cluster.

    Raises:
        CsError: If corosync cannot be queried.
    """
    conf = running_conf(await _read_configuration(address))
    overview = await read_once(address, decided_within=math.inf)
    assert overview.reported is not None
    # The report doesn't show links. It needs the statistics to notice a lost token.
    errors = {source: error for source, error in overview.errors.items() if source != "cfg"}
    return replace(conf, warnings=(*conf.warnings, *unread(errors))), overview.reported


async def _read_configuration(address: str | None) -> dict[str, Value]:
    try:
        async with Cmap.initialize(address=sibling(address, "cmap")) as cmap:
            names: list[str] = []
            for prefix in _KEY_PREFIXES:
                names.extend(await cmap.keys(prefix))
            return await cmap.get_all(names)
    except CsError as error:
        raise error_from_code(error.code, f"cannot read the configuration: {error}") from error


def runtime_changes(config: ClusterConfig, status: ClusterStatus) -> Iterator[str]:
    """Yield a warning wherever the current votes or expected votes differ from the configured values."""
    configured_votes = {node.nodeid: node.votes for node in config.nodes}
    for member in status.members:
        if member.info is not None and member.info.node_votes != configured_votes.get(member.node_id):
            yield (
                f"node {member.node_id} currently has {pluralize(member.info.node_votes, 'vote')}; "
                f"the check uses the configured value ({configured_votes.get(member.node_id, 'none')})"
            )
    if status.info is None:
        return

    # votequorum adjusts the expected votes by itself, but it keeps them between `minimum` and `maximum`. If
    # the current value is outside that range, an operator must have changed it.
    rules = effective_rules(config)
    minimum = rules.initial_expected_votes(0)
    configured_total = sum(configured_votes.values()) + (rules.device_votes or 0)
    maximum = max(minimum, configured_total, status.info.total_votes)
    if rules.config.last_man_standing:
        minimum = 0
    expected = status.info.node_expected_votes
    if not minimum <= expected <= maximum:
        yield (
            f"an operator changed the expected votes to {expected}; "
            f"the check uses the configured value ({maximum})"
        )


def describe_status(status: ClusterStatus) -> list[str]:
    """Describe the current quorum state and the margin."""
    quorate = known_quorate(status)
    if quorate is None:
        state = "Quorum unknown"
    elif quorate:
        state = "Quorate"
    else:
        state = "Not quorate"
    members = " ".join(str(member.node_id) for member in status.members)
    lines = [f"{state}; members {members}."]
    if status.margin is not None and status.margin.quorate:
        lines.append(f"This partition {status.margin}.")
    return lines
