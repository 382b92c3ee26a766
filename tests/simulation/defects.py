"""Bugs that the claims must catch. Each one is a context manager that patches the library.

We have either made these mistakes ourselves or could easily make them. If the simulation can't find them
within a few hundred histories, it wouldn't find similar bugs either.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Iterator
from typing import Any, Final
from unittest import mock

import trio

from votequorum_ipc.errors import CsError, Library
from votequorum_ipc.node.follow import Follower
from votequorum_ipc.node.liveness import Liveness
from votequorum_ipc.node.poller import Poller
from votequorum_ipc.node.watch import QuorumWatcher
from votequorum_ipc.qdevice import device, run, withdrawal
from votequorum_ipc.types import ClusterStatus, DispatchFlags, QuorumChanged, QuorumState, QuorumView
from votequorum_ipc.votequorum import Votequorum

Defect = Callable[[], contextlib.AbstractContextManager[Any]]


def _stale() -> contextlib.AbstractContextManager[Any]:
    """A view keeps the last known state while the daemon isn't responding."""
    view = QuorumWatcher._view

    def stale(self: QuorumWatcher, answer: ClusterStatus | CsError) -> QuorumView:
        last = self._views.latest.status if self._views.latest is not None else None
        return view(self, last if last is not None and isinstance(answer, CsError) else answer)

    return mock.patch.object(QuorumWatcher, "_view", stale)


def _undrained() -> contextlib.AbstractContextManager[Any]:
    """Announcements that arrive during a query are ignored."""
    ask = Follower._query

    async def asked(self: Follower) -> ClusterStatus | None:
        with mock.patch.object(self, "drain", return_value=False):
            return await ask(self)

    return mock.patch.object(Follower, "_query", asked)


def _mixed() -> contextlib.AbstractContextManager[Any]:
    """Vote counts are not requested again, so a status may mix data from two points in time."""
    getinfo_all, told = Votequorum.getinfo_all, dict[Votequorum, list[Any]]()

    async def asked(self: Votequorum, nodeids: Any, *, context: int | None = None) -> Any:
        if context is None and 0 not in nodeids:
            return told[self]
        own, *infos = await getinfo_all(self, nodeids, context=context)
        if context is not None:
            told[self], infos[-1] = infos[:-1], own
        return [own, *infos]

    return mock.patch.object(Votequorum, "getinfo_all", asked)


def _dropped_change() -> contextlib.AbstractContextManager[Any]:
    """Every seventh change is lost."""
    record, count = QuorumWatcher._record, 0

    def recorded(self: QuorumWatcher, change: Any) -> None:
        nonlocal count
        count += 1
        if count % 7:
            record(self, change)

    return mock.patch.object(QuorumWatcher, "_record", recorded)


def _repeated_change() -> contextlib.AbstractContextManager[Any]:
    """A change of quorum is reported twice."""
    record = QuorumWatcher._record

    def recorded(self: QuorumWatcher, change: Any) -> None:
        record(self, change)
        if isinstance(change, QuorumChanged):
            record(self, change)

    return mock.patch.object(QuorumWatcher, "_record", recorded)


def _lost_by_cancelling() -> contextlib.AbstractContextManager[Any]:
    """A cancelled query loses the changes."""
    ask = QuorumWatcher._refresh

    async def asked(self: QuorumWatcher) -> QuorumView | None:
        try:
            return await ask(self)
        except BaseException:
            self._views.pending.changes.clear()
            raise

    return mock.patch.object(QuorumWatcher, "_refresh", asked)


def _impatient() -> contextlib.AbstractContextManager[Any]:
    """The watcher waits forever for a daemon that doesn't respond."""
    return mock.patch.object(Liveness, "timeout", math.inf)


def _believes_without_provider() -> contextlib.AbstractContextManager[Any]:
    """A daemon without a provider is trusted."""
    view = QuorumWatcher._view

    def believing(self: QuorumWatcher, answer: ClusterStatus | CsError) -> QuorumView:
        self._require_provider = False
        return view(self, answer)

    return mock.patch.object(QuorumWatcher, "_view", believing)


def _never_again() -> contextlib.AbstractContextManager[Any]:
    """The watcher never reconnects after it loses the connection."""
    answer = Poller._read_status

    async def answered(self: Poller, follower: Follower) -> ClusterStatus | None:
        if self._connected is False:
            raise Library
        return await answer(self, follower)

    return mock.patch.object(Poller, "_read_status", answered)


def _optimistic() -> contextlib.AbstractContextManager[Any]:
    """A node that lost quorum is called quorate if it was quorate in the previous view."""
    view = QuorumWatcher._view

    def optimistic(self: QuorumWatcher, answer: ClusterStatus | CsError) -> QuorumView:
        made = view(self, answer)
        was_quorate = self._views.latest is not None and self._views.latest.state is QuorumState.QUORATE
        if made.state is QuorumState.NOT_QUORATE and was_quorate:
            return QuorumView(
                QuorumState.QUORATE, made.since, made.status, made.changes, made.dropped, made.error
            )
        return made

    return mock.patch.object(QuorumWatcher, "_view", optimistic)


@contextlib.contextmanager
def _late_vote() -> Iterator[None]:
    """A device does not notice a new ring while it decides, and casts its vote for the current one."""

    async def cast(self: Any, vote: bool, view: Any = None) -> None:
        await self._votequorum.dispatch(DispatchFlags.ALL)
        await self._poll(vote, self._schedule.current_round(trio.current_time()))

    async def changed(_: Any) -> None:
        await trio.sleep_forever()

    with mock.patch.multiple(device.QuorumDevice, cast=cast, changed=changed):
        yield


def _undying_decision() -> contextlib.AbstractContextManager[Any]:
    """A decision that fails counts as a yes."""

    async def ask(self: Any, view: Any) -> Any:
        try:
            answer = await self._vote(view)
        except Exception:
            answer = True
        return run.Ballot(answer, run.SAID_YES, view.ring_id)

    return mock.patch.object(run._VotingLoop, "_call_vote", ask)


def _no_withdrawal() -> contextlib.AbstractContextManager[Any]:
    """A device leaves its vote behind without reporting it."""

    async def nothing(*_: Any) -> str:
        return ""

    return mock.patch.object(withdrawal, "_run_step", nothing)


def _sleepy_schedule() -> contextlib.AbstractContextManager[Any]:
    """A device that once said yes keeps polling with that vote."""
    poll = device.QuorumDevice._poll

    async def poll_as_before(self: Any, vote: bool, question: Any) -> None:
        self.__dict__["voted"] = vote or self.__dict__.get("voted", False)
        await poll(self, self.__dict__["voted"], question)

    return mock.patch.object(device.QuorumDevice, "_poll", poll_as_before)


DEFECTS: Final[dict[str, Defect]] = {
    "a view keeps the last known state": _stale,
    "announcements during a query are not seen": _undrained,
    "a status mixes two moments": _mixed,
    "every seventh change is lost": _dropped_change,
    "a change is reported twice": _repeated_change,
    "a cancelled query loses changes": _lost_by_cancelling,
    "a watcher waits forever for a hanging daemon": _impatient,
    "a daemon without a provider is trusted": _believes_without_provider,
    "a lost daemon is not looked for again": _never_again,
    "the loss of quorum is reported one view late": _optimistic,
    "a vote for one ring is cast for another": _late_vote,
    "a decision that fails is a yes": _undying_decision,
    "a device leaves its vote behind": _no_withdrawal,
    "a device that once said yes keeps voting": _sleepy_schedule,
}
