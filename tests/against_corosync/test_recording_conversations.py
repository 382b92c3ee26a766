"""`protocol_specs.conversations` only replaces a recording with a complete one."""

import contextlib
import signal
import sys
import threading

import pytest

from harness.waiting import eventually
from protocol_specs import conversations
from votequorum_ipc.trace import discovery
from votequorum_ipc.trace.tracer import Tracer

pytestmark = pytest.mark.extended

CLIENT = """
import trio
from votequorum_ipc.ipc import connect
from votequorum_ipc.wire.quorum import GETQUORATE

async def main():
    async with await connect("quorum") as connection:
        await connection.request(GETQUORATE.encode())
        await trio.sleep_forever()

trio.run(main)
"""


@pytest.fixture
def recording(tmp_path, monkeypatch):
    monkeypatch.setattr(conversations, "DIRECTORY", tmp_path)
    path = tmp_path / "tool.pcap.gz"
    path.write_bytes(b"existing")
    return path


def test_complete_trace_replaces_recording(shm_daemon, recording, tmp_path, monkeypatch):
    """The client's only connection stays open until it is traced, so that load doesn't matter."""
    traced = threading.Event()

    class NotifyingTracer(Tracer):
        def poll(self):
            records = super().poll()
            if records:
                traced.set()
            return records

    def workload():
        client = shm_daemon.host.start([sys.executable, "-c", CLIENT], tmp_path / "log")
        with contextlib.closing(client):
            eventually(traced.is_set)
            client.signal(signal.SIGKILL)
            client.wait()

    monkeypatch.setattr(conversations, "Tracer", NotifyingTracer)
    conversations._record("tool", shm_daemon, workload)
    assert conversations.conversation("tool")


def test_missed_connection_keeps_recording(shm_daemon, recording, monkeypatch):
    """The tracer gets to the connection late, after the workload has finished and the files are gone."""
    wait_for_ring_files = discovery._wait_for_ring_files
    finished = recording.with_name("finished")

    def workload():
        shm_daemon.run(["corosync-cpgtool"], check=True)
        eventually(lambda: not shm_daemon.connections())
        finished.touch()

    def wait_too_long(directory, timeout):
        eventually(finished.exists)
        return wait_for_ring_files(directory, timeout)

    eventually(lambda: not shm_daemon.connections())
    monkeypatch.setattr(discovery, "_wait_for_ring_files", wait_too_long)
    with pytest.raises(conversations.IncompleteTraceError, match="was refused"):
        conversations._record("tool", shm_daemon, workload)
    assert recording.read_bytes() == b"existing"


def test_failed_workload_keeps_recording(shm_daemon, recording):
    def workload():
        raise TimeoutError

    with pytest.raises(TimeoutError):
        conversations._record("tool", shm_daemon, workload)
    assert recording.read_bytes() == b"existing"


def test_empty_trace_keeps_recording(shm_daemon, recording):
    with pytest.raises(conversations.IncompleteTraceError, match="no client"):
        conversations._record("tool", shm_daemon, lambda: None)
    assert recording.read_bytes() == b"existing"
