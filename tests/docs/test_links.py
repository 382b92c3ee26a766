"""Check the links between pages, and the pages that messages, docstrings and other files name."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.host import ROOT

pytestmark = pytest.mark.extended

DOCUMENTS = sorted(
    document
    for pattern in ("*.md", "docs/**/*.md", "fuzz/**/*.md", "protocol_specs/*.md", "examples/**/*.md")
    for document in ROOT.glob(pattern)
    if document.parent.name not in ("commands", "man")  # generated
)


def links(document: Path) -> Iterator[str]:
    prose = re.sub(r"^```.*?^```$", "", document.read_text(), flags=re.MULTILINE | re.DOTALL)
    return (
        link for link in re.findall(r"\]\(([^)\s]+)\)", prose) if not link.startswith(("http:", "https:"))
    )


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_links_resolve(document: Path) -> None:
    broken = []
    for link in links(document):
        path, _, anchor = link.partition("#")
        target = document.parent / path if path else document
        if not target.exists() or (anchor and anchor not in anchors(target)):
            broken.append(link)
    assert broken == []


def anchors(document: Path) -> set[str]:
    """Return the anchors that GitHub generates for a document's headings."""
    return {slug(heading) for heading in re.findall(r"^#+ (.*)$", document.read_text(), re.MULTILINE)}


def slug(heading: str) -> str:
    plain = re.sub(r"[`*]|\[|\]\([^)]*\)", "", heading)
    return re.sub(r"[^\w\- ]", "", plain.lower()).replace(" ", "-")


REFERENCE = re.compile(
    r"""(?:(?P<heading>"[^"]+"|'[^']+') (?:\w+ )?in )?"""
    r"(?P<path>(?:docs|protocol_specs)/[\w/-]+\.md)(?:#(?P<anchor>[\w-]+))?"
)
"""Matches a page's path with an optional anchor, or `"Heading" in PATH` with either kind of quotes."""

SOURCES = ["votequorum_ipc", "contrib", "examples", "debian", "fuzz", "tools", "bench", "harness", "tests"]


def find_references(text: str) -> list[re.Match[str]]:
    """A reference can span lines, and the string literals that make up a message."""
    joined = re.sub(r'"\n\s*f?"', "", text)
    return list(REFERENCE.finditer(" ".join(joined.split())))


@pytest.mark.parametrize(
    "source",
    [
        'See "Taking a node down" in\n    PATH.',
        "\"set 'votes: 1', and see 'Taking a node down' in PATH\"",
        '"see \'Taking a "\n    f"node down\' in "\n    "PATH"',
    ],
    ids=["docstring", "message", "wrapped message"],
)
def test_quoted_heading_is_found(source: str) -> None:
    [found] = find_references(source.replace("PATH", "docs/operations/lease.md"))
    assert slug(found["heading"]) == "taking-a-node-down"


def test_named_pages_exist() -> None:
    files = [ROOT / "Makefile", *(path for folder in SOURCES for path in (ROOT / folder).rglob("*"))]
    references = []
    for file in files:
        if file.is_file() and file.suffix != ".pyc":
            references += [(file, found) for found in find_references(file.read_text(errors="replace"))]
    assert sum(bool(found["heading"]) for _, found in references) > 5

    broken = []
    for file, found in references:
        page = ROOT / found["path"]
        anchor = found["anchor"] or slug(found["heading"] or "")
        if not page.exists() or (anchor and anchor not in anchors(page)):
            broken.append(f"{file.relative_to(ROOT)}: {found[0]}")
    assert broken == []
