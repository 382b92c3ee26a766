"""Check that every file mentioned in the contributor guides exists."""

import configparser
import re

import pytest

from harness.markdown import all_blocks
from tests import ROOT


@pytest.mark.parametrize("name", ["docs/architecture.md", "CONTRIBUTING.md"])
def test_mentioned_files_exist(name):
    named = set(re.findall(r"`((?:[\w.]+/)+[\w.]*|\w+\.(?:py|md|toml))`", (ROOT / name).read_text()))
    assert named
    missing = {path for path in named if not (ROOT / path).exists()}
    assert {path for path in missing if not (ROOT / "votequorum_ipc" / path).exists()} == set()


def test_diagram_matches_import_layers():
    config = configparser.ConfigParser()
    config.read(ROOT / ".importlinter")
    layers = config["importlinter:contract:layers"]["layers"].strip().splitlines()
    page = (ROOT / "docs/architecture.md").read_text()
    diagram = all_blocks(page)[0].code.strip().splitlines()
    column = diagram[0].index("cli")
    assert [line[column:].split() for line in diagram] == [re.findall(r"\w+", layer) for layer in layers]
