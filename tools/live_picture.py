#!/usr/bin/env python3
"""Generate docs/operations/live.svg, the screenshot of `monitor --live`. Run it with `make pictures`.

This runs the real application against the demo cluster. Only the clock is simulated, so that the screenshot
covers several hours.
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from dataclasses import replace
from pathlib import Path

from votequorum_ipc.cli.monitor.live.app import LiveApp, ScreenClock
from votequorum_ipc.cli.monitor.live.demo import demo_cluster, scenes
from votequorum_ipc.cli.monitor.live.saving import without_remote_fonts
from votequorum_ipc.node.overview import Observer
from votequorum_ipc.testing import SimulatedClusterProxy

SIZE = (88, 32)
MORNING = 1_795_161_600.0
"""2026-11-20 08:00:00 UTC."""

DAY = (40, 45, 5, 11, 8, 30)
"""The minutes that pass before each step of the demo."""

_TIMEOUT = 1200.0


async def picture(cluster: SimulatedClusterProxy) -> str:
    """Play part of the demo, and return a screenshot as SVG."""
    seconds = 0.0
    played = scenes(cluster)
    clock = ScreenClock(lambda: MORNING + seconds, lambda: seconds)
    app = LiveApp(None, timeout=_TIMEOUT, clock=clock)

    async def pass_time(span: float) -> None:
        nonlocal seconds
        until = seconds + span
        while seconds < until:
            seconds = min(seconds + _TIMEOUT, until)
            overview = await observer.read()
            app.update_view(replace(overview.view, asked_at=seconds))
        app.update_links(overview.links, overview.statistics)

    async with (
        app.run_test(size=SIZE) as pilot,
        Observer(cluster.address(1), seconds=60) as observer,
    ):
        await pass_time(1)
        for minutes in DAY:
            await pass_time(minutes * 60)
            next(played)
            await asyncio.sleep(1.5)  # let the simulated cluster settle
            await pass_time(2)
        await pass_time(60)
        await pilot.press("t", "down")
        await pilot.pause()
        return without_remote_fonts(app.export_screenshot(title="votequorum-ipc monitor --live"))


def main(argv: list[str]) -> None:
    os.environ["TZ"] = "UTC"
    time.tzset()
    with demo_cluster() as cluster:
        Path(argv[1] if argv[1:] else "docs/operations/live.svg").write_text(
            asyncio.run(picture(cluster)), encoding="utf-8"
        )


if __name__ == "__main__":
    main(sys.argv)
