"""Threshold ranges in the format of the Monitoring Plugins guidelines.

A range describes the acceptable values, and any other value triggers an alert. "10" means 0 to 10, "1:" means
at least 1, "~:5" means at most 5, and "@2:4" means everything except 2 to 4.
"""

from __future__ import annotations

import math
import re
from typing import Final

_NUMBER: Final = r"-?\d+(?:\.\d+)?"
_RANGE: Final = re.compile(rf"(?P<inverted>@)?(?:(?P<start>~|{_NUMBER})?:)?(?P<end>{_NUMBER})?")


def allows(text: str, value: float) -> bool:
    """Return True if the range `text` accepts `value`, and False if `value` should trigger an alert.

    Raises:
        ValueError: If `text` is not a valid range.
    """
    match = _RANGE.fullmatch(text)
    if not text or match is None:
        raise ValueError(f"invalid range {text!r}; examples of valid ranges: 10, 1:, ~:5, 1:5, @1:5")
    start = -math.inf if match["start"] == "~" else float(match["start"] or 0)
    end = float(match["end"] or math.inf)
    if start > end:
        raise ValueError(f"invalid range {text!r}: the start is greater than the end")
    inside = start <= value <= end
    if match["inverted"]:
        return not inside
    return inside
