"""Run the parser examples in docs/testing/fuzz-a-parser.md and counterexamples.md."""

import re
import struct

import pytest
from hypothesis import Phase, seed, settings

from fuzz.planted import parsers
from harness.host import ROOT
from harness.markdown import code_blocks
from tests.samples import run_pytest
from tests.strategies.sampling import sample
from votequorum_ipc import MessageError
from votequorum_ipc.strategies import almost_valid, cases, fuzz_settings, valid

PAGE = (ROOT / "docs" / "testing" / "fuzz-a-parser.md").read_text()
FIRST_PROGRAM, COUNTEREXAMPLE, FIX, MORE_TESTS = code_blocks(PAGE, "python", "python no-run")
PROGRAM = FIRST_PROGRAM + MORE_TESTS
"""All five tests, with the faulty parser."""

COMPLETE_FILE = PROGRAM.replace("    view_list =", FIX + "    view_list =")

KEEPING_PAGE = (ROOT / "docs" / "testing" / "counterexamples.md").read_text()
KEPT_PROGRAM = code_blocks(KEEPING_PAGE, "python")[0]

QUICK = settings(fuzz_settings, max_examples=100, phases=[Phase.generate])


def load(source):
    names = {"QUICK": QUICK}
    exec(source.replace("@fuzz_settings", "@QUICK"), names)
    return names


@pytest.mark.extended
@pytest.mark.parametrize("name", ["test_malformed_message", "test_any_input"])
def test_parser_bug_is_found(name):
    names = {}
    exec(PROGRAM, names)
    with pytest.raises(struct.error):
        seed(0)(names[name])()


@pytest.mark.extended
def test_first_program_fails():
    names = {}
    exec(FIRST_PROGRAM, names)
    with pytest.raises(struct.error):
        seed(0)(names["test_malformed_message"])()


def test_first_program_passes_after_fix():
    fixed = FIRST_PROGRAM.replace("    view_list =", FIX + "    view_list =")
    seed(0)(load(fixed)["test_malformed_message"])()


def test_planted_bugs_use_five_tests():
    recipe = parsers.load_recipe("quorum", "none")
    assert sum(name.startswith("test_") for name in recipe) == 5


def test_counterexample_fails():
    shown = dict(vars(cases))
    exec(COUNTEREXAMPLE, shown)
    with pytest.raises(struct.error):
        load(FIRST_PROGRAM)["test_malformed_message"].hypothesis.inner_test(shown["message"])


@pytest.mark.extended
@pytest.mark.parametrize("name", ["test_valid_message", "test_padding_is_ignored"])
def test_well_formed_messages_pass(name):
    seed(0)(load(PROGRAM)[name])()


def test_lenient_parser_fails_last_test():
    check = "    if len(data) < 48 + 4 * count: raise ParseError\n"
    lenient = PROGRAM.replace("    view_list =", check + "    view_list =")
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        seed(0)(load(lenient)["test_inconsistent_message_is_rejected"])()


@pytest.mark.extended
def test_decode_is_strict():
    names = load(PROGRAM)
    names["ParseError"] = MessageError
    test = names["test_inconsistent_message_is_rejected"].hypothesis.inner_test
    for case in sample(almost_valid(valid(conforming=True)), 500):
        names["parse"] = case.layout.decode
        test(case)


@pytest.mark.parametrize("name", re.findall(r"def (test_\w+)", COMPLETE_FILE))
def test_fixed_parser_passes(name):
    seed(0)(load(COMPLETE_FILE)[name])()


@pytest.mark.extended
@pytest.mark.slow
def test_kept_counterexample_fails(tmp_path):
    output = run_pytest(KEPT_PROGRAM, tmp_path)
    assert "struct.error" in output
    assert "explicit example" in output


def test_kept_counterexample_passes_after_fix():
    condition = re.search(r"raises `ParseError` if `(.*?)`", KEEPING_PAGE)[1]
    fixed = KEPT_PROGRAM.replace("    return", f"    if {condition}: raise ParseError\n    return")
    seed(0)(load(fixed.replace("@fuzz_settings\n", ""))["test_malformed_message"])()
