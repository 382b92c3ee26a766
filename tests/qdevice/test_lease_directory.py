"""Tests how `LeaseDirectory` uses the file system. `make compat CELLS=nfs` tests it on real NFS."""

from __future__ import annotations

import errno
import os

import pytest

from votequorum_ipc.qdevice import LeaseDirectory

real_open = os.open


def os_error(code, path):
    return OSError(code, os.strerror(code), str(path))


@pytest.mark.parametrize("size", [0, 61, 4096, 100_000])
async def test_record_of_any_size(tmp_path, size):
    """Direct I/O would require whole blocks."""
    store = LeaseDirectory(tmp_path)
    assert await store.write(1, b"x" * size)
    assert await store.read() == (1, b"x" * size)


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
    assert rejected == [os.O_WRONLY, os.O_RDONLY]
    assert list(tmp_path.iterdir()) == [tmp_path / "lease.1"]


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


async def test_leftover_temporary_files(tmp_path):
    """An old one is removed, and a newer one doesn't count as a record."""
    (tmp_path / "lease.1.abc").touch()
    (tmp_path / "lease.9.abc").touch()
    assert await LeaseDirectory(tmp_path).write(3, b"record")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["lease.3", "lease.9.abc"]
