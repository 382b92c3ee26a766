"""Run docs/library/cmap-and-cfg.md on real nodes. test_examples.py runs its programs as they are printed."""

import re
import textwrap

import pytest

from harness.cluster import three_nodes
from harness.config import FAST_TOTEM, Config
from harness.host import ROOT
from harness.markdown import programs_with_output
from harness.waiting import DEADLINE, eventually
from tests.docs.terminals import python
from tests.samples import run_python
from votequorum_ipc.blocking import Cfg

pytestmark = pytest.mark.extended

PAGE = (ROOT / "docs" / "library" / "cmap-and-cfg.md").read_text()
READING, WRITING, TRACKING, LINKS, STATISTICS = programs_with_output(PAGE)


def for_real_nodes(program):
    """Make the changes of "Run on real nodes"."""
    imports, block = program.split("with simulated_cluster_in_thread(nodes=3) as cluster:\n")
    program = imports + textwrap.dedent(block)
    program = program.replace("address=cluster.address(1)", "")
    return program.replace("cluster.kill(3)", 'input("Kill node 3\\n")')


def test_reading_keys(cluster3):
    program, _ = READING
    done = run_python(cluster3[1].host, for_real_nodes(program))
    assert done.stderr == ""
    assert done.stdout.splitlines() == [
        "cluster: votequorum-ipc-test",
        f"configured token timeout: {FAST_TOTEM['token']}",
        f"token timeout in effect: {FAST_TOTEM['token']}",
    ]


def test_writing_keys(shm_daemon):
    program, output = WRITING
    done = run_python(shm_daemon.host, for_real_nodes(program))
    assert (done.stdout, done.stderr) == (output, "")


@pytest.fixture
def knet_cluster(start_cluster):
    return start_cluster(Config(nodes=three_nodes(), knet=True))


def is_reachable(cluster, nodeid):
    with cluster[1].namespace(), Cfg.initialize(timeout=DEADLINE) as cfg:
        return cfg.node_status_get(nodeid, timeout=DEADLINE).reachable


def run_with_crash(cluster, program):
    """Run a program on node 1, kill node 3 at its prompt, and return the output that follows."""
    with python(cluster[1].host, "-c", for_real_nodes(program)) as process:
        assert process.stdout.readline() == "Kill node 3\n"
        cluster[3].kill()
        cluster.wait_agreed()
        eventually(lambda: not is_reachable(cluster, 3), otherwise="knet has noticed the crash")
        output, _ = process.communicate("\n", timeout=DEADLINE)
        return output


def test_tracking_reports_crash(knet_cluster):
    program, output = TRACKING
    assert run_with_crash(knet_cluster, program) == output


def test_link_is_down_after_crash(knet_cluster):
    program, output = LINKS
    assert run_with_crash(knet_cluster, program) == output.replace("127.0.0.", "192.0.2.")


def test_statistics_count_crash(knet_cluster):
    """On a busy machine, a link can also go down by itself, so the exact counts vary."""
    program, _ = STATISTICS
    output = run_with_crash(knet_cluster, program)
    [(before, after)] = re.findall(r"node3\.link0\.down_count: (\d+) -> (\d+)", output)
    assert 1 <= int(before) < int(after)
