"""Validation of the totem section and the node list.

The rules are checked in corosync's order, so that the first error is the one that corosync would report. Some
rules depend on the node that reads the file, because corosync binds to that node's own addresses. We
therefore check each node's startup separately, and only reject the file if corosync would fail on every node.

Wherever corosync has an error message for a rule, we use its wording as the `reason`.

This follows `totem_config_read` and `totem_config_validate` in exec/totemconfig.c of corosync 3.1.7.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from ..config import ConfigurationError
from .addresses import TotemAddress, parse_address
from .hints import value_hint
from .keys import FileKey, FileKeys, config_error, get_number, get_string, get_string_or
from .nodes import NOT_DERIVED, Identification, ListedNode
from .releases import ENCRYPTED, Release
from .sections import CIPHER_ALIASES
from .timers import check_timers

_MAX_LINK: Final = 7
_MAX_KNET_NODEID: Final = 65_535
_MIN_KEY_BYTES: Final = 128
_LINK_MODES: Final = ("active", "rr", "passive")
_LINK_MODE_BUFFER_SIZE: Final = 64
_DEFAULT_PORT: Final = 5405

_CRYPTO_KEYS: Final = ("totem.crypto_cipher", "totem.crypto_hash", "totem.secauth")
_INTERFACE_KEY: Final = re.compile(r"totem\.interface\.([0-9]*)[^.]*\..+")

_Members = dict[int, list[TotemAddress]]
"""The addresses of all nodes, by link number."""


@dataclass
class _Link:
    """A link as seen by one node."""

    port: int = 0
    """The link's port number, or 0 if the link is not configured on this node."""
    ttl: int = 1
    priority: int = 1
    bind: TotemAddress | None = None
    group: TotemAddress | None = None
    """The link's multicast address. Only used with the udp transport."""


def crypto(entries: FileKeys, release: Release) -> tuple[str, str]:
    """Return the effective cipher and hash."""
    default_secauth = "on" if release >= ENCRYPTED else "off"
    cipher, digest = "none", "none"
    if get_string_or(entries, "totem.secauth", default_secauth) == "on":
        cipher, digest = "aes256", "sha256"
    configured_cipher = get_string_or(entries, "totem.crypto_cipher", cipher)
    # corosync's parser accepts the aliases, but `totem_get_crypto` ignores them.
    if configured_cipher not in CIPHER_ALIASES:
        cipher = configured_cipher
    return cipher, get_string_or(entries, "totem.crypto_hash", digest)


def check_totem(entries: FileKeys, nodes: Sequence[ListedNode], release: Release) -> None:
    """Set `startup_error` on each node that cannot join the cluster.

    Raises:
        ConfigurationError: If none of the nodes can join.
    """
    totem = _Totem(entries, nodes, release)
    if not nodes:
        _NodeStartup(totem, None).check()  # This always raises, but the reason depends on the file.

    owners: dict[int | str, ListedNode] = {}
    for node in nodes:
        local = None if node.identified_by is Identification.NONE else node
        node.startup_error = _error_of(_NodeStartup(totem, local).check)
        address = node.links.get(0)
        if address is not None:
            owner = owners.setdefault(address.value, node)
            if owner is not node:
                reason = f"{address.value} is also the address of {owner}"
                node.startup_error = totem.error(reason, "give each node its own address", entry=address)
            elif node.nodeid == 0 and not node.startup_error:
                # totem asserts that the id is not 0 whenever it sends a message.
                reason = f"the node id derived from {address.value} is 0"
                node.startup_error = totem.error(reason, f"check the ring0_addr of {node}", entry=address)
        elif totem.transport == "udpu" and not node.startup_error:
            # corosync can find this node's entry by host name, so the daemon does start. But the other nodes
            # have no address to send the token to, so this node never joins the cluster.
            reason = "udpu only sends to the addresses in the node list"
            node.startup_error = totem.error(reason, f"give {node} a ring0_addr", entry=node.first)

    if all(node.startup_error for node in nodes):
        # Prefer the error from a node that corosync can match to an entry in the node list. Startup gets
        # further on such a node, so the error is more informative.
        error = min(nodes, key=lambda node: node.identified_by).startup_error
        assert error is not None
        raise error


def _error_of(check: Callable[[], None]) -> ConfigurationError | None:
    try:
        check()
    except ConfigurationError as error:
        return error
    return None


class _Totem:
    """The settings and rules that are the same on every node.

    Rules that iterate over all nodes are evaluated once, which keeps `check_totem` linear in the number of
    nodes. The `check_*` methods raise `ConfigurationError`.
    """

    def __init__(self, entries: FileKeys, nodes: Sequence[ListedNode], release: Release) -> None:
        self.entries = entries
        self.nodes = nodes
        self.error = partial(config_error, entries)
        self.transport = get_string_or(entries, "totem.transport", "knet")
        self.interface_entries = {
            name: entry for name, entry in entries.items() if name.startswith("totem.interface.")
        }
        self.uses_broadcast = any(
            name.endswith(".broadcast") and entry.value == "yes" for name, entry in entries.items()
        )
        # corosync looks only at the first node to decide whether it reads the node list at all, and whether
        # it takes the addresses from that list.
        self.addresses_in_nodelist = "nodelist.node.0.ring0_addr" in entries
        self.reads_nodelist = self.addresses_in_nodelist or "nodelist.node.0.name" in entries
        self.binds_to_nodelist = self.addresses_in_nodelist or "totem.interface.0.bindnetaddr" not in entries

        default_ip_version = "ipv4" if self.transport == "udp" else "ipv6-4"
        self._ip_version = get_string_or(entries, "totem.ip_version", default_ip_version)
        self._crypto = crypto(entries, release)
        self._requires_encryption = release >= ENCRYPTED
        self._members: _Members = {}
        self._nodelist_error = _error_of(self._read_nodelist)
        self._link_errors: dict[tuple[int, ...], ConfigurationError | None] = {}

    # Rules that corosync applies while it reads the keys.

    def check_options(self) -> None:
        self._check_transport()
        self._check_crypto()
        self._check_key()
        if len(get_string(self.entries, "totem.link_mode") or "") >= _LINK_MODE_BUFFER_SIZE:
            raise self.error("totem.link_mode is too long", "use link_mode: passive", "totem.link_mode")

    def _check_transport(self) -> None:
        if self.transport not in ("knet", "udp", "udpu"):
            reason = "Invalid transport type. Should be udpu, udp or knet"
            raise self.error(reason, "use transport: knet", "totem.transport")
        if self._requires_encryption and self.transport != "knet":
            reason = "Invalid transport type. Should be knet"
            raise self.error(reason, "use transport: knet", "totem.transport")

    def _check_crypto(self) -> None:
        cipher, digest = self._crypto
        if self._requires_encryption and "none" in self._crypto:
            reason = "corosync is compiled to require enabled encryption"  # corosync's wording
            raise self.error(reason, "use crypto_cipher: aes256 and crypto_hash: sha256", *_CRYPTO_KEYS)
        if cipher != "none" and digest == "none":
            reason = "crypto_cipher requires crypto_hash with value other than none"
            raise self.error(reason, "use crypto_hash: sha256", "totem.crypto_hash", "totem.crypto_cipher")

    def _check_key(self) -> None:
        _, digest = self._crypto
        if digest == "none":
            return
        keyfile = get_string(self.entries, "totem.keyfile")
        if keyfile == "":
            raise self.error("Could not open", "give keyfile a path, or remove the line", "totem.keyfile")
        if keyfile and value_hint(keyfile):
            raise self.error(f"Could not open {keyfile}", "", "totem.keyfile")
        key = get_string(self.entries, "totem.key")
        if key is None or keyfile is not None:
            return
        length = len(key.encode(errors="surrogateescape")) + 1  # including the terminating NUL
        # corosync also has a maximum, but no line of the file can be that long.
        if length < _MIN_KEY_BYTES:
            remedy = f"use at least {_MIN_KEY_BYTES - 1} characters, or a keyfile"
            raise self.error("key is too short", remedy, entry=self.entries["totem.key"])

    def nodelist_members(self) -> _Members:
        """Return the addresses in the node list, or raise `ConfigurationError` if a node is invalid."""
        if self._nodelist_error:
            raise self._nodelist_error
        return self._members

    def _read_nodelist(self) -> None:
        for node in self.nodes:
            for number, entry in sorted(node.links.items()):
                self.check_link_number(number, entry)
                self._check_nodeid(node, entry.value)
                self._members.setdefault(number, []).append(self.address(entry, "node address"))

    def check_link_number(self, number: int, entry: FileKey) -> None:
        if number > _MAX_LINK:
            reason = f"interface ring number {number} is bigger than allowed maximum {_MAX_LINK}"
            raise self.error(reason, f"number the links from 0 to {_MAX_LINK}", entry=entry)

    def address(self, entry: FileKey, description: str) -> TotemAddress:
        """Parse an address, or raise `ConfigurationError`.

        `description` is what corosync calls this kind of address in its error message, e.g. "node address".
        """
        text = str(entry.value)
        address = parse_address(text, self._ip_version)
        if address is None:
            remedy = (
                value_hint(text) or f"use an IP address or a host name (ip_version is {self._ip_version})"
            )
            raise self.error(f"failed to parse {description} '{text}'", remedy, entry=entry)
        return address

    def _check_nodeid(self, node: ListedNode, address: int | str) -> None:
        if self.transport != "knet":
            if node.nodeid == NOT_DERIVED:
                reason = f"An IPV6 network requires that a node ID be specified for address '{address}'."
                raise self.missing_nodeid(reason, node)
        elif not node.nodeid:
            reason = f"Knet requires an explicit nodeid to be specified for address '{address}'."
            raise self.missing_nodeid(reason, node)
        elif node.nodeid > _MAX_KNET_NODEID:
            reason = f"Knet requires nodeid to be less than {_MAX_KNET_NODEID + 1} for address '{address}'."
            raise self.error(reason, "give the node a smaller nodeid", entry=node.keys["nodeid"])

    def missing_nodeid(self, reason: str, node: ListedNode) -> ConfigurationError:
        return self.error(reason, f"give {node} a nodeid of 1 or more", entry=node.first)

    # Rules that corosync applies after it has read all keys.

    def check_links(self, numbers: tuple[int, ...], members: _Members) -> None:
        """Check the timeouts, the links' addresses, the node ids and the knet settings.

        The result is cached. `numbers` is enough as a cache key, because nodes with the same links have the
        same `members`.
        """
        if numbers not in self._link_errors:
            self._link_errors[numbers] = _error_of(partial(self._check_links, numbers, members))
        error = self._link_errors[numbers]
        if error:
            raise error

    def _check_links(self, numbers: tuple[int, ...], members: _Members) -> None:
        check_timers(self.entries, len(members.get(0, ())))
        if len(numbers) > 1:
            self._check_multi_link({number: len(members.get(number, ())) for number in numbers})
        self._check_address_families(members)
        self._check_duplicate_nodeids()
        self._check_knet_features(len(numbers))
        if not self.reads_nodelist:
            # corosync has ignored the node list, so the daemon doesn't know its own node id.
            remedy = "give the first node in the nodelist a ring0_addr; otherwise corosync ignores the list"
            raise self.error("Assertion `memb_join->header.nodeid' failed", remedy)

    def _check_multi_link(self, member_counts: dict[int, int]) -> None:
        by_position = {node.number: node for node in self.nodes}
        for position in range(member_counts[min(member_counts)]):
            node = by_position.get(position)
            reason = "for a multi-link configuration, all nodes must have a 'name' attribute"
            if node is None:
                raise self.error(reason, "give each node a name")
            if "name" not in node.keys:
                raise self.error(reason, f"give {node} a name", entry=node.first)

        if len(set(member_counts.values())) > 1:
            reason = "Not all nodes have the same number of links"
            address_keys = ", ".join(f"ring{number}_addr" for number in member_counts)
            remedy = f"an address for every link ({address_keys})"
            for node in self.nodes:
                if len(node.links) < len(member_counts):
                    raise self.error(reason, f"give {node} {remedy}", entry=node.first)
            raise self.error(reason, f"give each node {remedy}")

    def _check_address_families(self, members: _Members) -> None:
        for number, addresses in members.items():
            example_by_size = {len(address.raw): address.text for address in addresses if address.raw}
            if len(example_by_size) > 1:
                reason = f"Nodes for link {number} have different IP families"
                raise self.error(reason, f"use the same family for {' and '.join(example_by_size.values())}")

    def _check_duplicate_nodeids(self) -> None:
        # corosync can miss a duplicate node id if there are more than ten nodes. We always reject duplicates.
        counts = Counter(node.nodeid for node in self.nodes)
        for node in reversed(self.nodes):
            if node.nodeid and counts[node.nodeid] > 1:
                reason = f"Nodeid {node.nodeid} appears twice in corosync.conf"
                entry = node.keys.get("nodeid") or node.first
                raise self.error(reason, f"give {node} a different nodeid", entry=entry)

    def _check_knet_features(self, link_count: int) -> None:
        mode = get_string_or(self.entries, "totem.link_mode", "passive")
        if mode not in _LINK_MODES:
            reason = f'The Knet link mode "{mode}" specified is invalid.  It must be active, passive or rr.'
            raise self.error(reason, "use link_mode: passive", "totem.link_mode")
        if self.transport == "knet":
            return
        if link_count > 1:
            reason = f"{link_count} is too many configured interfaces for non-Knet transport."
            raise self.error(reason, "use transport: knet, or keep only one link", "totem.transport")
        if self._crypto != ("none", "none"):
            reason = "crypto_cipher & crypto_hash are only valid for the Knet transport."
            remedy = "use transport: knet, or set crypto_cipher and crypto_hash to none and secauth to off"
            raise self.error(reason, remedy, *_CRYPTO_KEYS)


class _NodeStartup:
    """The checks that corosync runs when it starts on one node. Any method may raise `ConfigurationError`.

    Args:
        totem: The node-independent settings.
        local: The node being started, or None for a host that doesn't match any entry in the node list.
    """

    def __init__(self, totem: _Totem, local: ListedNode | None) -> None:
        self._totem = totem
        self._local = local
        self._local_links = local.links if local else {}
        self._links: dict[int, _Link] = {}
        self._members: _Members = {}

    def check(self) -> None:
        self._totem.check_options()
        self._read_interfaces()
        if self._totem.reads_nodelist:
            self._read_nodelist()
        self._check_interfaces()
        self._totem.check_links(tuple(sorted(self._links)), self._members)

    def _read_interfaces(self) -> None:
        """Read the settings of each link that has an `interface` section or a local address."""
        entries = dict(self._totem.interface_entries)
        if self._totem.binds_to_nodelist:
            for number, entry in self._local_links.items():
                entries[f"totem.interface.{number}.bindnetaddr"] = entry
        for name in sorted(entries):
            match = _INTERFACE_KEY.fullmatch(name)
            if not match:
                continue
            if self._totem.transport == "udp" and not name.endswith(".bindnetaddr"):
                continue
            number = int(match[1] or 0)
            self._totem.check_link_number(number, entries[name])
            if number not in self._links:
                self._links[number] = self._read_interface(number, entries)

    def _read_interface(self, number: int, entries: FileKeys) -> _Link:
        totem = self._totem
        prefix = f"totem.interface.{number}."
        if get_string(entries, prefix + "knet_transport") not in (None, "udp", "sctp"):
            reason = "Unrecognised knet_transport. expected 'udp' or 'sctp'"
            raise totem.error(reason, "use knet_transport: udp", prefix + "knet_transport")
        if not totem.addresses_in_nodelist:
            self._members[number] = []
            for name, entry in entries.items():
                if name.startswith(prefix + "member."):
                    self._members[number].append(totem.address(entry, "node address"))
        link = _Link(
            port=get_number(entries, prefix + "mcastport", _DEFAULT_PORT + number),
            ttl=get_number(entries, prefix + "ttl", 1),
            priority=get_number(entries, prefix + "knet_link_priority", 0) or 1,  # 0 selects the default.
        )
        bind = entries.get(prefix + "bindnetaddr")
        if bind is not None:
            is_from_nodelist = bind is self._local_links.get(number)
            link.bind = totem.address(bind, "node address" if is_from_nodelist else "bindnet address")
        group = entries.get(prefix + "mcastaddr")
        if group is not None:
            link.group = totem.address(group, "mcast address")
        return link

    def _read_nodelist(self) -> None:
        if self._totem.transport == "knet" and self._local and not self._local.nodeid:
            reason = "Knet requires an explicit nodeid for the local node"
            raise self._totem.missing_nodeid(reason, self._local)
        self._members = self._totem.nodelist_members()
        for number in self._members:
            self._links.setdefault(number, _Link())
        for number in self._local_links:
            link = self._links[number]
            if link.port == 0:
                link.port = _DEFAULT_PORT + number

    def _check_interfaces(self) -> None:
        totem = self._totem
        remedy = "give each node a ring0_addr"
        if not totem.nodes:
            remedy = "corosync 3 requires a nodelist section with one node section per node"
        if not self._links:
            raise totem.error("No interfaces defined", remedy)
        if self._local is None or not (totem.binds_to_nodelist or totem.reads_nodelist):
            raise totem.error("No valid name found for local host", remedy)
        for number, link in sorted(self._links.items()):
            self._check_interface(number, link, self._local)
        if get_number(totem.entries, "totem.version", 0) != 2:
            reason = "This totem parser can only parse version 2 configurations."
            raise totem.error(reason, "set version: 2 in the totem section", "totem.version")

    def _check_interface(self, number: int, link: _Link, local: ListedNode) -> None:
        totem = self._totem
        prefix = f"totem.interface.{number}."
        if totem.transport == "udp":
            self._check_multicast(number, link, local)
        if link.port == 0:
            reason = f"No multicast port specified for interface {number}"
            if prefix + "mcastport" in totem.entries:
                raise totem.error(reason, f"use mcastport: {_DEFAULT_PORT + number}", prefix + "mcastport")
            raise totem.error(reason, f"give {local} a ring{number}_addr", entry=local.first)
        if totem.transport != "udp" and link.ttl != 1:
            reason = f"Can only set ttl on multicast transport types for interface {number}"
            raise totem.error(reason, "remove ttl", prefix + "ttl")
        if totem.transport != "knet" and link.priority != 1:
            reason = f"Can only set link priority on knet transport type for interface {number}"
            raise totem.error(reason, "remove knet_link_priority", prefix + "knet_link_priority")

    def _check_multicast(self, number: int, link: _Link, local: ListedNode) -> None:
        totem = self._totem
        if link.group is None:
            if totem.uses_broadcast and number == 0:
                return
            # By default, corosync derives the multicast address of each local link from the cluster name.
            reason = f"No multicast address specified for interface {number}"
            if link.bind is None and number == 0:
                raise totem.error(reason, f"give {local} a ring0_addr", entry=local.first)
            if link.bind is None:
                raise totem.error(reason, "use transport: knet, or keep only one link", "totem.transport")
            if "totem.cluster_name" not in totem.entries:
                raise totem.error(reason, "add a cluster_name to the totem section")
            return
        if totem.uses_broadcast:
            return
        key = f"totem.interface.{number}.mcastaddr"
        remedy = "remove mcastaddr and set cluster_name"
        if link.bind and link.bind.raw and len(link.bind.raw) != len(link.group.raw):
            reason = f"Multicast address family does not match bind address family for interface {number}"
            raise totem.error(reason, remedy, key)
        if not link.group.is_multicast:
            reason = f"mcastaddr is not a correct multicast address for interface {number}"
            raise totem.error(reason, remedy, key)
