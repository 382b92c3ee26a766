"""`votequorum-ipc setvotes NODE VOTES`: set how many votes a node has."""

from __future__ import annotations

from typing import Final

import click

from ..errors import InvalidParam, NameNotFound
from ..node.follow import cluster_status
from ..types import ConfiguredNode, InfoFlags, NodeState
from ..votequorum import Votequorum
from .common import MAX_VOTES, on_votequorum, options, print_result, run_without_loop, timeout_option

_NODE_ID: Final = click.IntRange(1, 2**32 - 1)

_MAX_TWO_NODE_VOTES: Final = 3
"""votequorum rejects a quorum below half of the total, rounded down, and two_node keeps the quorum at 1."""


def _parse_node(text: str) -> int | str:
    """Parse NODE as a node id if it consists of digits, and as a name otherwise."""
    if text.isdecimal():
        return int(_NODE_ID.convert(int(text), None, None))
    return text


@click.command("setvotes")
@click.argument("node", metavar="NODE", type=_parse_node)
@click.argument("votes", metavar="VOTES", type=click.IntRange(0, MAX_VOTES))
@timeout_option
@options
def command(node: int | str, votes: int, timeout: float, as_json: bool, address: str | None) -> None:
    """Set a node's vote count.

    NODE is a node id or a name. corosync rejects the change if the node is unknown, if the cluster would
    lose quorum, or if two_node is set and the members would have more than 3 votes in total.
    """

    async def set_votes() -> int:
        node_id = await _resolve_node(node, address)
        await on_votequorum(address, lambda votequorum: _set_votes(votequorum, node_id, votes))
        return node_id

    node_id = run_without_loop(set_votes(), as_json=as_json, timeout=timeout)
    print_result(f"Votes of node {node_id}: {votes}", {"node_id": node_id, "votes": votes}, as_json=as_json)


async def _set_votes(votequorum: Votequorum, node_id: int, votes: int) -> None:
    try:
        await votequorum.setvotes(node_id, votes)
    except InvalidParam:
        info = await votequorum.getinfo(node_id)
        total = info.total_votes
        if info.node_state is NodeState.MEMBER:
            total += votes - info.node_votes
        if InfoFlags.TWONODE in info.flags and info.quorum == 1 and total > _MAX_TWO_NODE_VOTES:
            raise InvalidParam(
                f"setvotes: with two_node, the members can have at most {_MAX_TWO_NODE_VOTES} votes "
                f"in total, but they would have {total}"
            ) from None
        raise


async def _resolve_node(node: int | str, address: str | None) -> int:
    """Resolve a node name to a node id. If `node` is already an id, return it unchanged.

    Raises:
        NameNotFound: If the name is unknown or ambiguous.
    """
    if isinstance(node, int):
        return node
    status = await cluster_status(address, require_provider=False)
    matches = [configured for configured in status.configured if configured.name == node]
    if not matches:
        matches = [each for each in status.configured if not each.name and each.address == node]
    if len(matches) == 1:
        return matches[0].node_id
    known = ", ".join(map(_node_label, status.configured)) or "none"
    if matches:
        raise NameNotFound(f"ambiguous node name {node!r}; configured nodes: {known}")
    raise NameNotFound(f"unknown node {node!r}; configured nodes: {known}")


def _node_label(node: ConfiguredNode) -> str:
    if node.name:
        return f"{node.node_id} ({node.name})"
    return str(node.node_id)
