"""A harness that runs the live display with a fake clock, and lets a test read the screen.

We take the text from textual's screenshot export, so it matches what a terminal would show. Updates come from
a simulated cluster through the same calls as in production, but the test controls when they happen.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import html
import math
import re
from collections.abc import AsyncIterator, Callable, Coroutine
from dataclasses import replace
from pathlib import Path
from typing import Any

from textual.pilot import Pilot

from harness.waiting import DEADLINE
from votequorum_ipc import NodelistNotification, blocking
from votequorum_ipc.cli.monitor.live.app import LiveApp, ScreenClock
from votequorum_ipc.node.overview import Observer
from votequorum_ipc.node.watch import EagerWatcher

NOON = 1_795_176_000.0
"""2026-11-20 12:00:00 UTC."""

_TEXT = re.compile(r'<text class="[^"]*" x="([\d.]+)"[^>]*clip-path="url\(#[^"]*-line-(\d+)\)">(.*?)</text>')
_CELL_WIDTH = 12.2


def in_asyncio(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Run a test under asyncio, which textual uses."""

    @functools.wraps(test)
    def run(*args: Any, **options: Any) -> None:
        asyncio.run(test(*args, **options))

    return run


class FakeClock(ScreenClock):
    """A clock that only advances when you call `advance`."""

    def __init__(self) -> None:
        self.seconds = 0.0
        super().__init__(lambda: NOON + self.seconds, lambda: self.seconds)

    def advance(self, seconds: float) -> None:
        """Advance the clock."""
        self.seconds += seconds


class AppDriver:
    """A running app, together with the observer that feeds it."""

    def __init__(self, app: LiveApp, pilot: Pilot[None], clock: FakeClock) -> None:
        self.app = app
        self.pilot = pilot
        self.clock = clock
        self._observer: Observer
        self._resources = contextlib.AsyncExitStack()

    async def watch(self, address: str) -> None:
        """From now on, query the node at this address."""
        # With a timeout, a query that is stalled for two seconds would be reported as a pending decision.
        observer = Observer(watcher=EagerWatcher(address, patience=math.inf), seconds=DEADLINE)
        self._observer = await self._resources.enter_async_context(observer)

    async def poll(self) -> None:
        """Query quorum and links, and display the results."""
        overview = await self._observer.read()
        self.app.update_view(replace(overview.view, asked_at=self.clock.seconds))
        self.app.update_links(overview.links, overview.statistics)
        await self.pilot.pause()

    async def press(self, *keys: str) -> None:
        """Press keys."""
        await self.pilot.press(*keys)
        await self.pilot.pause()

    async def advance(self, seconds: float) -> None:
        """Advance the clock and redraw, as the app's once-per-second timer would."""
        self.clock.advance(seconds)
        self.app.redraw()
        await self.pilot.pause()

    def rows(self) -> list[str]:
        """Return the text on the screen, as a list of rows."""
        return rows_of(self.app.export_screenshot())

    def text(self) -> str:
        """Return the text on the screen, as a single string."""
        return "\n".join(self.rows()) + "\n"

    async def aclose(self) -> None:
        """Close the connections."""
        await self._resources.aclose()


@contextlib.asynccontextmanager
async def drive_app(
    address: str | None = None,
    *,
    size: tuple[int, int] = (80, 24),
    directory: Path | None = None,
    timeout: float = 1000,
) -> AsyncIterator[AppDriver]:
    """Run the app on a screen of the given size. If `address` is given, query that node once."""
    clock = FakeClock()
    app = LiveApp(None, timeout=timeout, clock=clock, directory=directory)
    async with app.run_test(size=size) as pilot:
        driver = AppDriver(app, pilot, clock)
        try:
            if address is not None:
                await driver.watch(address)
                await driver.poll()
            yield driver
        finally:
            await driver.aclose()


def rows_of(svg: str) -> list[str]:
    """Extract the rows of text from an SVG that was exported by rich or textual."""
    rows: dict[int, str] = {}
    for x, number, text in _TEXT.findall(svg):
        column = round(float(x) / _CELL_WIDTH)
        rows[int(number)] = rows.get(int(number), "").ljust(column) + html.unescape(text).replace("\xa0", " ")
    return [rows.get(number, "").rstrip() for number in range(max(rows, default=-1) + 1)]


class FakeDevice:
    """A quorum device that only votes when the test tells it to."""

    def __init__(self, address: str) -> None:
        self._handle = blocking.Votequorum.initialize(address=address)
        self._handle.qdevice_register("witness")
        self._handle.trackstart()
        self._ring_id = blocking.cluster_status(address).ring_id

    def vote(self, yes: bool) -> None:
        """Cast a vote for the known membership."""
        self._handle.qdevice_poll("witness", yes, self._ring_id)

    def vote_on_change(self, yes: bool) -> None:
        """Wait for a new membership, and cast a vote for it."""
        for event in self._handle.events(timeout=DEADLINE):
            if isinstance(event, NodelistNotification) and event.ring_id != self._ring_id:
                self._ring_id = event.ring_id
                break
        self.vote(yes)

    def close(self) -> None:
        """Close the connection."""
        self._handle.finalize()
