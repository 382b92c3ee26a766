"""Tests how `LeaseDirectory` uses the file system. `make compat CELLS=nfs` tests it on real NFS."""

from __future__ import annotations

import errno
import os
import threading
from pathlib import Path

import pytest
import trio

from harness.waiting import DEADLINE
from votequorum_ipc.qdevice import Lease, LeaseDirectory
from votequorum_ipc.qdevice.lease_directory import MAX_RECORD_SIZE

real_open = os.open


def os_error(code, path):
    return OSError(code, os.strerror(code), str(path))


@pytest.fixture
def direct_fds(monkeypatch):
    """Maps each file descriptor of a lease file to whether it was opened with O_DIRECT."""
    is_direct = {}

    def recording_open(path, flags, *args, **kwargs):
        # The real file system may not support the flag.
        fd = real_open(path, flags & ~os.O_DIRECT, *args, **kwargs)
        if "lease." in str(path):
            is_direct[fd] = bool(flags & os.O_DIRECT)
        else:
            is_direct.pop(fd, None)
        return fd

    monkeypatch.setattr(os, "open", recording_open)
    return is_direct


def fail_call(monkeypatch, name, code, should_fail):
    """Make a function of `os` fail after it has run, for some file descriptors. Return a list of those."""
    real_call = getattr(os, name)
    failures = []

    def call(fd, *args):
        result = real_call(fd, *args)
        if should_fail(fd):
            failures.append(fd)
            raise os_error(code, fd)
        return result

    monkeypatch.setattr(os, name, call)
    return failures


@pytest.mark.parametrize("size", [0, 61, MAX_RECORD_SIZE])
async def test_record_within_limit(tmp_path, size):
    """Direct I/O would require whole blocks."""
    store = LeaseDirectory(tmp_path)
    assert await store.write(1, b"x" * size)
    assert await store.read() == (1, b"x" * size)


async def test_large_record_is_not_written(tmp_path):
    with pytest.raises(OSError, match="larger than 4096 bytes"):
        await LeaseDirectory(tmp_path).write(1, b"x" * (MAX_RECORD_SIZE + 1))
    assert not any(tmp_path.iterdir())


@pytest.mark.parametrize("size", [MAX_RECORD_SIZE + 1, 1 << 30])
async def test_large_record_is_not_read(tmp_path, size):
    with (tmp_path / "lease.1").open("wb") as sparse_file:
        sparse_file.truncate(size)
    with pytest.raises(OSError, match="larger than 4096 bytes"):
        await LeaseDirectory(tmp_path).read()


async def test_file_system_without_o_direct(tmp_path, monkeypatch):
    rejected = []

    def open_without_o_direct(path, flags, *args, **kwargs):
        fd = real_open(path, flags & ~os.O_DIRECT, *args, **kwargs)
        if flags & os.O_DIRECT:  # Linux creates the file before it rejects the flag.
            os.close(fd)
            rejected.append(flags & os.O_ACCMODE)
            raise os_error(errno.EINVAL, path)
        return fd

    monkeypatch.setattr(os, "open", open_without_o_direct)
    store = LeaseDirectory(tmp_path)
    assert await store.write(1, b"record")
    assert await store.read() == (1, b"record")
    assert rejected == [os.O_WRONLY]
    assert list(tmp_path.iterdir()) == [tmp_path / "lease.1"]


@pytest.mark.parametrize("call", ["read", "write", "fsync", "close"])
async def test_server_keeps_o_direct(tmp_path, monkeypatch, direct_fds, call):
    """A FUSE server such as GlusterFS never sees F_SETFL. If it buffers writes, it reports the error late."""
    store = LeaseDirectory(tmp_path)
    with monkeypatch.context() as patch:
        failures = fail_call(patch, call, errno.EINVAL, direct_fds.get)
        for number in (1, 2):
            assert await store.write(number, b"record")
            assert await store.read() == (number, b"record")
        assert not await store.write(2, b"other")
    assert len(failures) == 1
    assert sorted(path.name for path in tmp_path.iterdir()) == ["lease.1", "lease.2"]


@pytest.mark.parametrize("code", [errno.EINVAL, errno.EIO, errno.ESTALE])
async def test_outage_keeps_o_direct(tmp_path, monkeypatch, direct_fds, code):
    """Without the flag, NFS would take delegations from then on."""
    store = LeaseDirectory(tmp_path)
    with monkeypatch.context() as patch:
        fail_call(patch, "fsync", code, lambda fd: True)
        with pytest.raises(OSError, match=os.strerror(code)):
            await store.write(1, b"record")
    assert not list(tmp_path.iterdir())

    direct_fds.clear()
    assert await store.write(1, b"record")
    assert await store.read() == (1, b"record")
    assert set(direct_fds.values()) == {True}


async def test_link_is_synced(tmp_path, monkeypatch):
    """Otherwise, a crash of the server loses the record, and no node trusts the store again."""
    link_counts = []
    monkeypatch.setattr(os, "fsync", lambda fd: link_counts.append(os.fstat(fd).st_nlink))
    await LeaseDirectory(tmp_path).write(1, b"record")
    assert link_counts == [1, 2]


async def test_record_has_default_mode(tmp_path):
    await LeaseDirectory(tmp_path).write(1, b"record")
    (tmp_path / "plain").touch()
    assert (tmp_path / "lease.1").stat().st_mode == (tmp_path / "plain").stat().st_mode


async def test_errors_name_the_directory(tmp_path, monkeypatch):
    """The names of the files change in each round, so the device would log the error each time."""

    def deny_files(path, *args, **kwargs):
        if "lease." in str(path):
            raise os_error(errno.EACCES, path)
        return real_open(path, *args, **kwargs)

    store = LeaseDirectory(tmp_path)
    await store.write(1, b"record")
    monkeypatch.setattr(os, "open", deny_files)
    with pytest.raises(PermissionError) as reading:
        await store.read()
    with pytest.raises(PermissionError) as writing:
        await store.write(2, b"record")
    assert str(reading.value) == str(writing.value) == f"[Errno 13] Permission denied: '{tmp_path}'"


async def test_lease_raises_if_its_file_is_a_broken_symlink(tmp_path):
    """A record that is listed but cannot be opened must not be retried forever."""
    (tmp_path / "lease.7").symlink_to(tmp_path / "gone")
    with trio.fail_after(DEADLINE), pytest.raises(FileNotFoundError):
        await LeaseDirectory(tmp_path).read()


async def test_leftover_temporary_files(tmp_path):
    """An old one is removed, and a newer one doesn't count as a record."""
    (tmp_path / "lease.1.abc").touch()
    (tmp_path / "lease.9.abc").touch()
    assert await LeaseDirectory(tmp_path).write(3, b"record")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["lease.3", "lease.9.abc"]


@pytest.mark.parametrize("number", [8, 10], ids=["cleaned up", "exists"])
async def test_used_number_is_rejected(tmp_path, number):
    store = LeaseDirectory(tmp_path)
    for used in (8, 9, 10):
        await store.write(used, b"first")
    assert not await store.write(number, b"late")
    assert await store.read() == (10, b"first")
    assert {path.name for path in tmp_path.iterdir()} == {"lease.9", "lease.10"}


async def test_short_write_is_continued(tmp_path, monkeypatch):
    write = os.write
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", lambda fd, data: write(fd, data[:2]))
        await LeaseDirectory(tmp_path).write(1, b"record")
    assert (tmp_path / "lease.1").read_bytes() == b"record"


async def test_hung_store_ties_up_one_thread(autojump_clock, tmp_path, monkeypatch):
    recovered = threading.Event()
    monkeypatch.setattr(os, "fsync", lambda fd: recovered.wait())
    store = LeaseDirectory(tmp_path)
    before = set(threading.enumerate())
    for number in (1, 2):
        with trio.move_on_after(1):
            await store.write(number, b"record")
    threads = set(threading.enumerate()) - before
    recovered.set()
    for thread in threads:
        thread.join()
    assert len(threads) == 1


@pytest.mark.parametrize("path", ["", Path()])
@pytest.mark.parametrize("create", [Lease, LeaseDirectory])
def test_empty_path_is_rejected(create, path):
    with pytest.raises(ValueError, match="empty path"):
        create(path)


@pytest.mark.parametrize("path", [".", "quorum", Path("/mnt/quorum")])
def test_explicit_path_is_accepted(path):
    Lease(path)


async def test_mount_point_only_continues_a_lease(tmp_path, monkeypatch):
    monkeypatch.setattr(Path, "is_mount", lambda path: path == tmp_path)
    store = LeaseDirectory(tmp_path)
    with pytest.raises(OSError, match="is a mount point"):
        await store.write(1, b"first")
    (tmp_path / "lease.1").write_bytes(b"first")
    assert await store.write(2, b"second")


async def test_symlink_to_mount_point_is_refused(tmp_path):
    (tmp_path / "quorum").symlink_to("/proc")
    with pytest.raises(OSError, match="is a mount point"):
        await LeaseDirectory(tmp_path / "quorum").write(1, b"first")
