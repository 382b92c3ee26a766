"""Running out of file descriptors at any point must raise an error and leak nothing."""

from __future__ import annotations

import contextlib
import fcntl
import subprocess
import sys
from typing import Any, NoReturn

import pytest
import trio

from harness.config import MANY_VOTES
from harness.daemon import Daemon
from harness.host import ROOT
from harness.waiting import DEADLINE
from tests.ipc.descriptors import limit_free_fds, open_fds
from tests.support import assert_no_leaks, give_many_votes
from votequorum_ipc import CsError, Library, Quorum, QuorumState, Votequorum, blocking, watch_quorum
from votequorum_ipc.ipc import identity, opening
from votequorum_ipc.node import overview
from votequorum_ipc.node.overview import read_once
from votequorum_ipc.testing import simulated_cluster, simulated_cluster_in_process
from votequorum_ipc.types import Connected


@pytest.fixture(autouse=True)
def _known_uid_map(monkeypatch: pytest.MonkeyPatch) -> None:
    """The user nobody needs a descriptor to read its uid map, and otherwise distrusts its own server."""
    monkeypatch.setattr(identity, "_maps_all_users", lambda: True)


async def test_connect_fails_cleanly_at_each_fd_limit(
    any_daemon,
) -> None:
    refusals = await count_refusals()
    # With sockets: the setup socket, an epoll, a mapping, and one socket each for messages and events.
    assert refusals >= {"shm": 8, "socket": 5}[any_daemon.config.transport]


async def test_guarded_connect_fails_cleanly(every_daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    """The files of a server that isn't root need further descriptors, after they have been opened."""

    def guarded(transport_class):
        return lambda *arguments, trusted: transport_class(*arguments, trusted=False)

    for number, transport_class in opening.TRANSPORTS.items():
        monkeypatch.setitem(opening.TRANSPORTS, number, guarded(transport_class))
    refusals = await count_refusals()
    assert refusals >= {"shm": 9, "socket": 5}[every_daemon.config.transport]


async def count_refusals() -> int:
    """Connect with ever more free file descriptors, and return how often that failed cleanly."""
    async with Votequorum.initialize() as handle:
        await handle.getinfo()  # imports on first use need descriptors too
    refusals = 0
    while await is_refused(limit_free_fds(refusals)):
        refusals += 1
    return refusals


async def is_refused(limit: contextlib.AbstractContextManager[None]) -> bool:
    """Connect under a limit. Return True if that fails cleanly, or False if it succeeds."""
    with assert_no_leaks(), limit:
        try:
            async with Votequorum.initialize() as handle:
                return (await handle.getinfo()).node_id != 1
        except Library as error:
            return "Too many open files" in str(error)


def test_blocking_connect_raises_when_out_of_fds(
    any_daemon,
) -> None:
    with blocking.Votequorum.initialize() as handle:
        handle.getinfo()
        refusals = 0
        while refused_without_a_loop(refusals):
            refusals += 1
            # A handle that already existed still works.
            assert handle.getinfo(timeout=DEADLINE).node_id == 1
    assert refusals >= {"shm": 8, "socket": 5}[any_daemon.config.transport]


def refused_without_a_loop(descriptors: int) -> bool:
    """Connect with this many free file descriptors, and return whether that failed cleanly."""
    with assert_no_leaks(), limit_free_fds(descriptors):
        try:
            with blocking.Votequorum.initialize(timeout=DEADLINE) as handle:
                return handle.getinfo(timeout=DEADLINE).node_id != 1
        except Library as error:
            return "Too many open files" in str(error)


def test_running_out_of_fds_is_reported(any_daemon) -> None:
    """`cluster_status` raises, and the watcher reports UNKNOWN until file descriptors are free."""
    with assert_no_leaks(), blocking.watch_quorum(patience=None) as watcher:
        assert blocking.cluster_status(timeout=DEADLINE).quorate
        with limit_free_fds(0):
            with pytest.raises(Library, match="Too many open files"):
                blocking.cluster_status(timeout=DEADLINE)
            view = watcher.next_view(timeout=DEADLINE)
            assert view.state is QuorumState.UNKNOWN
            assert "Too many open files" in str(view.error)
        assert watcher.next_view(timeout=DEADLINE).state is QuorumState.QUORATE


FIRST_CALLS = """
import sys, {loop}
from tests.ipc.descriptors import limit_free_fds
from votequorum_ipc import CsError, cluster_status, watch_quorum

async def status(address):
    return (await cluster_status(address)).quorate

async def watch(address):
    async with watch_quorum(address, patience=None) as watcher:
        return (await anext(watcher)).state.name

async def main(address):
    for call in (status, watch):
        with limit_free_fds(0):
            try:
                print(await call(address))
            except CsError as error:
                print(type(error).__name__, error)
    print(await status(address), await watch(address))

{run}(main{argument})
"""
"""A program that makes its first calls with no file descriptors left, then retries with enough."""


@pytest.mark.extended
@pytest.mark.parametrize("loop", ["trio", "asyncio"])
@pytest.mark.slow
def test_client_recovers_from_running_out_of_fds(loop: str) -> None:
    """In a new process, the calls fail with `CsError`, and work once file descriptors are free."""
    with simulated_cluster_in_process(1) as cluster:
        argument = {"trio": ", sys.argv[1]", "asyncio": "(sys.argv[1])"}[loop]
        code = FIRST_CALLS.format(loop=loop, run=f"{loop}.run", argument=argument)
        argv = [sys.executable, "-c", code, cluster.address()]
        done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, timeout=DEADLINE, check=False)
    refused = "Library cannot open a socket: Too many open files"
    assert (done.stdout.splitlines(), done.stderr) == ([refused, "UNKNOWN", "True QUORATE"], "")


async def test_handle_is_usable_after_fileno_fails(
    any_daemon,
) -> None:
    with assert_no_leaks():
        async with Votequorum.initialize() as handle:
            for descriptors in (0, 1):
                with limit_free_fds(descriptors), pytest.raises(CsError, match="Too many open files"):
                    handle.fileno()
            assert handle.fileno() >= 0
            await handle.trackstart()
            await handle.next_event()


@pytest.mark.parametrize("transport", ["shm", "socket"])
async def test_simulator_keeps_serving_when_out_of_fds(transport: str) -> None:
    async with simulated_cluster(1, transport=transport) as cluster:  # type: ignore[arg-type]
        served = await cluster.connect(1)
        for descriptors in range(1, 8):
            # The client and the daemon run in the same process here, so they share its file descriptors.
            with limit_free_fds(descriptors), trio.move_on_after(0.05), contextlib.suppress(CsError):
                await cluster.connect(1)
            assert (await served.getinfo()).node_id == 1
        assert (await (await cluster.connect(1)).getinfo()).node_id == 1


LIST = """
import os

for name in os.listdir("/proc/self/fd"):
    try:
        print(os.readlink(f"/proc/self/fd/{name}"))
    except OSError:
        pass  # the listing's own
"""


async def test_all_fds_are_close_on_exec(daemon: Daemon) -> None:
    before = open_fds()
    given = daemon.connect("quorum")
    given.set_inheritable(True)
    async with Votequorum.initialize() as handle, Quorum.initialize(address=given):
        handle.fileno()
        ours = open_fds() - before
        assert len(ours) >= 10
        assert [one for one in ours if not fcntl.fcntl(one, fcntl.F_GETFD) & fcntl.FD_CLOEXEC] == []
        child = await trio.run_process([sys.executable, "-c", LIST], capture_stdout=True, close_fds=False)
        assert b"/dev/shm" not in child.stdout
        assert b"eventpoll" not in child.stdout
        assert b"socket:" not in child.stdout


async def test_watcher_reports_running_out_of_fds(
    any_daemon,
) -> None:
    """Whatever the file descriptor limit, we either report a lost connection or report every change."""
    losses = 0
    while True:
        async with Votequorum.initialize() as other, watch_quorum(patience=None) as watcher:
            with limit_free_fds(losses):
                with trio.fail_after(DEADLINE):
                    view = await anext(watcher)
                if view.error is not None:
                    losses += 1
                    assert "Too many open files" in str(view.error)
                    continue
            assert view.changes == (Connected(),)
            await give_many_votes(other)
            with trio.fail_after(DEADLINE):
                while view.expected_votes != MANY_VOTES:
                    view = await anext(watcher)
            break
    # Only the quorum and votequorum connections are essential; the others just provide names. With shared
    # memory, each holds 8 file descriptors, and needs one more while it opens the last file.
    assert losses == {"shm": 17, "socket": 10}[any_daemon.config.transport]


async def test_cancelled_status_query_leaks_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    read = overview.read_links

    async def read_and_stay(*arguments: Any) -> NoReturn:
        await read(*arguments)
        scope.cancel()
        await trio.sleep_forever()

    with simulated_cluster_in_process(nodes=2) as cluster:
        await read_once(cluster.address(1))  # imports on first use
        monkeypatch.setattr(overview, "read_links", read_and_stay)
        with assert_no_leaks(), trio.CancelScope() as scope:
            await read_once(cluster.address(1))
        assert scope.cancelled_caught
