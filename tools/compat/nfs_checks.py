"""Tests of a `Lease` on Linux's NFS server. `make compat CELLS=nfs` runs them; `make test` does not.

Node 2 crashes in each test, and node 1 survives. All timeouts have their defaults, so use an idle host.
The tests write the recovery times to the cell's log.
"""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from .nfs_machines import DIRECTORY, boot_node, boot_server, mount, start_device
from .systemd_machine import IMAGE_VARIABLE, Guest

pytestmark = [pytest.mark.corosync, pytest.mark.parametrize("version", ["4.2", "4.1", "3"])]

QUORATE_ALONE = "corosync-quorumtool -s >/run/status && grep '^Nodes: *1$' /run/status"
HAS_DELEGATIONS = "grep DELEG /proc/locks"


def wait_until(guest: Guest, script: str) -> None:
    loop = f"until {script}; do sleep 1; done >/dev/null"
    guest.run(f"timeout 240 sh -c {shlex.quote(loop)} || {{ cat /srv/lease.log; false; }}")


def wait_for_vote(guest: Guest, holder: int) -> None:
    wait_until(guest, f"tail -1 /srv/lease.log | grep 'votes: node {holder} holds'")


def wait_for_cleanup(server: Guest) -> None:
    """Wait until the holder has removed all files that exist now."""
    for path in server.run("echo /srv/shared/quorum/*").split():
        wait_until(server, f"test ! -e {path}")


def quorum_losses(guest: Guest) -> int:
    return guest.run("journalctl --unit=corosync --output=cat").count("non-primary component")


@pytest.fixture(scope="module")
def image() -> Path:
    return Path(os.environ[IMAGE_VARIABLE])


@pytest.fixture(scope="module")
def server(image: Path) -> Iterator[Guest]:
    with boot_server(image) as guest:
        yield guest


@pytest.fixture(scope="module")
def first_node(image: Path, server: Guest) -> Iterator[Guest]:
    with boot_node(image, 1) as guest:
        # A server grants no delegations just after its start, and the tests would prove nothing without them.
        mount(guest, "4.2")
        server.run("touch /srv/shared/control")
        while server.attempt(HAS_DELEGATIONS)[0] != 0:
            guest.run("cat /mnt/shared/control; sleep 1")
        guest.run("umount /mnt/shared")
        yield guest


@pytest.fixture
def survivor(first_node: Guest, version: str) -> Iterator[Guest]:
    mount(first_node, version)
    yield first_node
    first_node.attempt("systemctl stop lease")
    first_node.run(f"rm -f {DIRECTORY}/*; umount /mnt/shared")


@pytest.mark.parametrize("holder", [1, 2], ids=["survivor holds", "victim holds"])
def test_node_crashes(
    image: Path, server: Guest, survivor: Guest, version: str, holder: int, capsys: pytest.CaptureFixture[str]
) -> None:
    with boot_node(image, 2) as victim:
        mount(victim, version)
        wait_until(survivor, "corosync-quorumtool -s")
        holder_first = [survivor, victim] if holder == 1 else [victim, survivor]
        for guest in holder_first:
            start_device(guest)
            wait_for_vote(guest, holder)
        wait_for_cleanup(server)
        earlier_losses = quorum_losses(survivor)
    crashed_at = time.monotonic()
    _, delegations = server.attempt(HAS_DELEGATIONS)

    wait_for_vote(survivor, holder=1)
    wait_until(survivor, QUORATE_ALONE)
    with capsys.disabled():
        print(f"quorate alone after {time.monotonic() - crashed_at:.0f} s ", end="")
    wait_for_cleanup(server)

    log = survivor.run("cat /srv/lease.log")
    assert not delegations
    assert "not responding" not in log
    assert quorum_losses(survivor) - earlier_losses == (0 if holder == 1 else 1), log
