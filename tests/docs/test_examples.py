"""Run each example in the tutorial and the guides, and compare the output with the page."""

from __future__ import annotations

import runpy
from pathlib import Path
from typing import NamedTuple

import pytest

from harness.markdown import programs_with_output
from tests.docs.pages import PAGES


class Sample(NamedTuple):
    """A program, and the output that the page shows for it."""

    name: str
    program: str
    output: str


SAMPLES = [
    Sample(f"{page.stem}-{number}", program, output)
    for page in sorted(PAGES)
    for number, (program, output) in enumerate(programs_with_output(page.read_text()), 1)
]


@pytest.mark.parametrize("sample", SAMPLES, ids=[sample.name for sample in SAMPLES])
def test_example_output_matches_page(
    sample: Sample, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    program = tmp_path / "program.py"
    program.write_text(sample.program)
    runpy.run_path(str(program), run_name="__main__")
    assert capsys.readouterr() == (sample.output, "")
