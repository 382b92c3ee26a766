"""An emulated NFS server, and two cluster nodes that share a `Lease` on it.

The machines can only reach each other. The server's qemu is their hub, with one Unix socket for each node.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from .chroot import ROOT
from .systemd_machine import Guest, boot

DIRECTORY = "/mnt/shared/quorum"

_SERVER = 3

_COROSYNC_CONF = """
totem {
    version: 2
    cluster_name: nfs
}
nodelist {
    node {
        nodeid: 1
        name: machine1
        ring0_addr: 192.0.2.1
    }
    node {
        nodeid: 2
        name: machine2
        ring0_addr: 192.0.2.2
    }
}
quorum {
    provider: corosync_votequorum
    device {
        model: votequorum-ipc
    }
}
"""


@contextlib.contextmanager
def boot_server(image: Path) -> Iterator[Guest]:
    """Run the server during the block. It exports /srv/shared with the default options."""
    network = []
    for node in (1, 2):
        network += _link(image, node, "server=on")
    with _boot(image, _SERVER, network) as guest:
        guest.run("install -d -o nobody /srv/shared/quorum")
        guest.write("/etc/exports", "/srv/shared 192.0.2.0/24(rw)\n")
        guest.run("systemctl start nfs-server")
        yield guest


@contextlib.contextmanager
def boot_node(image: Path, node: int) -> Iterator[Guest]:
    """Run node 1 or 2 with corosync during the block, then crash it. The server must be running."""
    with _boot(image, node, _link(image, node, "server=off")) as guest:
        for name in ("lease_file.py", "_program.py"):
            guest.write(f"/srv/{name}", (ROOT / "examples/qdevice" / name).read_text())
        guest.write("/etc/corosync/corosync.conf", _COROSYNC_CONF)
        guest.run("systemctl start corosync")
        yield guest


def mount(guest: Guest, version: str) -> None:
    options = f"vers={version},noac,lookupcache=none"
    guest.run(f"mount --mkdir -t nfs -o {options} 192.0.2.{_SERVER}:/srv/shared /mnt/shared")


def start_device(guest: Guest) -> None:
    """Start the example as the unit `lease`, which logs to /srv/lease.log."""
    guest.run(": >/srv/lease.log")
    options = "--unit=lease --collect --property=StandardError=append:/srv/lease.log"
    guest.run(f"systemd-run {options} python3 /srv/lease_file.py {DIRECTORY}")


def _link(image: Path, node: int, role: str) -> list[str]:
    socket = f"stream,id=link{node},{role},addr.type=unix,addr.path={image}/link{node}"
    return ["-netdev", socket, "-netdev", f"hubport,id=port{node},hubid=0,netdev=link{node}"]


@contextlib.contextmanager
def _boot(image: Path, number: int, network: list[str]) -> Iterator[Guest]:
    card = ["-netdev", "hubport,id=card,hubid=0"]
    card += ["-device", f"virtio-net-pci,netdev=card,romfile=,mac=52:54:00:00:00:0{number}"]
    with boot(image, [*network, *card], f"machine{number}.log", target="basic.target") as guest:
        guest.run(f"hostname machine{number}")  # NFS 4 identifies a client by its host name.
        interface = guest.run("udevadm settle; basename /sys/class/net/e*")
        guest.run(f"ip address add 192.0.2.{number}/24 dev {interface}; ip link set {interface} up")
        yield guest
