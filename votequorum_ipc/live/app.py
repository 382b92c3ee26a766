"""The textual program: it keeps the last answers, the timeline and the user's choices.

Strategy: every second, and at every piece of news, it draws everything again from the current data. So an old
answer leaves the screen even if nothing else happens.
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

from .._util.kernel import boottime
from .._util.printing import printable
from ..node.links import Statistics
from ..node.overview import Observer
from ..types import ClusterStatus, Link, QuorumState, QuorumView
from . import panes
from .outlook import outlook
from .saving import save
from .standing import NOT_ASKED, TICK, known_now
from .timeline import Timeline

SPANS: Final = (900.0, 3600.0, 4 * 3600.0, 24 * 3600.0)
"""The choices for how many seconds the strip shows."""

_KEYS: Final = "q Quit   Up/Down Node   PgUp/PgDn Timeline   t Time span   s Save timeline"

_LEGEND_HEIGHT: Final = 30
"""With fewer lines there is no room for the strip's legend."""

_NARROWEST: Final = 20
"""Columns that every part has room in. A narrower terminal cuts them off."""


@dataclass
class ScreenClock:
    """The two clocks of the screen: the time of day, and the clock for ages."""

    time_of_day: Callable[[], float] = time.time
    elapsed: Callable[[], float] = boottime


class Pane(Widget):
    def __init__(self, draw: Callable[[int, int], Iterable[Text]], name: str) -> None:
        """`draw` returns the lines for a width and a height."""
        super().__init__(id=name)
        self._draw = draw

    def draw(self, width: int, height: int) -> list[Text]:
        """Return the lines, cut at the width."""
        return [line[:width] for line in self._draw(max(width, _NARROWEST), height)]

    def render(self) -> Text:
        return Text("\n", no_wrap=True).join(self.draw(self.size.width, self.size.height))

    def get_content_height(self, container: Size, viewport: Size, width: int) -> int:
        return len(self.draw(width, viewport.height))


class LiveApp(App[None]):
    tick = TICK
    links_pause = 2.0
    """Seconds between two questions about links, which corosync does not announce."""
    scene_seconds = 6.0
    """Seconds between two scenes of a demonstration."""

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
        patience: float,
        directory: Path | None = None,
        scenes: Iterator[str] | None = None,
        clock: ScreenClock | None = None,
    ) -> None:
        """The `observer` has a watcher with this `patience`. Without one there is no news.

        `scenes` plays a demonstration. The timeline is saved in `directory`, the current one by default.
        """
        # For NO_COLOR, textual leaves out the terminal's own colours. Others become greys, some too dark.
        super().__init__(ansi_color=bool(os.environ.get("NO_COLOR")) or None)
        self.timeline = Timeline()
        self.known = NOT_ASKED
        """The data that the screen shows."""
        self._observer = observer
        self._limit = patience + 2 * TICK
        """How many seconds old a view may be."""
        self._directory = directory or Path.cwd()
        self._scenes = scenes
        self._clock = clock or ScreenClock()
        self._view: QuorumView | None = None
        self._links: Sequence[Link] | None = None
        self._last: ClusterStatus | None = None
        """The last known status, for the names of nodes."""
        self._selected: int | None = None
        self._offset = 0
        self._span = SPANS[1]
        self._message = ""

    # --- news ---

    async def _follow(self, observer: Observer) -> None:
        """Ask corosync until cancelled. Quorum waits for nothing else, so links have their own task."""
        async with observer, asyncio.TaskGroup() as tasks:
            self.take_view(await observer.watcher.current())
            tasks.create_task(self._follow_links(observer))
            while True:
                try:
                    async with asyncio.timeout(self.tick):
                        view = await anext(observer.watcher)
                except TimeoutError:  # corosync does not announce everything, and an old answer must not stay
                    view = await observer.watcher.current()
                self.take_view(view)

    async def _follow_links(self, observer: Observer) -> None:
        while True:
            overview = await observer.read(self._view)
            self.take_links(overview.links, overview.statistics)
            await asyncio.sleep(self.links_pause)

    def take_view(self, view: QuorumView) -> None:
        at = self._clock.time_of_day()
        if self._view is not None and view.asked_at - self._view.asked_at > self._limit:
            self._note_silence()
        self._view = view
        self._last = view.status or self._last
        self.timeline.note_view(view, at)
        self.look()

    def take_links(self, links: Sequence[Link] | None, statistics: Statistics | None) -> None:
        self._links = links
        self.timeline.note_links(links, statistics, self._clock.time_of_day())
        self.look()

    def look(self) -> None:
        """Decide what is known at this moment, and draw it."""
        self.known = known_now(self._view, self._clock.elapsed(), self._limit)
        if self.known.state is QuorumState.UNKNOWN and self._view is not None:
            self._note_silence()
        rows = self._rows()
        if rows and self._selected not in {row.node_id for row in rows}:
            self._selected = rows[0].node_id
        for pane in self.query(Pane):
            pane.refresh(layout=True)

    def _note_silence(self) -> None:
        self.timeline.note_silence(self._clock.time_of_day() - self._age())

    def _age(self) -> float:
        return self._clock.elapsed() - self._view.asked_at if self._view else 0.0

    # --- drawing ---

    def compose(self) -> ComposeResult:
        parts = {
            "quorum": self._draw_quorum,
            "nodes": lambda width, height: panes.nodes_table(self._rows(), self._selected, width, height),
            "outlook": self._draw_outlook,
            "hours": self._draw_hours,
            "timeline": self._draw_timeline,
            "message": lambda width, height: panes.message(self._message, width),
            "keys": lambda width, height: [Text(_KEYS)],
        }
        for name, draw in parts.items():
            yield Pane(draw, name)

    def on_mount(self) -> None:
        if self._observer is not None:
            self.run_worker(self._follow(self._observer))
        self.set_interval(1, self.look)
        if self._scenes is not None:
            self._message = "Demo: a simulated cluster with an event every few seconds."
            self.set_interval(self.scene_seconds, self._tell)

    def _tell(self) -> None:
        assert self._scenes is not None
        self._message = f"Demo: {next(self._scenes)}"
        self.look()

    def _draw_quorum(self, width: int, height: int) -> Iterable[Text]:
        known, status = self.known, self.known.status
        since = self.timeline.periods[-1].since if self.timeline.periods else None
        yield panes.heading(known, self._age(), since, self._clock.time_of_day(), width)
        yield panes.votes_bar(status, width)
        yield from panes.reason(known, width)

    def _draw_outlook(self, width: int, height: int) -> Iterable[Text]:
        text = outlook(self.known.status, self._selected, self._last.names if self._last else {})
        yield Text(text, "bold")

    def _draw_hours(self, width: int, height: int) -> Iterable[Text]:
        yield panes.hours(self.timeline, self._clock.time_of_day(), self._span, width)
        if self.size.height >= _LEGEND_HEIGHT:
            yield panes.LEGEND

    def _draw_timeline(self, width: int, height: int) -> Iterable[Text]:
        return panes.timeline_pane(self.timeline, self._offset, self._clock.time_of_day(), width, height)

    def _rows(self) -> list[panes.NodeRow]:
        return panes.node_rows(self.known, self._last, self._links)

    # --- keys ---

    def action_select(self, step: int) -> None:
        nodes = [row.node_id for row in self._rows()]
        if self._selected in nodes:
            position = min(max(nodes.index(self._selected) + step, 0), len(nodes) - 1)
            self._selected = nodes[position]
        self.look()

    def action_scroll(self, step: int) -> None:
        self._offset = min(max(self._offset + step, 0), max(len(self.timeline.lines) - 1, 0))
        self.look()

    def action_span(self) -> None:
        self._span = SPANS[(SPANS.index(self._span) + 1) % len(SPANS)]
        self.look()

    def action_save(self) -> None:
        try:
            picture = self.export_screenshot(title="votequorum-ipc monitor --live")
            svg, json = save(self.timeline, picture, self._directory, self._clock.time_of_day())
        except OSError as error:
            text = printable(str(error))
            self._message = f"The timeline was not saved: {text}. Start this program in a writable directory"
        else:
            self._message = printable(f"Saved as {svg} and {json.name}")
        self.look()


def run_on_terminal(app: LiveApp) -> int:
    """Run the screen until the user ends it, and return the exit code.

    textual restores the terminal only when its program ends by itself, so SIGTERM ends it as a key does.
    """

    async def run() -> None:
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, app.exit)
        await app.run_async()

    asyncio.run(run())
    return app.return_code or 0
