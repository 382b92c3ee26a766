"""Check that the diagrams match what tools/drawings.py and tools/sequences.py generate."""

from __future__ import annotations

import importlib.util
import re
import sys
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from xml.etree import ElementTree

import pytest

from harness.host import ROOT


def _tool(name: str) -> ModuleType:
    """Import a module from tools/, under the name that the other tools use for it."""
    spec = importlib.util.spec_from_file_location(name, ROOT / "tools" / f"{name}.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[name] = module
    spec.loader.exec_module(module)
    return module


drawings = _tool("drawings")
sequences = _tool("sequences")

Draw = Callable[[], str]
DRAWN: dict[Path, Draw] = {
    drawings.DIRECTORY / f"{name}.svg": draw for name, draw in drawings.PICTURES.items()
}
SEQUENCES: dict[Path, Draw] = {
    sequences.DIRECTORY / f"{name}.svg": lambda diagram=diagram: sequences.draw(diagram)  # type: ignore[misc]
    for name, diagram in sequences.DIAGRAMS.items()
}
SVG = "{http://www.w3.org/2000/svg}"


def _name(path: object) -> str:
    return path.stem if isinstance(path, Path) else ""


@pytest.mark.parametrize(("path", "draw"), (DRAWN | SEQUENCES).items(), ids=_name)
def test_svg_is_up_to_date(path: Path, draw: Draw) -> None:
    tool = "drawings" if path in DRAWN else "sequences"
    assert path.read_text() == draw(), f"outdated; run python tools/{tool}.py"


@pytest.mark.parametrize("path", DRAWN | SEQUENCES, ids=_name)
def test_svg_is_well_formed(path: Path) -> None:
    assert ElementTree.parse(path).getroot().tag == f"{SVG}svg"


@pytest.mark.parametrize("drawn", [DRAWN, SEQUENCES], ids=["tutorial", "protocol"])
def test_all_svgs_are_referenced(drawn: dict[Path, Draw]) -> None:
    [directory] = {path.parent for path in drawn}
    pages = [*directory.glob("*.md"), *(ROOT / "docs").rglob("*.md")]
    shown = {
        (page.parent / name).resolve()
        for page in pages
        for name in re.findall(r"\]\((\S+\.svg)\)", page.read_text())
    }
    assert drawn.keys() <= shown
