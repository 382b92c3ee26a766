"""The network between hosts: a set of bridges on a separate host, and a veth "cable" to each node.

Each partition has its own bridge. To partition the cluster, we plug the cables into different bridges, so the
nodes simply stop hearing from each other. To isolate a node, we take its link down, which its kernel can also
detect.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterable, Sequence
from pathlib import Path

from .host import Host

SUBNET = "192.0.2"  # TEST-NET-1 of RFC 5737: packets that escape have nowhere to go

# struct nlmsghdr, struct ifinfomsg and one 32-bit attribute; see rtnetlink(7).
_SET_LINK = struct.Struct("=IHH8x4xi8xHHI")
_ACKNOWLEDGEMENT = struct.Struct("=16xi")
_RTM_SETLINK = 19
_NLM_F_REQUEST_ACK = 0x1 | 0x4
_IFLA_MASTER = 10
_ATTRIBUTE_SIZE = 8


class SwitchError(RuntimeError):
    """The kernel refused to create a bridge or a cable."""


def address(nodeid: int) -> str:
    """The address of a node on its cable."""
    return f"{SUBNET}.{nodeid}"


class Switch:
    """One bridge per node. At first all cables are plugged into the first bridge."""

    def __init__(self, directory: Path, nodes: dict[int, Host]) -> None:
        self.host = Host(directory)
        try:
            bridges = [line for number in range(len(nodes)) for line in _bridge(number)]
            cables = [line for nodeid, host in nodes.items() for line in _cable(nodeid, host.pid)]
            self._ip(self.host, bridges + cables)
            for nodeid, host in nodes.items():
                own = [f"address add {address(nodeid)}/24 dev eth0", "link set eth0 up"]
                self._ip(host, own + [_neighbour(other) for other in nodes if other != nodeid])
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self.host.close()

    def plug(self, groups: Iterable[Sequence[int]]) -> None:
        """Give each group of nodes a separate bridge, with all links up."""
        lines = []
        for bridge, group in enumerate(groups):
            for nodeid in group:
                lines.append(f"link set port{nodeid} master bridge{bridge} up")
                lines.append(_forwarding(nodeid, "on"))
        self._ip(self.host, lines)

    def move(self, nodeid: int, bridge: int) -> None:
        """Plug one cable into another bridge. Unlike `plug`, this starts no process, so it can be timed."""
        with self.host.namespace():
            port = socket.if_nametoindex(self.port(nodeid))
            master = socket.if_nametoindex(f"bridge{bridge}")
            netlink = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
        request = _SET_LINK.pack(
            _SET_LINK.size, _RTM_SETLINK, _NLM_F_REQUEST_ACK, port, _ATTRIBUTE_SIZE, _IFLA_MASTER, master
        )
        with netlink:
            netlink.send(request)
            (error,) = _ACKNOWLEDGEMENT.unpack_from(netlink.recv(4096))
        if error:
            raise SwitchError(f"cannot move the cable of node {nodeid}: {os.strerror(-error)}")

    def add_address(self, host: Host, another: str) -> None:
        """Give a node a second address on its cable."""
        self._ip(host, [f"address add {another}/24 dev eth0"])

    def unbridge(self, *nodeids: int) -> None:
        """Take the cables of nodes out of their bridges; `plug` puts them back."""
        self._ip(self.host, [f"link set {self.port(nodeid)} nomaster" for nodeid in nodeids])

    @staticmethod
    def port(nodeid: int) -> str:
        """The name of a node's cable on the switch's host."""
        return f"port{nodeid}"

    def unplug(self, nodeid: int) -> None:
        """Take the link of a node down."""
        self._ip(self.host, [f"link set port{nodeid} down"])

    def deafen(self, nodeid: int) -> None:
        """Drop a node's incoming traffic, but keep delivering what it sends. `plug` undoes this."""
        self._ip(
            self.host, [_forwarding(nodeid, "off"), f"link set port{nodeid} type bridge_slave fdb_flush"]
        )

    def cut(self, host: Host, peer: int) -> None:
        """Permanently drop the traffic from one node's host to `peer`."""
        self._ip(host, [f"neigh replace {address(peer)} lladdr {_mac(0)} dev eth0 nud permanent"])

    @staticmethod
    def _ip(host: Host, lines: list[str]) -> None:
        done = host.run(["ip", "-batch", "-"], input="\n".join(lines) + "\n")
        if done.returncode != 0:
            raise SwitchError(f"ip {'; '.join(lines)}: {done.stderr.strip()}")


def _bridge(number: int) -> list[str]:
    return [f"link add bridge{number} type bridge", f"link set bridge{number} up"]


def _forwarding(nodeid: int, state: str) -> str:
    """Return a command that sets whether the bridge learns a node's address and floods frames to it."""
    options = " ".join(f"{option} {state}" for option in ("learning", "flood", "mcast_flood", "bcast_flood"))
    return f"link set port{nodeid} type bridge_slave {options}"


def _neighbour(nodeid: int) -> str:
    """Return a command that adds a static ARP entry for a node.

    With dynamic ARP, two of three nodes could reconnect up to a second before the third.
    """
    return f"neigh replace {address(nodeid)} lladdr {_mac(nodeid)} dev eth0 nud permanent"


def _mac(nodeid: int) -> str:
    return f"02:00:00:00:00:{nodeid:02x}"


def _cable(nodeid: int, host: int) -> list[str]:
    """Return the commands that connect a node to the switch. `host` is the pid of the node's keeper."""
    return [
        f"link add port{nodeid} type veth peer name eth0 address {_mac(nodeid)} netns {host}",
        f"link set port{nodeid} master bridge0 up",
    ]
