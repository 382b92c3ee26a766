"""Run the example of docs/library/low-level-device.md against corosync."""

import contextlib
import shlex
import signal
import subprocess
import sys

import pytest

from harness.config import Config, Device, Node
from harness.host import ROOT
from harness.markdown import code_blocks
from harness.waiting import DEADLINE, eventually
from tests.docs.terminals import expect, python, serve
from votequorum_ipc import InfoFlags, QuorumNotification
from votequorum_ipc.blocking import Votequorum

pytestmark = pytest.mark.extended

PROGRAM = (ROOT / "examples" / "low_level_device.py").read_text()
PAGE = (ROOT / "docs" / "library" / "low-level-device.md").read_text()
HOUR_IN_MS = 3_600_000


@contextlib.contextmanager
def voting_device(node, program=PROGRAM):
    """Start the example on a node, and wait for its first poll."""
    command = node.host.command([sys.executable, "-c", program])
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            eventually(lambda: node.info()["flags"] & InfoFlags.QDEVICE_ALIVE)
            yield process
        finally:
            process.kill()


def test_excerpt_matches_example():
    loop, main = code_blocks(PAGE, "python no-run")
    assert loop in PROGRAM
    assert main in PROGRAM


@pytest.mark.slow
def test_serve_shows_votes(host):
    serve_command, device_commands, before_split, after_split = code_blocks(PAGE, "console")
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(serve(host, serve_command.removeprefix("$ votequorum-ipc serve")))
        for command in device_commands.splitlines():
            path, *arguments = shlex.split(command.removeprefix("$ python"))
            stack.enter_context(python(host, str(ROOT / path), *arguments))
        expect(cluster, before_split)
        print("split 1:2", file=cluster.stdin, flush=True)
        expect(cluster, after_split)


def test_device_polls_after_new_ring(start_cluster):
    """No timer expires during the test, so only an immediate poll lets corosync decide."""
    program = PROGRAM.replace("POLL_INTERVAL = 2", "POLL_INTERVAL = 1800")
    assert program != PROGRAM
    device = Device(votes=1, timeout=HOUR_IN_MS, sync_timeout=HOUR_IN_MS)
    cluster = start_cluster(Config(nodes=(Node(1), Node(2)), device=device))
    with voting_device(cluster[1], program), voting_device(cluster[2], program):
        cluster.partition([1], [2])
        cluster.wait_agreed()
        assert [node.status().quorate for node in cluster] == [True, False]


@pytest.mark.parametrize("old_vote", [True, False])
def test_getinfo_counts_old_vote_until_poll(start_cluster, old_vote):
    """The device never polls for the new ring, and no timer expires during the test."""
    device = Device(votes=1, timeout=HOUR_IN_MS, sync_timeout=HOUR_IN_MS)
    cluster = start_cluster(Config(nodes=(Node(1), Node(2)), device=device))
    with cluster[2].namespace(), Votequorum.initialize() as vq:
        vq.trackstart()
        ring_id = vq.next_event(timeout=DEADLINE).ring_id
        vq.qdevice_register("disk")
        vq.qdevice_poll("disk", old_vote, ring_id)
        eventually(lambda: vq.getinfo().total_votes == 2 + old_vote)
        assert vq.getinfo().quorate
        cluster.isolate(2)
        eventually(lambda: vq.getinfo().total_votes == 1 + old_vote and vq.getinfo().quorate is old_vote)


def test_device_corrects_old_vote(start_cluster):
    """The test changes the vote while the token is lost, as a decision that uses the network would."""
    program = PROGRAM.replace("POLL_INTERVAL = 2", "POLL_INTERVAL = 1800")
    device = Device(votes=1, timeout=HOUR_IN_MS, sync_timeout=HOUR_IN_MS)
    cluster = start_cluster(Config(nodes=(Node(1), Node(2)), device=device, totem={"token": 2000}))
    with voting_device(cluster[2], program), cluster[2].namespace(), Votequorum.initialize() as vq:
        vq.trackstart()
        ring_id = vq.next_event(timeout=DEADLINE).ring_id
        cluster.isolate(2)
        vq.qdevice_poll("prefer-node-1", False, ring_id)
        vq.qdevice_poll("prefer-node-1", True, ring_id)
        decisions = []
        while len(decisions) < 4:
            event = vq.next_event(timeout=DEADLINE)
            if isinstance(event, QuorumNotification):
                decisions.append(event.quorate)
    assert decisions == [True, False, True, False]


@pytest.mark.parametrize("transport", ["shm", "socket"])
def test_interrupt_unregisters_device(start_daemon, transport):
    node = start_daemon(Config(transport=transport, device=Device(votes=1)))
    with voting_device(node) as process:
        process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=DEADLINE) == (None, "")
    assert process.returncode == 0
    assert not node.info()["flags"] & InfoFlags.QDEVICE_REGISTERED


INTERRUPT_FIRST_POLL = """
import signal
from votequorum_ipc import Votequorum
from votequorum_ipc.ipc.exchange import Exchange

qdevice_poll, guarded = Votequorum.qdevice_poll, Exchange._guarded

def interrupted(self, operation, *args):
    Exchange._guarded = guarded
    guarded(self, lambda *args: (signal.raise_signal(signal.SIGINT), operation(*args)), *args)

async def interrupted_poll(*args):
    Votequorum.qdevice_poll = qdevice_poll  # A second SIGINT would interrupt the cleanup.
    Exchange._guarded = interrupted
    await qdevice_poll(*args)

Votequorum.qdevice_poll = interrupted_poll
"""


def test_interrupt_during_poll_unregisters_device(start_daemon):
    node = start_daemon(Config(device=Device(votes=1)))
    node.run([sys.executable, "-c", INTERRUPT_FIRST_POLL + PROGRAM], check=True)
    assert not node.info()["flags"] & InfoFlags.QDEVICE_REGISTERED


INTERRUPT_REGISTRATION = """
import signal, trio
from votequorum_ipc import Votequorum

qdevice_register = Votequorum.qdevice_register

async def interrupted_registration(*args):
    await qdevice_register(*args)
    signal.raise_signal(signal.SIGINT)
    await trio.sleep_forever()

Votequorum.qdevice_register = interrupted_registration
"""


@pytest.mark.parametrize("example", ["low_level_device.py", "votequorum_client.py"])
def test_interrupted_registration_is_removed(start_daemon, example):
    node = start_daemon(Config(device=Device(votes=1)))
    program = (ROOT / "examples" / example).read_text()
    done = node.run([sys.executable, "-c", INTERRUPT_REGISTRATION + program])
    assert done.returncode in (0, -signal.SIGINT), done.stderr
    eventually(lambda: not node.info()["flags"] & InfoFlags.QDEVICE_REGISTERED)


REJECT_REGISTRATION = """
from votequorum_ipc import TryAgain, Votequorum

qdevice_register = Votequorum.qdevice_register

async def rejected_registration(vq, name):
    async with Votequorum.initialize() as other_copy:
        await qdevice_register(other_copy, name)
    raise TryAgain("another registration is in progress")

Votequorum.qdevice_register = rejected_registration
"""


@pytest.mark.parametrize("example", ["low_level_device.py", "votequorum_client.py"])
def test_rejected_copy_leaves_registration(start_daemon, example):
    """If two copies register concurrently, corosync rejects one, which must not unregister the other."""
    node = start_daemon(Config(device=Device(votes=1)))
    program = (ROOT / "examples" / example).read_text()
    done = node.run([sys.executable, "-c", REJECT_REGISTRATION + program])
    assert "another registration is in progress" in done.stderr
    assert node.info()["flags"] & InfoFlags.QDEVICE_REGISTERED


def unregister(node):
    with node.namespace(), Votequorum.initialize() as vq:
        vq.qdevice_unregister("prefer-node-1")


def crash(node):
    node.kill()


@pytest.mark.parametrize("fault", [crash, unregister])
def test_error_in_nursery_is_reported(start_daemon, fault):
    node = start_daemon(Config(device=Device(votes=1)))
    with voting_device(node) as process:
        fault(node)
        _, errors = process.communicate(timeout=DEADLINE)
    assert errors.startswith("the device stopped: ")
    assert "Traceback" not in errors
    assert process.returncode == 1


def test_error_outside_nursery_is_reported(start_daemon):
    node = start_daemon(Config(device=Device(votes=1)))
    with node.namespace(), Votequorum.initialize() as vq:
        vq.qdevice_register("another")
    done = node.run([sys.executable, "-c", PROGRAM])
    assert done.stderr.startswith("the device stopped: ")
    assert "already registered" in done.stderr
    assert done.returncode == 1
