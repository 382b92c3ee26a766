"""Follows quorum for as long as a program runs: `async with watch_quorum() as watcher`.

Strategy: nothing runs between calls. A call takes what the daemon has reported since the last one, and asks
for its current state (`follow`). When the daemon is lost, the state is unknown at once, and the next call
looks for it again. `async for` also asks every second, because a daemon that hangs announces nothing.
"""

from __future__ import annotations

import collections
import contextlib
import math
import os
from collections.abc import AsyncIterator, Collection, Iterator
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from functools import partial
from typing import Final

from .._util.kernel import boottime, suspended
from ..addresses import locate
from ..errors import BadHandle, BeingDecided, Busy, CsError, InvalidParam, NotExist, Timeout, TryAgain
from ..ipc.backend import current_time, move_on_after, sleep
from ..ipc.preload import survive_upgrades
from ..types import (
    Change,
    ClusterStatus,
    Connected,
    Lost,
    QuorumChanged,
    QuorumState,
    QuorumType,
    QuorumView,
    RingId,
)
from .explain import why_undecided
from .failover import FailoverTimes
from .follow import Follower
from .services import Reconnecting, Services

CHANGE_LIMIT: Final = 10_000
"""The most changes that one view holds. If there are more, the oldest are dropped and counted."""

PATIENCE: Final = 1.5
"""How many seconds a daemon may take to answer, by default."""

_DECISION_SHARE: Final = 2 / 3
"""The share of `PATIENCE` within which quorum must be decided."""

_INTERVAL: Final = 1.0
"""The most seconds between two questions of `async for`. With short timeouts of totem they are fewer, so that
a program hears of a daemon's silence before the other nodes go on without it."""

_BUSY_PAUSE: Final = 0.1
"""Seconds until the next question to a daemon that could not answer."""

_NO_PROVIDER: Final = (
    "corosync runs without a quorum provider and therefore always calls itself quorate: name one in the "
    "quorum section of corosync.conf (provider: corosync_votequorum) and restart it"
)


class QuorumWatcher(AsyncIterator[QuorumView], AbstractAsyncContextManager["QuorumWatcher"]):
    """Yields views of quorum: `async for view in watcher`, or `await watcher.current()`.

    Made by `watch_quorum`; an async context manager. Raises `Busy` when another task is already asking, and
    `BadHandle` after the block. Cancelling a call loses no change.
    """

    def __init__(
        self,
        address: str | os.PathLike[str] | None,
        server_uids: Collection[int] | None,
        patience: float,
        require_provider: bool,
        decision: float,
    ) -> None:
        """Not public: use `watch_quorum`. `decision` is how many seconds a decision about quorum may take."""
        survive_upgrades()
        self.services = Services(address, server_uids)
        """Not public: for `Observer` and the like."""
        self._patience = patience
        self._decision = decision
        self._require_provider = require_provider
        self._followed = Reconnecting(
            self.services.backoff,
            lambda: Follower.connect(self.services, self._record),
            Follower.aclose,
            limits=(),
            lost=self._note_loss,
        )
        self._connected = False
        self._unreachable: CsError | None = None
        """Why there is no connection, after one has failed or ended."""
        self._interrupted = False
        """Whether the state has changed since the last view, even if it is the same again."""
        self._answered = math.inf
        """When the last answer came."""
        self._suspended = suspended()
        """For how many seconds the machine had been suspended until the last answer."""
        self._timed_out = False
        """Whether a question after the last answer was not answered in time."""
        self._outdated: tuple[RingId, float] | None = None
        """A ring from before a suspension, and until when corosync may still believe to be in it."""
        self._changes: collections.deque[Change] = collections.deque()
        self._dropped = 0
        self._last: QuorumView | None = None
        self._asked_at = 0.0
        self._asked = False
        self._closed = False

    async def __aexit__(self, *exc_info: object) -> None:
        await self.aclose()

    async def __anext__(self) -> QuorumView:
        """Wait for the next view: the first at once, then one after each change.

        Raises what the class says. A failure of the daemon is a view, not an error.
        """
        with self._asking():
            while True:
                await self._until_due()
                view = self._view(await self._query())
                if self._last is None or view.changes or view.dropped or view.state is not self._last.state:
                    return self._taken(view)

    async def current(self) -> QuorumView:
        """The current view. Asks the daemon, or tries once to connect, for at most `patience` seconds."""
        with self._asking():
            return self._taken(self._view(await self._query()))

    async def aclose(self) -> None:
        """End the connections. A task that is asking gets `BadHandle`."""
        self._closed = True
        async with contextlib.aclosing(self.services):
            await self._followed.aclose()

    @contextlib.contextmanager
    def _asking(self) -> Iterator[None]:
        self._check_open()
        if self._asked:
            raise Busy("another task is asking this watcher: give each task its own watcher")
        self._asked = True
        try:
            yield
        finally:
            self._asked = False

    def _check_open(self) -> None:
        if self._closed:
            raise BadHandle("the block of watch_quorum has ended")

    @property
    def failover(self) -> FailoverTimes:
        """Not public: corosync's timeouts, or its defaults while there is no connection."""
        follower = self._followed.current
        return FailoverTimes.of({}) if follower is None else follower.failover

    # --- asking ---

    async def _until_due(self) -> None:
        """Wait for an announcement, but not longer than until the next regular question."""
        if self._last is None or self._changes:
            return
        if self._followed.current is None:
            await self.services.backoff.wait()
        elif not self._timed_out:
            with contextlib.suppress(CsError):
                await self._followed.current.wait(min(_INTERVAL, self.failover.lost / 4))

    def _limits(self) -> tuple[float, float]:
        """The seconds for an answer and for a decision about quorum: see `_INTERVAL` for short timeouts."""
        if self._patience != PATIENCE or self._followed.current is None:
            return self._patience, self._decision
        patience = min(PATIENCE, self.failover.lost / 2)
        return patience, patience * _DECISION_SHARE

    async def _query(self) -> ClusterStatus | CsError:
        """The current status, or why it is unknown."""
        self._asked_at = boottime()
        patience, decision = self._limits()
        with move_on_after(patience):
            try:
                return self._checked(await self._followed.call(partial(self._read_status, decision)))
            except CsError as error:
                self._check_open()
                if isinstance(error, BadHandle):
                    raise  # in another thread, or after a fork: the daemon is not to blame
                self._note_loss(error)
                await self._followed.drop(self._followed.current)
                return error
        self._check_open()
        error = Timeout(f"corosync has not answered for {round(patience, 2):g} s: it hangs, or is stopped")
        follower = self._followed.current
        # Answers that never agreed may be the follower's fault. A new one starts from the current state.
        if follower is None or follower.inconsistent:
            self._note_loss(error)
            await self._followed.drop(follower)
        else:
            self._timed_out = True
        return error

    async def _read_status(self, decision: float, follower: Follower) -> ClusterStatus:
        while True:
            try:
                await self._note_absence(follower)
                status = await follower.read(decision)
                break
            except TryAgain:
                await sleep(_BUSY_PAUSE)
        if not self._connected:
            self._connected, self._unreachable = True, None
            self._record(Connected())
        return status

    async def _note_absence(self, follower: Follower) -> None:
        """Doubt the current ring if corosync or the machine has slept for longer than the token timeout: the
        others may have gone on, and corosync wakes up with its last decision."""
        silent = current_time() - self._answered if self._timed_out else 0.0
        if silent + suspended() - self._suspended > follower.failover.token:
            known = await follower.read(0)
            self._outdated = known.ring_id, current_time() + follower.failover.lost
            self._note_answer()

    def _note_answer(self) -> None:
        self._timed_out, self._answered, self._suspended = False, current_time(), suspended()

    def _checked(self, status: ClusterStatus) -> ClusterStatus:
        """The status. If its ring is in doubt, it says that quorum is being decided."""
        self._note_answer()
        if self._outdated is None:
            return status
        ring_id, until = self._outdated
        if status.ring_id != ring_id or current_time() >= until:
            self._outdated = None
            return status
        return replace(status, quorate=False, margin=None, being_decided=True)

    def _note_loss(self, error: CsError) -> None:
        self._connected = self._timed_out = False
        if type(error) is not type(self._unreachable):
            self._record(Lost(error))
        self._unreachable = error

    # --- views ---

    def _record(self, change: Change) -> None:
        self._interrupted = self._interrupted or isinstance(change, Connected | QuorumChanged)
        self._changes.append(change)
        if len(self._changes) > CHANGE_LIMIT:
            self._changes.popleft()
            self._dropped += 1

    def _view(self, answer: ClusterStatus | CsError) -> QuorumView:
        reported, error = (None, answer) if isinstance(answer, CsError) else (answer, None)
        if reported is not None and reported.being_decided:
            error = BeingDecided(why_undecided(reported))
        elif reported is not None and reported.quorum_type is QuorumType.FREE and self._require_provider:
            error = NotExist(_NO_PROVIDER)
        status, state = None if error else reported, QuorumState.UNKNOWN
        if status is not None:
            state = QuorumState.QUORATE if status.quorate else QuorumState.NOT_QUORATE
        last = self._last
        lasts = last is not None and last.state is state and not self._interrupted
        since = last.since if last is not None and lasts else current_time()
        changes = tuple(self._changes)
        return QuorumView(state, since, status, changes, self._dropped, error, reported, self._asked_at)

    def _taken(self, view: QuorumView) -> QuorumView:
        self._changes.clear()
        self._dropped = 0
        self._interrupted = False
        self._last = view
        return view


def watch_quorum(
    address: str | os.PathLike[str] | None = None,
    *,
    patience: float | None = PATIENCE,
    require_provider: bool = True,
    server_uids: Collection[int] | None = None,
) -> QuorumWatcher:
    """Watch quorum during the block, through restarts of the daemon.

    ```python
    async with watch_quorum() as watcher:
        async for view in watcher:
            if not view.state:
                await stop_services()
    ```

    A view's `state` is current when the view is returned: the daemon was asked after the call. `view.changes`
    is everything reported since the previous view. Nothing runs in between, so a program that has held a view
    for a while asks again, with `await watcher.current()`, before it acts.

    `address` is where the services are: None for corosync on this machine, or an address with "{service}" in
    it; see `votequorum_ipc.ipc.connect`. That also describes `server_uids`, the users whose server is
    trusted; with any other server the state is UNKNOWN. It also is if the daemon takes longer than `patience`
    seconds to answer, or most of that to decide about quorum after nodes were lost or have joined; `error` is
    then `BeingDecided`. By default a program that waits for views hears of either within 3 s, and sooner
    where totem's timeouts are short. None waits for ever.

    A daemon without a quorum provider always calls itself quorate; the state is then UNKNOWN, unless
    `require_provider` is False. Raises `InvalidParam` for an invalid address or patience.
    """
    locate("votequorum", address)
    patience = math.inf if patience is None else patience
    if not patience > 0:
        raise InvalidParam(f"patience is a positive number of seconds, or None: not {patience!r}")
    return QuorumWatcher(address, server_uids, patience, require_provider, patience * _DECISION_SHARE)
