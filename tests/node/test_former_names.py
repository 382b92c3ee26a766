"""Names that programs imported from the modules' former locations still work."""

from votequorum_ipc import InfoFlags, explain, nodelist, overview
from votequorum_ipc.testing import simulated_cluster


async def test_moved_names_are_available_in_old_modules(autojump_clock):
    async with simulated_cluster(3) as cluster:
        moment = await overview.read_moment(cluster.address(1), link_seconds=60, server_uids=None)
    assert isinstance(moment, overview.Moment)
    assert moment.status.quorate
    assert [link.node_id for link in moment.links] == [2, 3]
    assert explain.nodes_label(moment.status.configured) == "node1, node2, node3"
    assert explain.node_label(7, "") == "node 7"
    assert InfoFlags.TWONODE in explain.CONFIGURED_FLAGS


def test_node_rename_is_reported_only_once():
    nodes = nodelist.Nodelist({"nodelist.node.0.nodeid": 5, "nodelist.local_node_pos": 0})
    nodes.change("nodelist.node.0.name", "alpha")
    assert list(nodes.renamed()) == [(5, "alpha")]
    assert list(nodes.renamed()) == []
    assert nodes.local_node_id() == 5
