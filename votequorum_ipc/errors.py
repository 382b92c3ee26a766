"""Exceptions: `CsError`, and one subclass for each `cs_error_t` value in corosync's corotypes.h.

Where a C program compares a result with CS_ERR_TRY_AGAIN, a Python program writes `except TryAgain`.
`error_from_code` converts the status of a response to an exception, and `error_from_errno` converts an errno
as corosync's C libraries do.
"""

from __future__ import annotations

import enum
import errno
import re
import sys
from typing import Any, ClassVar

__all__ = [
    "Access",
    "BadFlags",
    "BadHandle",
    "BadOperation",
    "BeingDecided",
    "Busy",
    "ContextNotFound",
    "CsError",
    "CsErrorCode",
    "Exist",
    "FailedOperation",
    "Init",
    "Interrupt",
    "InvalidParam",
    "Library",
    "MessageError",
    "NameNotFound",
    "NameTooLong",
    "NoMemory",
    "NoResources",
    "NoSections",
    "NoSpace",
    "NotExist",
    "NotSupported",
    "QueueFull",
    "QueueNotAvailable",
    "Security",
    "Timeout",
    "TooBig",
    "TooManyGroups",
    "TryAgain",
    "Version",
]


class CsErrorCode(enum.IntEnum):
    """`cs_error_t`, the status in every response header (corotypes.h). OK is 1, not 0."""

    OK = 1
    LIBRARY = 2
    VERSION = 3
    INIT = 4
    TIMEOUT = 5
    TRY_AGAIN = 6
    INVALID_PARAM = 7
    NO_MEMORY = 8
    BAD_HANDLE = 9
    BUSY = 10
    ACCESS = 11
    NOT_EXIST = 12
    NAME_TOO_LONG = 13
    EXIST = 14
    NO_SPACE = 15
    INTERRUPT = 16
    NAME_NOT_FOUND = 17
    NO_RESOURCES = 18
    NOT_SUPPORTED = 19
    BAD_OPERATION = 20
    FAILED_OPERATION = 21
    MESSAGE_ERROR = 22
    QUEUE_FULL = 23
    QUEUE_NOT_AVAILABLE = 24
    BAD_FLAGS = 25
    TOO_BIG = 26
    NO_SECTIONS = 27
    CONTEXT_NOT_FOUND = 28
    TOO_MANY_GROUPS = 30
    SECURITY = 100


class CsError(Exception):
    """Base class of all errors that a call can raise. `code` is the corresponding `cs_error_t`.

    A subclass that neither declares nor inherits a `code` gets the code that it is named after, if any.
    """

    code: ClassVar[CsErrorCode]

    def __init_subclass__(cls, **kwargs: Any) -> None:
        super().__init_subclass__(**kwargs)
        if hasattr(cls, "code"):
            return
        name = re.sub(r"\B(?=[A-Z])", "_", cls.__name__).upper()
        if name in CsErrorCode.__members__:
            cls.code = CsErrorCode[name]

    def __init__(self, message: str = "") -> None:
        if not message:
            docstring = type(self).__doc__ or ""
            message = docstring.partition("\n")[0]
        super().__init__(message)


class Library(CsError):
    """The connection to the daemon failed or was closed (CS_ERR_LIBRARY)."""

    code = CsErrorCode.LIBRARY


class Version(CsError):
    """The peer uses an incompatible version (CS_ERR_VERSION)."""

    code = CsErrorCode.VERSION


class Init(CsError):
    """The service is not initialized (CS_ERR_INIT)."""

    code = CsErrorCode.INIT


class Timeout(CsError):
    """The operation timed out (CS_ERR_TIMEOUT)."""

    code = CsErrorCode.TIMEOUT


class TryAgain(CsError):
    """The daemon is starting, synchronizing or overloaded; try again (CS_ERR_TRY_AGAIN)."""

    code = CsErrorCode.TRY_AGAIN


class BeingDecided(TryAgain):
    """The membership has changed, and votequorum has not recalculated quorum yet."""


class InvalidParam(CsError):
    """A parameter is not valid (CS_ERR_INVALID_PARAM)."""

    code = CsErrorCode.INVALID_PARAM


class NoMemory(CsError):
    """Out of memory (CS_ERR_NO_MEMORY)."""

    code = CsErrorCode.NO_MEMORY


class BadHandle(CsError):
    """The handle was finalized, or never initialized (CS_ERR_BAD_HANDLE)."""

    code = CsErrorCode.BAD_HANDLE


class Busy(CsError):
    """The resource is busy (CS_ERR_BUSY)."""

    code = CsErrorCode.BUSY


class Access(CsError):
    """Access is denied (CS_ERR_ACCESS)."""

    code = CsErrorCode.ACCESS


class NotExist(CsError):
    """The object does not exist (CS_ERR_NOT_EXIST)."""

    code = CsErrorCode.NOT_EXIST


class NameTooLong(CsError):
    """The name is too long (CS_ERR_NAME_TOO_LONG)."""

    code = CsErrorCode.NAME_TOO_LONG


class Exist(CsError):
    """The object already exists (CS_ERR_EXIST)."""

    code = CsErrorCode.EXIST


class NoSpace(CsError):
    """Out of space (CS_ERR_NO_SPACE)."""

    code = CsErrorCode.NO_SPACE


class Interrupt(CsError):
    """The call was interrupted by a signal (CS_ERR_INTERRUPT)."""

    code = CsErrorCode.INTERRUPT


class NameNotFound(CsError):
    """The name was not found (CS_ERR_NAME_NOT_FOUND)."""

    code = CsErrorCode.NAME_NOT_FOUND


class NoResources(CsError):
    """The daemon is out of resources (CS_ERR_NO_RESOURCES)."""

    code = CsErrorCode.NO_RESOURCES


class NotSupported(CsError):
    """The operation is not supported (CS_ERR_NOT_SUPPORTED)."""

    code = CsErrorCode.NOT_SUPPORTED


class BadOperation(CsError):
    """The operation is not allowed (CS_ERR_BAD_OPERATION)."""

    code = CsErrorCode.BAD_OPERATION


class FailedOperation(CsError):
    """The operation failed (CS_ERR_FAILED_OPERATION)."""

    code = CsErrorCode.FAILED_OPERATION


class MessageError(CsError):
    """A message is malformed, or has an outdated ring id (CS_ERR_MESSAGE_ERROR).

    If a message from the peer could not be decoded, `field` tells you which part of it was invalid, such as
    "getinfo response.size". `field` is None if the daemon returned this error code, as it does for a
    `qdevice_poll` with an outdated ring id.
    """

    code = CsErrorCode.MESSAGE_ERROR

    def __init__(self, message: str = "", *, field: str | None = None) -> None:
        if field:
            message = f"{field}: {message}"
        super().__init__(message)
        self.field = field

    @property
    def is_answer(self) -> bool:
        """True if the daemon returned this error code, False if a message could not be decoded."""
        return self.field is None


class QueueFull(CsError):
    """The queue is full (CS_ERR_QUEUE_FULL)."""

    code = CsErrorCode.QUEUE_FULL


class QueueNotAvailable(CsError):
    """The queue is not available (CS_ERR_QUEUE_NOT_AVAILABLE)."""

    code = CsErrorCode.QUEUE_NOT_AVAILABLE


class BadFlags(CsError):
    """The flags are not valid (CS_ERR_BAD_FLAGS)."""

    code = CsErrorCode.BAD_FLAGS


class TooBig(CsError):
    """The message is larger than the connection allows (CS_ERR_TOO_BIG)."""

    code = CsErrorCode.TOO_BIG


class NoSections(CsError):
    """The iterator is exhausted (CS_ERR_NO_SECTIONS)."""

    code = CsErrorCode.NO_SECTIONS


class ContextNotFound(CsError):
    """The context was not found (CS_ERR_CONTEXT_NOT_FOUND)."""

    code = CsErrorCode.CONTEXT_NOT_FOUND


class TooManyGroups(CsError):
    """There are too many groups (CS_ERR_TOO_MANY_GROUPS)."""

    code = CsErrorCode.TOO_MANY_GROUPS


class Security(CsError):
    """A security check failed (CS_ERR_SECURITY)."""

    code = CsErrorCode.SECURITY


ERROR_CLASSES: dict[CsErrorCode, type[CsError]] = {cls.code: cls for cls in CsError.__subclasses__()}
"""The exception class for each code other than OK."""


def error_from_code(code: int, message: str = "") -> CsError:
    """Return the exception for the `cs_error_t` in a response.

    If `code` isn't one of the error codes in corotypes.h, return a `MessageError`.
    """
    try:
        cls = ERROR_CLASSES[CsErrorCode(code)]
    except (ValueError, KeyError):
        return MessageError(f"unknown cs_error_t failure code {code}", field="error")
    return cls(message)


_BY_ERRNO: dict[int | None, CsErrorCode] = {
    errno.EBADF: CsErrorCode.BAD_HANDLE,
    errno.ENOMEM: CsErrorCode.NO_MEMORY,
    errno.ENOMSG: CsErrorCode.TRY_AGAIN,
    errno.ENOBUFS: CsErrorCode.TRY_AGAIN,
    errno.ETIMEDOUT: CsErrorCode.TRY_AGAIN,
    errno.EAGAIN: CsErrorCode.TRY_AGAIN,
    errno.EBADE: CsErrorCode.FAILED_OPERATION,
    errno.ETIME: CsErrorCode.TIMEOUT,
    errno.EINVAL: CsErrorCode.INVALID_PARAM,
    errno.EBUSY: CsErrorCode.BUSY,
    errno.EACCES: CsErrorCode.ACCESS,
    errno.EOVERFLOW: CsErrorCode.NAME_TOO_LONG,
    errno.EEXIST: CsErrorCode.EXIST,
    errno.ENOSPC: CsErrorCode.NO_SPACE,
    errno.EINTR: CsErrorCode.INTERRUPT,
    errno.ENOENT: CsErrorCode.NOT_EXIST,
    errno.ENODEV: CsErrorCode.NOT_EXIST,
    errno.ENOSYS: CsErrorCode.NOT_SUPPORTED,
    errno.ENOTSUP: CsErrorCode.NOT_SUPPORTED,
    errno.EBADMSG: CsErrorCode.MESSAGE_ERROR,
    errno.EMSGSIZE: CsErrorCode.TOO_BIG,
    errno.E2BIG: CsErrorCode.TOO_BIG,
}


def is_system_error(error: BaseException) -> bool:
    """Return whether an exception comes from a failed system call.

    A signal handler may raise `TimeoutError`, which is an `OSError` without an errno. Such an exception must
    propagate to the application unchanged.
    """
    return isinstance(error, OSError) and error.errno is not None


def error_from_errno(number: int | None, message: str = "") -> CsError:
    """Convert a positive errno to an exception.

    We use the same mapping as `qb_to_cs_error` in corosync's common_lib. An errno that has no corresponding
    code becomes `Library`.

    If `number` is None, the error didn't come from a system call (see `is_system_error`). In that case, we
    re-raise the current exception, or return `Library` if no exception is being handled.
    """
    if number is None and sys.exc_info()[0] is not None:
        raise
    return ERROR_CLASSES[_BY_ERRNO.get(number, CsErrorCode.LIBRARY)](message)
