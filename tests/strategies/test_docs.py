"""Check that the fuzzing examples in the documentation match what the code really does."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from harness.host import ROOT
from votequorum_ipc.strategies import cases


def test_all_generated_input_classes_are_documented() -> None:
    page = (ROOT / "docs" / "reference" / "api" / "strategies.md").read_text()
    documented = set(
        re.findall(r"^\.\. auto\w+:: votequorum_ipc\.strategies\.(?:cases\.)?(\w+)$", page, re.M)
    )
    ours = "votequorum_ipc.strategies."
    names = {name for name, value in vars(cases).items() if getattr(value, "__module__", "").startswith(ours)}
    assert names - documented == set()


def test_examples_do_not_redefine_the_name_path() -> None:
    guides = ["fuzz-a-parser", "fuzz-a-server", "fuzz-a-client", "counterexamples"]
    page = "".join((ROOT / "docs" / "testing" / f"{name}.md").read_text() for name in guides)
    names: dict[str, Any] = {"Path": Path}
    exec("\n".join(re.findall(r"^from \S+ import .*", page, re.M)), names)
    assert "attacks" in names, "the imports were not found"
    assert names["Path"] is Path
