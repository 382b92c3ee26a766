"""The callers. Each one calls `report` whenever it acts on its belief that the node is quorate, or is not.

Run as a program, this module is a caller that prints its reports, so that it can be stopped with SIGSTOP.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable
from typing import Final

import votequorum_ipc
from votequorum_ipc import QuorumView, Timeout, blocking

INTERVAL: Final = 0.2
"""The seconds between two calls of a caller that polls."""

Report = Callable[[bool], None]


def _report_held(report: Report, held: QuorumView | None, new: QuorumView | None) -> QuorumView | None:
    """Report the view that the caller has held until now, and then the new one. Return the latest view."""
    for view in (held, new):
        if view is not None:
            report(bool(view.state))
    if new is None:
        return held
    return new


def next_view(report: Report, stop: threading.Event, *, timeout: float, interval: float) -> None:
    """Loop on the blocking `next_view`, and treat a timeout as "nothing has changed"."""
    held = None
    with blocking.watch_quorum() as watcher:
        while not stop.wait(interval):
            new = None
            with contextlib.suppress(Timeout):
                new = watcher.next_view(timeout=timeout)
            held = _report_held(report, held, new)


def wait_for(report: Report, stop: threading.Event, *, timeout: float) -> None:
    """Loop on `asyncio.wait_for(anext(watcher), timeout)`."""

    async def loop() -> None:
        held = None
        async with votequorum_ipc.watch_quorum() as watcher:
            while not stop.is_set():
                new = None
                with contextlib.suppress(TimeoutError):
                    new = await asyncio.wait_for(anext(watcher), timeout)
                held = _report_held(report, held, new)

    asyncio.run(loop())


def current(
    report: Report, stop: threading.Event, *, idle: threading.Event | None = None, **options: float
) -> None:
    """Poll `current()`, except while `idle` is set. The options are passed to `watch_quorum`."""
    with blocking.watch_quorum(**options) as watcher:
        while not stop.wait(INTERVAL):
            if idle is None or not idle.is_set():
                report(bool(watcher.current().state))


def new_watchers(report: Report, stop: threading.Event) -> None:
    """Create a new watcher for each view."""
    while not stop.wait(2 * INTERVAL):
        with blocking.watch_quorum() as watcher:
            report(bool(watcher.current().state))


if __name__ == "__main__":
    current(lambda quorate: print(int(quorate), flush=True), threading.Event())
