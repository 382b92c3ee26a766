"""Atomic counters in shared memory: a ring's semaphore, and the message counters of the socket transport.

With a trusted peer, we use the C library's `sem_post` and `sem_trywait`, which take about 140 ns each. These
functions are unsafe with an untrusted peer: glibc aborts or hangs if the words that follow the semaphore's
value are corrupt, and accessing a truncated file raises SIGBUS.

With an untrusted peer, we use `futex(FUTEX_WAKE_OP)` instead. This system call takes about a microsecond. It
adds to the value and wakes a waiter in one step, reads no other word, and reports EFAULT for a truncated
file. To decrement, we check that the value is positive, and then add -1. That needs no compare-and-swap,
because each counter has a single reader, and only the reader decrements it. A futex operation is a full
memory barrier on every architecture.

The futex method also works for counters that are not a `sem_t`. It can't post to a peer that waits with musl
1.2.3 or earlier, which stores -1 while it waits: adding 1 then loses the post. Handling that would need a
compare-and-swap, which futex(2) doesn't offer.

A trusted peer may use another C library than we do, as when a client in an Alpine container connects to the
host's corosync. On a little-endian machine, glibc and musl both keep the count in the first word of a `sem_t`
and the number of waiters in the second. They disagree on how to mark and wake a waiter, but without a waiter,
both `sem_post` and `sem_trywait` only change the count, atomically. And there is no waiter:

- The client never calls `sem_wait`. It waits on the setup socket instead.
- libqb's server reads the count first, and then takes at most that many requests, so it doesn't block.
- The exception is `Ring.unpublish`, after which the server may block for its 10 ms timeout. By then, the
  client has finished using the semaphore, so it neither sees the waiter nor has to wake it.

On a big-endian machine, glibc swaps the two words and musl doesn't, so both ends need the same C library.

See futex(2), glibc's nptl/sem_post.c and sem_waitcommon.c, musl's src/thread/sem_post.c and sem_trywait.c,
libqb's `qb_ipcs_dispatch_connection_request`, and `protocol_specs/libqb-ipc.md`.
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
"""From linux/futex.h. The top four bits select the operation. The rest encode a 12-bit operand, a comparison
and its argument. We leave the comparison and its argument at 0, so the kernel tests whether the old value
equals 0."""

# We use PyDLL so that we keep the GIL. Releasing it would take longer than the calls themselves.
_libc = ctypes.PyDLL(None)
_libc.sem_init.argtypes = [ctypes.c_void_p, ctypes.c_int, ctypes.c_uint]
_libc.syscall.restype = ctypes.c_long

_VALUE_PATTERN: Final = 0x01020304


@functools.cache
def value_offset() -> int:
    """Return the byte offset of the value in a `sem_t`.

    This is 4 with glibc on big-endian machines, and 0 everywhere else.
    """
    semaphore = ctypes.create_string_buffer(SEM_T_SIZE)
    _libc.sem_init(semaphore, 1, _VALUE_PATTERN)
    # On 32-bit platforms, the C library stores the value bit-shifted, so this search would fail. That's fine,
    # because `check_platform` rejects 32-bit platforms.
    return max(semaphore.raw.find(struct.pack("=I", _VALUE_PATTERN)), 0)


class Semaphore(NamedTuple):
    """The operations on a process-shared `sem_t`. As in C, `post` and `try_wait` return 0 on success."""

    post: Callable[[], int]
    """A function that increments the count and wakes a waiter."""
    try_wait: Callable[[], int]
    """A function that decrements the count if it is positive, and otherwise returns -1 without waiting."""
    value: Callable[[], int]
    """A function that returns the current count."""


def trusted_semaphore(memory: Memory, word: int) -> Semaphore:
    """Return the C library's semaphore operations. They are only safe with a trusted peer."""
    # With `argtypes`, ctypes would convert the address again for every call.
    pointer = ctypes.byref(ctypes.c_char.from_address(memory.address(word)))
    return Semaphore(
        functools.partial(_libc.sem_post, pointer),
        functools.partial(_libc.sem_trywait, pointer),
        functools.partial(memory.words.__getitem__, word + value_offset() // WORD),
    )


def guarded_semaphore(memory: Memory, word: int) -> Semaphore:
    """Return a futex-based `Semaphore` that is safe no matter what the peer does to the memory."""
    word += value_offset() // WORD
    value = functools.partial(memory.words.__getitem__, word)
    decrement = atomic_adder(memory, word, -1)

    def try_wait() -> int:
        if not value():
            return -1
        return decrement()

    return Semaphore(atomic_adder(memory, word, 1), try_wait, value)


def create_semaphore(memory: Memory, word: int) -> None:
    """Initialize a process-shared semaphore with the value 0, in the format of this process's C library."""
    semaphore = ctypes.create_string_buffer(SEM_T_SIZE)
    _libc.sem_init(semaphore, 1, 0)
    memory.content[word * WORD : word * WORD + SEM_T_SIZE] = semaphore.raw


def atomic_adder(memory: Memory, word: int, amount: int) -> Callable[[], int]:
    """Return a function that atomically adds `amount` to a shared int32.

    The returned function returns 0 on success, and raises `MessageError` if the file was truncated.
    """
    address = memory.address(word)
    # Convert the arguments up front, because converting them takes as long as the system call itself.
    # FUTEX_WAKE_OP wakes a waiter even if `amount` is negative. That is harmless, because the waiter checks
    # the value and goes back to sleep.
    arguments = (
        futex_number(),
        address,
        _FUTEX_WAKE_OP,
        1,  # wake one waiter
        0,  # additional waiters to wake if the comparison is true
        address,
        _FUTEX_OP_ADD | (amount & 0xFFF) << 12,
    )
    call = functools.partial(_libc.syscall, *map(ctypes.c_long, arguments))

    def add() -> int:
        if call() < 0:
            raise MessageError("futex() failed because the file was truncated", field="shared count")
        return 0

    return add
