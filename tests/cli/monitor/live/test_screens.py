"""Snapshot tests that compare whole screens with the text files in `screens/`.

We only compare the text, because the exported images differ between textual versions. Set UPDATE_SCREENS=1 to
rewrite the files, and review the changes before you commit them.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
from pathlib import Path

import pytest

from votequorum_ipc.testing import SimulatedClusterProxy, simulated_cluster_in_thread

from .driver import AppDriver, FakeDevice, drive_app, in_asyncio, rows_of

pytestmark = pytest.mark.extended

SCREENS = Path(__file__).parent / "screens"


def assert_matches_snapshot(name: str, driver: AppDriver) -> None:
    """Assert that the screen matches the snapshot called `name`."""
    text = driver.text()
    assert all(len(row) <= driver.app.size.width for row in text.splitlines())
    assert len(text.splitlines()) == driver.app.size.height
    file = SCREENS / f"{name}.txt"
    if os.environ.get("UPDATE_SCREENS"):
        file.write_text(text)
    assert text == file.read_text()


@in_asyncio
async def test_shows_unknown_before_first_response() -> None:
    async with drive_app() as driver:
        assert_matches_snapshot("nothing-known", driver)


@in_asyncio
async def test_healthy_cluster_screen_matches_snapshot(three_nodes: SimulatedClusterProxy) -> None:
    async with drive_app(three_nodes.address(1)) as driver:
        assert_matches_snapshot("three-nodes", driver)


@in_asyncio
async def test_partition_and_heal_screens_match_snapshots(
    three_nodes: SimulatedClusterProxy,
) -> None:
    async with drive_app(three_nodes.address(1)) as driver:
        driver.clock.advance(600)
        await driver.poll()
        driver.clock.advance(1)
        three_nodes.partition({1}, {2, 3})
        await driver.poll()
        assert_matches_snapshot("alone", driver)
        driver.clock.advance(300)
        three_nodes.heal()
        await driver.poll()
        assert_matches_snapshot("together-again", driver)


@in_asyncio
async def test_screen_shows_that_device_is_not_voting(with_device: SimulatedClusterProxy) -> None:
    with contextlib.closing(FakeDevice(with_device.address(1))) as device:
        device.vote(True)
        async with drive_app(with_device.address(1)) as driver:
            driver.clock.advance(60)
            with_device.kill(3)
            device.vote_on_change(True)
            await driver.poll()
            driver.clock.advance(60)
            with_device.kill(2)
            device.vote_on_change(False)
            await driver.poll()
            await driver.press("down", "down", "down")
            assert_matches_snapshot("device-votes-no", driver)


@in_asyncio
async def test_screen_shows_daemon_stopping_and_returning(three_nodes: SimulatedClusterProxy) -> None:
    async with drive_app(three_nodes.address(1)) as driver:
        driver.clock.advance(5)
        three_nodes.kill(1)
        await driver.poll()
        assert_matches_snapshot("daemon-gone", driver)
        driver.clock.advance(5)
        three_nodes.up(1)
        await driver.poll()
        assert_matches_snapshot("daemon-back", driver)


@in_asyncio
async def test_node_list_scrolls_to_selection() -> None:
    with simulated_cluster_in_thread(16) as cluster:
        cluster.kill(7)
        async with drive_app(cluster.address(1)) as driver:
            await driver.press(*["down"] * 11)
            assert_matches_snapshot("sixteen-nodes", driver)


@in_asyncio
async def test_large_terminal_has_legend(three_nodes: SimulatedClusterProxy) -> None:
    async with drive_app(three_nodes.address(1), size=(120, 32)) as driver:
        assert_matches_snapshot("large", driver)


def test_disabling_color_does_not_change_text(
    three_nodes: SimulatedClusterProxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    coloured = asyncio.run(_screenshots(three_nodes))
    monkeypatch.setenv("NO_COLOR", "1")
    three_nodes.up(2, 3)
    plain = asyncio.run(_screenshots(three_nodes))
    for (word, with_colour), without in zip(coloured.items(), plain.values(), strict=True):
        assert rows_of(without)[0].startswith(f" {word} ")
        assert _without_rings(with_colour) == _without_rings(without)
        assert _colours(with_colour)
        assert not _colours(without)
        if word == "NOT QUORATE":
            assert _fill(without, "MISSING") == _fill(without, "Timeline")


async def _screenshots(cluster: SimulatedClusterProxy) -> dict[str, str]:
    """Return a screenshot for each quorum state, keyed by the name of the state."""
    async with drive_app(cluster.address(1)) as driver:
        pictures = {"QUORATE": driver.app.export_screenshot()}
        cluster.kill(2, 3)
        await driver.poll()
        pictures["NOT QUORATE"] = driver.app.export_screenshot()
        await driver.advance(2000)
        pictures["UNKNOWN"] = driver.app.export_screenshot()
        return pictures


def _without_rings(svg: str) -> list[str]:
    return [re.sub(r"ring [0-9a-f.]+ *", "", row) for row in rows_of(svg)]


def _fill(svg: str, word: str) -> str:
    """Return the color of the first text element that contains `word`."""
    [style] = re.findall(rf'<text class="([^"]*)"[^>]*>[^<]*{word}', svg)[:1]
    [colour] = re.findall(rf"\.{style} {{ fill: (#[0-9a-f]{{6}})", svg)
    return str(colour)


def _colours(svg: str) -> set[str]:
    """Return all text colors other than shades of gray."""
    found = set(re.findall(r"-r\d+ { fill: (#[0-9a-f]{6})", svg))
    return {colour for colour in found if not _is_grey(bytes.fromhex(colour[1:]))}


def _is_grey(rgb: bytes) -> bool:
    return max(rgb) - min(rgb) < 8
