"""The pytest plugin, as used by other projects' test suites."""

from __future__ import annotations

import subprocess
import sys
import tomllib
from collections.abc import Sequence
from pathlib import Path

import pytest

from harness.markdown import code_blocks
from tests import ROOT

PLUGIN = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["entry-points"]["pytest11"]


def run(directory: Path, tests: Sequence[str], *options: str) -> str:
    """Run a test suite of a few files, with the plugin loaded as if installed."""
    for number, test in enumerate(tests):
        (directory / f"test_{number}.py").write_text(test)
    plugins = [option for module in PLUGIN.values() for option in ("-p", module)]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-W", "error", *plugins, *options],
        cwd=directory,
        env={"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout + done.stderr


OWN_LOOP = """
async def test_async(simulated_cluster):
    async with simulated_cluster(nodes=3) as cluster:
        vq = await cluster.connect(node=1)
        cluster.partition({1}, {2, 3})
        assert not (await vq.getinfo()).quorate
"""

THREAD = """
from votequorum_ipc import Votequorum

async def test_async(simulated_cluster_in_thread):
    with simulated_cluster_in_thread(nodes=3) as cluster:
        async with Votequorum.initialize(address=cluster.address(1)) as vq:
            await vq.trackstart()
            await vq.next_event()
            assert (await vq.next_event()).quorate
            cluster.partition({1}, {2, 3})
            assert not (await vq.getinfo()).quorate
"""

SYNCHRONOUS = """
from votequorum_ipc.blocking import Votequorum

def test_plain(simulated_cluster_in_thread, simulated_cluster_in_process):
    for open_cluster in (simulated_cluster_in_thread, simulated_cluster_in_process):
        with open_cluster(nodes=2, two_node=True) as cluster:
            with Votequorum.initialize(address=cluster.address(2)) as vq:
                assert vq.getinfo(timeout=10).quorum == 1
"""

ANYIO = """
import pytest

pytestmark = pytest.mark.anyio

@pytest.fixture
def anyio_backend():
    return "{backend}"
"""

PYTEST_TRIO = ("-p", "pytest_trio.plugin", "-o", "trio_mode=true")
PYTEST_ASYNCIO = (
    *("-p", "pytest_asyncio.plugin", "-o", "asyncio_mode=auto"),
    *("-o", "asyncio_default_fixture_loop_scope=function"),  # older versions warn if it is not set
)
PYTEST_ANYIO = ("-p", "anyio.pytest_plugin")


EXAMPLES = code_blocks((ROOT / "docs" / "testing" / "simulator.md").read_text(), "python")


@pytest.mark.extended
@pytest.mark.parametrize(
    ("tests", "options"),
    [
        pytest.param([OWN_LOOP, THREAD, EXAMPLES[4]], PYTEST_TRIO, id="pytest-trio"),
        pytest.param(
            [
                ANYIO.format(backend="trio") + OWN_LOOP,
                ANYIO.format(backend="trio") + THREAD,
                ANYIO.format(backend="asyncio") + THREAD,
            ],
            PYTEST_ANYIO,
            id="anyio",
        ),
        pytest.param([SYNCHRONOUS, "\n".join(EXAMPLES[:2]), EXAMPLES[2], EXAMPLES[3]], (), id="no plugin"),
    ],
)
def test_fixtures_support_sync_and_async_tests(
    tmp_path: Path, tests: list[str], options: tuple[str, ...]
) -> None:
    """The documented examples run too, with pytest-trio and without any async plugin."""
    output = run(tmp_path, tests, *options)
    assert f"{len(tests)} passed" in output, output


@pytest.mark.extended
def test_using_trio_fixture_in_asyncio_gives_clear_error(tmp_path: Path) -> None:
    """The trio fixture fails under asyncio, and its error message names the alternative."""
    output = run(tmp_path, [THREAD, OWN_LOOP], *PYTEST_ASYNCIO)
    assert "1 failed, 1 passed" in output, output
    assert "`with simulated_cluster_in_thread(...) as cluster`" in output


def test_plugin_imports_the_library_lazily(tmp_path: Path) -> None:
    test = """
import sys

def test_nothing():
    assert not {"votequorum_ipc", "trio", "construct"} & set(sys.modules)
"""
    assert "1 passed" in run(tmp_path, [test])


def test_plugin_is_in_wheel() -> None:
    wheel = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]["targets"]["wheel"]
    for module in PLUGIN.values():
        assert f"{module}.py" in wheel["only-include"]


def test_simulator_rejects_config_plus_quorum_keywords() -> None:
    import trio

    from votequorum_ipc.cluster import ClusterConfig
    from votequorum_ipc.testing import simulated_cluster

    async def main() -> None:
        async with simulated_cluster(config=ClusterConfig.of(2), two_node=True):
            pass

    with pytest.raises(TypeError, match="two_node"):
        trio.run(main)
