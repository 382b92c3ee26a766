"""The tests in the fuzzing guides pass a correct C client, and corosync agrees with the simulator."""

import subprocess
from pathlib import Path

import pytest
from hypothesis import Phase, given, seed, settings

from fuzz import planted
from harness.config import Config
from harness.host import ROOT
from harness.installation import program
from harness.markdown import code_blocks
from votequorum_ipc.fuzzing import check_client
from votequorum_ipc.strategies import Call, fuzz_settings, server_scripts

pytestmark = [pytest.mark.extended, pytest.mark.slow, pytest.mark.usefixtures("without_symbols")]

few = settings(fuzz_settings, max_examples=15, phases=[Phase.generate], database=None)


def load_guide(page, test):
    """Return the globals of a guide's test, which runs only a few cases."""
    blocks = code_blocks((ROOT / "docs" / "testing" / page).read_text(), "python")
    [source] = [block for block in blocks if f"def {test}(" in block]
    names = {"few": few}
    exec(source.replace("@fuzz_settings", "@few"), names)
    return names


@pytest.fixture
def client(c_client, host, tmp_path):
    """The command of a correct client. `c_client` skips the test if we can't compile one."""
    source = Path(__file__).parent / "own" / "tracking.c"
    executable = tmp_path / "client"
    subprocess.run(
        ["gcc", "-fsanitize=address,undefined", "-o", executable, source, "-lvotequorum", "-lquorum"],
        check=True,
    )
    with host.namespace():
        yield [executable]


def test_tracking_client_passes_guide(client):
    guide = load_guide("fuzz-a-client.md", "test_client")
    guide["CLIENT"] = client
    planted.seeded(guide, "client", 1)()


def test_tracking_client_passes_scripted_actions(client):
    """Only scripts that are generated without `messages` have actions."""

    @seed(1)
    @settings(few, max_examples=60)
    @given(server_scripts("shm", damage=False))
    def check(script):
        if script.actions:
            check_client(client, script)

    check()


@pytest.fixture
def comparison(host, tmp_path):
    """The server guide's comparison, with corosync as the server."""
    config = tmp_path / "corosync.conf"
    config.write_text(Config().render(tmp_path))
    guide = load_guide("fuzz-a-server.md", "test_same_results_as_corosync")
    guide["SERVER"] = host.command([program(), "-f", "-c", str(config)])
    guide["ADDRESS"] = "@{service}"
    with host.namespace():
        yield guide["test_same_results_as_corosync"]


def test_corosync_passes_comparison(comparison):
    seed(1)(comparison)()


def test_comparison_waits_for_each_change(comparison):
    """corosync responds to `setvotes` before it applies the change."""
    calls = []
    for votes in range(2, 200):
        calls.append(Call(0, "votequorum", "setvotes", {"nodeid": 1, "votes": votes}))
        calls.append(Call(0, "votequorum", "getinfo", {"nodeid": 1}))
    comparison.hypothesis.inner_test(calls)
