"""The per-connection directory in /dev/shm, which follows libqb's naming scheme.

C clients expect to own the directory. The owner can change the directory's contents at any time, so the
server creates all files before it transfers ownership.

Source: `handle_new_connection` in libqb's lib/ipc_setup.c.
"""

from __future__ import annotations

import errno
import os
import tempfile
from pathlib import Path

from ..ring.files import SHM_DIRECTORY
from ..ring.sockets import Credentials


def make_directory(client: Credentials, fd: int) -> str:
    """Create `/dev/shm/qb-<server pid>-<client pid>-<fd>-<random>`, accessible only to the server."""
    prefix = f"qb-{os.getpid()}-{client.pid}-{fd}-"
    try:
        return tempfile.mkdtemp(prefix=prefix, dir=SHM_DIRECTORY)
    except (PermissionError, FileNotFoundError) as error:
        # The client only gets the errno, and would take EACCES to mean that its user isn't allowed.
        raise OSError(errno.EROFS, str(error)) from error


def transfer_ownership(directory: str, client: Credentials) -> None:
    """Make the client the owner of the directory and its files.

    Raises:
        OSError: If the server lacks the privilege to do so.
    """
    path = Path(directory)
    path.chmod(0o770)
    if client.uid == os.geteuid():
        return
    try:
        # Change the owner of the directory last. Once the client owns the directory, it could replace the
        # files inside before we get to them.
        for entry in (*path.iterdir(), path):
            os.chown(entry, client.uid, client.gid, follow_symlinks=False)
    except PermissionError:
        # An unprivileged server cannot change the owner. We ignore the error if the client is root, because
        # root can open the files anyway.
        if client.uid != 0:
            raise
