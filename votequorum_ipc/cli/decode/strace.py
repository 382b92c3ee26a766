"""Tracks the sockets in strace's output, so that we know which service each message belongs to."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from ..._addresses import KNOWN_SERVICES

_PROCESS: Final = re.compile(r"\[pid +(\d+)\]|^(\d+) ")
_CALL: Final = re.compile(
    r"\b(send\w*|recv\w*|writev|connect|bind|socket)(?:\((\d+(?:<[^\s,]{0,500})?)?| resumed>)"
)
_NEW_SOCKET: Final = re.compile(r"\) += (\d+(?:<[^\s,]{0,500})?)")
_SOCKET_DETAILS: Final = re.compile(r"<UNIX[-A-Z]*:\[(\d+)(?:[-,][^\]]{0,500})?\]>")

_DATA_SOCKET: Final = re.compile(r"qb-(.+)-(?:request|response|event|event-tx)")
"""The name of a socket of libqb's socket transport (lib/ipc_socket.c)."""

OTHER: Final = ""
"""Stands for the service of a socket that doesn't seem to belong to libqb."""


def without_socket_details(line: str) -> str:
    """Reduce each socket that `strace -yy` describes to its file descriptor and inode."""
    return _SOCKET_DETAILS.sub(r"<\1>", line)


class Transfer(NamedTuple):
    """A system call that sends or receives data."""

    syscall: str
    service: str | None
    """The service at the other end, `OTHER`, or None if the output doesn't show how the socket was opened."""


class Sockets:
    """The service behind each file descriptor.

    The output doesn't show which processes share their file descriptors. We assume that a process uses the
    socket that it has opened itself, or else the one that was opened last. With `strace -y`, a file
    descriptor is followed by its inode, which makes it unique.
    """

    def __init__(self) -> None:
        self._by_process: dict[tuple[str, str], str] = {}
        self._latest: dict[str, str] = {}
        self._unfinished: dict[str, str] = {}
        """The file descriptor in each process's unfinished call. strace omits it when it resumes the call."""

    def read(self, line: str, address: bytes) -> Transfer | None:
        """Take note of a line. Return None unless it shows a call that sends or receives data.

        Args:
            line: A line of strace's output.
            address: The socket address in the line, if there is one.
        """
        call = _CALL.search(line)
        if call is None:
            return None
        prefix = _PROCESS.search(line)
        process = (prefix[1] or prefix[2]) if prefix else ""
        syscall, fd = call.groups()
        if syscall == "socket":
            if result := _NEW_SOCKET.search(line):
                self._assign(process, result[1], OTHER)
            return None

        if fd is None:
            fd = self._unfinished.pop(process, "")
        if "<unfinished" in line:
            self._unfinished[process] = fd
        if syscall in ("connect", "bind"):
            if address:
                self._assign(process, fd, _service_at(address))
            return None
        return Transfer(syscall, self._by_process.get((process, fd), self._latest.get(fd)))

    def _assign(self, process: str, fd: str, service: str) -> None:
        self._by_process[process, fd] = service
        self._latest[fd] = service


def _service_at(address: bytes) -> str:
    name = address.strip(b"\0").decode("utf-8", "replace").rpartition("/")[2]
    data_socket = _DATA_SOCKET.fullmatch(name)
    if data_socket:
        name = data_socket[1]
    # The name of a simulator or a test server has a prefix.
    last_word = re.split(r"[\W_]", name)[-1]
    if last_word in KNOWN_SERVICES:
        return last_word
    if data_socket:
        return name
    return OTHER
