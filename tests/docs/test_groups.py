"""Follow the run of "Replicating a value" in docs/library/groups.md."""

import contextlib
import re

import pytest

from harness.host import ROOT
from harness.markdown import code_blocks
from tests.docs.terminals import python, serve

pytestmark = pytest.mark.extended

PAGE = (ROOT / "docs" / "library" / "groups.md").read_text()
[SHARE] = [code for code in code_blocks(PAGE, "python") if "example-value" in code]


@pytest.mark.slow
def test_share_in_three_terminals(host):
    rows = re.findall(r"^\| \d \| `python share.py(.*?)` \|(.*)\|$", PAGE, re.MULTILINE)
    assert len(rows) == 3
    with serve(host), contextlib.ExitStack() as stack:
        terminals = []
        for arguments, cells in rows:
            terminals.append(stack.enter_context(python(host, "-c", SHARE, *arguments.split())))
            for index, cell in enumerate(cells.split("|")):
                if value := cell.strip(" `"):
                    assert terminals[index].stdout.readline() == f"{value}\n"
