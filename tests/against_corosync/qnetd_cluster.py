"""A real cluster with corosync-qdevice on each node, and a real corosync-qnetd."""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Iterator

from harness.cluster import Cluster
from harness.host import Host, Process
from harness.waiting import eventually
from tests.qdevice.support import require_program

SUBNET = "203.0.113"
"""The network to corosync-qnetd (TEST-NET-3 of RFC 5737). It stays up when the cluster's network splits."""

QNETD = f"{SUBNET}.254"


def ip(host: Host, *lines: str) -> None:
    host.run(["ip", "-batch", "-"], input="\n".join(lines) + "\n", check=True)


class QnetdCluster:
    """A cluster whose nodes each have a cable of their own to corosync-qnetd."""

    def __init__(self, real: Cluster) -> None:
        self.real = real
        self.devices: dict[int, Process] = {}
        server = real.switch.host
        for nodeid, node in real.nodes.items():
            ip(
                server,
                f"link add qnet{nodeid} type veth peer name eth1 netns {node.host.pid}",
                f"address add {QNETD}/32 dev qnet{nodeid}",
                f"link set qnet{nodeid} up",
                f"route add {SUBNET}.{nodeid}/32 dev qnet{nodeid}",
            )
            ip(node.host, f"address add {SUBNET}.{nodeid}/24 dev eth1", "link set eth1 up")
        server.run(["mkdir", "/run/corosync-qnetd"], check=True)
        self.log = server.directory / "qnetd.log"
        self.log.touch()  # we may read the log before the new process has opened it
        self.qnetd = server.start(["corosync-qnetd", "-f", "-d", "-s", "off"], self.log)
        eventually(lambda: "QNetd ready" in self.log.read_text(), otherwise=self.log.read_text)

    def start_device(self, nodeid: int) -> None:
        node = self.real[nodeid]
        node.run(["mkdir", "-p", "/run/corosync-qdevice"], check=True)
        self.devices[nodeid] = node.host.start(["corosync-qdevice", "-f"], node.directory / "qdevice.log")

    def kill_device(self, nodeid: int) -> None:
        device = self.devices.pop(nodeid)
        device.signal(signal.SIGKILL)
        device.wait()

    def wait_for(self, partitions: list[tuple[int, ...]], quorate: set[int]) -> None:
        def is_reached() -> bool:
            statuses = self.real.statuses()
            for members in partitions:
                for nodeid in members:
                    status = statuses[nodeid]
                    if not status or (status.members, status.quorate) != (members, nodeid in quorate):
                        return False
            return True

        eventually(is_reached, otherwise=self.real.describe)


@contextlib.contextmanager
def with_qnetd(real: Cluster, total_votes: int) -> Iterator[QnetdCluster]:
    """Start corosync-qnetd and the devices, and wait until each node counts `total_votes`."""
    require_program("corosync-qdevice", "corosync-qdevice")
    require_program("corosync-qnetd", "corosync-qnetd")
    cluster = QnetdCluster(real)
    try:
        for nodeid in real.nodes:
            cluster.start_device(nodeid)
        eventually(
            lambda: all((node.info() or {}).get("total_votes") == total_votes for node in real),
            otherwise=real.describe,
        )
        yield cluster
    finally:
        for nodeid in list(cluster.devices):
            cluster.kill_device(nodeid)
        cluster.qnetd.signal(signal.SIGKILL)
        cluster.qnetd.wait()
