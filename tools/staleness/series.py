"""The series to measure. Each entry of `PLANS` is a cluster configuration and the nodes to isolate."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from harness.cluster import three_nodes
from harness.config import Config, Device, Node

_DEFAULT: Final = {"token": 3000, "token_coefficient": 650}
"""corosync 3.1's defaults. They must be given explicitly, because the test configuration overrides them."""

_SHORT: Final = {"token": 800, "token_coefficient": 0}


@dataclass(frozen=True)
class Plan:
    """A series to measure."""

    title: str
    config: Config
    isolated: tuple[int, ...]
    """The nodes to isolate, in rotation."""
    favored: int | None = None
    """The node that the quorum device votes for during a partition; None without a device."""
    one_way: bool = False
    """Whether the partition is one-way: the isolated node can send but not receive."""
    paused: float = 0.0
    """Seconds for which corosync on the isolated node is stopped when the partition begins."""


PLANS: Final[Mapping[str, Plan]] = {
    "default": Plan(
        "three nodes, default timeouts", Config(nodes=three_nodes(), totem=_DEFAULT), isolated=(1, 2, 3)
    ),
    "short": Plan(
        "three nodes, short timeouts", Config(nodes=three_nodes(), totem=_SHORT), isolated=(1, 2, 3)
    ),
    "device": Plan(
        "two nodes and a quorum device, short timeouts",
        Config(nodes=(Node(1), Node(2)), device=Device(), totem=_SHORT),
        isolated=(2,),
        favored=1,
    ),
    "deaf": Plan(
        "three nodes, one receives nothing but still sends, short timeouts",
        Config(nodes=three_nodes(), totem=_SHORT),
        isolated=(1, 2, 3),
        one_way=True,
    ),
    "paused": Plan(
        "three nodes, corosync on the isolated node paused for 4 s, short timeouts",
        Config(nodes=three_nodes(), totem=_SHORT),
        isolated=(1, 2, 3),
        paused=4.0,
    ),
}
