"""A client that uses musl shares its semaphores with a corosync that uses glibc.

One process can't hold both C libraries, so a small musl program performs the client's semaphore calls.
"""

import contextlib
import functools
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness.skipping import skip_unavailable
from harness.waiting import DEADLINE
from votequorum_ipc import NodelistNotification, QuorumNotification, TrackFlags
from votequorum_ipc.blocking import Votequorum
from votequorum_ipc.ring import buffer
from votequorum_ipc.ring.memory import WORD

pytestmark = [
    pytest.mark.skipif(sys.byteorder == "big", reason="the test assumes the little-endian layout of sem_t"),
    pytest.mark.extended,
]


@pytest.fixture(scope="module")
def musl_program(tmp_path_factory):
    if not shutil.which("musl-gcc"):
        skip_unavailable("musl-gcc is not installed (apt install musl-tools)")
    program = tmp_path_factory.mktemp("musl") / "musl_semaphore"
    source = Path(__file__).with_name("musl_semaphore.c")
    subprocess.run(["musl-gcc", "-static", "-O2", source, "-o", program], check=True)
    return program


def mapped_file(address):
    """Return the path of the file that this process has mapped at an address."""
    for line in Path("/proc/self/maps").read_text().splitlines():
        addresses, *_, path = line.split()
        if int(addresses.partition("-")[0], 16) == address:
            return path
    raise LookupError(f"no mapping starts at {address:#x}")


@pytest.fixture
def musl_calls(musl_program, monkeypatch):
    """Route the semaphore calls of new rings to musl. The value is a list of the commands so far."""
    calls = []
    glibc_semaphore = buffer.trusted_semaphore

    def call(process, command):
        calls.append(command)
        process.stdin.write(command)
        return {b"0": 0, b"1": -1}[process.stdout.read(1)]

    def musl_semaphore(memory, word):
        argv = [musl_program, mapped_file(memory.address(0)), str(word * WORD)]
        process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        processes.enter_context(process)
        return glibc_semaphore(memory, word)._replace(
            post=functools.partial(call, process, b"p"), try_wait=functools.partial(call, process, b"t")
        )

    with contextlib.ExitStack() as processes:
        monkeypatch.setattr(buffer, "trusted_semaphore", musl_semaphore)
        yield calls


def test_musl_client_gets_responses(shm_daemon, musl_calls):
    """In a batch, both ends change the same counts concurrently."""
    expected = shm_daemon.info()["total_votes"]
    with shm_daemon.namespace(), Votequorum.initialize(timeout=DEADLINE) as vq:
        for _ in range(20):
            infos = vq.getinfo_all([1] * 50, timeout=DEADLINE)
            assert [info.total_votes for info in infos] == [expected] * 50
        assert musl_calls.count(b"p") == 1000
        assert musl_calls.count(b"t") >= 1000


def test_musl_client_gets_events(shm_daemon, musl_calls):
    with shm_daemon.namespace(), Votequorum.initialize(timeout=DEADLINE) as vq:
        for context in range(100):
            vq.trackstart(context, TrackFlags.CURRENT, timeout=DEADLINE)
        events = [vq.next_event(timeout=DEADLINE) for _ in range(200)]
    assert [type(event) for event in events] == [NodelistNotification, QuorumNotification] * 100
    assert musl_calls.count(b"t") >= 300
