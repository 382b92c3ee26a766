"""The commands show a node without a name by its address, so they must accept that address."""

import pytest

from votequorum_ipc.testing import ClusterConfig, NodeConfig, simulated_cluster_in_thread

from .command import run_cli


@pytest.mark.sweep
@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("health -w margin= --off 127.0.0.3", 0),
        ("health -w margin= --off 127.0.0.2", 1),
        ("status --wait-for 127.0.0.2", 0),
        ("status --wait-for 127.0.0.4", 1),
        ("setvotes 127.0.0.1 2", 0),
    ],
)
def test_address_selects_unnamed_node(command, code):
    nodes = tuple(NodeConfig(nodeid, addresses=(f"127.0.0.{nodeid}",)) for nodeid in (1, 2, 3))
    with simulated_cluster_in_thread(config=ClusterConfig(nodes)) as cluster:
        cluster.kill(3)
        result = run_cli(*command.split(), "--address", cluster.address(1))
    assert result.returncode == code, result
