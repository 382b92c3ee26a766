"""Extract the fenced code blocks of a Markdown page, so that its examples can be run."""

from __future__ import annotations

import itertools
import re
from typing import NamedTuple

_FENCED = re.compile(r"^```([^\n]*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


class Block(NamedTuple):
    """A code block. `label` is all the text after the opening fence, such as "python no-run"."""

    label: str
    code: str


def all_blocks(text: str) -> list[Block]:
    """Return the code blocks in page order, except those that are indented, as in a list item."""
    return [Block(label, code) for label, code in _FENCED.findall(text)]


def code_blocks(text: str, *labels: str) -> list[str]:
    """Return the code of each block that has one of `labels`. "python" does not match "python no-run"."""
    return [block.code for block in all_blocks(text) if block.label in labels]


def console_examples(text: str) -> list[tuple[str, str]]:
    """Return the first command and the remaining lines of each console block that starts with "$ "."""
    examples = []
    for code in code_blocks(text, "console"):
        if code.startswith("$ "):
            command, _, output = code.removeprefix("$ ").partition("\n")
            examples.append((command, output))
    return examples


def programs_with_output(text: str, output_label: str = "text") -> list[tuple[str, str]]:
    """Return the program and the output of each Python block whose next block has `output_label`."""
    return [
        (program.code, output.code)
        for program, output in itertools.pairwise(all_blocks(text))
        if program.label == "python" and output.label == output_label
    ]
