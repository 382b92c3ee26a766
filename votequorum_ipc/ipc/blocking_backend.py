"""The former location of the blocking backend, kept for backward compatibility."""

from .._runtime.blocking_backend import (
    BlockingBackend,
    DeadlinePassed,
    RunLock,
    close_blocking,
    run_blocking,
    timeout_error,
)

__all__ = ["BlockingBackend", "DeadlinePassed", "RunLock", "close_blocking", "run_blocking", "timeout_error"]
