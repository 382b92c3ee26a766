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

from .stage import Stage, TestDevice, in_asyncio, rows_of, staged

SCREENS = Path(__file__).parent / "screens"


def assert_matches_snapshot(name: str, stage: Stage) -> None:
    """Assert that the screen matches the snapshot called `name`."""
    text = stage.text()
    assert all(len(row) <= stage.app.size.width for row in text.splitlines())
    assert len(text.splitlines()) == stage.app.size.height
    file = SCREENS / f"{name}.txt"
    if os.environ.get("UPDATE_SCREENS"):
        file.write_text(text)
    assert text == file.read_text()


@in_asyncio
async def test_unknown_before_first_response() -> None:
    async with staged() as stage:
        assert_matches_snapshot("nothing-known", stage)


@in_asyncio
async def test_three_nodes_with_links(three: SimulatedClusterProxy) -> None:
    async with staged(three.address(1)) as stage:
        assert_matches_snapshot("three-nodes", stage)


@in_asyncio
async def test_partition_and_heal(
    three: SimulatedClusterProxy,
) -> None:
    async with staged(three.address(1)) as stage:
        stage.clock.pass_time(600)
        await stage.ask()
        stage.clock.pass_time(1)
        three.partition({1}, {2, 3})
        await stage.ask()
        assert_matches_snapshot("alone", stage)
        stage.clock.pass_time(300)
        three.heal()
        await stage.ask()
        assert_matches_snapshot("together-again", stage)


@in_asyncio
async def test_device_votes_no(with_device: SimulatedClusterProxy) -> None:
    with contextlib.closing(TestDevice(with_device.address(1))) as device:
        device.votes(True)
        async with staged(with_device.address(1)) as stage:
            stage.clock.pass_time(60)
            with_device.kill(3)
            device.votes_on_change(True)
            await stage.ask()
            stage.clock.pass_time(60)
            with_device.kill(2)
            device.votes_on_change(False)
            await stage.ask()
            await stage.press("down", "down", "down")
            assert_matches_snapshot("device-votes-no", stage)


@in_asyncio
async def test_daemon_death_and_restart(three: SimulatedClusterProxy) -> None:
    async with staged(three.address(1)) as stage:
        stage.clock.pass_time(5)
        three.kill(1)
        await stage.ask()
        assert_matches_snapshot("daemon-gone", stage)
        stage.clock.pass_time(5)
        three.up(1)
        await stage.ask()
        assert_matches_snapshot("daemon-back", stage)


@in_asyncio
async def test_node_list_scrolls_to_selection() -> None:
    with simulated_cluster_in_thread(16) as cluster:
        cluster.kill(7)
        async with staged(cluster.address(1)) as stage:
            await stage.press(*["down"] * 11)
            assert_matches_snapshot("sixteen-nodes", stage)


@in_asyncio
async def test_large_terminal_has_legend(three: SimulatedClusterProxy) -> None:
    async with staged(three.address(1), size=(120, 32)) as stage:
        assert_matches_snapshot("large", stage)


def test_no_color_keeps_same_text(three: SimulatedClusterProxy, monkeypatch: pytest.MonkeyPatch) -> None:
    coloured = asyncio.run(_screenshots(three))
    monkeypatch.setenv("NO_COLOR", "1")
    three.up(2, 3)
    plain = asyncio.run(_screenshots(three))
    for (word, with_colour), without in zip(coloured.items(), plain.values(), strict=True):
        assert rows_of(without)[0].startswith(f" {word} ")
        assert _without_rings(with_colour) == _without_rings(without)
        assert _colours(with_colour)
        assert not _colours(without)
        if word == "NOT QUORATE":
            assert _fill(without, "MISSING") == _fill(without, "Timeline")


async def _screenshots(cluster: SimulatedClusterProxy) -> dict[str, str]:
    """Return a screenshot for each quorum state, keyed by the name of the state."""
    async with staged(cluster.address(1)) as stage:
        pictures = {"QUORATE": stage.app.export_screenshot()}
        cluster.kill(2, 3)
        await stage.ask()
        pictures["NOT QUORATE"] = stage.app.export_screenshot()
        await stage.pass_time(2000)
        pictures["UNKNOWN"] = stage.app.export_screenshot()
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
