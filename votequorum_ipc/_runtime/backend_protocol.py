"""The interface that the trio, asyncio and blocking backends implement.

The rest of the library is written only once, as coroutines that do all their waiting through a `Backend`.
"""

from __future__ import annotations

import select
from collections.abc import Awaitable, Callable, Coroutine, Hashable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import TYPE_CHECKING, Any, Final, Protocol, Self

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

    from _typeshed import HasFileno


INFINITY: Final = float("inf")


class Scope(Protocol):
    """A deadline for a block of code, like the result of `trio.move_on_after`."""

    @property
    def cancelled_caught(self) -> bool:
        """Whether the block was cancelled by this scope's own deadline."""

    def __enter__(self) -> Self: ...

    def __exit__(self, exc_type: type[BaseException] | None, /, *_: Any) -> bool | None: ...


class Event(Protocol):
    """A one-shot event, like `trio.Event`."""

    def set(self) -> None: ...

    def is_set(self) -> bool: ...

    async def wait(self) -> object: ...


TaskGroup = tuple[Callable[..., object], Callable[[], object]]
"""A task group's `start(async_function, *args)` and `cancel()` functions."""


class Edges(Protocol):
    """The interface that the I/O task uses to wait on a connection's edge-triggered epoll object."""

    async def wait(self, seconds: float | None) -> None:
        """Wait for an epoll event, a call to `interrupt`, or the timeout. May return spuriously."""

    def interrupt(self) -> None:
        """Make `wait` return. Only called while a task is waiting."""

    def close(self) -> None:
        """Release resources.

        The caller must first interrupt any waiting task, and must not close the epoll object until this
        method has returned.
        """


class Backend(Protocol):
    """The operations that the library needs from an event loop.

    A cancelled operation raises the backend's own cancellation exception, such as `trio.Cancelled`.
    """

    @property
    def name(self) -> str:
        """The name of the backend: "trio", "asyncio" or "blocking"."""

    @property
    def lock(self) -> Callable[[], AbstractAsyncContextManager[object]]:
        """A callable that creates a fair lock, like `trio.Lock`. Blocking calls must use a `CallOrder`."""

    @property
    def event(self) -> Callable[[], Event]:
        """A callable that creates a new `Event`."""

    def current_task(self) -> Hashable:
        """Return an object that identifies the calling task, thread or greenlet."""

    def closable_loop(self) -> AbstractEventLoop | None:
        """Return the running loop if a program can close it before its tasks finish, as asyncio allows."""

    def current_time(self) -> float:
        """Return the time on the loop's clock, in seconds."""

    async def sleep(self, seconds: float) -> None: ...

    async def checkpoint(self) -> None:
        """Let other tasks run, and deliver any pending cancellation."""

    async def checkpoint_if_cancelled(self) -> None:
        """Raise the backend's cancellation exception if the calling task has been cancelled.

        If this backend is not running in the current thread, raise `RuntimeError`.
        """

    async def let_others_run(self) -> None:
        """Let other tasks run. trio never delivers a cancellation here, but asyncio may."""

    def move_on_after(self, seconds: float) -> Scope: ...

    async def shielded(self, function: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run an async function, shielded from cancellation.

        If the caller is cancelled in the meantime, the cancellation is delivered after the function returns.
        An exception from the function comes first.
        """

    async def isolated[Result](self, function: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        """Await a function in this task, and hide the cancellations that it both causes and catches.

        Any other cancellation stays in effect, even if the function swallows it.
        """

    def call_protected[*Args](self, function: Callable[[*Args], None], /, *args: *Args) -> None:
        """Call a function that must not be interrupted by Ctrl-C.

        trio then raises `KeyboardInterrupt` at a checkpoint instead. The other backends just call the
        function: asyncio turns Ctrl-C into a cancellation, and a blocking call must stay interruptible.
        """

    def await_protected[*Args, Result](
        self, function: Callable[[*Args], Awaitable[Result]], /, *args: *Args
    ) -> Awaitable[Result]:
        """Like `call_protected`, for an async function. Ctrl-C still ends its waits."""

    def is_error_in_flight(self) -> bool:
        """Return whether a caller is in an `except`, `finally` or `__aexit__` because of an exception."""

    def postpone_cancellation(self) -> AbstractContextManager[object]:
        """Return a context manager that catches a cancellation, and leaves it to the next checkpoint."""

    def unlocked(self) -> AbstractContextManager[object]:
        """Return a context manager for running the program's own code, such as a callback.

        Under the blocking backend, other threads may use the handle during the block, and so may the block.
        """

    async def wait_readable(self, sock: HasFileno) -> None: ...

    async def wait_writable(self, sock: HasFileno) -> None: ...

    def edges(self, epoll: select.epoll) -> Edges:
        """Wrap a connection's epoll object. Raises `OSError` if the process is out of file descriptors."""

    async def suspend(self, waiter: Any, suspended: dict[Any, Any]) -> None:
        """Store a token in `suspended[waiter]`, and sleep until that token is passed to `resume`.

        The caller of `resume` must remove the entry from `suspended`. If the task is cancelled, this method
        removes the entry itself. May return spuriously.
        """

    def resume(self, token: Any, /) -> None:
        """Wake a suspended task."""

    def tasks(self) -> AbstractAsyncContextManager[TaskGroup]:
        """Open a task group. The `async with` block doesn't exit until all of the tasks have finished."""

    async def wait_for_any(self, connections: Sequence[Any], interrupt: Event | None) -> None:
        """Wait until `has_news()` is true for one of the connections, or `interrupt` is set."""

    def closing(self, file: Any, /) -> None:
        """Notify the event loop that a file descriptor is about to be closed."""
