"""The system calls that fail in a sweep, and their errors.

The table lists the errors that section 2 of the man pages documents and that can occur in practice. We leave
out errors that only a bug in the caller could cause (EBADF, EFAULT). We also leave out errors that mean that
the peer has disconnected (EPIPE, ECONNRESET), because strace can't make the peer really disconnect; other
tests cover those.

`make system-calls` fails if the client makes a system call that isn't listed in this module.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

FAULTS: Final[Mapping[str, tuple[str, ...]]] = {
    "socket": ("EMFILE", "ENFILE", "ENOBUFS", "ENOMEM"),
    "connect": ("ECONNREFUSED", "EAGAIN", "EACCES", "ENOENT"),
    "bind": ("EADDRINUSE", "ENOMEM"),
    "setsockopt": ("ENOMEM", "ENOPROTOOPT"),
    "getsockopt": ("ENOMEM", "ENOPROTOOPT"),
    "getsockname": ("ENOBUFS",),
    "sendto": ("ENOMEM", "ENOBUFS", "EINTR"),
    "sendmsg": ("ENOMEM", "ENOBUFS", "EINTR"),
    "recvfrom": ("ENOMEM", "EINTR"),
    "recvmsg": ("ENOMEM", "EINTR"),
    "shutdown": ("ENOTCONN",),
    "openat": ("EMFILE", "ENFILE", "EACCES", "ENOENT", "ENOMEM"),
    "readlink": ("EACCES", "ENOENT", "ENOMEM"),
    "newfstatat": ("EACCES", "ENOENT", "ENOMEM"),
    "lstat": ("EACCES", "ENOENT", "ENOMEM"),
    "fstat": ("ENOMEM",),
    "lseek": ("EINVAL",),
    "fcntl": ("EMFILE", "EINVAL", "EAGAIN"),
    "ioctl": ("ENOTTY", "EINVAL"),
    "dup": ("EMFILE",),
    "mmap": ("ENOMEM", "EAGAIN"),
    "epoll_create1": ("EMFILE", "ENFILE", "ENOMEM"),
    "epoll_ctl": ("ENOMEM", "ENOSPC"),
    "epoll_wait": ("EINTR",),
    "eventfd2": ("EMFILE", "ENFILE", "ENOMEM"),
    "pread64": ("ENOMEM",),
    "pwrite64": ("ENOMEM", "ENOSPC"),
    "poll": ("EINTR", "ENOMEM"),
    "futex": ("EAGAIN", "EINTR"),
    "mkdir": ("EACCES", "ENOSPC", "EROFS"),
    "rename": ("EACCES", "ENOSPC", "EROFS"),
    "unlink": ("EACCES", "ENOENT", "EROFS"),
    "unlinkat": ("EACCES", "ENOENT", "EROFS"),
    "rmdir": ("EACCES", "ENOENT", "ENOTEMPTY"),
    "kill": ("EPERM", "ESRCH"),
}
"""The errors to inject, for each system call."""

NEVER_FAIL: Final = frozenset(
    {
        "brk",  # the allocator then maps memory instead
        "clock_gettime",
        "clock_nanosleep",
        "close",  # we only close sockets and in-memory files, and strace would leave them open
        "exit_group",
        "getegid",
        "geteuid",
        "getgid",
        "getpid",
        "getrandom",
        "getuid",
        "lseek",
        "madvise",
        "mprotect",
        "munmap",
        "read",  # from an eventfd, which never blocks
        "readv",  # the subject's input
        "rt_sigaction",
        "rt_sigprocmask",
        "sched_getaffinity",
        "sched_yield",
        "uname",
        "write",  # to an eventfd
        "writev",  # the subject's output
    }
)
"""System calls that cannot fail here, or that the library doesn't make itself."""
