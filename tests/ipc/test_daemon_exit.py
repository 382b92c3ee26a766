"""However the daemon exits, and whatever the client is doing, every pending call must raise `Library`."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Literal

import pytest
import trio
import trio.testing

from harness.config import Config
from harness.daemon import Daemon
from harness.waiting import eventually, eventually_async
from tests.conftest import StartDaemon
from tests.ipc.programs import in_child
from tests.support import assert_no_leaks, error_code_of, give_many_votes, wait_for_queued_events
from votequorum_ipc import CsErrorCode, ExpectedVotesNotification, Library, TrackFlags, Votequorum
from votequorum_ipc.blocking import Votequorum as Blocking
from votequorum_ipc.testing import SimulatedCluster, simulated_cluster, simulated_cluster_in_process

Transport = Literal["shm", "socket"]
LIBRARY = int(CsErrorCode.LIBRARY)


def crash(daemon: Daemon) -> None:
    """Simulate a crash. The daemon writes its black box and dies."""
    daemon.signal(signal.SIGSEGV)
    daemon.signal(signal.SIGCONT)
    eventually(lambda: not daemon.alive, otherwise="the daemon crashes")


ENDS = {"killed": Daemon.kill, "stopped": Daemon.stop, "crashed": crash}


@pytest.fixture(params=["shm", "socket"])
def transport(request: pytest.FixtureRequest) -> Transport:
    name: Transport = request.param
    return name


class Clients:
    """Three handles: one is waiting for events, one has 50 calls in flight, and one has unread events."""

    def __init__(self, idle: Votequorum, calling: Votequorum, tracking: Votequorum) -> None:
        self.idle, self.calling, self.tracking = idle, calling, tracking
        self.calls: list[int] = []
        self.waits: list[int] = []

    async def wait(self, nursery: trio.Nursery) -> None:
        for _ in range(3):
            nursery.start_soon(self._note, self.waits, self.idle.next_event)
        for _ in range(50):
            nursery.start_soon(self._note, self.calls, self.calling.getinfo)
        await trio.testing.wait_all_tasks_blocked()

    async def _note(self, codes: list[int], call: Callable[[], object]) -> None:
        codes.append(await error_code_of(call()))  # type: ignore[arg-type]

    def told(self) -> bool:
        return (len(self.waits), len(self.calls)) == (3, 50)

    async def expect_the_end(self) -> None:
        """Later calls get the error too."""
        for handle in (self.idle, self.calling, self.tracking):
            assert await error_code_of(handle.getinfo()) == LIBRARY
            assert await error_code_of(handle.next_event()) == LIBRARY

    async def close(self) -> None:
        for handle in (self.idle, self.calling, self.tracking):
            await handle.finalize()


@pytest.mark.parametrize("end", ENDS)
async def test_calls_raise_when_daemon_exits(
    start_daemon: StartDaemon, transport: Transport, end: str
) -> None:
    """This covers idle handles, calls in flight and queued events, and checks for leaks."""
    daemon = start_daemon(Config(transport=transport))
    pid = daemon.pid
    with assert_no_leaks(), daemon.namespace():
        clients = Clients(*[await Votequorum.initialize() for _ in range(3)])
        await give_many_votes(clients.tracking)
        await clients.tracking.trackstart(7, TrackFlags.CHANGES_ONLY)
        for votes in (102, 103, 104):
            await clients.tracking.setexpected(votes)
        await wait_for_queued_events(clients.tracking, 3)
        async with trio.open_nursery() as nursery:
            daemon.signal(signal.SIGSTOP)
            await clients.wait(nursery)
            # The daemon only shuts down or crashes once it is resumed, so it may still respond first.
            ENDS[end](daemon)
            await eventually_async(clients.told)
        assert clients.waits == [LIBRARY] * 3
        assert set(clients.calls) <= ({LIBRARY} if end == "killed" else {LIBRARY, int(CsErrorCode.OK)})
        delivered = [await clients.tracking.next_event() for _ in range(3)]
        assert delivered == [ExpectedVotesNotification(7, votes) for votes in (102, 103, 104)]
        await clients.expect_the_end()
        await clients.close()
        await eventually_async(lambda: not list(Path("/dev/shm").glob(f"qb-{pid}-{os.getpid()}-*")))


async def test_gc_removes_files_of_dead_daemon(start_daemon: StartDaemon, transport: Transport) -> None:
    """An unclosed handle removes the files when it is garbage collected."""
    daemon = start_daemon(Config(transport=transport))
    with assert_no_leaks(), daemon.namespace():
        forgotten = [await Votequorum.initialize()]
        daemon.kill()
        assert len(daemon.connections()) == 1
        with pytest.warns(ResourceWarning, match="unclosed"):
            forgotten.clear()
        assert daemon.connections() == []


async def test_shm_files_are_removed_if_daemon_is_zombie() -> None:
    """The daemon is a zombie: it is a child of this process, and we haven't reaped it yet."""
    with simulated_cluster_in_process(nodes=1) as cluster:
        async with await Votequorum.initialize(address=cluster.address(1)) as handle:
            daemon = handle.connection.server_pid
            os.kill(daemon, signal.SIGKILL)
            # The daemon's sockets close before it becomes a zombie, and closing only waits 30 ms for that.
            os.waitid(os.P_PID, daemon, os.WEXITED | os.WNOWAIT)  # noqa: ASYNC222 - no other task is running
            with pytest.raises(Library):
                await handle.next_event()
        assert not list(Path("/dev/shm").glob(f"qb-{daemon}-*"))


async def test_call_to_frozen_daemon_times_out(start_daemon: StartDaemon, transport: Transport) -> None:
    daemon = start_daemon(Config(transport=transport))
    with daemon.namespace():
        async with await Votequorum.initialize() as handle:
            with daemon.frozen():
                for _ in range(5):
                    with trio.move_on_after(0.02) as scope:
                        await handle.setexpected(3)
                    assert scope.cancelled_caught
            # The late error responses must not be mistaken for the response to this call.
            assert (await handle.getinfo()).node_id == 1


# --- the simulator ---


async def end_simulated(cluster: SimulatedCluster, end: str) -> None:
    {"killed": cluster.kill, "stopped": cluster.leave}[end](1)


@pytest.mark.parametrize("end", ["killed", "stopped"])
async def test_calls_raise_when_simulator_exits(transport: Transport, end: str) -> None:
    with assert_no_leaks():
        async with simulated_cluster(1, transport=transport) as cluster:
            handles = [await cluster.connect(1) for _ in range(3)]
            clients = Clients(*handles)
            await clients.tracking.trackstart()
            await wait_for_queued_events(clients.tracking, 2)
            async with trio.open_nursery() as nursery:
                await clients.wait(nursery)
                await end_simulated(cluster, end)
                await eventually_async(clients.told)
            assert clients.waits == [LIBRARY] * 3
            await clients.tracking.next_event()
            await clients.tracking.next_event()
            await clients.expect_the_end()
            with pytest.raises(Library, match="nothing is listening"):
                await cluster.connect(1)
            await clients.close()


def test_dead_daemon_causes_no_sigpipe(start_daemon: StartDaemon, transport: Transport) -> None:
    daemon = start_daemon(Config(transport=transport))

    def go_on() -> None:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        with daemon.namespace(), Blocking.initialize() as handle:
            handle.getinfo()
            daemon.kill()
            with pytest.raises(Library):
                handle.getinfo()

    in_child(go_on)
