"""In a checkout, a reference page only shows directives, so its note must link to their docstrings.

The note leaves the internal packages to `help()`, so that no reader takes them for part of the API.
"""

from __future__ import annotations

import inspect
import pkgutil
import re
import sys
from pathlib import Path

import pytest

import votequorum_ipc
from harness.host import ROOT

INSTALLATION = Path(votequorum_ipc.__file__).parent.parent
ENTRY = re.compile(r"^\.\. auto(\w+):: ([\w.]+).*((?:\n +:.*)*)", re.MULTILINE)
"""Matches a directive's kind, name and options."""
NOTE = re.compile(r"<!-- source only -->(.*?)<!-- /source only -->", re.DOTALL)
INTERNAL = ("votequorum_ipc/cluster/", "votequorum_ipc/node/", "votequorum_ipc/trace/")
PAGES = [page for page in sorted(ROOT.glob("docs/reference/**/*.md")) if ENTRY.search(page.read_text())]


def file_of_constant(name: str) -> Path:
    """Return the file that assigns a constant or alias, which another module may export."""
    value = pkgutil.resolve_name(name)
    exporter, _, attribute = name.rpartition(".")
    modules = sorted(module for module in sys.modules if module.startswith("votequorum_ipc."))
    for module_name in [exporter, *modules]:
        module = sys.modules[module_name]
        if vars(module).get(attribute) is not value:
            continue
        if re.search(rf"^{attribute}(:| =)", inspect.getsource(module), re.MULTILINE):
            return Path(inspect.getfile(module))
    raise LookupError(name)


def docstring_files(page: Path) -> list[Path]:
    """Return the files that define a page's entries, in the page's order."""
    files = []
    for kind, name, options in ENTRY.findall(page.read_text()):
        if kind == "data":
            files.append(file_of_constant(name))
            continue
        entry = pkgutil.resolve_name(name)
        can_inherit = ":inherited-members:" in options or ":members: " in options
        owners = entry.__mro__ if can_inherit else [entry]
        for owner in owners:
            module = inspect.getmodule(owner)
            if module.__name__.startswith("votequorum_ipc"):
                files.append(Path(inspect.getfile(module)))
    return list(dict.fromkeys(files))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_note_links_to_docstrings(page: Path) -> None:
    note = "".join(NOTE.findall(page.read_text()))
    linked = set(re.findall(r"\.\./(votequorum_ipc/[\w/]+\.py)\)", note))
    files = {str(file.relative_to(INSTALLATION)) for file in docstring_files(page)}
    internal = {file for file in files if file.startswith(INTERNAL)}
    assert linked == files - internal
    assert ("`help()`" in note) == bool(internal)
