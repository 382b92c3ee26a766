"""The per-node status lines that `serve` prints."""

from __future__ import annotations

from typing import Final

import trio

from ...cluster import Cluster
from ...cluster.requests import node_info
from ...daemon.simulation import Simulation
from .console import Console
from .line_input import LineInput

_MIN_REFRESH_INTERVAL: Final = 0.1
"""The minimum number of seconds between automatic updates. The limit doesn't apply to command output."""


class Display:
    """Prints the state of the nodes after each command and after any other change."""

    def __init__(self, cluster: Simulation, console: Console, line_input: LineInput) -> None:
        self._cluster = cluster
        self._console = console
        self._line_input = line_input
        self._last_lines: list[str] = []
        self.lock = trio.Lock()
        """Held while a command runs, so that `watch` doesn't print the same changes a second time."""

    async def show(self, *, only_changes: bool = False) -> None:
        """Wait for the cluster to settle, and print the nodes. The caller must hold `lock`."""
        await self._cluster.settled()
        lines = [
            f"node {nodeid}  partition {partition}  {node_text(self._cluster.model, nodeid)}"
            for nodeid, partition in self._console.partitions.items()
        ]
        if only_changes and lines == self._last_lines:
            return
        self._last_lines = lines
        self._line_input.show(lines)

    async def watch(self) -> None:
        """Print the state of the nodes whenever a client or a timer changes it, until cancelled."""
        while True:
            await self._cluster.happened()
            # Sleep before we read the state. If we slept afterwards, we would miss changes during the sleep.
            await trio.sleep(_MIN_REFRESH_INTERVAL)
            async with self.lock:
                await self.show(only_changes=True)


def node_text(cluster: Cluster, nodeid: int) -> str:
    """Format a node's quorum state, votes, ring and members, or return "down"."""
    node = cluster.nodes.get(nodeid)
    if node is None:
        return "down"
    ring = f"ring {node.ring_id}  members {' '.join(map(str, node.members))}"
    if not cluster.config.provider:
        return f"unknown: no quorum provider  {ring}"
    info = node_info(node.votequorum, node.votequorum.db.us)
    state = "quorate" if node.quorate else "NOT QUORATE"
    text = f"{state:11}  votes {info.total_votes}/{info.node_expected_votes}, quorum {info.quorum}  {ring}"
    if node.votequorum.wait_for_all_status and not node.quorate:
        text += "  waiting for all nodes"
    return text
