"""A parser with planted bugs, to check that the recipe in docs/testing/fuzz-a-parser.md finds bugs.

The bugs belong to the `tuning` set. Each run tests all of one service's messages together, which leaves fewer
examples for each message than the recipe's own parser gets.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest

from harness.markdown import code_blocks

from . import parser

SET: Final = "tuning"

MESSAGES: Final = {
    "quorum": ["getquorate response", "notification event", "v1_nodelist_notification event"],
    "votequorum": ["getinfo response", "quorum_notification event", "nodelist_notification event"],
    "cmap": ["get response", "iter_next response", "notify_callback event"],
    "cpg": ["confchg_callback event", "deliver_callback event"],
}

BUGS: Final = {
    "quorum": [
        "short-header",
        "wide-size",
        "unknown-id",
        "trusted-count",
        "count-from-size",
        "limit-off-by-one",
        "shared-limit",
        "signed-node-id",
        "merged-duplicates",
        "narrow-sequence",
    ],
    "votequorum": [
        "unknown-state",
        "masked-flags",
        "signed-context",
        "wide-count",
        "wide-ring-node",
        "no-slot-for-device",
        "zero-ends-list",
        "unchecked-terminator",
        "terminator-must-be-last",
        "stripped-nuls",
        "stripped-name",
        "ascii-name",
    ],
    "cmap": [
        "unsigned-error",
        "asserted-size",
        "wide-type",
        "wide-name-length",
        "longest-key",
        "deleted-nuls",
        "strict-utf-8",
        "stripped-payload",
    ],
    "cpg": [
        "swapped-lists",
        "narrow-length",
        "longest-group",
        "ignored-group-length",
        "nul-ends-group",
        "empty-payload",
        "nul-ends-payload",
    ],
}

_PAGE: Final = Path(__file__).parents[3] / "docs" / "testing" / "fuzz-a-parser.md"


class Case(NamedTuple):
    """An input, and the name of the test that it was generated for."""

    test: str
    message: object


def load_recipe(service: str, bug: str) -> dict[str, Any]:
    """Load the parser recipe from the how-to guide, and return the recipe's globals.

    We substitute our own service, messages and parser. The recipe has several tests, and each of them passes
    its inputs through an additional global, `check_parser`, which takes a `Case`.
    """
    blocks = code_blocks(_PAGE.read_text(), "python", "python no-run")
    source = "\n".join(block for block in blocks if "def test_" in block)
    for name, value in [("SERVICES", [service]), ("MESSAGES", MESSAGES[service])]:
        source = re.sub(f"(?m)^{name} = .*", f"{name} = {value!r}", source)
    # The guide advises this for a parser that passes values through.
    source = source.replace(", conforming=True", "")
    recipe: dict[str, Any] = {}
    exec(source, recipe)
    recipe["parse"] = functools.partial(parser.parse, service, bug)
    recipe["ParseError"] = parser.ParseError

    bodies: dict[str, Callable[[object], None]] = {}

    def check_parser(case: Case) -> None:
        try:
            bodies[case.test](case.message)
        except (Exception, pytest.fail.Exception) as error:
            raise AssertionError(f"{case.test} raised {error!r}") from error

    def forwarder(test: str) -> Callable[[object], None]:
        return lambda message: recipe["check_parser"](Case(test, message))

    for name, test in recipe.items():
        if name.startswith("test_"):
            bodies[name] = test.hypothesis.inner_test
            test.hypothesis.inner_test = forwarder(name)
    recipe["check_parser"] = check_parser
    return recipe
