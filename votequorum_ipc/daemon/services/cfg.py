"""The cfg service, which reports node addresses and link status, reloads the configuration, and stops nodes.

We respond to a kill or shutdown request before we stop the node. Real corosync also responds first,
because the command has to travel around the ring before it takes effect.

Sources: exec/cfg.c and exec/totemknet.c in corosync 3.1.7.
"""

from __future__ import annotations

import ipaddress
import logging
import socket
from typing import Any, ClassVar

from ..._util.printing import printable
from ...errors import CsErrorCode
from ...types import ValueType
from ...wire import cfg as wire
from ...wire.setup import REFUSAL
from ..connection import ServerConnection
from ..node.keys import addresses
from ..node.local import LocalNode
from ..node.shutdown import DEFAULT_SHUTDOWN_TIMEOUT, Shutdown
from ..service import Route, routes, status
from .base import NodeService, Reply, reply

_log = logging.getLogger(__name__)


class CfgService(NodeService):
    name = "cfg"
    number = 1

    def __init__(self, local: LocalNode) -> None:
        super().__init__(local)
        self._shutdown = Shutdown(local.engine, self._stop_node)

    def disconnected(self, client: ServerConnection) -> None:
        super().disconnected(client)
        if self.nodeid in self.engine.model.nodes:
            self._shutdown.untrack(client)
        else:
            self._shutdown.abandon()

    def _stop_node(self) -> None:
        self.engine.apply(self.engine.model.leave, self.nodeid)

    def _addresses(self, nodeid: int) -> dict[int, str]:
        """Return a node's addresses by link number, or an empty dict if the node is unknown."""
        try:
            node = self.local.config.node(nodeid)
        except KeyError:
            return {}
        return {number: address for number, address in addresses(node).items() if number < wire.MAX_LINKS}

    def _local_get(self, client: ServerConnection, request: Any) -> Reply:
        return {"local_nodeid": self.nodeid}

    def _get_node_addrs(self, client: ServerConnection, request: Any) -> Reply:
        node_addresses = self._addresses(request.nodeid or self.nodeid)
        if not node_addresses:
            return CsErrorCode.NOT_EXIST
        families, packed = zip(*map(_pack_address, node_addresses.values()), strict=True)
        return {"family": families[0], "num_addrs": len(packed), "addrs": b"".join(packed)}

    def _nodestatusget(self, client: ServerConnection, request: Any) -> Reply:
        peer = request.nodeid
        peer_addresses = self._addresses(peer)
        if not peer_addresses:
            return status(wire.NODESTATUSGET_ERROR, CsErrorCode.FAILED_OPERATION)
        if request.version != wire.NODE_STATUS_V1:
            return status(wire.NODESTATUSGET_ERROR, CsErrorCode.NOT_SUPPORTED)

        links = self.local.links
        local_addresses = self._addresses(self.nodeid)
        link_status = [bytes(wire.LINK_STATUS.sizeof())] * wire.MAX_LINKS
        for number in local_addresses.keys() & links.numbers(peer):
            link_status[number] = wire.LINK_STATUS.build(
                {
                    "enabled": 1,
                    "connected": links.connected(peer, number),
                    "dynconnected": 0,
                    "mtu": links.mtu(peer, number),
                    "src_ipaddr": local_addresses[number],
                    "dst_ipaddr": peer_addresses[number],
                }
            )
        return {
            "version": request.version,
            "nodeid": peer,
            "reachable": int(links.reachable(peer)),
            "remote": 0,
            "external": 0,
            # Debian's corosync 3.1.7 does not query knet for its on-wire protocol versions.
            "onwire_min": 0,
            "onwire_max": 0,
            "onwire_ver": 0,
            "link_status": b"".join(link_status),
        }

    def _ringstatusget(self, client: ServerConnection, request: Any) -> Reply:
        if wire.RINGSTATUSGET_RESPONSE.least_size > client.max_msg_size:
            # corosync would silently drop a response that does not fit into the client's ring.
            return status(REFUSAL, CsErrorCode.NO_MEMORY)
        names = []
        statuses = []
        for number, address in self._addresses(self.nodeid).items():
            names.append(f"{number} {address}")
            statuses.append(self._ring_status(number))
        padding = [""] * (wire.MAX_INTERFACES - len(names))
        interfaces = wire.INTERFACES.build(
            {"interface_name": names + padding, "interface_status": statuses + padding}
        )
        return {"interface_count": len(names), "interfaces": interfaces}

    def _ring_status(self, number: int) -> str:
        """Return the status string of a link, with one character per node in id order."""
        links = self.local.links
        characters = []
        for nodeid in sorted(self.local.config.nodeids):
            if nodeid == self.nodeid:
                characters.append("n")  # the local node
            elif number not in links.numbers(nodeid):
                characters.append("d")  # no such link
            elif links.connected(nodeid, number):
                characters.append("3")  # enabled and connected
            else:
                characters.append("1")  # enabled, but not connected
        return "".join(characters)

    def _reload_config(self, client: ServerConnection, request: Any) -> Reply:
        try:
            self.local.reload()
        except (ValueError, OSError) as error:
            _log.warning("node %d: cannot reload the configuration: %s", self.nodeid, printable(str(error)))
            return CsErrorCode.INVALID_PARAM
        return CsErrorCode.OK

    def _killnode(self, client: ServerConnection, request: Any) -> None:
        if request.nodeid not in self.node.members:
            client.respond(wire.KILLNODE_RESPONSE.encode(error=CsErrorCode.NOT_EXIST))
            return
        client.respond(wire.KILLNODE_RESPONSE.encode())
        _log.warning("node %d: killed by node %d: %s", request.nodeid, self.nodeid, printable(request.reason))
        self.engine.apply(self.engine.model.kill, request.nodeid)

    def _tryshutdown(self, client: ServerConnection, request: Any) -> None:
        timeout = self.local.icmap.number("cfg.shutdown_timeout", ValueType.UINT32)
        if timeout is None:
            timeout = DEFAULT_SHUTDOWN_TIMEOUT
        self._shutdown.request(client, request.flags, timeout)

    def _replytoshutdown(self, client: ServerConnection, request: Any) -> None:
        error = self._shutdown.reply(client, bool(request.response))
        # We respond to this client before we respond to the one that requested the shutdown. corosync does it
        # the other way around, but the responses go to different connections, so clients can't tell.
        client.respond(wire.REPLYTOSHUTDOWN_RESPONSE.encode(error=error))
        self._shutdown.decide_if_complete()

    def _trackstart(self, client: ServerConnection, request: Any) -> Reply:
        self._shutdown.track(client)
        return CsErrorCode.OK

    def _trackstop(self, client: ServerConnection, request: Any) -> None:
        client.respond(wire.TRACKSTOP_RESPONSE.encode())
        self._shutdown.untrack(client)

    routes: ClassVar[dict[int, Route]] = routes(
        reply(wire.RINGSTATUSGET, _ringstatusget),
        reply(wire.RINGREENABLE, lambda *_: CsErrorCode.NOT_SUPPORTED),
        (wire.KILLNODE, _killnode),
        (wire.TRYSHUTDOWN, _tryshutdown),
        (wire.REPLYTOSHUTDOWN, _replytoshutdown),
        reply(wire.RELOAD_CONFIG, _reload_config),
        reply(wire.REOPEN_LOG_FILES, lambda *_: CsErrorCode.OK),
        reply(wire.GET_NODE_ADDRS, _get_node_addrs),
        reply(wire.LOCAL_GET, _local_get),
        reply(wire.NODESTATUSGET, _nodestatusget),
        reply(wire.TRACKSTART, _trackstart),
        (wire.TRACKSTOP, _trackstop),
    )


def _pack_address(text: str) -> tuple[int, bytes]:
    """Return an address's family and packed bytes. A host name is packed as zeros, so clients skip it."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return socket.AF_INET, bytes(wire.ADDRESS_LENGTH)
    family = socket.AF_INET if address.version == 4 else socket.AF_INET6
    return family, address.packed.ljust(wire.ADDRESS_LENGTH, b"\0")
