"""Stand-ins for the clock and for corosync."""

from __future__ import annotations

import asyncio
import contextlib
import math
import selectors
import types
from collections.abc import Callable, Iterator
from typing import Any, Final, Self

import pytest

from votequorum_ipc._running import coroutine
from votequorum_ipc._running.permit import Permission
from votequorum_ipc._runtime.backend import checkpoint_after_close
from votequorum_ipc._util.kernel import boottime
from votequorum_ipc.qdevice import run as qdevice_run
from votequorum_ipc.qdevice.voter import Sent

LIFETIME: Final = 1000.0
"""How long the function of `run_while_quorate` serves if nothing stops it, in seconds."""

_HORIZON: Final = 10 * LIFETIME
"""A service that is still running at this time hangs."""

_MAX_BUSY_TURNS: Final = 100
"""After this many turns, time passes even if the loop is busy. anyio spins while it cancels a task."""


class Hang(BaseException):
    """Ends an event loop that would run forever."""


class _VirtualSelector(selectors.SelectSelector):
    """Advances the clock instead of waiting."""

    def __init__(self, on_turn: Callable[[], None]) -> None:
        super().__init__()
        self.now = 0.0
        self._on_turn = on_turn
        self._is_halfway = False
        self._busy_turns = 0

    def select(self, timeout: float | None = None) -> list[Any]:
        if timeout is None or self.now > _HORIZON:
            raise Hang
        if timeout > 0:
            self._wait(timeout)
        else:
            self._spin()
        self._on_turn()
        return []

    def _wait(self, timeout: float) -> None:
        """Take an extra turn in the middle of each idle period, so that a stop can arrive there."""
        self._busy_turns = 0
        if self._is_halfway:
            self.now += timeout
        else:
            self.now += timeout / 2
        self._is_halfway = not self._is_halfway

    def _spin(self) -> None:
        self._is_halfway = False
        self._busy_turns += 1
        if self._busy_turns > _MAX_BUSY_TURNS:
            self.now = math.floor(self.now) + 1


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop with a virtual clock, which calls `on_turn` at the start of each turn."""

    def __init__(self, on_turn: Callable[[], None]) -> None:
        self._clock = _VirtualSelector(on_turn)
        super().__init__(self._clock)
        self.set_exception_handler(lambda loop, context: None)  # `gather` and `shield` abandon errors

    def time(self) -> float:
        return self._clock.now


class ScriptedCluster:
    """Stands in for both a `Permit` and a `QuorumDevice`."""

    name = "device"

    def __init__(self) -> None:
        self._is_quorate = True
        self._has_news = asyncio.Event()
        self._has_news.set()

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        """Make the library use this object, and keep the library from logging."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(coroutine, "make_permit", lambda *args: self)
            patch.setattr(coroutine, "_report", lambda *args: None)
            patch.setattr(qdevice_run, "QuorumDevice", lambda *args, **options: self)
            patch.setattr(qdevice_run, "recording", lambda *args: contextlib.nullcontext())
            patch.setattr(qdevice_run._log, "disabled", True)
            yield

    def set_quorate(self, is_quorate: bool) -> None:
        self._is_quorate = is_quorate
        self._has_news.set()

    # --- Permit ---

    async def next_permission(self) -> Permission:
        await self._has_news.wait()
        self._has_news.clear()
        if self._is_quorate:
            return Permission(boottime() + _HORIZON, "quorate")
        return Permission(None, "not quorate")

    async def release(self, *, final: bool) -> None:
        self._has_news.set()

    async def aclose(self) -> None:
        await checkpoint_after_close()

    # --- QuorumDevice ---

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        pass

    async def next_view(self, interval: float) -> object:
        await asyncio.sleep(interval)
        self._has_news.clear()
        return types.SimpleNamespace(time_left=LIFETIME, ring_id=None)

    async def changed(self) -> None:
        await self._has_news.wait()

    async def _cast(self, vote: bool, view: object) -> Sent:
        await asyncio.sleep(0)
        return Sent()
