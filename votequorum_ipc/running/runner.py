"""The main loop that runs a command or an async function while a `Permit` allows it.

The loop waits for permission, runs the work concurrently with a task that tracks the permit, and releases the
permit once the work has stopped completely. Every deadline is passed on to an external watchdog, so that the
work does not outlive its permission if this process hangs.
"""

from __future__ import annotations

import contextlib
import enum
import functools
import math
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar, cast

from .._util.kernel import boottime
from ..ipc.backend import move_on_after, shielded
from ..ipc.tasks import run_with_background_task
from .permit import Permission, Permit

T = TypeVar("T")

RELEASE_TIMEOUT: Final = 3.0
"""Before exiting, we spend at most this many seconds notifying the other nodes."""

_DETAIL_LOG_INTERVAL: Final = 600.0
"""The minimum time, in seconds, between two log lines that differ only in `Permission.detail`."""


class Action(enum.StrEnum):
    """What the runner does with the work. The values appear in the log."""

    WAIT = "waits"
    START = "starts"
    CONTINUE = "continues"
    STOP = "stops"


Report = Callable[[Action, str], None]
"""A callback that logs an action and its reason."""


class Interrupted(Exception):
    """Raised if the work could not start, or its watchdog stopped it.

    The work is restarted when the permit allows. The exception's message gives the reason, and is empty if
    the work has already logged the reason itself.
    """


class StopFailed(Exception):
    """Raised by work that may have left processes running. The permit is not released in that case."""


async def run_permitted(
    permit: Permit,
    work: Callable[[], Awaitable[T]],
    set_deadline: Callable[[float], None],
    report: Report,
) -> T:
    """Run `work` while `permit` allows it, restarting it after each interruption, until it finishes.

    Exceptions from `permit` and `work` propagate.

    Args:
        permit: Decides when the work may run. It is closed on return.
        work: The async function to run.
        set_deadline: Called with each new deadline, and with `math.inf` once the work has stopped.
        report: Called when the action or its reason changes.

    Returns:
        The result of `work`.
    """
    async with contextlib.aclosing(permit):
        tracker = _PermitTracker(permit, set_deadline, report)
        while True:
            await tracker.wait_until_permitted()
            try:
                try:
                    result = await run_with_background_task(work, tracker.track)
                finally:
                    set_deadline(math.inf)
            except Interrupted as error:
                tracker.record_interruption(str(error))
            except StopFailed:
                raise
            except BaseException:
                await _release_finally(permit)
                raise
            if not tracker.interrupted:
                await _release_finally(permit)
                return cast("T", result)  # `run_with_background_task` returns None only for cancelled work.
            await permit.release(final=False)


async def _release_finally(permit: Permit) -> None:
    await shielded(RELEASE_TIMEOUT, functools.partial(permit.release, final=True))


class _PermitTracker:
    """Tracks a permit before and during each run of the work, and reports changes."""

    def __init__(self, permit: Permit, set_deadline: Callable[[float], None], report: Report) -> None:
        self.interrupted = False
        """Whether the current run was stopped before it finished."""
        self._permit = permit
        self._set_deadline = set_deadline
        self._report = report
        self._deadline = 0.0
        self._reported_action: Action | None = None
        self._reported_permission = Permission(None, "")
        self._reported_at = -math.inf

    async def wait_until_permitted(self) -> None:
        self.interrupted = False
        permission = await self._permit.next_permission()
        while permission.deadline is None or permission.deadline <= boottime():
            self._report_if_new(Action.WAIT, permission)
            if permission.deadline is not None:
                # The permission expired before it could be used.
                await self._permit.release(final=False)
            permission = await self._permit.next_permission()
        self._deadline = permission.deadline
        self._set_deadline(self._deadline)
        self._report_if_new(Action.START, permission)

    async def track(self, cancel_work: Callable[[], object]) -> None:
        """Pass on each new deadline, and cancel the work once it may no longer run. Runs until cancelled."""
        permission = await self._renew_until_revoked()
        self.interrupted = True
        self._set_deadline(boottime())
        self._report_if_new(Action.STOP, permission)
        cancel_work()
        # Keep the permit's I/O running while the work stops. We ignore any new permissions in the meantime.
        while True:
            await self._permit.next_permission()

    def record_interruption(self, reason: str) -> None:
        """Handle work that raised `Interrupted`, possibly before `track` could cancel it."""
        if reason and not self.interrupted:
            self._report_if_new(Action.STOP, Permission(None, reason))
        self.interrupted = True

    async def _renew_until_revoked(self) -> Permission:
        """Keep extending the deadline. Once the work must stop, return a `Permission` that says why."""
        while True:
            with move_on_after(max(self._deadline - boottime(), 0)) as timeout:
                permission = await self._permit.next_permission()
            # A late renewal does not count, because the watchdog may already have stopped the work.
            if timeout.cancelled_caught or boottime() >= self._deadline:
                cause = "corosync did not respond in time"
                if self._reported_permission.detail:
                    cause = self._reported_permission.text
                return Permission(None, f"{cause}; the other nodes may continue without this one")
            if permission.deadline is None:
                return permission
            self._deadline = permission.deadline
            self._set_deadline(self._deadline)
            self._report_if_new(Action.CONTINUE, permission)

    def _report_if_new(self, action: Action, permission: Permission) -> None:
        """Report a new action or reason. Reports that differ only in their detail are rate-limited."""
        new_action = action not in (self._reported_action, Action.CONTINUE)
        new_reason = permission.reason != self._reported_permission.reason
        new_detail = permission.text != self._reported_permission.text
        detail_due = boottime() >= self._reported_at + _DETAIL_LOG_INTERVAL
        if new_action or new_reason or (new_detail and detail_due):
            self._reported_action = action
            self._reported_permission = permission
            self._reported_at = boottime()
            self._report(action, permission.text)
