"""Tests for counters in shared memory. This process must survive whatever the peer writes there.

When the C library's semaphore functions fail, they kill the process, or hang while holding the GIL. So those
cases run in subprocesses.
"""

from __future__ import annotations

import os
import struct
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.waiting import eventually
from votequorum_ipc import MessageError
from votequorum_ipc.ring.files import create_shared_file
from votequorum_ipc.ring.memory import GuardedMemory
from votequorum_ipc.ring.semaphore import atomic_adder, create_semaphore, guarded_semaphore, value_offset
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.setup import CONTROL_BLOCK

SIZE = 4096


@pytest.fixture
def path() -> Iterator[str]:
    """A file of shared memory with a semaphore at its start."""
    path = f"/dev/shm/qb-test-{os.getpid()}-counts"
    os.close(create_shared_file(path, SIZE))
    yield path
    Path(path).unlink()


@pytest.fixture
def memory(path: str) -> Iterator[GuardedMemory]:
    descriptor = os.open(path, os.O_RDWR)
    memory = GuardedMemory(descriptor, SIZE)
    os.close(descriptor)
    create_semaphore(memory, 0)
    yield memory
    memory.close()


COUNT_AFTER_CORRUPTION = """
import os, struct, sys
from votequorum_ipc.ring.memory import GuardedMemory
from votequorum_ipc.ring.semaphore import guarded_semaphore, value_offset
descriptor = os.open(sys.argv[1], os.O_RDWR)
memory = GuardedMemory(descriptor, 4096)
memory.content[0:32] = struct.pack("=8I", *[int(sys.argv[2])] * 8)
memory.words[value_offset() // 4] = 4
semaphore = guarded_semaphore(memory, 0)
semaphore.post()
print(semaphore.value(), semaphore.try_wait(), semaphore.value())
"""


@pytest.mark.extended
@pytest.mark.parametrize("noise", [0, 1, 3, 4, 0x80, 0x7FFFFFFF, 0xFFFFFFFF])
@pytest.mark.slow
def test_corrupt_shared_semaphore_does_not_crash_client(path: str, noise: int) -> None:
    """The peer may write anything to the other words of the semaphore."""
    argv = [sys.executable, "-c", COUNT_AFTER_CORRUPTION, path, str(noise)]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.stdout + done.stderr == "5 0 4\n"


def test_semaphore_modifies_only_its_counter(memory: GuardedMemory, path: str) -> None:
    """glibc's functions also write the number of waiters. The futex operation doesn't touch that word."""
    noise = os.urandom(SIZE)
    memory.content[0:SIZE] = noise
    place = value_offset()
    memory.words[value_offset() // 4] = 7
    semaphore = guarded_semaphore(memory, 0)
    semaphore.post()
    assert semaphore.try_wait() == 0
    semaphore.post()
    assert Path(path).read_bytes() == noise[:place] + struct.pack("=I", 8) + noise[place + 4 :]


WAIT = """
import ctypes, mmap, os, sys
memory = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 4096)
address = ctypes.addressof(ctypes.c_char.from_buffer(memory))
print(os.getpid(), flush=True)
ctypes.CDLL(None).sem_wait(ctypes.c_void_p(address))
print("woken", flush=True)
"""


def _is_sleeping(pid: int) -> bool:
    return "State:\tS" in Path(f"/proc/{pid}/status").read_text()


def test_waiter_using_a_different_libc_is_woken(memory: GuardedMemory, path: str) -> None:
    """A C library wouldn't wake a waiter that it can't see. For example, musl can't see glibc's waiters."""
    with subprocess.Popen([sys.executable, "-c", WAIT, path], stdout=subprocess.PIPE, text=True) as waiter:
        try:
            assert waiter.stdout
            pid = int(waiter.stdout.readline())
            waiters = 1 - value_offset() // 4  # the number of waiters is the other word
            eventually(
                lambda: memory.words[waiters] and _is_sleeping(pid),
                otherwise="the child blocks on the semaphore",
            )
            memory.words[waiters] = 0
            guarded_semaphore(memory, 0).post()
            assert waiter.stdout.readline() == "woken\n"
        finally:
            waiter.kill()


def test_underflow_does_not_change_adjacent_memory(memory: GuardedMemory) -> None:
    """A decrement must not change the neighboring words.

    `sent` always comes first, so on big-endian machines, the two words don't form a semaphore.
    """
    place = offset_of(CONTROL_BLOCK, "response.sent")
    words = struct.Struct("=6i")
    memory.content[0 : words.size] = words.pack(1, 2, 1, 2, 1, 2)
    count = atomic_adder(memory, place // 4, -1)
    count()
    count()
    assert words.unpack(memory.content[0 : words.size]) == (1, 2, -1, 2, 1, 2)


def test_truncated_file_raises(memory: GuardedMemory, path: str) -> None:
    semaphore = guarded_semaphore(memory, 0)
    os.truncate(path, 0)
    for step in (semaphore.post, semaphore.try_wait, semaphore.value, atomic_adder(memory, 0, -1)):
        with pytest.raises(MessageError, match="truncated"):
            step()


def test_count_does_not_go_below_zero(memory):
    semaphore = guarded_semaphore(memory, 0)
    assert semaphore.post() == 0
    assert [semaphore.try_wait(), semaphore.try_wait(), semaphore.value()] == [0, -1, 0]
