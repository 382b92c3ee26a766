"""With the socket transport, corosync doesn't sleep for a client that is gone before its first response."""

from __future__ import annotations

import errno
import os
import signal
import socket
from pathlib import Path

import pytest

from harness.config import Config
from harness.waiting import eventually, eventually_async
from tests.conftest import COROSYNC_SOCKET, SIMULATOR_SOCKET
from tests.ipc.programs import in_child
from votequorum_ipc import Votequorum, blocking
from votequorum_ipc.wire import votequorum as wire

SLEEP = "connect-on-send"
"""libqb logs this after each second for which it has slept."""


def is_bound(name):
    return name.strip(b"\0") in Path("/proc/thread-self/net/unix").read_bytes()


def refuse_to_pass_sockets(monkeypatch):
    def sendmsg(*args):
        raise OSError(errno.ETOOMANYREFS, os.strerror(errno.ETOOMANYREFS))

    monkeypatch.setattr(socket.socket, "sendmsg", sendmsg)


def finalize(vq):
    vq.finalize()


def kill(vq):
    os.kill(os.getpid(), signal.SIGKILL)


def fork_and_finalize(vq):
    in_child(lambda: None, save_coverage=False)
    vq.finalize()


def log_after_departure(daemon, depart):
    """Let a process `depart` before the daemon has read its `trackstart`, and return the daemon's log."""
    daemon_stat = Path(f"/proc/{daemon.pid}/stat")
    address = str(daemon.socket_path("votequorum")) if daemon.config.filesystem_sockets else None
    with daemon.namespace():
        pid = os.fork()
        if pid == 0:
            try:
                vq = blocking.Votequorum.initialize(address=address)
                os.kill(daemon.pid, signal.SIGSTOP)
                eventually(lambda: daemon_stat.read_text().split()[2] == "T")
                vq._handle.connection.post(wire.TRACKSTART.encode(context=0, track_flags=2))
                depart(vq)
                os._exit(0)
            finally:
                os._exit(1)
    _, status = os.waitpid(pid, 0)
    daemon.signal(signal.SIGCONT)
    assert os.waitstatus_to_exitcode(status) in (0, -signal.SIGKILL)
    daemon.wait_ready()
    daemon.stop()  # This flushes the log.
    return daemon.log_text()


@pytest.mark.parametrize("depart", [finalize, kill, fork_and_finalize])
@pytest.mark.parametrize("filesystem_sockets", [False, True])
def test_departure_does_not_stall_corosync(start_daemon, depart, filesystem_sockets):
    daemon = start_daemon(Config(transport="socket", filesystem_sockets=filesystem_sockets))
    assert SLEEP not in log_after_departure(daemon, depart)


@pytest.mark.extended
def test_unbound_sockets_stall_corosync(start_daemon, monkeypatch):
    """The control for the previous test."""
    daemon = start_daemon(Config(transport="socket"))
    with monkeypatch.context() as patch:
        refuse_to_pass_sockets(patch)
        assert SLEEP in log_after_departure(daemon, finalize)


async def test_connection_works_if_passing_fails(socket_daemon, monkeypatch):
    with monkeypatch.context() as patch:
        refuse_to_pass_sockets(patch)
        vq = await Votequorum.initialize()
    async with vq:
        await vq.trackstart()
        assert (await vq.next_event()).members == (1,)


@pytest.mark.parametrize("every_daemon", [SIMULATOR_SOCKET, COROSYNC_SOCKET], indirect=True)
async def test_server_releases_passed_sockets(every_daemon):
    async with Votequorum.initialize() as vq:
        transport = vq.connection._transport
        names = [transport.request_socket.getsockname(), transport.event_socket.getsockname()]
        assert all(map(is_bound, names))
    await eventually_async(lambda: not any(map(is_bound, names)))


async def test_server_cannot_make_client_block(socket_daemon):
    """A server that receives the sockets shares their O_NONBLOCK flag with us."""
    async with Votequorum.initialize() as vq:
        transport = vq.connection._transport
        os.set_blocking(transport.request_socket.fileno(), True)
        os.set_blocking(transport.event_socket.fileno(), True)
        assert vq.next_event_nowait() is None
