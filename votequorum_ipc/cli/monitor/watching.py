"""The core of `monitor`, which watches quorum and link status and reports each change as a `Notice`.

One task waits for quorum changes, using an `EagerWatcher`. A second task polls the links. With `--exec`, a
third task needs the current state each time it is about to run the user's command. It has the first task make
that query, because a watcher only gives one task each change exactly once.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Final

import trio

from ...errors import Access, Security
from ...node._formatting.json_values import overview_json
from ...node._formatting.notices import Notice, NoticeTracker
from ...node.overview import Observer, Overview
from ...node.watch import EagerWatcher
from ...types import QuorumState, QuorumType, QuorumView

LINK_SECONDS: Final = 2.0
"""How often to poll the links, in seconds. We have to poll because corosync doesn't report link changes."""

_LINK_TIMEOUT: Final = 0.5
"""How many seconds to wait for the link status.

If the query times out, we report the cluster state without any link information.
"""


class Watching:
    """Watches a corosync daemon, and reconnects whenever the daemon restarts.

    Args:
        address: The daemon's address, or None for the local corosync.
        timeout: If corosync doesn't respond within this many seconds, we report quorum as unknown.
        on_notice: Called with every notice, in order.
    """

    def __init__(self, address: str | None, timeout: float, on_notice: Callable[[Notice], None]) -> None:
        watcher = EagerWatcher(address, patience=timeout, require_provider=False)
        self._observer = Observer(watcher=watcher)
        self._on_notice = on_notice
        self._news = NoticeTracker()
        self._request: trio.Event | None = None
        """If `now` is waiting for a query that has yet to start, the event to set afterwards."""
        self._wait_scope = trio.CancelScope()
        self._view: QuorumView | None = None

    async def run(self) -> None:
        """Watch the daemon until cancelled.

        If the daemon denies access or can't be trusted, and no query has succeeded yet, we raise an `Access`
        or `Security` error. After the first successful query, we report these errors like any other outage.
        """
        async with self._observer, trio.open_nursery() as nursery:
            await self._query()
            nursery.start_soon(self._poll_links)
            while True:
                if self._request is None:
                    await self._wait_for_change()
                else:
                    await self._query()

    async def now(self) -> QuorumView:
        """Have `run` query the current state. All earlier changes are reported before this returns."""
        if self._request is None:
            self._request = trio.Event()
        self._wait_scope.cancel()
        await self._request.wait()
        assert self._view is not None
        return self._view

    async def _query(self) -> None:
        request = self._request
        self._request = None
        await self._handle_view(await self._observer.watcher.current())
        if request is not None:
            request.set()

    async def _wait_for_change(self) -> None:
        view = None
        self._wait_scope = trio.CancelScope()
        with self._wait_scope:
            view = await anext(self._observer.watcher)
        if view is not None:
            await self._handle_view(view)

    async def _handle_view(self, view: QuorumView) -> None:
        if isinstance(view.error, Access | Security) and not self._news.names:
            raise view.error
        self._view = view
        for notice in self._news.of_view(view):
            if notice.event == "status":
                notice = await self._with_overview(notice, view)
            self._on_notice(notice)

    async def _with_overview(self, notice: Notice, view: QuorumView) -> Notice:
        overview = Overview(view.reported)
        with trio.move_on_after(_LINK_TIMEOUT):
            overview = await self._observer.read(view)
        return replace(notice, values=overview_json(overview), overview=overview)

    async def _poll_links(self) -> None:
        while True:
            await trio.sleep(LINK_SECONDS)
            overview = await self._observer.read(self._view)
            if overview.links is not None and overview.statistics is not None:
                for notice in self._news.of_links(overview.links):
                    self._on_notice(notice)


def state_now(view: QuorumView | None) -> QuorumState:
    """Return the quorum state.

    If there is no quorum provider, corosync always claims to be quorate, so we return UNKNOWN instead.
    """
    if view is None:
        return QuorumState.UNKNOWN
    if view.status is not None and view.status.quorum_type is QuorumType.FREE:
        return QuorumState.UNKNOWN
    return view.state
