"""Tests the calls that the runner makes to its permit. The safety of a lock depends on them."""

from __future__ import annotations

import math

import pytest

from harness.backends import with_tasks
from harness.waiting import DEADLINE
from votequorum_ipc._running.permit import Permission
from votequorum_ipc._running.runner import RELEASE_TIMEOUT, Interrupted, StopFailed, run_permitted
from votequorum_ipc._runtime.backend import move_on_after, shielded, sleep
from votequorum_ipc._util.kernel import boottime

YES, NO = Permission(math.inf, "yes"), Permission(None, "no")


class ScriptedPermit:
    """A permit that returns the given permissions in order, then blocks. After `release`, it returns YES.

    `heard` records each call to `release` and `aclose`, and each start of the work.
    """

    def __init__(self, *permissions: Permission) -> None:
        self.permissions = [*permissions]
        self.heard: list[object] = []
        self.announced: list[str] = []
        self.deadlines: list[float] = []

    async def aclose(self) -> None:
        self.heard.append("closed")

    async def next_permission(self) -> Permission:
        if not self.permissions:
            await sleep(DEADLINE)
        return self.permissions.pop(0)

    async def release(self, *, final: bool) -> None:
        self.heard.append("ended for good" if final else "ended")
        self.permissions = [YES]

    async def release_in_supervisor(self) -> None:
        raise NotImplementedError

    def announce(self, decision: str, reason: str) -> None:
        self.announced.append(f"{decision}: {reason}")

    async def run(self, *outcomes: BaseException | str | None) -> str:
        """Run a function that raises or returns the next outcome on each call.

        If the outcome is None, the function waits to be cancelled.
        """
        left = [*outcomes]

        async def work() -> str:
            self.heard.append("starts")
            outcome = left.pop(0)
            if outcome is None:
                await sleep(DEADLINE)
            if isinstance(outcome, BaseException):
                raise outcome
            return str(outcome)

        return await run_permitted(self, work, self.deadlines.append, self.announce)


@pytest.fixture
def near_deadline(monkeypatch: pytest.MonkeyPatch) -> float:
    """Return a deadline that can't pass before the work starts, however long this process is delayed.

    We stop the runner's clock, so the deadline only expires when the wait for a renewal times out.
    """
    monkeypatch.setattr("votequorum_ipc._running.runner.boottime", lambda: 0.0)
    return 0.2


@with_tasks
async def test_lock_is_released_after_each_run() -> None:
    permit = ScriptedPermit(NO, YES, YES, NO)
    assert await permit.run(None, "done") == "done"
    assert permit.heard == ["starts", "ended", "starts", "ended for good", "closed"]


@with_tasks
async def test_task_is_cancelled_when_its_lock_expires(near_deadline: float) -> None:
    permit = ScriptedPermit(Permission(near_deadline, "for a moment"))
    assert await permit.run(None, "done") == "done"
    assert permit.heard == ["starts", "ended", "starts", "ended for good", "closed"]


@with_tasks
async def test_task_is_not_started_with_an_expired_lease() -> None:
    permit = ScriptedPermit(Permission(boottime(), "late"))
    await permit.run("done")
    assert permit.heard == ["ended", "starts", "ended for good", "closed"]


@with_tasks
async def test_user_function_is_restarted_after_interruption() -> None:
    permit = ScriptedPermit(YES)
    await permit.run(Interrupted(), "done")
    assert permit.heard == ["starts", "ended", "starts", "ended for good", "closed"]


@with_tasks
async def test_log_shows_interruption_reason() -> None:
    permit = ScriptedPermit(YES)
    await permit.run(Interrupted("no renewal in time"), "done")
    assert permit.announced[1] == "stops: no renewal in time"


@with_tasks
async def test_stop_reason_is_logged_if_corosync_hangs(near_deadline: float) -> None:
    permit = ScriptedPermit(Permission(near_deadline, "yes"))
    await permit.run(None, "done")
    cause = "a membership change took too long, corosync did not respond in time, or this process was blocked"
    silence = f"{cause}; the other nodes may continue without this one"
    assert permit.announced[:2] == ["starts: yes", f"stops: {silence}"]


@with_tasks
async def test_log_shows_why_quorum_is_unknown(near_deadline: float) -> None:
    permit = ScriptedPermit(
        Permission(near_deadline, "yes"), Permission(near_deadline, "unknown", "it restarts")
    )
    await permit.run(None, "done")
    doubt = "unknown: it restarts; the other nodes may continue without this one"
    assert permit.announced[1:3] == ["continues: unknown: it restarts", f"stops: {doubt}"]


@with_tasks
async def test_log_shows_latest_reason_for_stopping(near_deadline: float) -> None:
    """A change of detail is not logged, but it must not leave an outdated cause in the last message."""
    unknown = [Permission(near_deadline, "unknown", detail) for detail in ("it is slow", "it has crashed")]
    permit = ScriptedPermit(Permission(near_deadline, "yes"), *unknown)
    await permit.run(None, "done")
    assert permit.announced[2].startswith("stops: unknown: it has crashed;")


@with_tasks
async def test_lock_is_kept_if_task_cannot_be_stopped() -> None:
    """The work may still be running."""
    permit = ScriptedPermit(YES)
    with pytest.raises(StopFailed):
        await permit.run(StopFailed())
    assert permit.heard == ["starts", "closed"]


@with_tasks
@pytest.mark.parametrize(
    ("error", "heard"), [(StopFailed, ["closed"]), (LookupError, ["ended for good", "closed"])]
)
async def test_error_during_cancellation_decides_release(error: type[Exception], heard: list[str]) -> None:
    async def work() -> None:
        try:
            scope.cancel()
            await sleep(DEADLINE)
        finally:
            raise error

    permit = ScriptedPermit(YES)
    with pytest.raises(error), move_on_after(DEADLINE) as scope:
        await run_permitted(permit, work, lambda _when: None, permit.announce)
    assert permit.heard == heard


async def test_log_message_is_not_repeated_while_waiting() -> None:
    """A detail that includes an elapsed time is different on every renewal."""
    undecided = [Permission(None, "quorum is unknown", f"for about {seconds} s") for seconds in range(3)]
    permit = ScriptedPermit(
        *undecided, NO, YES, *[Permission(math.inf, "yes", str(each)) for each in range(3)], NO
    )
    await permit.run(None, "done")
    assert permit.announced == [
        "waits: quorum is unknown: for about 0 s",
        "waits: no",
        "starts: yes",
        "stops: no",
        "starts: yes",
    ]


async def test_watchdog_gets_every_deadline(virtual_time):
    """A revocation moves the deadline to the present, which is time 0. Stopping disarms the watchdog."""
    permit = ScriptedPermit(Permission(10, "yes"), Permission(20, "yes"), Permission(15, "yes"), NO)
    await permit.run(None, "done")
    assert permit.deadlines[:5] == [10, 20, 15, 0, math.inf]


async def test_work_stops_at_deadline(virtual_time):
    virtual_time.jump(5)
    await ScriptedPermit(Permission(10, "yes")).run(None, "done")
    assert virtual_time.current_time() == 10


async def test_late_renewal_does_not_count(virtual_time):
    class SuspendedPermit(ScriptedPermit):
        async def next_permission(self):
            virtual_time.jump(6)
            return await super().next_permission()

    permit = SuspendedPermit(Permission(10, "arrives at 6"), Permission(100, "arrives at 12"))
    await permit.run(None, "done")
    assert permit.deadlines[:2] == [10, 10]


async def test_stopping_ignores_new_permission(virtual_time):
    """The permit is still awaited, because it only talks to corosync during a call."""

    async def fail_to_stop():
        await shielded(1, sleep, DEADLINE)
        raise StopFailed

    permit = ScriptedPermit(Permission(10, "yes"), NO, Permission(20, "yes"))
    with pytest.raises(StopFailed):
        await run_permitted(permit, fail_to_stop, permit.deadlines.append, permit.announce)
    assert permit.permissions == []
    assert permit.deadlines == [10, 0, math.inf]


async def test_final_release_has_time_limit(virtual_time):
    """The release must also outlast the caller's cancellation."""

    class HungPermit(ScriptedPermit):
        async def release(self, *, final):
            await sleep(1000)

    with move_on_after(1):
        await HungPermit(YES).run(None)
    assert virtual_time.current_time() == 1 + RELEASE_TIMEOUT
