"""A program that skips the views without quorum still learns why the next quorate view differs."""

import pytest
import trio
from hypothesis import example, given, settings

from votequorum_ipc import Connected, MembershipChanged, QuorumChanged, watch_quorum
from votequorum_ipc.cli.monitor.watching import Watching
from votequorum_ipc.fuzzing import check_application
from votequorum_ipc.qdevice import run_qdevice
from votequorum_ipc.strategies import Happening, happenings
from votequorum_ipc.testing import DeviceConfig, configuration

CONFIG = configuration(3, {"device": DeviceConfig(votes=1)})
CRASH = (Happening("kill", (3,)),)


async def slow_vote(view):
    await trio.sleep(2)
    return 1 in view.members


def run(follow, schedule):
    """Run `follow` on node 1, and a slow device on every node. Return the views that `follow` collects."""
    views = []

    async def application(node, address, state):
        state.add(node)
        async with trio.open_nursery() as nursery:
            if node == 1:
                nursery.start_soon(follow, address, views)
            await run_qdevice("slow", slow_vote, address=address)

    check_application(
        application, CONFIG, schedule, state_factory=set, always=lambda state, cluster: None, settle_time=10
    )
    return views


async def iterate(address, views):
    async with watch_quorum(address) as watcher:
        async for view in watcher:
            views.append(view)


async def poll(address, views):
    async with watch_quorum(address) as watcher:
        while True:
            views.append(await watcher.current())
            await trio.sleep(0.7)


@pytest.mark.slow
@pytest.mark.sweep
@pytest.mark.parametrize("follow", [iterate, poll])
@settings(max_examples=3)
@example(CRASH)
@given(happenings(CONFIG, 8, daemon_faults=True))
def test_quorate_view_explains_difference(follow, schedule):
    owners = None
    for view in run(follow, schedule):
        members = [member.node_id for member in view.members]
        if view.quorate is False:
            owners = None
        elif view.quorate:
            if any(isinstance(each, Connected | MembershipChanged | QuorumChanged) for each in view.changes):
                owners = members
            assert owners == members


@pytest.mark.extended
def test_monitor_does_not_wait_for_decision():
    async def monitor(address, notices):
        await Watching(address, 1, lambda notice: notices.append((notice.event, trio.current_time()))).run()

    last_reported = dict(run(monitor, CRASH))
    assert last_reported["membership"] + 1 <= last_reported["status"]
