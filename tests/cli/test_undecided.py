"""Tests that the commands promptly report what they know while a quorum decision is pending."""

from __future__ import annotations

import re
import subprocess

import pytest

from tests.cli.command import Result, start, status, votequorum_ipc
from tests.conftest import StartCluster
from tests.real.cluster import Cluster
from tests.real.config import Config, Device, Node
from tests.real.cref import CS_OK, CQuorum, CVotequorum
from tests.real.switch import address
from tests.real.waiting import DEADLINE, eventually

NOBODY = "02:00:00:00:00:99"


def part(cluster: Cluster, one: int, other: int) -> None:
    """Block the traffic between two nodes. All other nodes can still reach both of them."""
    for here, there in ((one, other), (other, one)):
        to = [address(there), "lladdr", NOBODY, "dev", "eth0", "nud", "permanent"]
        cluster[here].run(["ip", "neigh", "replace", *to], check=True)


def test_if_two_of_three_nodes_do_not_hear_each_other_every_command_says_so_at_once(
    start_cluster: StartCluster,
) -> None:
    cluster = start_cluster(Config(nodes=(Node(1), Node(2), Node(3)), knet=True))
    part(cluster, 1, 3)
    codes = {"status": 1, "links": 2, "health": 3, "exporter --once": 1}

    def asked() -> dict[str, Result] | None:
        told = {each: votequorum_ipc(cluster[1], *each.split(), "--timeout", "5") for each in codes}
        # Between two memberships with node 2, node 1 may briefly be alone. That counts as a quorum decision
        # and resets the number of memberships.
        several = all(re.search(r"\d+ memberships", told[each].stdout) for each in ("links", "health"))
        several = several and "corosync_undecided_memberships" in told["exporter --once"].stdout
        several = several and "cannot reach node3" in told["status"].stdout
        return told if several and {each: told[each].returncode for each in told} == codes else None

    told = eventually(asked)
    assert told
    for command in ("links", "health"):
        assert "cannot reach node3" in told[command].stdout
    metrics = dict(line.rsplit(" ", 1) for line in told["exporter --once"].stdout.splitlines())
    assert float(metrics["ha_cluster_corosync_undecided_memberships"]) > 1
    assert float(metrics["ha_cluster_corosync_last_decision"]) == 1
    assert "ha_cluster_corosync_quorate" not in metrics
    pair = re.compile("node[13] .*it has no connection to .*node[13]")
    eventually(lambda: any(map(pair.search, status(cluster[2])["remarks"])))


@pytest.mark.parametrize(("votes", "quorate", "code"), [(1, "true", 0), (3, "false", 2)])
def test_status_tells_at_once_that_a_quorum_device_decides_and_waits_for_it(
    start_cluster: StartCluster, votes: int, quorate: str, code: int
) -> None:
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
        eventually(lambda: status(cluster[1], "--timeout", "2").get("nodes") == 1)

        hasty = votequorum_ipc(cluster[1], "status", "--timeout", "2", "--json")
        assert (hasty.returncode, '"quorate": null' in hasty.stdout) == (1, True)
        assert '"quorate_before": true' in hasty.stdout
        with cluster[1].namespace(), CQuorum() as newer:
            assert newer.getquorate() == (CS_OK, 1)  # a new connection gets the previous decision
        assert "device has not voted" in votequorum_ipc(cluster[1], "health").stdout

        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with start("status", "--json", **pipes, host=cluster[1].host) as patient:
            assert patient.stdout
            assert patient.stderr
            assert "device has not voted" in patient.stderr.readline()
            now = eventually(lambda: status(cluster[1], "--timeout", "2").get("ring_id"))
            assert votequorum.qdevice_poll(b"dev", 1, (now["nodeid"], now["seq"])) == CS_OK
            assert f'"quorate": {quorate}' in patient.stdout.read()
            assert patient.wait(DEADLINE) == code
