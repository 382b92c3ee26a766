"""Follow the programs of docs/library/watch-quorum.md. test_howto.py covers its service."""

import pytest

from harness.host import ROOT
from harness.markdown import code_blocks
from tests.docs.terminals import expect, python, serve

pytestmark = pytest.mark.extended

PAGE = (ROOT / "docs" / "library" / "watch-quorum.md").read_text()
PROGRAM = code_blocks(PAGE, "python")[0]
[OUTPUT] = code_blocks(PAGE, "console")


@pytest.mark.slow
def test_views_after_split_and_heal(host):
    initial, isolated, healed = OUTPUT.splitlines(keepends=True)
    with serve(host) as cluster, python(host, "-c", PROGRAM) as program:
        expect(program, initial)
        print("split 1:1", file=cluster.stdin, flush=True)
        expect(program, isolated)
        print("heal", file=cluster.stdin, flush=True)
        expect(program, healed)


@pytest.mark.slow
def test_rebalancing(host):
    with serve(host) as cluster, python(host, "-c", code_blocks(PAGE, "python")[2]) as program:
        expect(program, "rebalance across [1, 2, 3]\n")
        print("split 1:3", file=cluster.stdin, flush=True)
        expect(program, "rebalance across [1, 2]\n")
