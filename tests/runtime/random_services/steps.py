"""The body of a program's function, as a tree of steps, and an interpreter for it."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import anyio

DURATIONS: Final = (0, 0, 1, 1, 2, 3)
"""In seconds. There are few values, so that independent events often fall into the same turn."""

PART_COUNTS: Final = {
    "sequence": 2,
    "cleanup": 2,
    "handle_error": 1,
    "gather": 2,
    "subtask": 1,
    "shield": 1,
    "timeout": 1,
    "wait_for": 1,
    "task_group": 2,
    "task_group_with_body": 2,
    "helper_task": 2,
    "anyio_timeout": 1,
    "anyio_group": 2,
    "old_timeout": 1,
    "swallow": 1,
}
"""The number of parts of each compound step. The simple steps are "wait" and "fail"."""

RULE_BREAKING_KINDS: Final = frozenset({"old_timeout", "swallow"})
"""Steps that break asyncio's rules. All others are the ordinary use of current libraries."""

TRANSPARENT_KINDS: Final = frozenset({"wait", "sequence", "cleanup", "subtask", "shield", "handle_error"})
"""Steps that never swallow a cancellation, or replace it with an error."""


@dataclass(frozen=True)
class Step:
    """A statement of the function. `kind` names a method of `Interpreter`."""

    kind: str
    seconds: float = 0
    parts: tuple[Step, ...] = ()

    def kinds(self) -> set[str]:
        """Return the kinds of this step and of all steps inside it."""
        kinds = {self.kind}
        for part in self.parts:
            kinds |= part.kinds()
        return kinds

    def __repr__(self) -> str:
        arguments = [repr(self.seconds), *map(repr, self.parts)]
        return f"{self.kind}({', '.join(arguments)})"


def draw_step(rng: random.Random, kinds: list[str], depth: int) -> Step:
    """Return a random step, with at most `depth` levels of the given compound kinds."""
    seconds = rng.choice(DURATIONS)
    if depth == 0 or rng.random() < 0.15:
        return Step(rng.choice(["wait", "wait", "fail"]), seconds)
    kind = rng.choice(kinds)
    parts = [draw_step(rng, kinds, depth - 1) for _ in range(PART_COUNTS[kind])]
    return Step(kind, seconds, tuple(parts))


class Interpreter:
    """Runs steps, and calls `before_step` at the start of each."""

    def __init__(self, before_step: Callable[[], None]) -> None:
        self._before_step = before_step

    async def run(self, step: Step) -> None:
        self._before_step()
        await getattr(self, step.kind)(step.seconds, *step.parts)

    async def wait(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def fail(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
        raise ConnectionResetError

    async def sequence(self, seconds: float, first: Step, second: Step) -> None:
        await self.run(first)
        await self.run(second)

    async def cleanup(self, seconds: float, body: Step, cleanup: Step) -> None:
        try:
            await self.run(body)
        finally:
            await self.run(cleanup)

    async def handle_error(self, seconds: float, body: Step) -> None:
        try:
            await self.run(body)
        except Exception:
            await asyncio.sleep(seconds)

    async def gather(self, seconds: float, *children: Step) -> None:
        """A gather has no duration, so `seconds` only selects between its two modes."""
        await asyncio.gather(*map(self.run, children), return_exceptions=seconds > 0)

    async def subtask(self, seconds: float, body: Step) -> None:
        await asyncio.create_task(self.run(body))

    async def shield(self, seconds: float, body: Step) -> None:
        await asyncio.shield(self.run(body))

    async def timeout(self, seconds: float, body: Step) -> None:
        async with asyncio.timeout(seconds):
            await self.run(body)

    async def wait_for(self, seconds: float, body: Step) -> None:
        await asyncio.wait_for(self.run(body), seconds)

    async def task_group(self, seconds: float, *children: Step) -> None:
        async with asyncio.TaskGroup() as group:
            for child in children:
                group.create_task(self.run(child))

    async def task_group_with_body(self, seconds: float, child: Step, body: Step) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self.run(child))
            await self.run(body)

    async def helper_task(self, seconds: float, helper: Step, body: Step) -> None:
        task = asyncio.create_task(self.run(helper))
        try:
            await self.run(body)
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task

    async def anyio_timeout(self, seconds: float, body: Step) -> None:
        with anyio.move_on_after(seconds):
            await self.run(body)

    async def anyio_group(self, seconds: float, child: Step, body: Step) -> None:
        # If anyio's task is cancelled before it starts, nothing else closes the coroutine.
        with contextlib.closing(self.run(child)) as coroutine:
            async with anyio.create_task_group() as group:
                group.start_soon(lambda: coroutine)
                await self.run(body)

    async def old_timeout(self, seconds: float, body: Step) -> None:
        """A timeout that never calls `uncancel`, as in aiohttp 3.8."""
        task = asyncio.current_task()
        assert task is not None
        has_expired = False

        def expire() -> None:
            nonlocal has_expired
            has_expired = True
            task.cancel()

        timer = asyncio.get_running_loop().call_later(seconds, expire)
        try:
            await self.run(body)
        except asyncio.CancelledError:
            if has_expired:
                raise TimeoutError from None
            raise
        finally:
            timer.cancel()

    async def swallow(self, seconds: float, body: Step) -> None:
        with contextlib.suppress(asyncio.CancelledError):
            await self.run(body)
