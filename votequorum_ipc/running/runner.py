"""Runs work only while a permit says so: what commands and coroutine functions have in common.

Strategy: one loop. It waits for a permission, runs the work beside a task that follows the permit, and tells
the permit when the work has ended completely. The work is told each `until`, so that it does not outlive its
permission if this process hangs.
"""

from __future__ import annotations

import contextlib
import functools
import math
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar, cast

from .._util.kernel import boottime
from ..ipc.backend import move_on_after, shielded
from ..ipc.tasks import run_beside
from .permit import Permit, Standing

T = TypeVar("T")

Announce = Callable[[str, str], None]
"""Called with a decision ("waits", "starts", "goes on" or "ends") and its reason."""

_DETAILS_AFTER: Final = 600.0
"""How many seconds must pass before new details of the same reason are announced. They may change often."""

LAST_WORD: Final = 3.0
"""How many seconds this program waits at its end for the other nodes to know that the work has ended."""


class Overtaken(Exception):
    """Raised when the work could not start, or was ended from outside. It starts again when it may run.

    The message is the reason, unless the work has told it already.
    """


class StillRuns(Exception):
    """Raised when the work ended, but one of its processes may still run. So the permit is not told."""


async def run_permitted(
    permit: Permit,
    work: Callable[[], Awaitable[T]],
    may_run_until: Callable[[float], None],
    announce: Announce,
) -> T:
    """Run `work` while `permit` allows it, and again after each interruption, until it ends by itself.

    Returns its result. `may_run_until` is told each `Standing.until`, and `math.inf` when the work has ended.
    Raises what `permit` and `work` raise.
    """
    async with contextlib.aclosing(permit):
        follower = _Follower(permit, may_run_until, announce)
        while True:
            await follower.wait_until_permitted()
            try:
                try:
                    result = await run_beside(work, follower.follow)
                finally:
                    may_run_until(math.inf)
            except Overtaken as error:
                follower.overtaken(str(error))
            except StillRuns:
                raise
            except BaseException:
                await _tell_ended(permit)
                raise
            if not follower.lost:
                await _tell_ended(permit)
                return cast("T", result)  # it was not cancelled
            await permit.ended(for_good=False)


async def _tell_ended(permit: Permit) -> None:
    await shielded(LAST_WORD, functools.partial(permit.ended, for_good=True))


class _Follower:
    """Follows a permit, before and while the work runs."""

    def __init__(self, permit: Permit, may_run_until: Callable[[float], None], announce: Announce) -> None:
        self.lost = False
        """Whether the work was ended because it may no longer run."""
        self._permit = permit
        self._may_run_until = may_run_until
        self._announce = announce
        self._decision = ""
        self._last = Standing(None, "")
        self._said_at = -math.inf
        """Decision, reason and time of the last announcement."""
        self._until = 0.0

    async def wait_until_permitted(self) -> None:
        """Return when the work may start."""
        self.lost = False
        standing = await self._permit.standing()
        while standing.until is None or standing.until <= boottime():
            self._say("waits", standing)
            if standing.until is not None:
                await self._permit.ended(for_good=False)
            standing = await self._permit.standing()
        self._until = standing.until
        self._may_run_until(self._until)
        self._say("starts", standing)

    async def follow(self, cancel: Callable[[], object]) -> None:
        """Tell the work each new time, and cancel it when it may no longer run. Never returns."""
        standing = await self._lost()
        self.lost = True
        self._may_run_until(boottime())
        self._say("ends", standing)
        cancel()
        while True:
            # The permit lives from being asked, and what it says now counts only when the work has ended.
            await self._permit.standing()

    def overtaken(self, reason: str) -> None:
        """The work was ended before `follow` could cancel it."""
        if reason and not self.lost:
            self._say("ends", Standing(None, reason))
        self.lost = True

    async def _lost(self) -> Standing:
        """Wait until the work may no longer run. Returns why."""
        while True:
            with move_on_after(max(self._until - boottime(), 0)) as scope:
                standing = await self._permit.standing()
            # A renewal that comes too late is none: the work may have been ended already.
            if scope.cancelled_caught or boottime() >= self._until:
                last = self._last.text if self._last.detail else "corosync has not answered in time"
                return Standing(None, f"{last}; the other nodes may go on without this one")
            if standing.until is None:
                return standing
            self._until = standing.until
            self._may_run_until(self._until)
            self._say("goes on", standing)

    def _say(self, decision: str, standing: Standing) -> None:
        """Announce a decision if it or its reason is new, and new details only now and then."""
        changed = standing.reason != self._last.reason or decision not in (self._decision, "goes on")
        if changed or (standing.text != self._last.text and boottime() >= self._said_at + _DETAILS_AFTER):
            self._decision, self._last, self._said_at = decision, standing, boottime()
            self._announce(decision, standing.text)
