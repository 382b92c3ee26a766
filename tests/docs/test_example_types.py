"""Check that type checkers accept the examples in the documentation, and that they catch typical mistakes."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness.host import ROOT
from harness.markdown import code_blocks
from tests.docs.pages import PAGES

pytestmark = pytest.mark.extended

pytest.importorskip("mypy")

TRIO = """
from contextlib import aclosing
from typing import assert_type
import trio
from votequorum_ipc import Cfg, Cmap, NodeInfo, Quorum, QuorumState, Votequorum, cluster_status, watch_quorum

async def main() -> None:
    async with await Votequorum.initialize() as vq, await Quorum.initialize() as quorum:
        assert_type(await vq.getinfo(), NodeInfo)
        assert_type(await quorum.getquorate(), bool)
        await vq.trackstart()
        async for event in vq.events():
            assert_type(event.context, int)
            break
        async with aclosing(vq.events()) as events:
            assert_type((await anext(events)).context, int)
    async with Cmap.initialize() as cmap, Cfg.initialize() as cfg:
        assert_type(cmap, Cmap)
        assert_type(await cmap.keys("nodelist."), list[str])
        assert_type(await cfg.local_get(), int)
    async with watch_quorum() as watcher:
        assert_type((await watcher.current()).state, QuorumState)
    assert_type((await cluster_status()).quorate, bool)

trio.run(main)
"""

ASYNCIO = TRIO.replace("trio.run(main)", "asyncio.run(main())").replace("import trio", "import asyncio")

BLOCKING = """
from contextlib import closing
from typing import assert_type
from votequorum_ipc import NodeInfo, QuorumState, RingId, wire
from votequorum_ipc.blocking import Cfg, Cmap, Quorum, Votequorum, cluster_status, watch_quorum

with Votequorum.initialize(timeout=1) as vq, Quorum.initialize() as quorum:
    assert_type(vq.getinfo(timeout=1.0), NodeInfo)
    assert_type(quorum.getquorate(timeout=1), bool)
    vq.trackstart()
    for event in vq.events(timeout=1):
        assert_type(event.context, int)
        break
    with closing(vq.events()) as events:
        assert_type(next(events).context, int)
with Cmap.initialize() as cmap, Cfg.initialize() as cfg:
    assert_type(cmap.keys("nodelist."), list[str])
    assert_type(cfg.local_get(), int)
with watch_quorum() as watcher:
    assert_type(watcher.current().state, QuorumState)
assert_type(cluster_status(timeout=1).quorate, bool)
wire.votequorum.QDEVICE_POLL.encode(name="a", cast_vote=1, ring_id={"nodeid": 1, "seq": 9})
assert_type(wire.votequorum.QDEVICE_POLL.decode(b"").ring_id, RingId)
"""

MISTAKES = """
import trio
from votequorum_ipc import Votequorum, wire
from votequorum_ipc.blocking import Votequorum as BlockingVotequorum
from votequorum_ipc.testing import simulated_cluster_in_thread

async def main() -> None:
    vq = Votequorum.initialize()
    vq.getinfo()

with BlockingVotequorum.initialize() as vq:
    vq.getinfo(timeout="soon")
    vq.getinfo(1, 2)
simulated_cluster_in_thread(3, two_nodes=True)
wire.votequorum.GETINFO.encode(node=1)
wire.votequorum.GETINFO_RESPONSE.decode(b"").vote
wire.votequorum.TRACKSTOP.encode(context=1)
"""

RUNNING = """
from typing import assert_type
from votequorum_ipc import run_while_quorate

async def serve(port: int) -> str:
    return str(port)

async def main() -> None:
    assert_type(await run_while_quorate(serve, 80, lock="web"), str)
    await run_while_quorate(serve, "http")
"""


def programs_of(*pages: Path) -> dict[str, str]:
    """Return the examples on the given pages, keyed by the file name to save each example under."""
    return {
        f"{page.stem.replace('-', '_')}_{number}.py": program
        for page in pages
        for number, program in enumerate(code_blocks(page.read_text(), "python"))
    }


GUIDE_PROGRAMS = programs_of(*PAGES)
# Later examples import these.
GUIDE_PROGRAMS["device.py"] = GUIDE_PROGRAMS.pop("write_a_device_0.py")
GUIDE_PROGRAMS["test_cache.py"] = GUIDE_PROGRAMS.pop("stateful_tests_0.py")
# The guide has the reader append its last block to the program.
GUIDE_PROGRAMS["fuzz_a_parser_0.py"] += code_blocks(
    (ROOT / "docs/testing/fuzz-a-parser.md").read_text(), "python no-run"
)[-1]
PROGRAMS = {
    **GUIDE_PROGRAMS,
    "in_trio.py": TRIO,
    "in_asyncio.py": ASYNCIO,
    "blocking.py": BLOCKING,
    "mistakes.py": MISTAKES,
    "running.py": RUNNING,
    **programs_of(ROOT / "README.md"),
}
EXPECTED_ERRORS = [("mistakes.py", line) for line in (9, 12, 13, 14, 15, 16, 17)] + [("running.py", 10)]


@pytest.fixture
def programs(tmp_path: Path) -> Path:
    """A directory with all programs."""
    for name, program in PROGRAMS.items():
        (tmp_path / name).write_text(program)
    return tmp_path


def test_mypy_on_examples(programs: Path) -> None:
    """mypy must accept the examples and report each deliberate mistake."""
    done = subprocess.run(
        [
            *(sys.executable, "-m", "mypy", "--strict", "--no-error-summary"),
            # Reuse the settings and the cache from `make lint`, so that mypy has less to analyze.
            *("--config-file", str(ROOT / "pyproject.toml"), "--cache-dir", str(ROOT / ".mypy_cache")),
            *PROGRAMS,
        ],
        cwd=programs,
        capture_output=True,
        text=True,
        check=False,
        env={"MYPYPATH": str(ROOT), "PATH": ""},
    )
    found = re.findall(r"^(\w+\.py):(\d+): error", done.stdout, re.MULTILINE)
    assert sorted((name, int(line)) for name, line in found) == EXPECTED_ERRORS, done.stdout + done.stderr


def test_examples_pass_type_check_with_pyright(programs: Path) -> None:
    """pyright must accept the examples and report each deliberate mistake."""
    command = shutil.which("pyright") or shutil.which("basedpyright")
    if command is None:
        pytest.skip("neither pyright nor basedpyright is installed")
    settings = {
        "typeCheckingMode": "strict",
        "extraPaths": [str(ROOT)],
        "reportMatchNotExhaustive": False,
        # These examples have unannotated empty lists, which only pyright complains about.
        "ignore": [*GUIDE_PROGRAMS],
    }
    (programs / "pyrightconfig.json").write_text(json.dumps(settings))
    argv = [command, "--outputjson", "--pythonpath", sys.executable]
    done = subprocess.run(argv, cwd=programs, capture_output=True, text=True, check=False)
    rules = {"reportAttributeAccessIssue", "reportArgumentType", "reportCallIssue"}
    found = {
        (name, each["range"]["start"]["line"] + 1)
        for each in json.loads(done.stdout)["generalDiagnostics"]
        if each["severity"] == "error"
        # Each mistake also causes follow-up errors about unknown types, which we ignore.
        and ((name := Path(each["file"]).name) != "mistakes.py" or each["rule"] in rules)
    }
    assert sorted(found) == EXPECTED_ERRORS
