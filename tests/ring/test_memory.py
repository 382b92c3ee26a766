"""The client must not get SIGBUS if its shared files are truncated or removed, or /dev/shm is full."""

from __future__ import annotations

import contextlib
import errno
import gc
import mmap
import os
import re
import resource
import signal
import sys
import threading
from collections.abc import AsyncIterator
from pathlib import Path
from unittest import mock

import pytest

from harness.config import Config
from harness.daemon import Daemon
from harness.host import ROOT
from harness.waiting import eventually
from tests.conftest import StartDaemon
from tests.support import assert_no_leaks
from votequorum_ipc import Access, MessageError, NoMemory, Votequorum
from votequorum_ipc.ring import memory as memory_module
from votequorum_ipc.ring.memory import MappedMemory, check_lengths, create_memory, open_memory


@pytest.fixture
def path(directory):
    return f"{directory}/file"


@pytest.fixture
def memory(path):
    """Two pages that are accessed through system calls."""
    with contextlib.closing(create_memory(path, 8192)) as memory:
        yield memory


@pytest.mark.parametrize("trusted", [False, True])
@pytest.mark.parametrize(("size", "shortest"), [(24, 1), (4096, 1), (4097, 4097), (8192, 4097)])
def test_file_must_reach_its_last_page(path, trusted, size, shortest):
    Path(path).write_bytes(bytes(size))
    with contextlib.closing(open_memory(path, size, trusted=trusted)) as memory:
        os.truncate(path, shortest)
        check_lengths([memory])
        os.truncate(path, shortest - 1)
        with pytest.raises(MessageError, match=f"truncated to {shortest - 1} bytes"):
            check_lengths([memory])


def test_length_check_keeps_gil(memory, path):
    """The other thread waits for the GIL, and only gets it if we release it."""
    may_run = threading.Event()
    runs = []
    thread = threading.Thread(target=lambda: runs.append(may_run.wait()))
    with contextlib.ExitStack() as cleanup:
        mapped = cleanup.enter_context(contextlib.closing(open_memory(path, 8192, trusted=True)))
        cleanup.callback(gc.enable)
        gc.disable()  # a finalizer could release the GIL
        cleanup.callback(sys.setswitchinterval, sys.getswitchinterval())
        sys.setswitchinterval(1000)
        thread.start()
        cleanup.callback(thread.join)
        may_run.set()
        check_lengths([mapped] * 20_000)
        assert runs == []


def test_length_check_without_lseek(memory, path, monkeypatch):
    monkeypatch.setattr(memory_module, "_lseek", mock.Mock(return_value=-1))
    with contextlib.closing(open_memory(path, 8192, trusted=True)) as mapped:
        check_lengths([mapped])
        os.truncate(path, 4096)
        with pytest.raises(MessageError, match="truncated to 4096 bytes"):
            check_lengths([mapped])


def test_mapped_file_uses_one_descriptor(memory, path):
    def count_descriptors():
        return sum(os.path.realpath(link) == path for link in Path("/proc/self/fd").iterdir())

    before = count_descriptors()
    with contextlib.closing(open_memory(path, 8192, trusted=True)):
        assert count_descriptors() == before + 1
    assert count_descriptors() == before
    assert path not in Path("/proc/self/maps").read_text()


def test_mapping_ignores_data_limit(path):
    size = 128 << 20
    Path(path).touch()
    os.truncate(path, size)
    [kilobytes] = re.findall(r"VmData:\s*(\d+)", Path("/proc/self/status").read_text())
    soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (int(kilobytes) * 1024 + size // 2, hard))
    try:
        with contextlib.closing(open_memory(path, size, trusted=True)) as mapped:
            assert mapped.length() == size
    finally:
        resource.setrlimit(resource.RLIMIT_DATA, (soft, hard))


def test_unclosed_mapping_is_collected(memory, path):
    """Ctrl-C can interrupt a blocking call before it has closed every file."""
    with assert_no_leaks():
        open_memory(path, 8192, trusted=True)


def test_closed_mapping_ignores_reused_descriptor(memory, path):
    with Path(path).open("r+b") as file:
        mapped = MappedMemory(file.fileno(), 8192)
        mapped.close()
        with Path(path).open("rb", buffering=0) as other:
            with pytest.raises(OSError, match="Bad file descriptor"):
                mapped.length()
            mapped.close()
            assert other.tell() == 0


def test_read_only_file_cannot_be_mapped(memory, path):
    with assert_no_leaks(), Path(path).open("rb") as file, pytest.raises(Access, match="cannot map"):
        MappedMemory(file.fileno(), 8192)


def test_read_beyond_end_raises(memory, path):
    os.truncate(path, 7)
    assert (memory.words[0], memory.content[4:7]) == (0, bytes(3))
    for key in (1, slice(4, 8)):
        with pytest.raises(MessageError, match="truncated to 7 bytes"):
            memory[key]


def test_write_does_not_extend_truncated_file(memory, path):
    os.truncate(path, 0)
    with pytest.raises(MessageError, match="truncated"):
        memory.content[8000:8004] = b"abcd"
    assert memory.length() == 0


def test_failed_write_raises_message_error(memory, monkeypatch):
    monkeypatch.setattr(os, "pwrite", mock.Mock(side_effect=OSError(errno.ENOSPC, "full")))
    with pytest.raises(MessageError, match="write failed: full"):
        memory.words[0] = 1


def test_signal_handler_can_raise_during_write(memory, monkeypatch):
    monkeypatch.setattr(os, "pwrite", mock.Mock(side_effect=TimeoutError))
    with pytest.raises(TimeoutError):
        memory.words[0] = 1


def test_failed_mapping_raises_cs_error(memory, path, monkeypatch):
    monkeypatch.setattr(mmap, "mmap", mock.Mock(side_effect=OSError(errno.ENOMEM, "no memory")))
    with pytest.raises(NoMemory, match="cannot map shared memory"):
        open_memory(path, 8192, trusted=True)


def test_failed_creation_leaves_nothing(path, monkeypatch):
    monkeypatch.setattr(os, "dup", mock.Mock(side_effect=OSError(errno.EMFILE, "too many files")))
    with assert_no_leaks(), pytest.raises(OSError, match="too many files"):
        create_memory(path, 8)
    assert not Path(path).exists()


# --- with a real daemon ---

SHM_FILES = [
    f"qb-{way}-votequorum-{kind}" for way in ("request", "response", "event") for kind in ("header", "data")
]


@pytest.fixture(params=[*[("shm", file) for file in SHM_FILES], ("socket", "qb-control-votequorum")])
def file(request: pytest.FixtureRequest) -> tuple[str, str]:
    """A transport, and one of the shared files of a connection over it."""
    pair: tuple[str, str] = request.param
    return pair


@pytest.fixture
async def victim(
    file: tuple[str, str], start_daemon: StartDaemon
) -> AsyncIterator[tuple[Daemon, Votequorum, Path]]:
    """A daemon that the test may damage, a connection to it, and that file."""
    transport, name = file
    daemon = start_daemon(Config(transport=transport))  # type: ignore[arg-type]
    with daemon.namespace(), assert_no_leaks():
        async with Votequorum.initialize() as handle:
            await handle.getinfo()
            [directory] = daemon.connections()
            yield daemon, handle, directory / name


async def test_calls_raise_if_shm_file_is_truncated(
    victim: tuple[Daemon, Votequorum, Path],
) -> None:
    daemon, handle, path = victim
    # The daemon maps the same file and would die instead.
    daemon.signal(signal.SIGSTOP)
    os.truncate(path, 0)
    for call in (handle.getinfo, handle.next_event, handle.getinfo):
        with pytest.raises(MessageError, match="truncated"):
            await call()
    await handle.finalize()
    daemon.kill()


async def test_client_continues_after_file_is_unlinked(victim: tuple[Daemon, Votequorum, Path]) -> None:
    _, handle, path = victim
    path.unlink()
    await handle.trackstart()
    await handle.next_event()
    await handle.next_event()
    assert (await handle.getinfo()).node_id == 1


FULL = """
import os, sys, trio
from pathlib import Path
from votequorum_ipc import CsError, Votequorum

async def main():
    before = len(os.listdir("/proc/self/fd"))
    try:
        async with Votequorum.initialize() as handle:
            print("node", (await handle.getinfo()).node_id)
    except CsError as error:
        after = len(os.listdir("/proc/self/fd"))
        print(error.code.name, "nothing left" if after == before else f"{before} {after}", error)

trio.run(main)
"""


def connect_output(daemon: Daemon) -> str:
    """The output of a program that connects on the daemon's host."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    return daemon.run([sys.executable, "-c", FULL], env=environment, check=True).stdout.strip()


@pytest.mark.extended
@pytest.mark.parametrize("transport", ["shm", "socket"])
def test_connect_fails_while_shm_is_full(start_daemon: StartDaemon, transport: str) -> None:
    """The client leaks nothing, and can connect once space is available again."""
    # The daemon's host gets a separate /dev/shm before the daemon maps anything important there.
    daemon = start_daemon(Config(transport=transport))  # type: ignore[arg-type]
    daemon.run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", "/dev/shm"], check=True)
    daemon.run(["sh", "-c", "cat /dev/zero > /dev/shm/filler; true"])
    refused = connect_output(daemon)
    assert refused.startswith(("NO_SPACE nothing left", "LIBRARY nothing left", "NO_MEMORY nothing left")), (
        refused
    )
    # The daemon removes the connection's directory after it has sent the refusal.
    shared_memory = daemon.host.path("/dev/shm")
    eventually(lambda: [path.name for path in shared_memory.iterdir()] == ["filler"])
    daemon.run(["rm", "/dev/shm/filler"], check=True)
    assert connect_output(daemon) == "node 1"
