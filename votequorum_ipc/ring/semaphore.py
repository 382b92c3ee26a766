"""Counts in shared memory that both ends change: a ring's semaphore, and the socket transport's counters.

Strategy: a count must be incremented and decremented atomically. With a trusted other end, the C library's
`sem_post` and `sem_trywait` do it in 0.14 us each. With any other they cannot be used: glibc aborts the
process, or waits for ever, if it finds noise in the words after the value, and accessing a truncated file
raises SIGBUS. There the kernel does it: `futex(FUTEX_WAKE_OP)` adds to the value and wakes a waiter in one
call, looks at no other word, and reports EFAULT for a truncated file, in 1.0 us. Decrementing checks the
value and then adds -1. It needs no compare-and-swap, because only the reader does it, and each count has one
reader.

The kernel's way also works on counts that are not a `sem_t` (`adding`). And it also wakes a waiter with
a different C library: musl's `sem_post` increments the count of a glibc semaphore, but does not wake its
waiter.

A futex operation is a full memory barrier, in the kernel's code of every architecture.

Sources: futex(2); glibc's nptl/sem_post.c; `protocol_specs/libqb-ipc.md`.
"""

from __future__ import annotations

import ctypes
import functools
import struct
from collections.abc import Callable
from typing import Final, NamedTuple

from ..errors import MessageError
from ..wire.setup import SEM_T_SIZE
from .memory import WORD, Memory
from .platform import futex_number

_FUTEX_WAKE_OP: Final = 5
_FUTEX_OP_ADD: Final = 1 << 28
"""From linux/futex.h. Besides the operation there are 12 bits for the number to add, a comparison, and the
number to compare with; if the last two are 0, the kernel compares the old value with 0."""

# PyDLL keeps the interpreter lock: the calls take less time than releasing it and taking it again.
_libc = ctypes.PyDLL(None)
_libc.sem_init.argtypes = [ctypes.c_void_p, ctypes.c_int, ctypes.c_uint]
_libc.sem_post.argtypes = [ctypes.c_void_p]
_libc.sem_trywait.argtypes = [ctypes.c_void_p]
_libc.syscall.restype = ctypes.c_long

_VALUE_PATTERN: Final = 0x01020304


@functools.cache
def place_of_value() -> int:
    """Return the offset of the value in a `sem_t`. It is the first word, or the second with glibc on a
    big-endian machine."""
    semaphore = ctypes.create_string_buffer(SEM_T_SIZE)
    _libc.sem_init(semaphore, 1, _VALUE_PATTERN)
    # 32-bit C libraries shift the value, but `check_platform` refuses those.
    return max(semaphore.raw.find(struct.pack("=I", _VALUE_PATTERN)), 0)


class Semaphore(NamedTuple):
    """The operations of a process-shared `sem_t`. They return 0 if they succeed, as in C."""

    post: Callable[[], int]
    """Increments the count and wakes a waiter."""
    try_wait: Callable[[], int]
    """Decrements the count, if it is above 0."""
    value: Callable[[], int]
    """Returns the count."""


def trusted_semaphore(memory: Memory, word: int) -> Semaphore:
    """Return the C library's operations, for a mapping that the other end neither truncates nor corrupts."""
    address = memory.address(word)
    return Semaphore(
        functools.partial(_libc.sem_post, address),
        functools.partial(_libc.sem_trywait, address),
        functools.partial(memory.words.__getitem__, word + place_of_value() // WORD),
    )


def guarded_semaphore(memory: Memory, word: int) -> Semaphore:
    """Return the kernel's operations, which survive whatever the other end does to the memory."""
    word += place_of_value() // WORD
    value = functools.partial(memory.words.__getitem__, word)
    decrement = adding(memory, word, -1)
    return Semaphore(adding(memory, word, 1), lambda: decrement() if value() else -1, value)


def create_semaphore(memory: Memory, word: int) -> None:
    """Initialise a semaphore at 0, shared between processes, as this process's C library does."""
    semaphore = ctypes.create_string_buffer(SEM_T_SIZE)
    _libc.sem_init(semaphore, 1, 0)
    memory.content[word * WORD : word * WORD + SEM_T_SIZE] = semaphore.raw


def adding(memory: Memory, word: int, amount: int) -> Callable[[], int]:
    """Return a function that adds to the int32 at this place, which the other end also changes. It returns 0.

    It raises `MessageError` if the file was truncated.
    """
    address = memory.address(word)
    # Converted once: turning Python's numbers into C's takes as long as the call. A waiter that is woken for
    # nothing waits again.
    arguments = (
        futex_number(),
        address,
        _FUTEX_WAKE_OP,
        1,  # wake one waiter
        0,  # one more if the value was 0, as the operation's comparison says: there is no other
        address,
        _FUTEX_OP_ADD | (amount & 0xFFF) << 12,
    )
    call = functools.partial(_libc.syscall, *map(ctypes.c_long, arguments))

    def add() -> int:
        if call() < 0:
            raise MessageError("the kernel cannot change it: its file was truncated", field="shared count")
        return 0

    return add
