"""A libqb server, and corosync's services implemented on top of the cluster model.

`open_server` runs a generic libqb server for any `Service`. `open_simulation` runs a whole cluster whose
nodes provide votequorum, quorum, cmap, cfg and cpg. corosync's own command-line tools can connect to these
nodes.
"""

from ..ring.sockets import Credentials
from ..types import TransportName
from .admission import AccessRule
from .connection import ServerConnection
from .listener import Listener
from .server import Server, open_server
from .service import Route, Service, routes
from .simulation import AddressOf, Simulation, open_simulation

__all__ = [
    "AccessRule",
    "AddressOf",
    "Credentials",
    "Listener",
    "Route",
    "Server",
    "ServerConnection",
    "Service",
    "Simulation",
    "TransportName",
    "open_server",
    "open_simulation",
    "routes",
]
