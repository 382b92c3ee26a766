"""The Textual application, which holds the latest responses, the timeline and the user's selections.

We redraw the whole screen on every update, and also once per second. That way, we stop showing a stale view
even if no updates arrive.
"""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar, Final

from rich.text import Text
from textual.app import App, ComposeResult
from textual.binding import Binding, BindingType
from textual.geometry import Size
from textual.widget import Widget

from ...._util.kernel import boottime
from ...._util.printing import printable
from ....node.links import Statistics
from ....node.overview import Observer
from ....types import ClusterStatus, Link, QuorumState, QuorumView
from . import panes
from .freshness import INITIAL_VIEW, POLL_INTERVAL, displayed_view
from .job_control import handle_sigcont
from .outlook import outlook
from .saving import save
from .timeline import Timeline

SPANS: Final = (900.0, 3600.0, 4 * 3600.0, 24 * 3600.0)
"""The time spans that the user can choose for the history bar, in seconds."""

_KEYS: Final = "q Quit   Up/Down Node   PgUp/PgDn Timeline   t Time span   s Save timeline"

_MIN_HEIGHT_FOR_LEGEND: Final = 30

_MIN_WIDTH: Final = 20
"""If the terminal is narrower than this, we lay the panes out at this width and then truncate them."""


@dataclass
class ScreenClock:
    """The time sources that the app uses.

    `time_of_day` provides the timestamps that we display. `elapsed` is used to measure how old a view is.
    """

    time_of_day: Callable[[], float] = time.time
    elapsed: Callable[[], float] = boottime


class Pane(Widget):
    """A widget that displays the lines returned by `draw(width, height)`."""

    def __init__(self, draw: Callable[[int, int], Iterable[Text]], name: str) -> None:
        super().__init__(id=name)
        self._draw = draw

    def draw(self, width: int, height: int) -> list[Text]:
        """Return the pane's lines, truncated to `width`."""
        return [line[:width] for line in self._draw(max(width, _MIN_WIDTH), height)]

    def render(self) -> Text:
        return Text("\n", no_wrap=True).join(self.draw(self.size.width, self.size.height))

    def get_content_height(self, container: Size, viewport: Size, width: int) -> int:
        return len(self.draw(width, viewport.height))


class LiveApp(App[None]):
    """The Textual app behind `monitor --live`.

    Args:
        observer: The source of the data. If None, nothing is queried.
        timeout: How many seconds the observer waits for corosync to respond.
        directory: Where to save the timeline. Defaults to the current directory.
        scenes: The steps of a demo; see `demo.scenes`.
        clock: Replaces the real clocks in tests.
    """

    poll_interval = POLL_INTERVAL
    link_poll_interval = 2.0
    """Seconds between link queries. corosync doesn't notify us when a link changes."""
    scene_interval = 6.0
    """Seconds between steps of the demo."""

    ENABLE_COMMAND_PALETTE = False
    CSS = """
    Screen { layout: vertical; overflow: hidden hidden; }
    Pane { height: auto; width: 100%; }
    #nodes { max-height: 45%; margin: 1 0 0 0; }
    #timeline { height: 1fr; margin: 1 0 0 0; }
    #keys { text-style: bold; }
    """
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("q", "quit", "Quit"),
        Binding("ctrl+c", "quit", "Quit", show=False, priority=True),
        Binding("up", "select(-1)", "Node"),
        Binding("down", "select(1)", "Node"),
        Binding("pageup", "scroll(-5)", "Newer"),
        Binding("pagedown", "scroll(5)", "Older"),
        Binding("home", "scroll(-1000000)", "Newest"),
        Binding("t", "span", "Time span"),
        Binding("s", "save", "Save"),
    ]

    def __init__(
        self,
        observer: Observer | None,
        *,
        timeout: float,
        directory: Path | None = None,
        scenes: Iterator[str] | None = None,
        clock: ScreenClock | None = None,
    ) -> None:
        # If NO_COLOR is set, Textual converts its theme colors to grays, some of which are too dark to read.
        # We avoid this by switching to ANSI colors, which Textual simply strips from the output.
        super().__init__(ansi_color=bool(os.environ.get("NO_COLOR")) or None)
        self.timeline = Timeline()
        self.displayed = INITIAL_VIEW
        """The view on the screen. Its state is UNKNOWN if the latest view is stale."""
        self._observer = observer
        self._max_age = timeout + 2 * POLL_INTERVAL
        self._directory = directory or Path.cwd()
        self._scenes = scenes
        self._clock = clock or ScreenClock()
        self._view: QuorumView | None = None
        self._links: Sequence[Link] | None = None
        self._last_status: ClusterStatus | None = None
        """The last known status. We use its node names while the quorum state is unknown."""
        self._selected: int | None = None
        self._offset = 0
        self._span = SPANS[1]
        self._message = ""

    # --- Updates ---

    async def _watch(self, observer: Observer) -> None:
        """Watch quorum until cancelled. Links are polled in another task, so they can't delay updates."""
        async with observer, asyncio.TaskGroup() as tasks:
            self.update_view(await observer.watcher.current())
            tasks.create_task(self._poll_links(observer))
            while True:
                try:
                    async with asyncio.timeout(self.poll_interval):
                        view = await anext(observer.watcher)
                except TimeoutError:
                    # Some changes don't trigger a notification, so we also poll to keep the view fresh.
                    view = await observer.watcher.current()
                self.update_view(view)

    async def _poll_links(self, observer: Observer) -> None:
        while True:
            overview = await observer.read(self._view)
            self.update_links(overview.links, overview.statistics)
            await asyncio.sleep(self.link_poll_interval)

    def update_view(self, view: QuorumView) -> None:
        at = self._clock.time_of_day()
        if self._view is not None and view.asked_at - self._view.asked_at > self._max_age:
            self._record_silence()
        self._view = view
        self._last_status = view.status or self._last_status
        self.timeline.record_view(view, at)
        self.redraw()

    def update_links(self, links: Sequence[Link] | None, statistics: Statistics | None) -> None:
        self._links = links
        self.timeline.record_links(links, statistics, self._clock.time_of_day())
        self.redraw()

    def redraw(self) -> None:
        """Check the age of the latest view, and redraw all panes."""
        self.displayed = displayed_view(self._view, self._clock.elapsed(), self._max_age)
        if self.displayed.state is QuorumState.UNKNOWN and self._view is not None:
            self._record_silence()
        rows = self._rows()
        if rows and self._selected not in {row.node_id for row in rows}:
            self._selected = rows[0].node_id
        for pane in self.query(Pane):
            pane.refresh(layout=True)

    def _record_silence(self) -> None:
        self.timeline.record_silence(self._clock.time_of_day() - self._age())

    def _age(self) -> float:
        if self._view is None:
            return 0.0
        return self._clock.elapsed() - self._view.asked_at

    # --- Drawing ---

    def compose(self) -> ComposeResult:
        parts = {
            "quorum": self._draw_quorum,
            "nodes": lambda width, height: panes.nodes_table(self._rows(), self._selected, width, height),
            "outlook": self._draw_outlook,
            "hours": self._draw_history,
            "timeline": self._draw_timeline,
            "message": lambda width, height: panes.message(self._message, width),
            "keys": lambda width, height: [Text(_KEYS)],
        }
        for name, draw in parts.items():
            yield Pane(draw, name)

    def on_mount(self) -> None:
        if not self.is_headless:
            loop = asyncio.get_running_loop()
            handle_sigcont(lambda: loop.call_soon_threadsafe(self.refresh))
        if self._observer is not None:
            self.run_worker(self._watch(self._observer))
        self.set_interval(1, self.redraw)
        if self._scenes is not None:
            self._message = "Demo: this cluster is simulated, and its state changes every few seconds."
            self.set_interval(self.scene_interval, self._next_scene)

    def _next_scene(self) -> None:
        assert self._scenes is not None
        self._message = f"Demo: {next(self._scenes)}"
        self.redraw()

    def _draw_quorum(self, width: int, height: int) -> Iterable[Text]:
        view = self.displayed
        since = self.timeline.periods[-1].since if self.timeline.periods else None
        yield panes.heading(view, self._age(), since, self._clock.time_of_day(), width)
        yield panes.votes_bar(view.status, width)
        yield from panes.reason(view, width)

    def _draw_outlook(self, width: int, height: int) -> Iterable[Text]:
        names = self._last_status.names if self._last_status else {}
        yield Text(outlook(self.displayed.status, self._selected, names), "bold")

    def _draw_history(self, width: int, height: int) -> Iterable[Text]:
        yield panes.history_bar(self.timeline, self._clock.time_of_day(), self._span, width)
        if self.size.height >= _MIN_HEIGHT_FOR_LEGEND:
            yield panes.LEGEND

    def _draw_timeline(self, width: int, height: int) -> Iterable[Text]:
        return panes.timeline_pane(self.timeline, self._offset, self._clock.time_of_day(), width, height)

    def _rows(self) -> list[panes.NodeRow]:
        return panes.node_rows(self.displayed, self._last_status, self._links)

    # --- Key bindings ---

    def action_select(self, step: int) -> None:
        nodes = [row.node_id for row in self._rows()]
        if self._selected in nodes:
            position = panes.clamp(nodes.index(self._selected) + step, len(nodes) - 1)
            self._selected = nodes[position]
        self.redraw()

    def action_scroll(self, step: int) -> None:
        self._offset = panes.clamp(self._offset + step, len(self.timeline.lines) - 1)
        self.redraw()

    def action_span(self) -> None:
        self._span = SPANS[(SPANS.index(self._span) + 1) % len(SPANS)]
        self.redraw()

    def action_save(self) -> None:
        try:
            svg, json = save(self.timeline, self._directory, self._clock.time_of_day(), self._span)
        except OSError as error:
            self._message = printable(
                f"Cannot save the timeline: {error}. Run monitor in a writable directory."
            )
        else:
            self._message = printable(f"Saved as {svg} and {json.name}")
        self.redraw()


def run_on_terminal(app: LiveApp) -> int:
    """Run the application until the user quits, and return the exit status.

    textual only restores the terminal settings on a normal exit, so we treat SIGTERM like the quit key.
    """

    async def run() -> None:
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, app.exit)
        try:
            await app.run_async()
        finally:
            signal.signal(signal.SIGCONT, signal.SIG_DFL)

    asyncio.run(run())
    return app.return_code or 0
