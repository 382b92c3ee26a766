"""The cfg service: addresses and links of the nodes, reloading, killing nodes and shutting down.

Strategy: the simulation carries out each order. The response goes out first, as in corosync, where the order
has to travel round the ring. Source: exec/cfg.c and exec/totemknet.c of corosync 3.1.7.
"""

from __future__ import annotations

import ipaddress
import logging
import socket
from typing import Any, ClassVar, Final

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

_ONWIRE: Final = dict.fromkeys(("onwire_min", "onwire_max", "onwire_ver"), 0)
"""The versions of knet's own protocol. Debian's corosync 3.1.7 does not ask knet for them."""

_log = logging.getLogger(__name__)


class CfgService(NodeService):
    name = "cfg"
    number = 1

    def __init__(self, local: LocalNode) -> None:
        super().__init__(local)
        self._shutdown = Shutdown(local.engine, self._leave)

    def disconnected(self, client: ServerConnection) -> None:
        super().disconnected(client)
        self._shutdown.forget(client)

    def _leave(self) -> None:
        self.engine.apply(self.engine.model.leave, self.nodeid)

    def _addresses(self, nodeid: int) -> dict[int, str]:
        found = (addresses(node) for node in self.local.config.nodes if node.nodeid == nodeid)
        return {number: address for number, address in next(found, {}).items() if number < wire.MAX_LINKS}

    def _get_node_addrs(self, client: ServerConnection, request: Any) -> Reply:
        found = [_packed(address) for address in self._addresses(request.nodeid or self.nodeid).values()]
        if not found:
            return CsErrorCode.NOT_EXIST
        raw = b"".join(raw for _, raw in found)
        return {"family": found[0][0], "num_addrs": len(found), "addrs": raw}

    def _nodestatusget(self, client: ServerConnection, request: Any) -> Reply:
        links, peer = self.local.links, request.nodeid
        ours, theirs = self._addresses(self.nodeid), self._addresses(peer)
        if not theirs or request.version != wire.NODE_STATUS_V1:
            error = CsErrorCode.NOT_SUPPORTED if theirs else CsErrorCode.FAILED_OPERATION
            return status(wire.NODESTATUSGET_ERROR, error)
        described = [bytes(wire.LINK_STATUS.sizeof())] * wire.MAX_LINKS
        for number in {*links.numbers(peer)} & ours.keys():
            described[number] = wire.LINK_STATUS.build(
                {
                    "enabled": 1,
                    "connected": links.connected(peer, number),
                    "dynconnected": 0,
                    "mtu": links.mtu(peer, number),
                    "src_ipaddr": ours[number],
                    "dst_ipaddr": theirs[number],
                }
            )
        return {
            "version": request.version,
            "nodeid": peer,
            "reachable": int(links.reachable(peer)),
            "remote": 0,
            "external": 0,
            **_ONWIRE,
            "link_status": b"".join(described),
        }

    def _ringstatusget(self, client: ServerConnection, request: Any) -> Reply:
        if wire.RINGSTATUSGET_RESPONSE.least_size > client.max_msg_size:
            # corosync loses an answer that does not fit into the client's ring.
            return status(REFUSAL, CsErrorCode.NO_MEMORY)
        names = [f"{number} {address}" for number, address in self._addresses(self.nodeid).items()]
        statuses = [self._ring_status(number) for number in self._addresses(self.nodeid)]
        raw = wire.INTERFACES.build({"interface_name": _filled(names), "interface_status": _filled(statuses)})
        return {"interface_count": len(names), "interfaces": raw}

    def _ring_status(self, number: int) -> str:
        """Return a character for each node, by id: the bits of its link, or n for this node."""
        links, characters = self.local.links, []
        for nodeid in sorted(self.local.config.nodeids):
            if nodeid == self.nodeid:
                characters.append("n")
            elif number in links.numbers(nodeid):
                characters.append("3" if links.connected(nodeid, number) else "1")
            else:
                characters.append("d")
        return "".join(characters)

    def _reload_config(self, client: ServerConnection, request: Any) -> Reply:
        try:
            self.local.reload()
        except (ValueError, OSError) as error:
            reason = printable(str(error))
            _log.warning("node %d: the configuration is not reloaded: %s", self.nodeid, reason)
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
        self._shutdown.request(
            client, request.flags, DEFAULT_SHUTDOWN_TIMEOUT if timeout is None else timeout
        )

    def _replytoshutdown(self, client: ServerConnection, request: Any) -> None:
        error = self._shutdown.reply(client, bool(request.response))
        # corosync answers the requester first. But two connections have no common order.
        client.respond(wire.REPLYTOSHUTDOWN_RESPONSE.encode(error=error))
        self._shutdown.check()

    def _trackstart(self, client: ServerConnection, request: Any) -> Reply:
        self._shutdown.track(client)
        return CsErrorCode.OK

    def _trackstop(self, client: ServerConnection, request: Any) -> None:
        client.respond(wire.TRACKSTOP_RESPONSE.encode())
        self._shutdown.forget(client)

    routes: ClassVar[dict[int, Route]] = routes(
        reply(wire.RINGSTATUSGET, _ringstatusget),
        reply(wire.RINGREENABLE, lambda *_: CsErrorCode.NOT_SUPPORTED),
        (wire.KILLNODE, _killnode),
        (wire.TRYSHUTDOWN, _tryshutdown),
        (wire.REPLYTOSHUTDOWN, _replytoshutdown),
        reply(wire.RELOAD_CONFIG, _reload_config),
        reply(wire.REOPEN_LOG_FILES, lambda *_: CsErrorCode.OK),
        reply(wire.GET_NODE_ADDRS, _get_node_addrs),
        reply(wire.LOCAL_GET, lambda self, *_: {"local_nodeid": self.nodeid}),
        reply(wire.NODESTATUSGET, _nodestatusget),
        reply(wire.TRACKSTART, _trackstart),
        (wire.TRACKSTOP, _trackstop),
    )


def _filled(texts: list[str]) -> list[str]:
    return texts + [""] * (wire.MAX_INTERFACES - len(texts))


def _packed(text: str) -> tuple[int, bytes]:
    """Return the family and the bytes of an address. A host name becomes zeros, which clients skip."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return socket.AF_INET, bytes(wire.ADDRESS_LENGTH)
    family = socket.AF_INET if address.version == 4 else socket.AF_INET6
    return family, address.packed.ljust(wire.ADDRESS_LENGTH, b"\0")
