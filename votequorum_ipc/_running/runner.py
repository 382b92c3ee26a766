"""The main loop that runs a command or an async function for as long as a `Permit` allows it.

We refer to the command or function as "the work". The loop waits until the permit is granted, runs the work
alongside a task that tracks the permit, and releases the permit once the work has stopped. Every deadline is
forwarded to an external watchdog, which stops the work on time even if this process hangs.
"""

from __future__ import annotations

import contextlib
import enum
import functools
import math
from collections.abc import Awaitable, Callable
from typing import Final, cast

from .._runtime.backend import move_on_after, shielded
from .._runtime.tasks import run_with_background_task
from .._util.kernel import boottime
from .permit import Permission, Permit
from .rules import UNKNOWN_DELAY

RELEASE_TIMEOUT: Final = 3.0
"""Before exiting, we spend at most this many seconds telling the other nodes that the lock is free."""

_DETAIL_LOG_INTERVAL: Final = 600.0
"""The minimum time, in seconds, between two log lines that differ only in `Permission.detail`."""


class Action(enum.StrEnum):
    """What the runner is doing: waiting for the permit, or starting, continuing or stopping the work.

    The values appear in the log.
    """

    WAIT = "waits"
    START = "starts"
    CONTINUE = "continues"
    STOP = "stops"


Report = Callable[[Action, str], None]
"""A callback that logs an action and its reason."""


class Interrupted(Exception):
    """Raise this from the `work` callback to have it called again.

    Use it if the callback could not start its job, or if the watchdog stopped that job. `run_permitted` then
    waits for permission and retries. The exception's message should explain what happened. Leave it empty if
    you have already logged an explanation.
    """


class StopFailed(Exception):
    """Raised by the `work` callback if some of its processes may still be running.

    `run_permitted` doesn't release the permit in that case.
    """


async def run_permitted[T](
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
                # `work` wasn't cancelled, so `result` is its return value.
                return cast("T", result)
            await permit.release(final=False)


async def _release_finally(permit: Permit) -> None:
    await shielded(RELEASE_TIMEOUT, functools.partial(permit.release, final=True))


def _expiry_cause(latest: Permission) -> str:
    """Explain why a deadline was not extended, given the latest permission."""
    if latest.detail:
        return latest.text
    return UNKNOWN_DELAY


class _PermitTracker:
    """Waits for a permit to be granted, keeps its deadline up to date, and reports changes."""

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
                # The permit was granted, but the deadline passed before we could use it.
                await self._permit.release(final=False)
            permission = await self._permit.next_permission()
        self._deadline = permission.deadline
        self._set_deadline(self._deadline)
        self._report_if_new(Action.START, permission)

    async def track(self, cancel_work: Callable[[], object]) -> None:
        """Forward each new deadline to the watchdog, and call `cancel_work` when the permit is revoked.

        This method keeps running until it is cancelled.
        """
        permission = await self._renew_until_revoked()
        self.interrupted = True
        # After a stall, the deadline may be long past. A lock's next holder counts from there.
        self._set_deadline(min(self._deadline, boottime()))
        self._report_if_new(Action.STOP, permission)
        cancel_work()
        # The permit only talks to corosync while we await it, so keep awaiting it while the work stops. Even
        # if we get permission to run again, we finish stopping first.
        while True:
            await self._permit.next_permission()

    def record_interruption(self, reason: str) -> None:
        """Record that the `work` callback raised `Interrupted`.

        This can happen before `track` notices that the deadline has passed.
        """
        if reason and not self.interrupted:
            self._report_if_new(Action.STOP, Permission(None, reason))
        self.interrupted = True

    async def _renew_until_revoked(self) -> Permission:
        """Keep extending the deadline until the permit is revoked or expires.

        The returned `Permission` has no deadline, and its `reason` says why we have to stop.
        """
        cause = _expiry_cause(self._reported_permission)
        while True:
            with move_on_after(max(self._deadline - boottime(), 0)) as timeout:
                permission = await self._permit.next_permission()
            # A late renewal does not count, because the watchdog may already have stopped the work.
            if timeout.cancelled_caught or boottime() >= self._deadline:
                return Permission(None, f"{cause}; the other nodes may continue without this one")
            if permission.deadline is None:
                return permission
            self._deadline = permission.deadline
            self._set_deadline(self._deadline)
            self._report_if_new(Action.CONTINUE, permission)
            cause = _expiry_cause(permission)

    def _report_if_new(self, action: Action, permission: Permission) -> None:
        """Call the `report` callback if the action or the reason has changed.

        If only `Permission.detail` has changed, report it at most once per `_DETAIL_LOG_INTERVAL`.
        """
        new_action = action not in (self._reported_action, Action.CONTINUE)
        new_reason = permission.reason != self._reported_permission.reason
        new_detail = permission.text != self._reported_permission.text
        detail_due = boottime() >= self._reported_at + _DETAIL_LOG_INTERVAL
        if new_action or new_reason or (new_detail and detail_due):
            self._reported_action = action
            self._reported_permission = permission
            self._reported_at = boottime()
            self._report(action, permission.text)
