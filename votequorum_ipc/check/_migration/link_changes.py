"""Plan changes to the links of a running knet cluster.

corosync cannot change the addresses, port or protocol of an existing link, so such a link must be removed and
added again. The nodes must stay connected through another link in the meantime. If we can't find a suitable
link in either the old or the new configuration, we add a temporary link. It uses the same addresses as an
existing link, because we know that those work, but it has a different port.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import count
from typing import Final

from ...cluster import NodeConfig
from ...cluster.corosync_conf import CorosyncConf
from .._configuration.settings import DEFAULT_PORT, canonical_address, effective_settings, link_numbers

_MAX_LINKS: Final = 8


@dataclass(frozen=True)
class AddLinks:
    """Add links from the new file. With `sets_names`, the nodes also get names."""

    links: set[int]
    sets_names: bool


@dataclass(frozen=True)
class AddTemporaryLink:
    """Add a link with the addresses of link `source`. With `sets_names`, the nodes also get names."""

    link: int
    source: int
    port: int
    sets_names: bool


@dataclass(frozen=True)
class RemoveLinks:
    """Remove links of the old file."""

    links: set[int]


LinkEdit = AddLinks | AddTemporaryLink | RemoveLinks


def moved_links(old: NodeConfig, new: NodeConfig) -> set[int]:
    """Return the numbers of the links on which `old` and `new` have different addresses."""
    moved = set()
    for link in old.links.keys() & new.links.keys():
        if canonical_address(old.links[link]) != canonical_address(new.links[link]):
            moved.add(link)
    return moved


class LinkChanges:
    """The differences between the link settings in two corosync.conf files.

    Args:
        old: The current file.
        new: The target file.
        machines: An (old entry, new entry) pair for each machine that appears in both node lists.
    """

    def __init__(
        self, old: CorosyncConf, new: CorosyncConf, machines: Iterable[tuple[NodeConfig, NodeConfig]]
    ) -> None:
        old_settings = effective_settings(old)
        new_settings = effective_settings(new)
        old_links = link_numbers(old.cluster)
        new_links = link_numbers(new.cluster)
        self._old_ports = {link: old_settings[f"totem.interface.{link}.mcastport"] for link in old_links}
        self._new_ports = {link: new_settings[f"totem.interface.{link}.mcastport"] for link in new_links}
        # If there is more than one link, corosync refuses to start unless every node has a name.
        self._lacks_names = not all(node.name for node in old.cluster.nodes)

        self._modified: set[int] = set()
        for old_node, new_node in machines:
            self._modified |= moved_links(old_node, new_node)
        for link in old_links & new_links:
            for name in ("mcastport", "knet_transport"):
                key = f"totem.interface.{link}.{name}"
                if old_settings.get(key) != new_settings.get(key):
                    self._modified.add(link)
        self._added = new_links - old_links
        self._removed = old_links - new_links
        self._unchanged = (old_links & new_links) - self._modified

    def __bool__(self) -> bool:
        return bool(self._modified or self._added or self._removed)

    def keeps(self, link: int) -> bool:
        """Return whether a link exists throughout the change."""
        return link in self._unchanged

    def edits(self) -> list[LinkEdit] | None:
        """Return the edits that must be made before the new file can be reloaded.

        Returns None if we need a temporary link but all link numbers are in use.
        """
        if not self:
            return []
        # Modified links have to be removed before the reload. So does any obsolete link whose port is reused
        # in the new file.
        blocking = {link for link in self._removed if self._old_ports[link] in self._new_ports.values()}
        to_remove = self._modified | blocking
        edits: list[LinkEdit] = []
        if not self._unchanged:
            bridges = {link for link in self._added if self._new_ports[link] not in self._old_ports.values()}
            if not bridges:
                return self._edits_with_temporary_link()
            edits.append(AddLinks(bridges, sets_names=self._lacks_names))
        if to_remove:
            edits.append(RemoveLinks(to_remove))
        return edits

    def _edits_with_temporary_link(self) -> list[LinkEdit] | None:
        free_numbers = set(range(_MAX_LINKS)).difference(self._old_ports, self._new_ports)
        if not free_numbers:
            return None
        link = min(free_numbers)
        used_ports = {*self._old_ports.values(), *self._new_ports.values()}
        port = next(port for port in count(DEFAULT_PORT + link) if port not in used_ports)
        return [
            AddTemporaryLink(link, source=min(self._old_ports), port=port, sets_names=self._lacks_names),
            RemoveLinks(set(self._old_ports)),
            AddLinks(set(self._new_ports), sets_names=False),
        ]
