"""However the daemon exits, and whatever the client is doing, every pending call must raise `Library`."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from pathlib import Path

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
from votequorum_ipc.blocking import Votequorum as BlockingVotequorum
from votequorum_ipc.testing import SimulatedCluster, simulated_cluster, simulated_cluster_in_process
from votequorum_ipc.types import TransportName

LIBRARY = int(CsErrorCode.LIBRARY)


def crash(daemon: Daemon) -> None:
    """Simulate a crash. The daemon writes its black box and dies."""
    daemon.signal(signal.SIGSEGV)
    daemon.signal(signal.SIGCONT)
    eventually(lambda: not daemon.alive, otherwise="the daemon crashes")


EXITS = {"killed": Daemon.kill, "stopped": Daemon.stop, "crashed": crash}


EVENT_WAITERS = 3
CALLS_IN_FLIGHT = 50
TRACK_CONTEXT = 7


class Clients:
    """Three handles: one is waiting for events, one has calls in flight, and one has unread events."""

    def __init__(self, idle: Votequorum, calling: Votequorum, tracking: Votequorum) -> None:
        self.idle = idle
        self.calling = calling
        self.tracking = tracking
        self.call_codes: list[int] = []
        self.waiter_codes: list[int] = []

    async def start_calls(self, nursery: trio.Nursery) -> None:
        """Start the event waiters and the calls, and return once they are all blocked."""
        for _ in range(EVENT_WAITERS):
            nursery.start_soon(self._record_error_code, self.waiter_codes, self.idle.next_event)
        for _ in range(CALLS_IN_FLIGHT):
            nursery.start_soon(self._record_error_code, self.call_codes, self.calling.getinfo)
        await trio.testing.wait_all_tasks_blocked()

    async def _record_error_code(self, codes: list[int], call: Callable[[], object]) -> None:
        codes.append(await error_code_of(call()))  # type: ignore[arg-type]

    def all_calls_finished(self) -> bool:
        return len(self.waiter_codes) == EVENT_WAITERS and len(self.call_codes) == CALLS_IN_FLIGHT

    async def assert_later_calls_fail(self) -> None:
        for handle in (self.idle, self.calling, self.tracking):
            assert await error_code_of(handle.getinfo()) == LIBRARY
            assert await error_code_of(handle.next_event()) == LIBRARY

    async def close(self) -> None:
        for handle in (self.idle, self.calling, self.tracking):
            await handle.finalize()


@pytest.mark.parametrize("exit_kind", EXITS)
async def test_calls_raise_when_daemon_exits(
    start_daemon: StartDaemon, transport: TransportName, exit_kind: str
) -> None:
    """This covers idle handles, calls in flight and queued events, and checks for leaks."""
    daemon = start_daemon(Config(transport=transport))
    pid = daemon.pid
    with assert_no_leaks(), daemon.namespace():
        clients = Clients(*[await Votequorum.initialize() for _ in range(3)])
        await give_many_votes(clients.tracking)
        await clients.tracking.trackstart(TRACK_CONTEXT, TrackFlags.CHANGES_ONLY)
        for votes in (102, 103, 104):
            await clients.tracking.setexpected(votes)
        await wait_for_queued_events(clients.tracking, 3)
        async with trio.open_nursery() as nursery:
            daemon.signal(signal.SIGSTOP)
            await clients.start_calls(nursery)
            # The daemon only shuts down or crashes once it is resumed, so it may still respond first.
            EXITS[exit_kind](daemon)
            await eventually_async(clients.all_calls_finished)
        assert clients.waiter_codes == [LIBRARY] * EVENT_WAITERS
        allowed_codes = {LIBRARY}
        if exit_kind != "killed":
            allowed_codes.add(int(CsErrorCode.OK))
        assert set(clients.call_codes) <= allowed_codes
        delivered = [await clients.tracking.next_event() for _ in range(3)]
        assert delivered == [ExpectedVotesNotification(TRACK_CONTEXT, votes) for votes in (102, 103, 104)]
        await clients.assert_later_calls_fail()
        await clients.close()
        await eventually_async(lambda: not list(Path("/dev/shm").glob(f"qb-{pid}-{os.getpid()}-*")))


async def test_gc_removes_files_of_dead_daemon(start_daemon: StartDaemon, transport: TransportName) -> None:
    """An unclosed handle removes the files when it is garbage collected."""
    daemon = start_daemon(Config(transport=transport))
    with assert_no_leaks(), daemon.namespace():
        unclosed = [await Votequorum.initialize()]
        daemon.kill()
        assert len(daemon.connections()) == 1
        with pytest.warns(ResourceWarning, match="unclosed"):
            unclosed.clear()
        assert daemon.connections() == []


async def test_shm_files_are_removed_if_daemon_is_zombie() -> None:
    """The daemon is a zombie: it is a child of this process, and we haven't reaped it yet."""
    with simulated_cluster_in_process(nodes=1) as cluster:
        async with Votequorum.initialize(address=cluster.address(1)) as handle:
            pid = handle.connection.server_pid
            os.kill(pid, signal.SIGKILL)
            # The daemon's sockets close before it becomes a zombie, and closing only waits 30 ms for that.
            os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)  # noqa: ASYNC222 - no other task is running
            with pytest.raises(Library):
                await handle.next_event()
        assert not list(Path("/dev/shm").glob(f"qb-{pid}-*"))


async def test_call_to_frozen_daemon_times_out(start_daemon: StartDaemon, transport: TransportName) -> None:
    daemon = start_daemon(Config(transport=transport))
    with daemon.namespace():
        async with Votequorum.initialize() as handle:
            with daemon.frozen():
                for _ in range(5):
                    with trio.move_on_after(0.02) as scope:
                        await handle.setexpected(3)
                    assert scope.cancelled_caught
            # The late error responses must not be mistaken for the response to this call.
            assert (await handle.getinfo()).node_id == 1


# --- the simulator ---


def stop_simulated_node(cluster: SimulatedCluster, exit_kind: str) -> None:
    if exit_kind == "killed":
        cluster.kill(1)
    else:
        cluster.leave(1)


@pytest.mark.parametrize("exit_kind", ["killed", "stopped"])
async def test_calls_raise_when_simulator_exits(transport: TransportName, exit_kind: str) -> None:
    with assert_no_leaks():
        async with simulated_cluster(1, transport=transport) as cluster:
            handles = [await cluster.connect(1) for _ in range(3)]
            clients = Clients(*handles)
            await clients.tracking.trackstart()
            await wait_for_queued_events(clients.tracking, 2)
            async with trio.open_nursery() as nursery:
                await clients.start_calls(nursery)
                stop_simulated_node(cluster, exit_kind)
                await eventually_async(clients.all_calls_finished)
            assert clients.waiter_codes == [LIBRARY] * EVENT_WAITERS
            await clients.tracking.next_event()
            await clients.tracking.next_event()
            await clients.assert_later_calls_fail()
            with pytest.raises(Library, match="nothing is listening"):
                await cluster.connect(1)
            await clients.close()


def test_dead_daemon_causes_no_sigpipe(start_daemon: StartDaemon, transport: TransportName) -> None:
    daemon = start_daemon(Config(transport=transport))

    def call_after_daemon_exit() -> None:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        with daemon.namespace(), BlockingVotequorum.initialize() as handle:
            handle.getinfo()
            daemon.kill()
            with pytest.raises(Library):
                handle.getinfo()

    in_child(call_after_daemon_exit)
