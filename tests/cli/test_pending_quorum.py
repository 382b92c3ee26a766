"""Tests that the commands promptly report what they know while a quorum decision is pending."""

from __future__ import annotations

import json
import re
import subprocess

import pytest

from harness.cluster import Cluster
from harness.config import Config, Device, Node
from harness.cref import CS_OK, CQuorum, CVotequorum
from harness.switch import address
from harness.waiting import DEADLINE, eventually
from tests.cli.command import Result, start, status, votequorum_ipc
from tests.conftest import StartCluster

UNUSED_MAC = "02:00:00:00:00:99"


def block_traffic(cluster: Cluster, one: int, other: int) -> None:
    """Block the traffic between two nodes. All other nodes can still reach both of them."""
    for here, there in ((one, other), (other, one)):
        to = [address(there), "lladdr", UNUSED_MAC, "dev", "eth0", "nud", "permanent"]
        cluster[here].run(["ip", "neigh", "replace", *to], check=True)


UNDECIDED_EXIT_CODES = {"status": 1, "links": 2, "health": 3, "exporter --once": 1}


def results_while_undecided(cluster: Cluster) -> dict[str, Result] | None:
    """Run the commands on node 1 until all report a pending decision. Return None if it loses quorum."""

    def run_commands() -> dict[str, Result]:
        return {
            command: votequorum_ipc(cluster[1], *command.split(), "--timeout", "5")
            for command in UNDECIDED_EXIT_CODES
        }

    def lost_quorum(results: dict[str, Result]) -> bool:
        return "ha_cluster_corosync_last_decision 0" in results["exporter --once"].stdout

    def is_undecided(results: dict[str, Result]) -> bool:
        # The membership changes about once per second, so each command can see a different one.
        output = {command: result.stdout for command, result in results.items()}
        return (
            all("cannot reach node3" in output[command] for command in ("status", "links", "health"))
            and all(re.search(r"\d+ memberships", output[command]) for command in ("links", "health"))
            and bool(re.search(r"undecided_memberships ([2-9]|\d\d)", output["exporter --once"]))
        )

    def final_results() -> dict[str, Result] | None:
        results = run_commands()
        if lost_quorum(results) or is_undecided(results):
            return results
        return None

    results = eventually(final_results)
    if lost_quorum(results):
        return None
    return results


def test_commands_report_that_nodes_are_synchronizing(
    start_cluster: StartCluster,
) -> None:
    """If two of three nodes cannot reach each other, every command reports that promptly."""
    # Usually node 1 keeps forming rings with node 2, and votequorum never finishes deciding. Sometimes node 1
    # ends up in a ring of its own instead, and stays inquorate. If that happens, we need a new cluster.
    for _ in range(15):
        cluster = start_cluster(Config(nodes=(Node(1), Node(2), Node(3)), knet=True))
        block_traffic(cluster, 1, 3)
        results = results_while_undecided(cluster)
        if results:
            break
        for node in cluster:
            node.kill()
    assert results, "node 1 lost quorum in every attempt"
    assert {command: result.returncode for command, result in results.items()} == UNDECIDED_EXIT_CODES
    metrics = dict(line.rsplit(" ", 1) for line in results["exporter --once"].stdout.splitlines())
    assert float(metrics["ha_cluster_corosync_last_decision"]) == 1
    assert "ha_cluster_corosync_quorate" not in metrics
    pair = re.compile("node[13] .*it has no connection to .*node[13]")
    # While the rings keep changing, `status` can print an error instead.
    eventually(lambda: any(map(pair.search, status(cluster[2]).get("remarks", ()))))


@pytest.mark.extended
@pytest.mark.parametrize(("votes", "quorate", "code"), [(1, "true", 0), (3, "false", 2)])
def test_status_waits_for_device_vote(
    start_cluster: StartCluster, votes: int, quorate: str, code: int
) -> None:
    """The pending decision is reported immediately."""
    device = Device(timeout=100_000, sync_timeout=100_000)
    # If node 2 had three votes, votequorum immediately sees that too few votes remain. Even so, it makes no
    # decision until the device votes.
    cluster = start_cluster(Config(nodes=(Node(1), Node(2, votes=votes)), device=device))
    ring = status(cluster[1])["ring_id"]
    with cluster[1].namespace():
        votequorum = CVotequorum()
    with votequorum:
        assert votequorum.qdevice_register(b"dev") == CS_OK
        assert votequorum.qdevice_poll(b"dev", 1, (ring["nodeid"], ring["seq"])) == CS_OK
        eventually(lambda: status(cluster[1])["votequorum"]["total_votes"] == 2 + votes)
        cluster.isolate(2)

        def alone() -> Result | None:
            # Waiting for the decision takes half of the timeout, so on a busy machine a run can time out.
            result = votequorum_ipc(cluster[1], "status", "--timeout", "2", "--json")
            if json.loads(result.stdout).get("nodes") == 1:
                return result
            return None

        result = eventually(alone, otherwise="status shows node 1 alone")
        assert (result.returncode, '"quorate": null' in result.stdout) == (1, True)
        assert '"quorate_before": true' in result.stdout
        with cluster[1].namespace(), CQuorum() as newer:
            assert newer.getquorate() == (CS_OK, 1)  # a new connection gets the previous decision
        assert "device has not voted" in votequorum_ipc(cluster[1], "health").stdout

        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with start("status", "--json", **pipes, host=cluster[1].host) as waiting:
            assert waiting.stdout
            assert waiting.stderr
            assert "device has not voted" in waiting.stderr.readline()
            now = eventually(lambda: status(cluster[1], "--timeout", "2").get("ring_id"))
            assert votequorum.qdevice_poll(b"dev", 1, (now["nodeid"], now["seq"])) == CS_OK
            assert f'"quorate": {quorate}' in waiting.stdout.read()
            assert waiting.wait(DEADLINE) == code
