"""Access control and the connection limit.

The kernel identifies the client, and an `AccessRule` decides whether it may connect. Like corosync, the
server always accepts uid 0 and gid 0.

Sources: `cs_ipcs_connection_accept` in corosync's exec/ipc_glue.c, and `uidgid` in corosync.conf(5).
"""

from __future__ import annotations

import errno
import logging
import os
from collections.abc import Iterable
from dataclasses import dataclass

from ..ring.sockets import Credentials
from .limits import MAX_CONNECTIONS

_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class AccessRule:
    """The users and groups that may connect, in addition to uid 0 and gid 0."""

    uids: frozenset[int] = frozenset()
    gids: frozenset[int] = frozenset()

    @classmethod
    def of(cls, uids: Iterable[int] = (), gids: Iterable[int] = ()) -> AccessRule:
        """Create a rule that allows the given users and groups, as well as the server's own user."""
        return cls(frozenset(uids) | {os.geteuid()}, frozenset(gids))

    def allows(self, client: Credentials) -> bool:
        """Return whether a client with these credentials may connect."""
        if client.uid == 0 or client.gid == 0:
            return True
        return client.uid in self.uids or client.gid in self.gids


class Admission:
    """Decides whether to accept a client. All listeners of a server share one instance.

    Attributes:
        rule: Who may connect.
        ready: While this is False, clients are rejected with EAGAIN, as they are during corosync's startup.
        connections: The total number of connected clients, across all services.
    """

    def __init__(self, rule: AccessRule) -> None:
        self.rule = rule
        self.ready = True
        self.connections = 0

    def objection(self, client: Credentials, service: str) -> int:
        """Return the errno with which to reject a client, or 0 to accept it."""
        if not self.ready:
            return errno.EAGAIN
        if self.connections >= MAX_CONNECTIONS:
            return errno.EMFILE
        if not self.rule.allows(client):
            _log.warning("%s: access denied to uid %d, gid %d", service, client.uid, client.gid)
            return errno.EACCES
        return 0
