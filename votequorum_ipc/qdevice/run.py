"""The loop of a quorum device: ask for the program's decision, cast it, and start over when anything changes.

Strategy: one round is a view, a decision, and a ballot. A membership change ends the decision, so no answer
outlives its question. The device votes only for what the program knows:

    the decision says False, or raises      a ballot of False: corosync withdraws the vote at once
    it is late                              no ballot: corosync withdraws the vote at its timeout
    the membership changed meanwhile        no ballot: it is asked again, about the new ring
    the daemon is gone                      connect and register again, until that works
    a reload has excluded devices           the same

A late answer is not cast as False because a device that does not answer is better counted as dead: then a
membership change does not wait for it.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import replace
from functools import partial
from inspect import isawaitable
from typing import TYPE_CHECKING, Final, NoReturn

from .._util.printing import printable
from ..errors import Access, CsError, Library, MessageError, QueueFull, Timeout, TryAgain
from ..ipc import Address
from ..ipc.backend import current_time, move_on_after
from ..ipc.preload import survive_upgrades
from ..ipc.tasks import run_beside
from ..node.services import REFUSALS, Patience
from .device import QuorumDevice, View
from .record import Ballot, recording
from .schedule import ANSWER_LIFE

if TYPE_CHECKING:
    import trio

Vote = Callable[[View], Awaitable[bool] | bool]
"""A decision: a function that gets a `View` and returns whether to vote.

An async function is cancelled when it is late. A plain function must return at once. If the function has an
attribute `reason`, that becomes the reason of the `Ballot`.
"""

_log = logging.getLogger(__name__)

OnBallot = Callable[[Ballot], None]

DECISION_FAILED: Final = "the decision failed"
SAID_YES: Final = "the decision said yes"
SAID_NO: Final = "the decision said no"
LATE: Final = "the decision took too long"
CHANGED: Final = "the membership changed during the decision"


async def run_qdevice(
    name: str,
    vote: Vote,
    interval: float = 2.0,
    *,
    address: Address = None,
    master_wins: bool = False,
    leave_registered: bool = False,
    server_uids: Collection[int] | None = None,
    report: OnBallot | None = None,
    task_status: trio.TaskStatus[QuorumDevice] | None = None,
) -> NoReturn:
    """Act as this node's quorum device until cancelled: ask `vote` and cast its answer.

    ```python
    asyncio.run(run_qdevice("shared-disk", vote))  # or trio.run(run_qdevice, "shared-disk", vote)
    ```

    `vote` is asked at once when the membership changes, else when `interval` seconds have passed since the
    last decision began, and at least three times in quorum.device.timeout. It answers True or False within
    `View.time_left`; anything else counts as raising. A membership change cancels it and asks it again.

    When cancelled, it withdraws the vote and unregisters the device, unless `leave_registered`. When the
    daemon ends, or a reload of corosync.conf excludes devices, it waits, and registers the device again.

    `report` is called with each `Ballot`; `votequorum-ipc qdevice status` shows the last one. Under trio,
    `await nursery.start(run_qdevice, name, vote)` returns the `QuorumDevice` once registered.

    `name`, `address`, `server_uids`, `master_wins` and what is raised are as with `QuorumDevice`: at the
    start what entering it raises, later what its `cast` raises.
    """
    if not (math.isfinite(interval) and interval > 0):
        raise ValueError(f"an interval is a positive number of seconds, not {interval!r}")
    survive_upgrades()
    device = QuorumDevice(
        name,
        address=address,
        master_wins=master_wins,
        leave_registered=leave_registered,
        server_uids=server_uids,
    )
    with recording(name, address) as record:
        await _Rounds(device, vote, interval, (record, report)).run(task_status)


class _Rounds:
    """Round after round with a registered device."""

    def __init__(
        self, device: QuorumDevice, vote: Vote, interval: float, reports: Sequence[OnBallot | None]
    ) -> None:
        self._device = device
        self._vote = vote
        self._interval = interval
        self._reports = reports
        self._told: tuple[bool | None, str] | None = None
        self._has_voted = False
        """Whether corosync has accepted an answer of this device, True or False."""

    async def run(self, task_status: trio.TaskStatus[QuorumDevice] | None) -> NoReturn:
        patience, started = Patience(), False
        while True:
            try:
                async with self._device as device:
                    if task_status is not None and not started:
                        task_status.started(device)
                    started = True
                    patience.reset()
                    while True:
                        await self._decide_and_cast()
            except (*REFUSALS, Library, QueueFull, TryAgain) as error:
                # A reload of corosync.conf may exclude devices, and another one may allow them again.
                refused = isinstance(error, Access)
                if not (self._has_voted if refused else started):
                    raise
                self._tell(Ballot(None, str(error) if refused else f"corosync cannot be reached: {error}"))
                patience.failed(error)
                await patience.wait()

    async def _decide_and_cast(self) -> None:
        view = await self._device.next_view(self._interval)
        ballot = await self._decide(view)
        # An old answer may have become untrue, such as after SIGSTOP.
        prompt = replace(view, deadline=min(view.deadline, current_time() + ANSWER_LIFE))
        self._tell(await self._cast(prompt, ballot))

    def _tell(self, ballot: Ballot) -> None:
        """Report a ballot, and log it if it differs from the last one."""
        now = (ballot.vote, ballot.reason)
        if now != self._told:
            level = logging.WARNING if ballot.reason.startswith(DECISION_FAILED) else logging.INFO
            _log.log(
                level,
                "quorum device %s %s: %s",
                *map(printable, (self._device.name, ballot.effect, ballot.reason)),
            )
            self._told = now
        for report in filter(None, self._reports):
            report(ballot)

    async def _decide(self, view: View) -> Ballot:
        """The decision's answer, unless the membership changes or the time is up first."""
        reason = LATE
        lost: CsError | None = None

        async def watch(cancel: Callable[[], object]) -> None:
            nonlocal reason, lost
            with move_on_after(view.time_left):
                try:
                    await self._device.changed()
                except CsError as error:
                    lost = error
                reason = CHANGED
            cancel()

        answer = await run_beside(partial(self._ask, view), watch)
        if lost is not None:
            raise lost
        return answer or Ballot(None, reason, view.ring_id)

    async def _ask(self, view: View) -> Ballot:
        try:
            answer = self._vote(view)
            if isawaitable(answer):
                answer = await answer
            if not isinstance(answer, bool):
                raise TypeError(f"a decision returns True or False, not {answer!r}")
        except Exception as error:
            reason = f"{DECISION_FAILED}: {type(error).__name__}: {error}"
            if (False, reason) != self._told and not isinstance(error, OSError | CsError):
                _log.warning("quorum device %s: the decision failed", self._device.name, exc_info=error)
            return Ballot(False, reason, view.ring_id)
        reason = getattr(self._vote, "reason", "") or (SAID_YES if answer else SAID_NO)
        return Ballot(answer, reason, view.ring_id)

    async def _cast(self, view: View, ballot: Ballot) -> Ballot:
        if ballot.vote is None:
            return ballot
        try:
            await self._device.cast(ballot.vote, view)
        except MessageError as error:
            if not error.is_answer:
                raise
            return replace(ballot, vote=None, reason=CHANGED)
        except Timeout:
            return replace(ballot, vote=None, reason=LATE)
        except TryAgain as error:
            return replace(ballot, vote=None, reason=str(error))
        self._has_voted = True
        return ballot
