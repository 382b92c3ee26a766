"""`check --html`: write the report as a web page."""

from __future__ import annotations

import re
from collections.abc import Collection
from importlib.util import find_spec
from pathlib import Path
from typing import Final

import click

from ..._util.extras import missing_package
from ...cluster.corosync_conf.files import read_content
from ..common import print_error, printable
from .results import Result

_SECTION: Final = re.compile(rb"^[ \t]*(totem|nodelist|quorum)\s*\{", re.MULTILINE)


def validate_destination(file: Path) -> None:
    """Raise `click.UsageError` if the page would overwrite a corosync.conf, even an invalid one."""
    try:
        if not file.is_file():  # Reading a pipe or a terminal would block.
            return
        content = read_content(file)
    except OSError:
        return
    is_report = b"</html>" in content  # An earlier report can quote a section.
    if _SECTION.search(content) and not is_report:
        name = printable(str(file))
        raise click.UsageError(f"--html takes the name of the report, but {name} is a corosync.conf")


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
