"""A decorator that allows both `await connect(...)` and `async with connect(...) as connection`.

The decorated function still returns a coroutine, so it can also be started as a task.
"""

from __future__ import annotations

import functools
import types
from collections.abc import Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Any, Final, Generic, ParamSpec, TypeVar, cast

P = ParamSpec("P")
T = TypeVar("T", bound=AbstractAsyncContextManager[Any])

PLAIN_WITH: Final = (
    "this client is asynchronous: use `async with`, or import the client from votequorum_ipc.blocking if you "
    "have no event loop"
)


class Connecting(Coroutine[Any, Any, T], Generic[T]):
    """A coroutine whose result is an async context manager. `async with` awaits it and enters the result."""

    def __init__(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self._coroutine = coroutine
        self.__name__ = getattr(coroutine, "__name__", "connect")
        self._handle: T

    def __await__(self) -> Generator[Any, Any, T]:
        return self._coroutine.__await__()

    if not TYPE_CHECKING:  # otherwise type checkers would accept any attribute, and miss a forgotten await

        def __getattr__(self, name: str) -> Any:
            raise AttributeError(
                f"a coroutine has no attribute {name!r}; did you forget `async with` or `await`?"
            )

        def __enter__(self) -> None:
            self.close()
            raise TypeError(PLAIN_WITH)

        def __exit__(self, *exc_info: object) -> None:
            pass  # without this method, Python raises a generic error instead of calling __enter__()

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._coroutine.close()

    async def __aenter__(self) -> T:
        self._handle = await self._coroutine
        return await self._handle.__aenter__()  # type: ignore[no-any-return]

    async def __aexit__(self, *exc_info: Any) -> bool | None:
        return await self._handle.__aexit__(*exc_info)


def connecting(function: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, Connecting[T]]:
    """Decorate an async function that returns an async context manager.

    Callers can then write `async with function()` instead of `async with await function()`.
    """
    return cast(
        "Callable[P, Connecting[T]]", functools.update_wrapper(_ConnectingFunction(function), function)
    )


class _ConnectingFunction(functools.partial[Any]):
    """Wraps the result of an async function in `Connecting`.

    This is a `partial` because `inspect.iscoroutinefunction` looks through `partial` objects. The decorated
    function therefore still counts as async, and mocks of it are awaitable.
    """

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return Connecting(super().__call__(*args, **kwargs))

    def __get__(self, instance: Any, owner: Any = None) -> Any:
        if instance is None:
            return self
        return types.MethodType(self, instance)
