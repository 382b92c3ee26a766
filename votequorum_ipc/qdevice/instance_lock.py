"""Keeps two programs from running the same device on one node, which corosync doesn't notice.

The lock is an abstract socket, as corosync's own sockets are by default. So it covers every user and every
container that can reach those, and the kernel releases it when its holder dies.

Any user can bind any abstract name. A name in use therefore only counts if corosync confirms that a device is
polling, which takes access to corosync.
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
from ..types import InfoFlags, NodeInfo
from ..votequorum import Votequorum

_FIRST_POLL_TIME: Final = 3.0
"""How long the lock's holder may take to register and poll, in seconds."""

_RETRY_INTERVAL: Final = 0.1


class InstanceLock:
    """The lock for one device name on one node."""

    def __init__(self, name: str, address: Address) -> None:
        self._name = name
        self._address = address
        self._socket: socket.socket | None = None

    async def acquire(self, votequorum: Votequorum, deadline: float) -> NodeInfo:
        """Take the lock if possible, and return the result of a `getinfo` that followed the attempt.

        Raises:
            Busy: Another program is running this device.
        """
        give_up_at = current_time() + _FIRST_POLL_TIME
        while True:
            is_taken = self._is_taken_by_other()
            info = await retry(votequorum.getinfo, deadline=deadline)
            if not is_taken or current_time() >= give_up_at:
                return info
            if InfoFlags.QDEVICE_ALIVE in info.flags:
                raise already_running(self._name)
            await sleep(_RETRY_INTERVAL)

    @delays_fork
    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()

    @delays_fork
    def _is_taken_by_other(self) -> bool:
        """Try to bind the name. The device must also work in a sandbox that forbids this."""
        if isinstance(self._address, socket.socket):
            return False
        identity = repr((locate("votequorum", self._address)[0], self._name))
        digest = hashlib.sha256(identity.encode()).hexdigest()[:32]
        try:
            if self._socket is None:
                self._socket = socket.socket(socket.AF_UNIX)
                close_in_child(self._socket)
            self._socket.bind(f"\0votequorum-ipc-device-{digest}")
        except OSError as error:
            return error.errno == errno.EADDRINUSE
        return False


def already_running(name: str) -> Busy:
    """Return the error for a second instance of a device."""
    return Busy(
        f"quorum device {name!r} is already running on this node; stop that process first "
        "(votequorum-ipc qdevice status shows its pid)"
    )
