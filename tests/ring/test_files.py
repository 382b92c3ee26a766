"""A path from the peer can't make us touch files elsewhere, block, or fail if the file can't be removed."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import stat
import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest

from tests.cli.command import ENVIRONMENT
from tests.ipc.descriptors import limit_free_fds
from tests.support import assert_no_leaks
from votequorum_ipc import CsError, Library, MessageError, TryAgain
from votequorum_ipc.daemon.shm import ServerShm
from votequorum_ipc.ring.buffer import Ring
from votequorum_ipc.ring.files import (
    checked_path,
    create_shared_file,
    open_shared_file,
    remove_shared,
    remove_shared_file,
)
from votequorum_ipc.ring.memory import map_shared
from votequorum_ipc.ring.sockets import Credentials

MAX_MSG_SIZE = 8192


@pytest.mark.parametrize(
    "path", ["/dev/shm", "/dev/shm/", "/dev/shmoo/file", "/dev/shm/a/../file", "/x/dev/shm/a"]
)
def test_path_must_be_plainly_under_shm(path):
    with pytest.raises(MessageError, match=r"the field: .* is not under /dev/shm/"):
        checked_path(path, "the field")


def test_file_outside_shm_is_not_touched(directory, tmp_path):
    file = tmp_path / "file"
    file.write_bytes(bytes(8))
    for path in (str(file), f"{directory}/../../..{file}"):
        with pytest.raises(MessageError, match="is not under /dev/shm"), open_shared_file(path, 8):
            pass
        remove_shared(path)
    assert file.exists()


@pytest.mark.parametrize("size", [7, 9])
def test_file_must_have_exact_size(directory, size):
    (directory / "file").write_bytes(bytes(size))
    with (
        assert_no_leaks(),
        pytest.raises(MessageError, match=f"of 8 bytes, got {size}"),
        open_shared_file(f"{directory}/file", 8),
    ):
        pass


def test_fifo_is_rejected(directory):
    os.mkfifo(directory / "fifo")
    with pytest.raises(MessageError, match="regular file"), open_shared_file(f"{directory}/fifo", 0):
        pass


def test_symlinked_file_is_not_followed(directory):
    (directory / "file").write_bytes(bytes(8))
    (directory / "link").symlink_to("file")
    with pytest.raises(Library, match="cannot open"), open_shared_file(f"{directory}/link", 8):
        pass


def test_missing_directory_means_missing_file(directory):
    with pytest.raises(Library, match="shared memory is gone"), open_shared_file(f"{directory}/a/file", 8):
        pass


def test_read_only_shm_is_explained(directory):
    with (
        mock.patch("os.open", side_effect=OSError(errno.EROFS, "read-only")),
        pytest.raises(Library, match="Mount /dev/shm writable"),
        open_shared_file(f"{directory}/file", 8),
    ):
        pass


def test_new_file_is_private_and_allocated(directory):
    """With a page missing, the first write could raise SIGBUS."""
    umask = os.umask(0)
    try:
        os.close(create_shared_file(f"{directory}/file", 8192))
    finally:
        os.umask(umask)
    status = (directory / "file").stat()
    assert stat.S_IMODE(status.st_mode) == 0o600
    assert status.st_blocks * 512 >= status.st_size == 8192


def test_failed_allocation_leaves_no_file(directory, monkeypatch):
    monkeypatch.setattr(os, "posix_fallocate", mock.Mock(side_effect=OSError(errno.ENOSPC, "full")))
    with assert_no_leaks(), pytest.raises(OSError, match="full"):
        create_shared_file(f"{directory}/file", 8)
    assert not list(directory.iterdir())


def test_directory_is_removed_with_last_file(directory):
    for name in ("first", "second"):
        (directory / name).touch()
    remove_shared(f"{directory}/first")
    assert [path.name for path in directory.iterdir()] == ["second"]
    remove_shared(f"{directory}/second")
    assert not directory.exists()


def test_symlinked_directory_not_followed(directory: Path, tmp_path: Path) -> None:
    there = directory / "there"
    there.mkdir()
    ring = Ring.create(f"{there}/qb-request-x", MAX_MSG_SIZE)
    before = {path.name: path.read_bytes() for path in there.iterdir()}
    (directory / "link").symlink_to(there)
    (tmp_path / "victim-header").touch()
    (directory / "elsewhere").symlink_to(tmp_path)
    for name in ("link/qb-request-x", "elsewhere/victim"):
        with pytest.raises(MessageError, match="refusing to follow"):
            Ring.open(f"{directory}/{name}", MAX_MSG_SIZE)
        remove_shared_file(f"{directory}/{name}-header")
    assert (tmp_path / "victim-header").exists()
    assert {path.name: path.read_bytes() for path in there.iterdir()} == before
    ring.close()


LEASE = """
import fcntl, os, signal, sys

signal.signal(signal.SIGIO, signal.SIG_IGN)  # the kernel asks to give the lease back
descriptor = os.open(sys.argv[1], os.O_RDWR)
fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_WRLCK)
print("held", flush=True)
sys.stdin.read()
"""


def test_opening_shm_file_does_not_block_on_fcntl_lease(directory: Path) -> None:
    """Without O_NONBLOCK, open() would block for /proc/sys/fs/lease-break-time (45 seconds)."""
    path = directory / "file"
    path.write_bytes(bytes(4096))
    with subprocess.Popen(
        [sys.executable, "-c", LEASE, str(path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        assert holder.stdout
        assert holder.stdout.readline() == b"held\n"
        with pytest.raises(TryAgain), open_shared_file(str(path), 4096):
            pass
        holder.kill()


def test_truncation_before_mmap_raises(directory: Path) -> None:
    path = directory / "file"
    path.write_bytes(bytes(4096))

    with open_shared_file(str(path), 4096) as descriptor:
        os.truncate(path, 100)
        with pytest.raises(MessageError, match="truncated to less than 4096 bytes"):
            map_shared(descriptor, 4096)


def test_unlink_continues_after_error(directory: Path) -> None:
    ring = Ring.create(f"{directory}/qb-request-x", MAX_MSG_SIZE)
    header, data = map(Path, ring.paths)
    header.unlink()
    header.mkdir()
    ring.unlink()
    assert header.is_dir()
    assert not data.exists()
    ring.close(count_out=False)


@pytest.mark.parametrize("transport", ["shm", "socket"])
def test_cleanup_does_not_follow_symlink(directory: Path, tmp_path: Path, transport: str) -> None:
    """A hostile server replaces a parent of its directory with a symbolic link, and then dies."""
    (directory / "way" / "qb").mkdir(parents=True)
    (tmp_path / "qb").mkdir()
    ring = Ring.create(f"{directory}/way/qb/qb-request-x", MAX_MSG_SIZE)
    paths = ring.paths if transport == "shm" else (f"{directory}/way/qb/qb-control-x",)
    ring.close()
    (directory / "way").rename(directory / "old")
    (directory / "way").symlink_to(tmp_path)
    remove_shared(*paths)
    assert (tmp_path / "qb").is_dir()


@pytest.mark.parametrize("descriptors", [0, 2, 5, 9])
def test_fd_exhaustion_leaves_no_directory(descriptors: int) -> None:
    ours, theirs = socket.socketpair()
    client = Credentials(pid=os.getpid(), uid=os.getuid(), gid=os.getgid())
    directory = f"qb-{os.getpid()}-{os.getpid()}-{ours.fileno()}-*"
    with ours, theirs, limit_free_fds(descriptors), contextlib.suppress(OSError, CsError):
        ServerShm(ours, "quorum", client, MAX_MSG_SIZE).close()
    assert not list(Path("/dev/shm").glob(directory))


WITHOUT_PROC = """
import trio
from votequorum_ipc import Votequorum
from votequorum_ipc.testing import simulated_cluster

async def main():
    for transport in ("shm", "socket"):
        async with simulated_cluster(1, transport=transport) as cluster:
            async with Votequorum.initialize(address=cluster.address(1)) as handle:
                print(transport, (await handle.getinfo()).node_id)

trio.run(main)
"""


def test_client_connects_without_procfs(real_corosync: None) -> None:
    hide = 'mount -t tmpfs tmpfs /proc && exec "$@"'
    argv = ["unshare", "--mount", "sh", "-c", hide, "sh", sys.executable, "-c", WITHOUT_PROC]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False, env=ENVIRONMENT)
    assert done.stdout + done.stderr == "shm 1\nsocket 1\n"
