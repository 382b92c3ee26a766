"""`check_application` checks its invariants in each phase, and watches the application on each node."""

import pytest
import trio

from votequorum_ipc import cluster_status
from votequorum_ipc.fuzzing import check_application
from votequorum_ipc.strategies import Happening
from votequorum_ipc.testing import configuration


async def connect_once(node, address, nodes):
    await cluster_status(address)
    nodes.add(node)


def check(*schedule, application=connect_once, always=lambda nodes, cluster: None, **options):
    options = {"state_factory": set, "always": always, "settle_time": 2, **options}
    check_application(application, configuration(3), schedule, **options)


@pytest.mark.parametrize("start", [0.75, 3.25, 6.25], ids=["start", "schedule", "end"])
def test_half_second_of_violation_fails(start):
    """No task wakes up during the violation."""

    def always(nodes, cluster):
        assert not start <= trio.current_time() < start + 0.5

    with pytest.raises(AssertionError, match="`always` failed"):
        check(Happening("advance", (3,)), Happening("heal"), always=always)


def test_violation_between_two_events_fails():
    def always(nodes, cluster):
        assert 1 in cluster.model.nodes

    with pytest.raises(AssertionError, match="`always` failed at 2"):
        check(Happening("kill", (1,)), Happening("up", (1,)), always=always)


def test_eventually_is_checked_at_the_end():
    def eventually(nodes, cluster):
        assert nodes
        assert cluster.has_quorum(3)

    with pytest.raises(AssertionError) as failure:
        check(Happening("kill", (3,)), eventually=eventually)
    assert failure.value.__notes__[0].endswith("Happening('kill', (3,))")


@pytest.mark.parametrize("failing_node", [1, 2, 3])
def test_error_on_any_node_fails(failing_node):
    async def application(node, address, nodes):
        await connect_once(node, address, nodes)
        assert node != failing_node

    with pytest.raises(AssertionError) as failure:
        check(application=application)
    assert f"on node {failing_node}" in failure.value.__notes__[0]
