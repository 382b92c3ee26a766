"""Saves the whole timeline as an SVG image and as JSON.

The files are created with O_EXCL, so saving never overwrites a file or follows a symbolic link. If a file
name is taken, we append a number to it.
"""

from __future__ import annotations

import io
import itertools
import re
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from rich.console import Console

from ...._util.printing import json_text, pluralize, utc_text
from .panes import LEGEND, history_bar, notice_lines
from .timeline import Timeline

_IMAGE_COLUMNS: Final = 100

_REMOTE_FONTS: Final = re.compile(r"@font-face\s*{.*?}\s*", re.DOTALL)


def save(timeline: Timeline, directory: Path, now: float, span: float) -> tuple[Path, Path]:
    """Write the timeline to two new files.

    Args:
        timeline: The timeline to save.
        directory: Where to create the files.
        now: The current time, in seconds since the Epoch.
        span: The number of seconds that the image's history bar covers.

    Returns:
        The paths of the SVG file and the JSON file.

    Raises:
        OSError: If a file cannot be written. No partial files are left behind.
    """
    image = timeline_svg(timeline, now, span)
    data = json_text(timeline_json(timeline, now), indent=1) + "\n"
    name = time.strftime("votequorum-timeline-%Y%m%d-%H%M%S", time.localtime(now))
    for number in itertools.count(1):
        stem = name if number == 1 else f"{name}-{number}"
        svg_path = directory / f"{stem}.svg"
        json_path = directory / f"{stem}.json"
        try:
            _create_files({svg_path: image, json_path: data})
        except FileExistsError:
            continue
        return svg_path, json_path
    raise AssertionError("unreachable")


def _create_files(contents: Mapping[Path, str]) -> None:
    """Create either all of the files or none."""
    created = []
    try:
        for path, text in contents.items():
            with path.open("x", encoding="utf-8", errors="backslashreplace") as file:
                created.append(path)
                file.write(text)
    except OSError:
        for path in created:
            path.unlink()
        raise


def timeline_json(timeline: Timeline, now: float) -> dict[str, Any]:
    """Return the timeline in the format that docs/reference/json.md describes."""
    periods = [{"since": utc_text(period.since), "state": period.state.name} for period in timeline.periods]
    changes = []
    for line in timeline.lines:
        for change in line.merged or (line,):
            changes.append(
                {
                    **change.line(),
                    "time": utc_text(line.at),
                    "text": change.text,
                    "cause": change.cause or None,
                }
            )
    return {"time": utc_text(now), "dropped": timeline.dropped, "periods": periods, "changes": changes}


def timeline_svg(timeline: Timeline, now: float, span: float) -> str:
    """Render the history bar and every line of the timeline, including those that are off screen."""
    console = Console(
        record=True,
        width=_IMAGE_COLUMNS,
        file=io.StringIO(),
        force_terminal=True,
        color_system="truecolor",
        highlight=False,
    )
    console.print(history_bar(timeline, now, span, _IMAGE_COLUMNS), LEGEND, "", sep="\n")
    for line in reversed(timeline.lines):
        console.print(*notice_lines(line, now, _IMAGE_COLUMNS), sep="\n")
    if timeline.dropped:
        console.print(f"{pluralize(timeline.dropped, 'older change')} dropped")
    title = time.strftime("Quorum until %Y-%m-%d %H:%M:%S", time.localtime(now))
    return without_remote_fonts(console.export_svg(title=title))


def without_remote_fonts(svg: str) -> str:
    """Remove the web fonts from an SVG exported by rich or textual, so that it loads nothing remotely."""
    return _REMOTE_FONTS.sub("", svg).replace("Fira Code", "DejaVu Sans Mono")
