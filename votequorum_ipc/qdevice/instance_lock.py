"""Keeps two programs from running the same device on one node, which corosync doesn't notice.

The lock is an abstract socket, as corosync's own sockets are by default. So it covers every user and every
container that can reach those, and the kernel releases it when its holder dies.

Any user can bind any abstract name. A name in use therefore only counts if root or our own user listens on
it, or if corosync confirms that a device is polling, which takes access to corosync.

The lock file in `record` is no substitute. It only shows that a state file is current, and its directory can
differ between two programs on one node, or be shared by several network namespaces.
"""

from __future__ import annotations

import errno
import hashlib
import socket
from typing import Final

from .._addresses import Address, locate
from .._retry import retry
from .._runtime.backend import current_time, sleep
from .._runtime.forking import close_in_child, delays_fork
from ..errors import Busy
from ..ipc.identity import is_root_or_us
from ..ring.sockets import credentials
from ..types import InfoFlags, NodeInfo
from ..votequorum import Votequorum
from ..wire.setup import UCRED

_FIRST_POLL_TIME: Final = 3.0
"""How long we wait for the lock's holder to poll or to exit, in seconds."""

_RETRY_INTERVAL: Final = 0.1


class InstanceLock:
    """The lock for one device name on one node."""

    def __init__(self, name: str, address: Address) -> None:
        self._name = name
        self._address = address
        self._socket: socket.socket | None = None
        self._is_missing = False
        """Whether we run without the lock, because its holder didn't count."""

    async def acquire(self, votequorum: Votequorum, deadline: float) -> NodeInfo:
        """Take the lock if possible, and return the result of a `getinfo` that followed the attempt.

        Raises:
            Busy: Another program is running this device.
        """
        give_up_at = current_time() + _FIRST_POLL_TIME
        while True:
            is_taken = self._is_taken_by_other()
            info = await retry(votequorum.getinfo, deadline=deadline)
            if not is_taken:
                return info
            if InfoFlags.QDEVICE_ALIVE in info.flags:
                raise already_running(self._name)
            if current_time() >= give_up_at:
                if self._is_holder_trusted():
                    raise already_running(self._name)
                self._is_missing = True
                return info
            await sleep(_RETRY_INTERVAL)

    def acquire_if_missing(self) -> None:
        """Try again if `acquire` has given up. Otherwise, the next copy would get the lock and run too."""
        if self._is_missing:
            self._is_missing = self._is_taken_by_other()

    @delays_fork
    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()

    @delays_fork
    def _is_taken_by_other(self) -> bool:
        """Try to bind the name. The device must also work in a sandbox that forbids this."""
        if isinstance(self._address, socket.socket):
            return False
        try:
            if self._socket is None:
                self._socket = socket.socket(socket.AF_UNIX)
                close_in_child(self._socket)
            self._socket.bind(self._socket_name())
            self._socket.listen(socket.SOMAXCONN)  # Only so that others can get our credentials.
        except OSError as error:
            return error.errno == errno.EADDRINUSE
        return False

    @delays_fork
    def _is_holder_trusted(self) -> bool:
        try:
            with socket.socket(socket.AF_UNIX) as sock:
                sock.setblocking(False)
                sock.connect(self._socket_name())
                holder = credentials(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, UCRED.sizeof()))
        except OSError:
            return False
        return is_root_or_us(holder.uid)

    def _socket_name(self) -> str:
        assert not isinstance(self._address, socket.socket)
        identity = repr((locate("votequorum", self._address)[0], self._name))
        digest = hashlib.sha256(identity.encode()).hexdigest()[:32]
        return f"\0votequorum-ipc-device-{digest}"


def already_running(name: str) -> Busy:
    """Return the error for a second instance of a device."""
    return Busy(
        f"quorum device {name!r} is already running on this node; stop that process first "
        "(votequorum-ipc qdevice status shows its pid)"
    )
