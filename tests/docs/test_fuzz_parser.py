"""Run the parser example in docs/howto/fuzz-your-own.md."""

import re
import struct

import pytest
from hypothesis import seed

from harness.host import ROOT
from harness.markdown import code_blocks
from votequorum_ipc.strategies import cases

PAGE = (ROOT / "docs" / "howto" / "fuzz-your-own.md").read_text()
SECTION = PAGE.partition("## A parser\n")[2].partition("\n## ")[0]
PROGRAM, COUNTEREXAMPLE = code_blocks(SECTION, "python", "python no-run")


def load(source):
    names = {}
    exec(source, names)
    return names


@pytest.mark.extended
@pytest.mark.parametrize("name", ["test_malformed_message", "test_any_input"])
def test_parser_bug_is_found(name):
    with pytest.raises(struct.error):
        seed(0)(load(PROGRAM)[name])()


def test_counterexample_fails():
    shown = dict(vars(cases))
    exec(COUNTEREXAMPLE, shown)
    with pytest.raises(struct.error):
        load(PROGRAM)["test_malformed_message"].hypothesis.inner_test(shown["message"])


def test_valid_messages_pass():
    seed(0)(load(PROGRAM)["test_valid_message"])()


@pytest.mark.parametrize("name", ["test_malformed_message", "test_any_input"])
def test_fixed_parser_passes(name):
    condition = re.search(r"raise `ValueError` if `(.*?)`", SECTION)[1]
    fixed = PROGRAM.replace("    return struct", f"    if {condition}: raise ValueError\n    return struct")
    seed(0)(load(fixed)[name])()
