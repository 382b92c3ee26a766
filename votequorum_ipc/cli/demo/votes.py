"""Draws the votes that each node of a cluster sees."""

from __future__ import annotations

from typing import Final, NamedTuple

from rich.text import Text

from ...errors import Library
from ...testing import SimulatedCluster
from ...types import InfoFlags, NodeInfo
from ...votequorum import Votequorum


class _Symbols(NamedTuple):
    node_vote: str
    device_vote: str
    missing_vote: str


_UNICODE: Final = _Symbols("■", "◆", "□")
_ASCII: Final = _Symbols("#", "+", ".")


async def vote_lines(cluster: SimulatedCluster, *, ascii_only: bool) -> list[Text]:
    """Query every node over IPC, and return one line for each."""
    symbols = _ASCII if ascii_only else _UNICODE
    lines = []
    for nodeid in cluster.config.nodeids:
        line = Text(f"    node {nodeid}   ")
        try:
            async with Votequorum.initialize(address=cluster.address(nodeid)) as votequorum:
                line.append(_describe(await votequorum.getinfo(), symbols))
        except Library:
            line.append("down", "dim")
        lines.append(line)
    return lines


def _describe(info: NodeInfo, symbols: _Symbols) -> Text:
    device_votes = info.qdevice_votes if InfoFlags.QDEVICE_CAST_VOTE in info.flags else 0
    bar = [symbols.node_vote] * (info.total_votes - device_votes)
    bar += [symbols.device_vote] * device_votes
    bar += [symbols.missing_vote] * (info.node_expected_votes - info.total_votes)

    if not info.quorate:
        verdict = "NOT QUORATE"
    elif device_votes:
        verdict = "quorate, with the device's vote"
    else:
        verdict = "quorate"
    color = "green" if info.quorate else "red"
    return Text.assemble(
        (" ".join(bar), color),
        f"   {info.total_votes} of {info.node_expected_votes} votes, {info.quorum} needed   ",
        (verdict, f"bold {color}"),
    )
