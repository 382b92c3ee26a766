"""The timeline as files: a picture of the screen (SVG) for people, and JSON with all lines for programs.

Strategy: a file is always new. It is never overwritten, and never opened through an existing link. If a name
is taken, the next number is tried.
"""

from __future__ import annotations

import itertools
import re
import time
from pathlib import Path
from typing import Any

from .._util.printing import json_text, utc_text
from .timeline import Timeline

_REMOTE_FONTS = re.compile(r"@font-face\s*{.*?}\s*", re.DOTALL)
"""Matches the web fonts that textual asks for; without them, the viewer uses its own font."""


def save(timeline: Timeline, picture: str, directory: Path, now: float) -> tuple[Path, Path]:
    """Write the picture of the screen and the timeline, and return the two files. Raises `OSError`, and
    leaves nothing then."""
    texts = {
        "svg": without_remote_fonts(picture),
        "json": json_text(timeline_json(timeline, now), indent=1) + "\n",
    }
    name = time.strftime("votequorum-timeline-%Y%m%d-%H%M%S", time.localtime(now))
    for number in itertools.count(1):
        stem = name if number == 1 else f"{name}-{number}"
        files: list[Path] = []
        try:
            for kind, text in texts.items():
                path = directory / f"{stem}.{kind}"
                with path.open("x", encoding="utf-8", errors="backslashreplace") as file:
                    files.append(path)
                    file.write(text)
        except OSError as error:
            for path in files:
                path.unlink()
            if not isinstance(error, FileExistsError):
                raise
        else:
            return files[0], files[1]
    raise AssertionError("numbers do not end")


def timeline_json(timeline: Timeline, now: float) -> dict[str, Any]:
    return {
        "time": utc_text(now),
        "dropped": timeline.dropped,
        "periods": [
            {"since": utc_text(period.since), "state": period.state.name} for period in timeline.periods
        ],
        "changes": [
            {**line.line(), "text": line.text, "cause": line.cause or None} for line in timeline.lines
        ],
    }


def without_remote_fonts(svg: str) -> str:
    """Let a picture by textual load nothing from the network."""
    return _REMOTE_FONTS.sub("", svg).replace("Fira Code", "DejaVu Sans Mono")
