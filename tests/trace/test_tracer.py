"""Tests for tracing a real corosync daemon, including short-lived connections and problem reports."""

from __future__ import annotations

import contextlib
import errno
import os
import resource
import select
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.config import Config
from harness.cref import CVotequorum
from harness.host import ROOT
from harness.skipping import NOBODY, skip_unavailable
from harness.waiting import DEADLINE, eventually
from votequorum_ipc.errors import NoResources
from votequorum_ipc.trace import discovery
from votequorum_ipc.trace.messages import SeenCall, SeenEvent, Trouble
from votequorum_ipc.trace.tracer import Tracer
from votequorum_ipc.wire.votequorum import GETINFO, QUORUM_NOTIFICATION, SETEXPECTED

from .fake_connection import FakeConnection, connection_directory, until, with_layout

SHORT_LIVED_CLIENT = """
import sys
from harness.cref import CVotequorum

with CVotequorum() as votequorum:
    sys.stdin.read()
    votequorum.setexpected(1)
"""


def troubles(seen, words: str) -> list[Trouble]:
    return [each for each in seen if isinstance(each, Trouble) and words in each.text]


def test_short_lived_client_is_identified(shm_daemon):
    """The client connects, makes a call and exits between two polls.

    We hold it until the helper process has opened its files, so scheduling can't affect the result.
    """
    argv = [sys.executable, "-c", SHORT_LIVED_CLIENT]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    eventually(lambda: not shm_daemon.connections(), otherwise="earlier connections are removed")
    with Tracer(shm_daemon.pid) as tracer:
        tracer.poll()
        helper = select.poll()
        helper.register(tracer._discovery._socket, select.POLLIN)
        with subprocess.Popen(
            shm_daemon.host.command(argv), stdin=subprocess.PIPE, env=environment
        ) as client:
            assert helper.poll(DEADLINE * 1000), "the helper process did not report the connection"
        assert client.returncode == 0
        eventually(lambda: not shm_daemon.connections(), otherwise="the client's files are removed")
        seen = until(tracer, lambda seen: with_layout(seen, SETEXPECTED))
    [call] = with_layout(seen, SETEXPECTED)
    assert call.client.program.command == " ".join(argv)
    assert not any(each.error for each in seen if isinstance(each, SeenCall))


def test_helper_has_realtime_priority():
    """Without it, a busy machine makes the tracer miss connections that last only milliseconds."""
    probe = "import os; os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))"
    if subprocess.run([sys.executable, "-c", probe], capture_output=True, check=False).returncode:
        pytest.skip("real-time scheduling is not available; run the tests as root, outside a container")
    with Tracer(os.getpid()) as tracer:
        tracer.poll()
        assert os.sched_getscheduler(tracer._discovery._helper_pid) == os.SCHED_RR


@pytest.mark.real_root
def test_refused_client_is_reported_with_its_uid(shm_daemon):
    with Tracer(shm_daemon.pid) as tracer:
        tracer.poll()
        command = shm_daemon.host.command(["corosync-quorumtool", "-s"], uid=NOBODY, gid=NOBODY)
        # The client exits within milliseconds, but its name stays in /proc until we reap it.
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL):
            seen = until(tracer, lambda seen: troubles(seen, "was refused"))
    [refused] = troubles(seen, "was refused")
    assert refused.client.program.name.startswith("corosync-quorum")
    assert f"uid {NOBODY}" in refused.text


def test_unread_events_are_reported(shm_daemon):
    with Tracer(shm_daemon.pid) as tracer, CVotequorum() as votequorum:
        votequorum.trackstart(1, 1)
        seen = until(tracer, lambda seen: troubles(seen, "does not read its events"))
    assert with_layout(seen, QUORUM_NOTIFICATION)


def test_node_loss_event_is_traced(cluster3):
    with cluster3[1].namespace(), CVotequorum() as votequorum, Tracer(cluster3[1].pid) as tracer:
        votequorum.trackstart(1, 2)
        cluster3.isolate(3)
        until(tracer, lambda seen: [e for e in with_layout(seen, QUORUM_NOTIFICATION) if 3 not in members(e)])


def members(event: SeenEvent) -> set[int]:
    """Return the ids of the nodes that the event lists as members."""
    return {nodeid for nodeid, state in QUORUM_NOTIFICATION.decode(event.data).node_list if state == 1}


def test_server_exit_is_detected_without_fd_leak(start_daemon):
    daemon = start_daemon(Config())
    with daemon.namespace(), CVotequorum():
        before = [*Path("/proc/self/fd").iterdir()]
        with Tracer(daemon.pid) as tracer:
            tracer.poll()
            assert len(tracer) == 1
            daemon.kill()
            eventually(lambda: [tracer.poll()] and tracer.server_exited)
        assert len([*Path("/proc/self/fd").iterdir()]) <= len(before)


def test_flow_control_is_reported():
    with FakeConnection() as fake, Tracer(os.getpid()) as tracer:
        fake.requests.flow_control = 1
        until(tracer, lambda seen: troubles(seen, "is not accepting requests for votequorum"))
        fake.requests.flow_control = 0
        until(tracer, lambda seen: troubles(seen, "resumed accepting requests after "))


@pytest.fixture
def empty_directory():
    directory = connection_directory()
    yield directory
    shutil.rmtree(directory, ignore_errors=True)


def test_ring_buffers_created_late_are_traced(monkeypatch, empty_directory):
    monkeypatch.setattr("votequorum_ipc.trace.discovery._RING_CREATION_TIMEOUT", DEADLINE)
    with Tracer(os.getpid()) as tracer:
        seen = tracer.poll()  # This returns after the tracer has examined the empty directory.
        with FakeConnection(directory=empty_directory) as fake:
            fake.call(7)
            seen += until(tracer, lambda seen: with_layout(seen, GETINFO))
    assert not troubles(seen, "was refused")


def test_refused_connection_is_reported(monkeypatch, empty_directory):
    """A connection whose ring buffers never appear counts as refused."""
    monkeypatch.setattr("votequorum_ipc.trace.discovery._RING_CREATION_TIMEOUT", 0.1)
    with Tracer(os.getpid()) as tracer:
        until(tracer, lambda seen: troubles(seen, "was refused"))


def replace_by_link(path: Path) -> None:
    path.rename(f"{path}-moved")
    path.symlink_to(f"{path}-moved")


def replace_by_fifo(path: Path) -> None:
    path.unlink()
    os.mkfifo(path)


def make_huge(path: Path) -> None:
    os.truncate(path, 1 << 40)


@pytest.mark.parametrize("damage", [replace_by_link, replace_by_fifo, make_huge])
def test_tracer_reports_invalid_ring_buffer_files(damage):
    with FakeConnection() as fake:
        damage(Path(fake.requests.paths[1]))
        with Tracer(os.getpid()) as tracer:
            until(tracer, lambda seen: troubles(seen, "cannot be traced"))
            assert len(tracer) == 0


@pytest.mark.real_root
def test_shm_files_forged_by_another_user_are_ignored():
    """A user must not be able to forge traffic that is attributed to another user."""
    with FakeConnection() as invented, FakeConnection("cmap") as real:
        os.chown(invented.directory, NOBODY, NOBODY)
        with Tracer(os.getpid()) as tracer:
            tracer.poll()
            assert len(tracer) == 1
            real.requests.flow_control = 1
            until(tracer, lambda seen: troubles(seen, "is not accepting requests for cmap"))


def without_inotify(monkeypatch):
    # The kernel rejects an empty mask, as a seccomp filter would reject the call.
    monkeypatch.setattr("votequorum_ipc.trace.directory_watch._IN_CREATE", 0)
    monkeypatch.setattr("votequorum_ipc.trace.directory_watch._IN_DELETE", 0)


def without_scheduler_functions(monkeypatch):
    for name in ("sched_setscheduler", "sched_param", "SCHED_RR"):
        monkeypatch.delattr(os, name, raising=False)


def without_noatime(monkeypatch):
    real_open = os.open

    def restricted_open(path, flags, *args, **kwargs):
        if flags & os.O_NOATIME:
            raise PermissionError(errno.EPERM, "Operation not permitted")
        return real_open(path, flags, *args, **kwargs)

    monkeypatch.setattr(os, "open", restricted_open)


@pytest.mark.parametrize("restrict", [without_inotify, without_scheduler_functions, without_noatime])
def test_tracer_works_without_optional_syscalls(monkeypatch, restrict):
    restrict(monkeypatch)
    with Tracer(os.getpid()) as tracer:
        tracer.poll()
        assert tracer.uses_inotify == (restrict is not without_inotify)
        with FakeConnection() as fake:
            fake.call(7)
            [call] = with_layout(until(tracer, lambda seen: with_layout(seen, GETINFO)), GETINFO)
        until(tracer, lambda _: len(tracer) == 0)
    assert GETINFO.decode(call.request).nodeid == 7


def test_high_file_descriptors_are_supported():
    """File descriptors above FD_SETSIZE cannot be passed to `select`."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limits[1] < 2048:
        skip_unavailable("the hard limit on open files is too low; raise it to 2048")
    with contextlib.ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(limits[0], 2048), limits[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        for _ in range(1024):
            stack.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        with FakeConnection() as fake, Tracer(os.getpid()) as tracer:
            tracer.poll()
            fake.call()
            assert len(with_layout(until(tracer, lambda seen: with_layout(seen, GETINFO)), GETINFO)) == 1


def test_pacemaker_responses_are_not_paired_with_requests():
    """Pacemaker answers some requests with an event, so pairing in order would shift all later responses."""
    with Tracer(os.getpid(), is_corosync=False) as tracer:
        tracer.poll()
        with FakeConnection("cib_ro") as fake:
            fake.request(1)
            fake.request(2)
            fake.respond(2)
            seen = until(tracer, lambda seen: len(seen) == 3)
    assert [(each.name, each.error) for each in seen] == [("request", ""), ("request", ""), ("response", "")]


def test_warnings_do_not_assume_server_is_corosync(monkeypatch, empty_directory):
    monkeypatch.setattr("votequorum_ipc.trace.discovery._RING_CREATION_TIMEOUT", 0.1)
    with Tracer(os.getpid(), is_corosync=False) as tracer:
        seen = until(tracer, lambda seen: troubles(seen, "was refused"))
    assert not troubles(seen, "corosync")


def test_number_of_traced_connections_is_limited(monkeypatch):
    monkeypatch.setattr("votequorum_ipc.trace.tracer.MAX_CONNECTIONS", 1)
    with FakeConnection(), FakeConnection(), Tracer(os.getpid()) as tracer:
        until(tracer, lambda seen: troubles(seen, "the limit of 1 connections has been reached"))
        assert len(tracer) == 1


def test_closed_connection_shows_pending_call():
    with Tracer(os.getpid()) as tracer:
        tracer.poll()
        with FakeConnection() as fake:
            fake.request()
            seen = until(tracer, lambda _: len(tracer) == 1)
        seen += until(tracer, lambda _: len(tracer) == 0)
    assert [call.error for call in with_layout(seen, GETINFO)] == ["no answer"]


def test_only_earlier_calls_lack_a_time():
    with FakeConnection() as old:
        old.call()
        with Tracer(os.getpid()) as tracer:
            [earlier] = tracer.poll()
            with FakeConnection() as new:
                new.call()
                [later] = until(tracer, bool)
    assert earlier.at == 0
    assert later.at != 0
    assert not tracer.server_exited


def test_unwanted_client_is_ignored():
    with (
        FakeConnection("cmap") as fake,
        Tracer(os.getpid(), lambda client: client.service == "cfg") as tracer,
    ):
        fake.call()
        assert tracer.poll() == []
        assert len(tracer) == 0


@pytest.mark.parametrize("is_corosync", [True, False])
def test_each_long_flow_control_is_reported_once(monkeypatch, is_corosync):
    clock = Mock(wraps=time)
    monkeypatch.setattr("votequorum_ipc.trace.tracer.time", clock)
    monkeypatch.setattr("votequorum_ipc.trace.tracer._IDLE_POLL_INTERVAL", 0)
    flow_control = {1: 0, 2: 1, 2.15: 1, 2.3: 0, 4: 1, 5: 1, 6: 1, 7: 0, 8: 2, 9: 2}
    seen = []
    with (
        FakeConnection() as fake,
        FakeConnection("cfg"),
        Tracer(os.getpid(), is_corosync=is_corosync) as tracer,
    ):
        for now, level in flow_control.items():
            clock.time.return_value = now
            clock.monotonic.return_value = now
            fake.requests.flow_control = level
            seen += tracer.poll()
    assert [(each.at, each.text) for each in seen] == [
        (5, "is not accepting requests for votequorum"),
        (7, "resumed accepting requests after 3.0 s"),
        (9, "is not accepting requests for votequorum"),
    ]
    assert (seen[0].client.program.name == "corosync") is is_corosync


@pytest.mark.parametrize(
    ("credentials", "reason"),
    [
        (None, "has since exited"),
        ((0, 6), "was not ready"),
        ((5, 0), "was not ready"),
        ((5, 6), "neither uid 5 nor gid 6"),
    ],
)
def test_refusal_blames_uidgid_unless_root(credentials, reason):
    assert reason in discovery._explain_refusal(credentials, is_corosync=True)


@pytest.mark.real_root
@pytest.mark.parametrize("credentials", [discovery._Credentials(NOBODY, 5), None], ids=["running", "exited"])
def test_unprivileged_client_is_traced(monkeypatch, credentials):
    monkeypatch.setattr(discovery, "_credentials", lambda pid: credentials)
    with FakeConnection() as fake:
        os.chown(fake.directory, NOBODY, 5)
        with Tracer(os.getpid()) as tracer:
            tracer.poll()
            assert len(tracer) == 1


def test_empty_ring_file_is_awaited(monkeypatch):
    """libqb creates each file before it sets the size."""
    monkeypatch.setattr(discovery, "_RING_CREATION_TIMEOUT", DEADLINE)
    with FakeConnection() as fake:
        fake.call()
        os.truncate(fake.events.paths[1], 0)
        with Tracer(os.getpid()) as tracer:
            assert tracer.poll() == []
            os.truncate(fake.events.paths[1], fake.events.words * 4)
            [call] = until(tracer, bool)
    assert call.at != 0


def test_other_servers_clients_are_ignored():
    with (
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as server,
        FakeConnection(),
        Tracer(server.pid) as tracer,
    ):
        tracer.poll()
        assert len(tracer) == 0


def test_failed_scan_is_not_a_server_exit(monkeypatch, tmp_path):
    monkeypatch.setattr(discovery, "SHM_DIRECTORY", str(tmp_path / "missing"))
    with Tracer(os.getpid()) as tracer, pytest.raises(NoResources, match="cannot list connections"):
        tracer.poll()


def test_server_crash_shows_pending_call():
    """The server leaves the connection's files behind."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as server, Tracer(server.pid) as tracer:
        tracer.poll()
        directory = tempfile.mkdtemp(prefix=f"qb-{server.pid}-{os.getpid()}-9-", dir="/dev/shm")
        with FakeConnection(directory=directory) as fake:
            fake.request()
            seen = until(tracer, lambda _: len(tracer) == 1)
            server.kill()
            server.wait()
            seen += until(tracer, lambda _: tracer.server_exited)
            seen += tracer.poll()
    assert [call.error for call in with_layout(seen, GETINFO)] == ["no answer"]


@pytest.mark.parametrize("credentials", [(33, 33), (0, 0), None])
def test_refusal_is_not_stated_as_fact(credentials):
    """A permitted client that disconnects immediately looks the same."""
    assert "or disconnected" in discovery._explain_refusal(credentials, is_corosync=True)
