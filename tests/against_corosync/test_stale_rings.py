"""Real nodes whose statistics suggest that a ring is intact although the other nodes have left it."""

import contextlib
import sys

import pytest
import trio

from harness.config import Config, Node
from harness.faulty_cable import CUT, SOUND, Faults, FaultyCable
from harness.waiting import DEADLINE, eventually_async
from votequorum_ipc import Cmap, Cpg, CpgMessage, QuorumState, cluster_status, watch_quorum
from votequorum_ipc.node._following.ring_check import RingCheck

pytestmark = pytest.mark.thorough

SLOW = Faults(delay=0.25)
TRANSPORTS = pytest.mark.parametrize("knet", [False, True], ids=["udpu", "knet"])


def five_nodes(knet):
    return Config(nodes=tuple(map(Node, range(1, 6))), knet=knet, totem={"token": 3000}, debug=True)


async def until_majority_has_moved_on(cluster):
    await eventually_async(lambda: (cluster[1].logged_ring() or (None, 0))[1] == 3)


async def collect_states(watcher, states):
    """Append the state of each query to `states`, until the watcher knows that quorum is lost."""
    while (state := (await watcher.current()).state) is not QuorumState.NOT_QUORATE:
        states.append(state)
        await trio.sleep(0.05)


async def assert_never_quorate(node, idle_watcher):
    """Query through the watcher, new watchers and a command, until the node has lost quorum."""
    states = []

    async def with_new_watcher():
        async with watch_quorum() as watcher:
            await collect_states(watcher, states)

    async def with_command():
        argv = node.host.command([sys.executable, "-m", "votequorum_ipc", "status"])
        done = await trio.run_process(argv, capture_stdout=True, capture_stderr=True, check=False)
        assert done.returncode in (1, 2), done.stdout

    async with trio.open_nursery() as nursery:
        nursery.start_soon(collect_states, idle_watcher, states)
        nursery.start_soon(with_command)
        for _ in range(8):
            nursery.start_soon(with_new_watcher)
            await trio.sleep(0.4)  # Sample each phase of the ring's formation.
    assert QuorumState.QUORATE not in states


@TRANSPORTS
async def test_minority_is_not_quorate_while_its_ring_forms(start_cluster, knet):
    cluster = start_cluster(five_nodes(knet))
    node = cluster[4]
    with node.namespace():
        async with watch_quorum() as idle:
            await eventually_async(cluster.quorate)
            await idle.current()
            log_size = len(node.log_text())
            with FaultyCable(cluster.switch, 4, 5) as cable:
                cable.set(0, SLOW)
                await eventually_async(lambda: "entering RECOVERY" in node.log_text()[log_size:])
                await assert_never_quorate(node, idle)


async def test_ring_that_forms_during_first_query_is_seen(start_cluster, monkeypatch):
    """The ring forms after the quorum query, and before the first read of the statistics."""
    cluster = start_cluster(five_nodes(knet=False))
    node = cluster[4]
    log_size = len(node.log_text())
    run_check = RingCheck.run

    async def overtaken(*args):
        await eventually_async(lambda: "A new membership" in node.log_text()[log_size:])
        return await run_check(*args)

    monkeypatch.setattr(RingCheck, "run", overtaken)
    with node.namespace(), FaultyCable(cluster.switch, 4, 5) as cable:
        cable.set(0, SLOW)
        await eventually_async(lambda: "entering RECOVERY" in node.log_text()[log_size:])
        assert not (await cluster_status()).quorate


@TRANSPORTS
@pytest.mark.parametrize("together", [True, False], ids=["together", "in-turn"])
async def test_minority_is_not_quorate_after_pause(start_cluster, knet, together):
    """Node 4 accepts the token in its socket, and keeps retransmitting it to node 5.

    If node 5 resumes after the token has arrived, it accepts the token too, and neither gives up the ring.
    """
    cluster = start_cluster(five_nodes(knet))
    node = cluster[5]
    with node.namespace(), contextlib.ExitStack() as stack:
        async with watch_quorum() as idle:
            await idle.current()
            with node.frozen():
                with cluster[4].frozen():
                    await until_majority_has_moved_on(cluster)
                    cable = stack.enter_context(FaultyCable(cluster.switch, 4, 5))
                    cable.set(0, SLOW if together else SOUND)
                if not together:
                    await eventually_async(cluster[4].answers)
            await assert_never_quorate(node, idle)


async def uncounted_recoveries():
    async with Cmap.initialize(map="stats") as statistics:
        entered = await statistics.get("stats.srp.recovery_entered")
        completed = await statistics.get("stats.srp.operational_entered")
        return entered - completed - await statistics.get("stats.srp.recovery_token_lost")


async def fail_recovery(cluster, cable):
    """Make node 2 miss a large message, and form a ring that tries to recover it in vain."""
    with cluster[1].namespace():
        cpg = await Cpg.initialize()
    async with cpg:
        await cpg.join("large")
        # The delay keeps the old ring from reaching fail_recv_const.
        cable.set(0, Faults(delay=0.05, max_size=800))
        await cpg.mcast(bytes(1000))
        while not isinstance(await cpg.next_event(), CpgMessage):
            pass
        cable.set(0, CUT)
        await eventually_async(lambda: all("A processor failed" in node.log_text() for node in cluster))
        cable.set(0, Faults(max_size=800))
        await eventually_async(lambda: "FAILED TO RECEIVE" in cluster[2].log_text())
        cable.set(0, SOUND)
    await cluster.until_agreed()


@pytest.mark.parametrize("network", [SOUND, SLOW], ids=["fast", "slow"])
async def test_node_is_quorate_after_failed_recovery(start_cluster, network):
    """corosync doesn't count the end of such a recovery, so the node seems to be in it forever."""
    # The recovery must fail before totem starts to hold the token, which slows every rotation.
    totem = {"token": 3000, "fail_recv_const": 200, "seqno_unchanged_const": 300}
    cluster = start_cluster(Config(nodes=(Node(1), Node(2)), totem=totem))
    with FaultyCable(cluster.switch, 1, 2) as cable:
        await fail_recovery(cluster, cable)
        cable.set(0, network)
        with cluster[2].namespace(), trio.fail_after(DEADLINE):
            assert await uncounted_recoveries() > 0
            assert (await cluster_status()).quorate
            async with watch_quorum() as watcher:
                while not (await watcher.current()).quorate:
                    pass
