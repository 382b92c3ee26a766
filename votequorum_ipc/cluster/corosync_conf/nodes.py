"""The node list in corosync.conf, including the node ids that corosync derives from addresses."""

from __future__ import annotations

import enum
import re
from dataclasses import dataclass, field
from typing import Final

from ..config import ConfigurationError
from .addresses import parse_address
from .keys import FileKey, FileKeys, get_string

_NODE_KEY: Final = re.compile(r"nodelist\.node\.(?P<number>[0-9]+)\.(?P<key>.+)")
_ADDRESS_KEY: Final = re.compile(r"ring(?P<link>[0-9]+)_addr")

NOT_DERIVED: Final = -1
"""Placeholder id for a node whose id corosync cannot derive from its address."""


class Identification(enum.IntEnum):
    """How a host can find its own entry in the node list, from most to least reliable."""

    ADDRESS = enum.auto()
    NAME = enum.auto()
    NONE = enum.auto()


@dataclass
class ListedNode:
    """A `node` section of the node list."""

    number: int
    """The N in the cmap prefix `nodelist.node.N`."""
    keys: FileKeys = field(default_factory=dict)
    links: dict[int, FileKey] = field(default_factory=dict)
    """The node's addresses, by link number."""
    nodeid: int | None = 0
    """The node's id. This is 0 if the node has no id, and None if deriving it would take a DNS lookup."""
    startup_error: ConfigurationError | None = None
    """The error that prevents this node from joining the cluster, if any."""

    @property
    def first(self) -> FileKey:
        """The node's first setting in the file."""
        return min(self.keys.values(), key=lambda entry: entry.line)

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses indexed by link number, with "" for gaps."""
        addresses = [""] * (max(self.links, default=-1) + 1)
        for number, entry in self.links.items():
            addresses[number] = str(entry.value)
        return tuple(addresses)

    @property
    def identified_by(self) -> Identification:
        if 0 in self.links and parse_address(str(self.links[0].value)):
            return Identification.ADDRESS
        if "name" in self.keys:
            return Identification.NAME
        return Identification.NONE

    @property
    def host_names(self) -> list[str]:
        """The addresses that are host names rather than IP addresses."""
        names = []
        for entry in self.links.values():
            address = parse_address(str(entry.value))
            if address and not address.raw:
                names.append(address.text)
        return names

    def __str__(self) -> str:
        for key in ("name", "ring0_addr", "nodeid"):
            if key in self.keys:
                return f"node {self.keys[key].value}"
        return "the node"


def read_nodes(entries: FileKeys) -> list[ListedNode]:
    """Return the nodes, sorted by the N in `nodelist.node.N`."""
    nodes: dict[int, ListedNode] = {}
    for name, entry in entries.items():
        match = _NODE_KEY.fullmatch(name)
        if not match:
            continue
        number = int(match["number"])
        if number not in nodes:
            nodes[number] = ListedNode(number)
        nodes[number].keys[match["key"]] = entry
        address_match = _ADDRESS_KEY.fullmatch(match["key"])
        if address_match:
            nodes[number].links[int(address_match["link"])] = entry

    derives_ids = get_string(entries, "totem.transport") in ("udp", "udpu")
    for node in nodes.values():
        if "nodeid" in node.keys:
            node.nodeid = int(node.keys["nodeid"].value)
        if derives_ids and not node.nodeid and 0 in node.links:
            node.nodeid = _derive_nodeid(str(node.links[0].value), entries)
    return [nodes[number] for number in sorted(nodes)]


def _derive_nodeid(text: str, entries: FileKeys) -> int | None:
    """Return the id that corosync derives from a ring0_addr. See `ListedNode.nodeid` and `NOT_DERIVED`."""
    address = parse_address(text, "ipv4")
    if address is None:
        return NOT_DERIVED
    if not address.raw:
        return None
    nodeid = int.from_bytes(address.raw)
    if get_string(entries, "totem.clear_node_high_bit") == "yes":
        nodeid &= 0x7FFFFFFF
    return nodeid
