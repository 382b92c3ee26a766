"""The healthy server delivers every event to a client that waits without sending another request."""

import contextlib
import math
import socket

import pytest
import trio

from harness.waiting import DEADLINE, eventually
from votequorum_ipc import TrackType
from votequorum_ipc._addresses import locate
from votequorum_ipc.blocking import Cfg, Cmap, Cpg
from votequorum_ipc.fuzzing._hostile_server.connection import ScriptedServer
from votequorum_ipc.fuzzing._hostile_server.session import Session
from votequorum_ipc.fuzzing.attacker import Attacker
from votequorum_ipc.fuzzing.server import running_server
from votequorum_ipc.ipc import connect
from votequorum_ipc.strategies.cases import Close, Connect, Emit, Fault, Send, ServerScript
from votequorum_ipc.wire import cpg
from votequorum_ipc.wire.setup import CONNECTION_REQUEST, CONNECTION_RESPONSE


def healthy_server(faults=()):
    return running_server(ServerScript(healthy=True, faults=faults), idle_timeout=math.inf)


def initial_events(count):
    return (Fault("quorum", "connection response", Emit("notification event", {}, count)),)


@contextlib.asynccontextmanager
async def connection_with_events(count, transport="shm"):
    """Serve one client in this thread, so that it can't read while the server is sending."""
    script = ServerScript(transport, faults=initial_events(count))
    session = Session(script)
    ours, theirs = socket.socketpair()
    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
    with ours, trio.fail_after(DEADLINE):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(session.retry_events)
            nursery.start_soon(ScriptedServer(script, "quorum", theirs, session=session).serve)
            async with connect("quorum", address=ours, max_msg_size=8192) as connection:
                yield connection
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize("transport", ["shm", "socket"])
async def test_backlog_is_delivered(autojump_clock, transport):
    count = 600
    async with connection_with_events(count, transport) as connection:
        events = [await connection.next_event() for _ in range(count)]
    assert events == [events[0]] * count


def test_each_event_gets_notification_byte():
    """The events fit into the ring, but their bytes don't fit into the socket, on which libqb waits."""
    count = 1000
    with healthy_server(initial_events(count)) as server, socket.socket(socket.AF_UNIX) as sock:
        sock.settimeout(DEADLINE)
        sock.connect(locate("quorum", server.address)[0])
        sock.sendall(CONNECTION_REQUEST.encode(max_msg_size=2**20))
        eventually(lambda: len(server.session.sent) == count)
        with sock.makefile("rb") as stream:
            stream.read(CONNECTION_RESPONSE.least_size)
            assert stream.read(count) == bytes(count)


class StepCounter(trio.abc.Instrument):
    steps = 0

    def before_task_step(self, task):
        self.steps += 1


@pytest.mark.parametrize(("unread_events", "max_steps"), [(1, 5), (1000, 50)])
async def test_idle_server_rarely_wakes(autojump_clock, unread_events, max_steps):
    counter = StepCounter()
    async with connection_with_events(unread_events):
        await trio.sleep(1)
        trio.lowlevel.add_instrument(counter)
        await trio.sleep(1)
        trio.lowlevel.remove_instrument(counter)
    assert counter.steps <= max_steps


def test_disconnect_notifies_group():
    join = Send(0, cpg.JOIN.encode(group_name="group", pid=1, flags=0))
    with (
        healthy_server() as server,
        Cpg.initialize(address=server.address) as member,
        contextlib.closing(Attacker(server.address, step_timeout=DEADLINE)) as other,
    ):
        member.join("group")
        other.perform([Connect(0, "cpg"), join, Close(0)])
        sizes = [len(member.next_event(timeout=DEADLINE).members) for _ in range(3)]
    assert sizes == [1, 2, 1]


def test_connection_notifies_stats_tracker():
    with (
        healthy_server() as server,
        Cmap.initialize(address=server.address, map="stats") as stats,
        contextlib.closing(Attacker(server.address, step_timeout=DEADLINE)) as other,
    ):
        stats.track_add("stats.ipcs.", TrackType.ADD | TrackType.DELETE | TrackType.PREFIX)
        other.perform([Connect(0, "quorum")])
        assert stats.next_event(timeout=DEADLINE).key.startswith("stats.ipcs.service")


def test_reload_notifies_tracker():
    with (
        healthy_server() as server,
        Cmap.initialize(address=server.address) as cmap,
        Cfg.initialize(address=server.address) as cfg,
    ):
        cmap.track_add("config.reload_in_progress", TrackType.ADD | TrackType.MODIFY)
        cfg.reload_config(timeout=DEADLINE)
        values = [cmap.next_event(timeout=DEADLINE).new for _ in range(2)]
    assert values == [1, 0]
