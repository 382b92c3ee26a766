"""The demo script.

Each statement is executed exactly as it appears on the screen. The statements share one namespace, which
starts with two simulated clusters: `cluster` has three nodes, and `pair` has two nodes and a configured
quorum device.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True)
class Scene:
    text: str
    statements: tuple[str, ...]
    heading: str = ""
    """If this scene starts a new section of the demo, the section's title."""
    show_votes_of: str = ""
    """Which cluster's votes to show at the end of the scene ("" for none)."""


INTRODUCTION: Final = (
    "corosync decides which part of a cluster has quorum and may keep running services. In this tour, we "
    "connect to simulated daemons that speak the same IPC protocol as corosync. The code below runs live."
)

SCENES: Final = (
    Scene(
        heading="Calls",
        text="Connect to node 1 of a three-node cluster. The methods are named after the functions in "
        "corosync's C API. On a real node, omit the address.",
        statements=(
            "from votequorum_ipc import DispatchFlags, Votequorum",
            "vq = await Votequorum.initialize(address=cluster.address(1))",
            "info = await vq.getinfo()",
            "info.quorate, info.total_votes, info.quorum",
        ),
        show_votes_of="cluster",
    ),
    Scene(
        heading="Events",
        text="trackstart() subscribes to changes, and dispatch() runs your callbacks. The first two events "
        "describe the current state.",
        statements=(
            "tracker = await Votequorum.initialize(\n"
            "    address=cluster.address(1),\n"
            '    nodelist_notify=lambda event: print("members:", event.members),\n'
            '    quorum_notify=lambda event: print("quorate:", event.quorate),\n'
            ")",
            "await tracker.trackstart()",
            "await tracker.dispatch(DispatchFlags.ONE)",
            "await tracker.dispatch(DispatchFlags.ONE)",
        ),
    ),
    Scene(
        heading="Frames",
        text="The messages are defined with the construct library. This is the request that getinfo() sent.",
        statements=(
            "from votequorum_ipc.wire.votequorum import GETINFO",
            'frame = GETINFO.construct.build({"nodeid": 0})',
            "print(GETINFO.dump(frame))",
        ),
    ),
    Scene(
        heading="Failures",
        text="The network splits. Quorum requires more than half of the votes, so at most one side can be "
        "quorate. Node 1 must stop its services.",
        statements=(
            "cluster.partition({1}, {2, 3})",
            "await tracker.dispatch(DispatchFlags.ONE)",
            "await tracker.dispatch(DispatchFlags.ONE)",
        ),
        show_votes_of="cluster",
    ),
    Scene(
        text="The network recovers, but then node 3 crashes. Two of three votes are still a majority.",
        statements=("cluster.heal()", "cluster.kill(3)"),
        show_votes_of="cluster",
    ),
    Scene(
        heading="A quorum device",
        text="When a two-node cluster splits, neither side has a majority. This cluster has a third vote "
        "configured for a quorum device, but no device is running yet.",
        statements=("pair.partition({1}, {2})",),
        show_votes_of="pair",
    ),
    Scene(
        text="Your program can be that device. It registers on node 1 and votes for the current membership, "
        "which breaks the tie. A real device must keep polling; run_qdevice() does that for you.",
        statements=(
            "device = await Votequorum.initialize(address=pair.address(1))",
            'await device.qdevice_register("witness")',
            "await device.trackstart()",
            "membership = await device.next_event()",
            'await device.qdevice_poll("witness", True, membership.ring_id)',
        ),
        show_votes_of="pair",
    ),
)
