"""Tests for how the live display reacts to key presses, stale responses and cluster changes."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import time
import xml.etree.ElementTree as ET
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from textual.pilot import Pilot

from harness.daemon import Daemon
from harness.waiting import DEADLINE, DeadlineError, eventually_async
from votequorum_ipc import Library, Lost, QuorumState, QuorumView
from votequorum_ipc.cli.monitor.live.app import SPANS, LiveApp, Pane
from votequorum_ipc.cli.monitor.live.demo import demo_cluster, scenes
from votequorum_ipc.cli.monitor.live.freshness import POLL_INTERVAL
from votequorum_ipc.node.overview import Observer
from votequorum_ipc.node.watch import EagerWatcher
from votequorum_ipc.testing import SimulatedClusterProxy, simulated_cluster_in_thread

from .driver import NOON, AppDriver, drive_app, in_asyncio, rows_of

# --- keys ---


@in_asyncio
async def test_arrow_keys_select_node(
    three_nodes: SimulatedClusterProxy,
) -> None:
    """The screen predicts the effect of a failure of the selected node."""
    three_nodes.kill(3)
    async with drive_app(three_nodes.address(1)) as driver:
        assert "If alpha fails, the cluster LOSES quorum (1 of 3 votes, 2 needed)" in driver.rows()
        await driver.press("down", "down")
        assert "If gamma fails, nothing changes, because that node is already missing" in driver.rows()
        await driver.press("down", "up")
        assert "If beta fails, the cluster LOSES quorum (1 of 3 votes, 2 needed)" in driver.rows()
        assert [row for row in driver.rows() if row.startswith(">")] == [
            "> beta (2)                member    1      -               2 up, 0.2 ms"
        ]


@pytest.mark.extended
@in_asyncio
async def test_page_keys_scroll_timeline(three_nodes: SimulatedClusterProxy) -> None:
    async with drive_app(three_nodes.address(1)) as driver:
        for _ in range(5):
            three_nodes.kill(3)
            await driver.poll()
            three_nodes.up(3)
            await driver.poll()
        newest = driver.rows()
        await driver.press("pagedown")
        older = driver.rows()
        assert "5 newer above" in "".join(older)
        assert _timeline(older)[:4] == _timeline(newest)[5:9]
        await driver.press(*["pagedown"] * 8)
        assert _timeline(driver.rows())[0] == "12:00:00 + quorate: 3 of 3 votes, 2 needed"
        await driver.press("home")
        assert driver.rows() == newest


def _timeline(rows: list[str]) -> list[str]:
    title = next(number for number, row in enumerate(rows) if row.startswith("Timeline"))
    return rows[title + 1 : -1]


@in_asyncio
async def test_t_key_cycles_time_span(three_nodes: SimulatedClusterProxy) -> None:
    async with drive_app(three_nodes.address(1)) as driver:
        titles = []
        for _ in SPANS:
            titles += [row[:9].rstrip() for row in driver.rows() if row.startswith("Last")]
            await driver.press("t")
    assert titles == ["Last 1 h", "Last 4 h", "Last 24 h", "Last 15 m"]


@pytest.mark.parametrize("key", ["q", "ctrl+c"])
@in_asyncio
async def test_app_exits_on_q_or_ctrl_c(key: str) -> None:
    app = LiveApp(None, timeout=1)
    async with app.run_test() as pilot:
        assert app.return_code is None
        await pilot.press(key)
        await pilot.pause()
        assert app.return_code == 0


@in_asyncio
async def test_s_key_saves_timeline(three_nodes: SimulatedClusterProxy, tmp_path: Path) -> None:
    async with drive_app(three_nodes.address(1), directory=tmp_path) as driver:
        await driver.press("s", "s")
        saved = sorted(path.name for path in tmp_path.iterdir())
        said = "".join(driver.rows()).replace(" ", "")
    first, second = "votequorum-timeline-20261120-120000", "votequorum-timeline-20261120-120000-2"
    assert saved == [f"{second}.json", f"{second}.svg", f"{first}.json", f"{first}.svg"]
    assert f"{tmp_path}/{second}.svgand{second}.json" in said
    changes = json.loads((tmp_path / f"{first}.json").read_text())["changes"]
    assert [change["text"] for change in changes] == ["quorate: 3 of 3 votes, 2 needed"]
    assert "quorate: 3 of 3 votes, 2 needed" in " ".join(rows_of((tmp_path / f"{first}.svg").read_text()))


@in_asyncio
async def test_saved_svg_is_self_contained(tmp_path: Path) -> None:
    """The file must be valid XML with escaped text, and must load nothing from the network."""
    async with drive_app(directory=tmp_path) as driver:
        lost = Lost(Library("\x1b[2J<b>&\x00\udcff<script>"))
        driver.app.update_view(QuorumView(QuorumState.UNKNOWN, 0.0, None, (lost,), 0, lost.error))
        await driver.press("s")
    [svg] = tmp_path.glob("*.svg")
    text = svg.read_text()
    assert ET.fromstring(text).tag == "{http://www.w3.org/2000/svg}svg"
    assert [where for where in ("url(http", 'url("http', "@import", "href") if where in text] == []
    assert "<script>" not in text
    assert any("quorum unknown" in row for row in rows_of(text))


@in_asyncio
async def test_save_error_is_displayed(tmp_path: Path) -> None:
    async with drive_app(directory=tmp_path / "missing") as driver:
        await driver.press("s")
        assert "Cannot save the timeline: [Errno 2] No such file or directory" in " ".join(driver.rows())


# --- stale responses ---


@in_asyncio
async def test_state_is_unknown_if_responses_stop(three_nodes: SimulatedClusterProxy) -> None:
    async with drive_app(three_nodes.address(1), timeout=5) as driver:
        await driver.advance(3)
        assert driver.rows()[0].startswith(" QUORATE  since 12:00:00  (no response for 3 s)")
        await driver.advance(5 + 2 * POLL_INTERVAL - 3 + 0.1)
        assert_shows_unknown(driver)
        assert "Why     retrying: no response for 7 s; last state: quorate" in driver.rows()
        assert "If alpha fails, the outcome is unknown" in driver.rows()


@in_asyncio
async def test_stale_status_is_displayed_as_unknown(
    three_nodes: SimulatedClusterProxy,
) -> None:
    """The period ends with the next response."""
    async with drive_app(three_nodes.address(1), timeout=5) as driver:
        await driver.advance(1)
        await driver.poll()
        await driver.advance(100)
        assert driver.rows()[0].startswith(" UNKNOWN  since 12:00:01")
        await driver.poll()
        assert driver.rows()[0].startswith(" QUORATE  since 12:01:41")
    assert [(period.since - NOON, period.state) for period in driver.app.timeline.periods] == [
        (0, QuorumState.QUORATE),
        (1, QuorumState.UNKNOWN),
        (101, QuorumState.QUORATE),
    ]


@in_asyncio
async def test_state_is_unknown_while_app_is_suspended(three_nodes: SimulatedClusterProxy) -> None:
    async with drive_app(three_nodes.address(1), timeout=5) as driver:
        # Skip the redraw, so that the next thing the app sees is a new response.
        driver.clock.advance(3600)
        await driver.poll()
    assert [(period.since - NOON, period.state) for period in driver.app.timeline.periods] == [
        (0, QuorumState.QUORATE),
        (0, QuorumState.UNKNOWN),
        (3600, QuorumState.QUORATE),
    ]


def assert_shows_unknown(driver: AppDriver) -> None:
    """Assert that nothing on the screen suggests quorum, apart from the history at the bottom."""
    above = "\n".join(driver.rows()).split("Last ")[0].replace("last state: quorate", "")
    assert above.startswith(" UNKNOWN ")
    for word in ("QUORATE", "quorate", "█", "member ", "survives", "keeps"):
        assert word not in above, above


# --- a cluster that changes ---


class SignallingApp(LiveApp):
    """A `LiveApp` that sets the `redrawn` event after every redraw."""

    poll_interval = link_poll_interval = 0.1

    def __init__(self, address: str | None, *, patience: float = 20) -> None:
        observer = Observer(watcher=EagerWatcher(address, patience=patience))
        super().__init__(observer, timeout=patience)
        self.redrawn = asyncio.Event()

    def redraw(self) -> None:
        super().redraw()
        self.redrawn.set()

    async def until(self, state: QuorumState, text: str = "") -> list[str]:
        """Wait until the screen shows `state` and `text`, and return its lines."""
        deadline = time.monotonic() + DEADLINE
        while True:
            self.redrawn.clear()
            rows = [line.plain for pane in self.query(Pane) for line in pane.draw(*self.size)]
            if rows[0].startswith(f" {state.value.upper()} ") and text in "\n".join(rows):
                return rows
            # The app redraws every second, so this wakes up even if nothing else happens.
            await self.redrawn.wait()
            if time.monotonic() > deadline:
                raise DeadlineError("\n".join(rows))


@contextlib.asynccontextmanager
async def running_app(address: str | None, *, patience: float = 20) -> AsyncIterator[SignallingApp]:
    """Run an app that watches a node on its own, as it would in production."""
    app = SignallingApp(address, patience=patience)
    async with app.run_test(size=(100, 40)):
        yield app


@in_asyncio
async def test_partition_and_restart_are_displayed(
    three_nodes: SimulatedClusterProxy,
) -> None:
    async with running_app(three_nodes.address(1)) as app:
        await app.until(QuorumState.QUORATE, "3 of 3, 2 needed")
        three_nodes.partition({1}, {2, 3})
        await app.until(QuorumState.NOT_QUORATE, "beta, gamma are missing")
        three_nodes.heal()
        await app.until(QuorumState.QUORATE)
        three_nodes.kill(1)
        await app.until(QuorumState.UNKNOWN, "retrying")
        await app.until(QuorumState.UNKNOWN, "nothing is listening")
        three_nodes.up(1)
        await app.until(QuorumState.QUORATE, "3 of 3, 2 needed")
        told = [line.text for line in app.timeline.lines]
    assert [text.split(":")[0] for text in told if text.startswith("quor")] == [
        "quorate",
        "quorum lost, activity blocked",
        "quorum gained",
        "quorum unknown",
        "quorate",
    ]


@in_asyncio
async def test_link_failure_is_displayed(three_nodes: SimulatedClusterProxy) -> None:
    async with running_app(three_nodes.address(1)) as app:
        await app.until(QuorumState.QUORATE, "2 up, 0.2 ms")
        three_nodes.link(1, 2, 1, connected=False)
        rows = await app.until(QuorumState.QUORATE, "link 1 to beta is down")
        assert "  beta (2)                member    1      -               1 up, 1 DOWN, 0.2 ms" in rows


@in_asyncio
async def test_state_is_unknown_without_quorum_provider() -> None:
    with simulated_cluster_in_thread(2, provider="") as cluster:
        async with running_app(cluster.address(1)) as app:
            await app.until(QuorumState.UNKNOWN, "without a quorum provider")


@contextlib.asynccontextmanager
async def skipping_ahead(seconds: float) -> AsyncIterator[None]:
    """Keep advancing the event loop's clock by `seconds`, so that timeouts expire without waiting."""
    loop = asyncio.get_running_loop()
    real_time = loop.time
    offset = 0.0
    loop.time = lambda: real_time() + offset

    async def skip() -> None:
        nonlocal offset
        while True:
            await asyncio.sleep(0.05)
            offset += seconds

    async with asyncio.TaskGroup() as tasks:
        skipper = tasks.create_task(skip())
        yield
        skipper.cancel()


@in_asyncio
async def test_state_is_unknown_if_corosync_is_frozen(shm_daemon: Daemon) -> None:
    """The timeout can only expire while the daemon is frozen, however busy the machine is."""
    async with running_app(None, patience=1000) as app:
        rows = await app.until(QuorumState.QUORATE, "1 of 1, 1 needed")
        assert any("does not survive the loss of node1" in row for row in rows)
        with shm_daemon.frozen():
            async with skipping_ahead(1000):
                await app.until(QuorumState.UNKNOWN, "did not respond within 1000 s")
        await app.until(QuorumState.QUORATE, "1 of 1, 1 needed")


# --- the demonstration ---


@pytest.mark.parametrize("width", [1, 10])
@in_asyncio
async def test_state_is_truncated_in_narrow_terminal(
    three_nodes: SimulatedClusterProxy, tmp_path: Path, width: int
) -> None:
    three_nodes.kill(2, 3)
    async with drive_app(three_nodes.address(1), size=(width, 40), directory=tmp_path) as driver:
        await driver.press("s")
        assert driver.rows()[0] == " NOT QUORATE"[:width].rstrip()


@pytest.mark.extended
@in_asyncio
async def test_demo_shows_all_scenes() -> None:
    with demo_cluster() as cluster:
        async with running_app(cluster.address(1)) as app:
            await app.until(QuorumState.QUORATE, "5 of 5, 3 needed")
            played = scenes(cluster)
            sentences = []
            for state, text in _EXPECTED_SCREENS:
                sentences.append(next(played))
                await app.until(state, text)
            assert next(played) == sentences[0]


_EXPECTED_SCREENS = (
    (QuorumState.QUORATE, "4 of 5, 3 needed"),
    (QuorumState.QUORATE, "3 of 5, 3 needed"),
    (QuorumState.NOT_QUORATE, "device witness          votes no"),
    (QuorumState.QUORATE, "3 of 5, 3 needed"),
    (QuorumState.QUORATE, "5 of 5, 3 needed"),
    (QuorumState.QUORATE, "link 1 to beta is down"),
    (QuorumState.NOT_QUORATE, "beta, gamma, delta are missing"),
    (QuorumState.QUORATE, "5 of 5, 3 needed"),
    (QuorumState.UNKNOWN, "retrying"),
    (QuorumState.QUORATE, "5 of 5, 3 needed"),
)
"""What the screen shows after each scene."""


@in_asyncio
async def test_demo_shows_captions() -> None:
    app = LiveApp(None, timeout=1, scenes=(f"sentence {number}." for number in itertools.count()))
    app.scene_interval = 0.01
    async with app.run_test() as pilot:
        await _until_shown(pilot, "Demo: sentence")


async def _until_shown(pilot: Pilot[None], text: str) -> None:
    await eventually_async(lambda: text in "\n".join(rows_of(pilot.app.export_screenshot())))
