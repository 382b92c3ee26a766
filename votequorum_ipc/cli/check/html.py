"""`check --html`: write the report as a web page."""

from __future__ import annotations

from collections.abc import Collection
from importlib.util import find_spec
from pathlib import Path

from ..._util.extras import missing_package
from ..common import print_error
from .results import Result


def write_page(result: Result, file: Path, accepted: Collection[str]) -> bool:
    """Write the page to `file`. On failure, print an error and return False."""
    if find_spec("jinja2") is None:
        print_error(missing_package("--html", "jinja2", extra="cli"), "check")
        return False
    from ...check._rendering.html_page import page  # requires jinja2

    html = page(
        result.source.name,
        result.report,
        result.warnings,
        result.estimate,
        sections=result.closing_sections(),
        accepted=accepted,
    )
    try:
        file.write_text(html, encoding="utf-8", errors="backslashreplace")
    except OSError as error:
        print_error(f"cannot write {file}: {error.strerror}", "check")
        return False
    return True
