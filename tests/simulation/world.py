"""The simulator, extended to record the model's state and to simulate hangs.

A node's state only changes when the engine delivers the model's outputs, so that's where we record it. A
`Snapshot` holds everything that a query could return, and is valid until the node's next `Snapshot`. We also
record the events that each node announces, using a tracker that is connected directly to the model. None of
this goes through the code under test.

A hung daemon doesn't accept connections, read requests or send anything. The cluster continues without
waiting for it. When the daemon resumes, it sends everything that was announced in the meantime. The only
exception is a reload: cmap announces it immediately, like a daemon that runs for an instant and hangs again.
"""

from __future__ import annotations

import contextlib
import dataclasses
import math
import random
import socket
from collections.abc import AsyncIterator, Callable, Collection
from typing import Any, ClassVar, Final

import trio
from trio.testing import MockClock

from votequorum_ipc.cluster import (
    ConfigurationError,
    Conn,
    ConnectionClosed,
    DeviceConfig,
    ModelGetType,
    NodeModel,
    Output,
    Outputs,
    QdevicePoll,
    Request,
    Response,
    ServiceKind,
    SetExpected,
    SetVotes,
    TrackStart,
    effective_rules,
)
from votequorum_ipc.cluster.requests import node_info
from votequorum_ipc.daemon import listener as listener_module
from votequorum_ipc.daemon.admission import AccessRule
from votequorum_ipc.daemon.connection import ServerConnection
from votequorum_ipc.daemon.engine import _READS as READS
from votequorum_ipc.daemon.engine import Engine
from votequorum_ipc.daemon.server import TRANSPORTS, Server
from votequorum_ipc.daemon.services.base import NodeService
from votequorum_ipc.errors import CsErrorCode
from votequorum_ipc.node._config.failover_times import FailoverTimes
from votequorum_ipc.testing import SimulatedCluster
from votequorum_ipc.types import (
    ClusterStatus,
    ExpectedVotesNotification,
    NodeInfo,
    QuorumNodelistNotification,
    QuorumType,
    QuorumV1Notification,
    RingId,
)

from .plan import ConfigChange, Fault, Plan, Program, ProgramKind

Announcement = QuorumNodelistNotification | QuorumV1Notification | ExpectedVotesNotification
"""The events from a node that must be reflected in a view's changes."""

RELOADED_DEVICE: Final = DeviceConfig(votes=1, timeout=3000, sync_timeout=3000)
"""The device that a reload adds if the configuration has none."""

SETTLING_INTERVAL: Final = 7.0
"""The seconds between a program's queries once the faults have stopped, unless the program iterates."""

SETTLING_ITERATION_INTERVAL: Final = 0.1
"""The same interval for a program that iterates."""

_ROUNDING_ERROR: Final = 1e-6
"""Two times that differ by less than this many seconds may be the same."""


@dataclasses.dataclass(frozen=True, slots=True)
class Snapshot:
    """A node's state from `since` until its next snapshot."""

    since: float
    position: int
    """The number of events that the node had announced before."""
    quorum_type: QuorumType
    quorate: bool
    ring_id: RingId
    members: tuple[int, ...]
    own_info: NodeInfo | None
    member_infos: dict[int, NodeInfo | None]

    def matches(self, status: ClusterStatus) -> bool:
        """Return whether a status matches this snapshot exactly."""
        return (
            status.quorum_type == self.quorum_type
            and self.matches_quorum_state(status)
            and status.info == self.own_info
            and all(member.info == self.member_infos.get(member.node_id) for member in status.members)
        )

    def matches_quorum_state(self, status: ClusterStatus) -> bool:
        """Whether a status agrees with what the node has announced."""
        members = tuple(member.node_id for member in status.members)
        return (status.quorate, status.ring_id, members) == (self.quorate, self.ring_id, self.members)

    def has_same_state(self, other: Snapshot) -> bool:
        """Return whether two snapshots are equal apart from their timestamps."""
        return self._state == other._state

    @property
    def _state(self) -> tuple[object, ...]:
        return self.position, self.quorate, self.ring_id, self.members, self.own_info, self.member_infos


@dataclasses.dataclass(slots=True)
class DaemonRun:
    """One run of a node's daemon, from start to exit, with the events and snapshots that we recorded."""

    nodeid: int
    events: list[Announcement] = dataclasses.field(default_factory=list)
    snapshots: list[Snapshot] = dataclasses.field(default_factory=list)
    ended: bool = False
    has_disconnected_client: bool = False

    def snapshots_since(self, query: Query, patience: float = math.inf) -> list[Snapshot]:
        """Return the snapshots that were valid since a query started, within the last `patience` seconds."""
        first = 0
        if query.daemon_run is self:
            first = max(query.snapshot_count - 1, 0)
        start = trio.current_time() - patience
        for index in range(len(self.snapshots) - 1, first, -1):
            if self.snapshots[index].since < start:
                return self.snapshots[index:]
        return self.snapshots[first:]


@dataclasses.dataclass(frozen=True, slots=True)
class Query:
    """The moment when a program queried a node."""

    at: float
    daemon_run: DaemonRun | None
    """The daemon's `DaemonRun` at the time of the query, or None if the node was down."""
    snapshot_count: int
    """The number of snapshots that `daemon_run` had at the time of the query."""
    clock_jumps: float
    """The sum of all clock jumps before the query, in seconds."""


class Hangs:
    """The daemons that hang."""

    def __init__(self) -> None:
        self._resumed: dict[int, trio.Event] = {}

    def __contains__(self, nodeid: int) -> bool:
        return nodeid in self._resumed

    def begin(self, nodeid: int) -> None:
        self._resumed.setdefault(nodeid, trio.Event())

    def end(self, nodeid: int) -> None:
        if nodeid in self._resumed:
            self._resumed.pop(nodeid).set()

    async def wait_until_resumed(self, nodeid: int) -> None:
        while nodeid in self._resumed:
            await self._resumed[nodeid].wait()


class SlowConnection(ServerConnection):
    """A connection that delays each request, so that other things can happen between requests."""

    request_delay: ClassVar[float]
    """The maximum delay, in seconds."""
    rng: ClassVar[random.Random]

    async def _between_batches(self) -> None:
        await trio.sleep(self.request_delay * self.rng.random())


class _Listener(listener_module.Listener):
    """Accepts no connection while its daemon hangs."""

    hangs: Hangs

    async def _accept(self) -> socket.socket | None:
        try:
            await trio.lowlevel.wait_readable(self._socket)
        except trio.ClosedResourceError:
            return None
        await self._wait_until_resumed()
        return None if self.closed else await super()._accept()

    async def _handshake(self, sock: socket.socket) -> ServerConnection | None:
        await self._wait_until_resumed()
        return await super()._handshake(sock)

    async def _wait_until_resumed(self) -> None:
        assert isinstance(self.service, NodeService)
        await self.hangs.wait_until_resumed(self.service.nodeid)


class _Server(Server):
    """A server whose listeners can hang."""

    def __init__(self, nursery: trio.Nursery, plan: Plan) -> None:
        super().__init__(nursery, plan.transport, AccessRule.of())
        self.hangs = Hangs()

    def listen(self, service: Any, address: Any = None) -> listener_module.Listener:
        listener = _Listener(service, address, self.admission, TRANSPORTS[self.transport])
        listener.hangs = self.hangs
        self._listeners.append(listener)
        self._nursery.start_soon(listener.run)
        return listener


class _Engine(Engine):
    """Holds back the output of hanging daemons, and reports what the model did."""

    def __init__(
        self,
        plan: Plan,
        on_change: Callable[[], None],
        hangs: Hangs,
        on_delivered: Callable[[Outputs], None],
    ) -> None:
        super().__init__(plan.config, on_change, plan.latency)
        self._hangs = hangs
        self._on_delivered = on_delivered
        self._held_outputs: dict[int, Outputs] = {}
        self._is_read_only = False
        """Whether the current request cannot change what a node knows."""

    def discard_held_outputs(self, nodeid: int) -> None:
        """Drop what was held back for a node."""
        self._held_outputs.pop(nodeid, None)

    def submit(self, conn: Conn, request: Request) -> None:
        due = self.model.next_deadline()
        self._is_read_only = isinstance(request, READS) and (
            due is None or self._model_time_now() + _ROUNDING_ERROR < due
        )
        super().submit(conn, request)
        self._is_read_only = False

    def _model_time_now(self) -> float:
        """Return the cluster's time as it will be after catching up with trio's clock."""
        passed = 0.0 if self._synced_at is None else trio.current_time() - self._synced_at
        return self.model.now + passed

    def _deliver(self, outputs: Outputs) -> None:
        deliverable = []
        for conn, output in outputs:
            if conn.nodeid in self._hangs and not isinstance(output, ConnectionClosed):
                self._held_outputs.setdefault(conn.nodeid, []).append((conn, output))
            else:
                deliverable.append((conn, output))
        super()._deliver(deliverable)
        if not self._is_read_only:
            self._on_delivered(outputs)

    def send_held_outputs(self, nodeid: int) -> None:
        """Send what was held back for a node."""
        super()._deliver(self._held_outputs.pop(nodeid, []))


class World(SimulatedCluster):
    """The cluster for a plan, along with its recorded state and trace. Use `open_world` to create one."""

    def __init__(self, server: _Server, plan: Plan, clock: MockClock) -> None:
        super().__init__(server, plan.config, plan.latency)
        self.hangs = server.hangs
        self._engine: _Engine = _Engine(plan, self._changed, self.hangs, self._on_delivered)
        self.model = self._engine.model
        self._clock = clock
        self._nodes_with_programs = {program.node for program in plan.programs}
        self.daemon_runs: dict[int, DaemonRun] = {}
        """The most recent run of each node's daemon. It may have ended."""
        self._trackers: dict[Conn, DaemonRun] = {}
        """Our own connections to the model, each with the run whose events it records."""
        self.trace: list[str] = []
        self.violation: str | None = None
        self.scope = trio.CancelScope()
        """Cancelled by the first violation."""
        self.faults_over = trio.Event()
        """Set after the last fault has been repaired."""
        self.clock_jumps = 0.0
        """The total of the clock's jumps in seconds."""
        self.unavailable_since: dict[int, float] = dict.fromkeys(plan.config.nodeids, 0.0)
        """When each node's daemon went down or began to hang."""
        self.hung_for: dict[int, float] = dict.fromkeys(plan.config.nodeids, 0.0)
        """The total seconds that each node's daemon has hung."""
        self.hung_reload_at = dict.fromkeys(plan.config.nodeids, -math.inf)
        """When each node's daemon last announced a reload while it hung."""
        self.quorum_announced_at = -math.inf
        """When any node last announced its quorum state."""
        self.ring_count = dict.fromkeys(plan.config.nodeids, 0)
        """The number of rings that each node has formed."""
        self.sync_timeout = _longest_sync_timeout(plan)
        """Seconds that a device may delay a membership change."""
        self.device_decision = dict.fromkeys(plan.config.nodeids, True)
        """The decision of each node's device."""
        self.on_poll: dict[int, Callable[[QdevicePoll], None]] = {}
        """Called when a node's daemon has accepted a vote."""
        self.on_change: list[Callable[[], None]] = []
        """Called after each change of the model."""

    # --- the record ---

    def begin_query(self, nodeid: int) -> Query:
        """Record that a program queries a node now."""
        daemon_run = self.daemon_runs.get(nodeid)
        if daemon_run is None or daemon_run.ended:
            return Query(self.now, None, 0, self.clock_jumps)
        return Query(self.now, daemon_run, len(daemon_run.snapshots), self.clock_jumps)

    @property
    def now(self) -> float:
        return self._clock.current_time()

    def log(self, text: str) -> None:
        self.trace.append(f"{self.now:12.6f}  {text}")

    def report_violation(self, text: str) -> None:
        """Record a violation, and end the history."""
        if self.violation is None:
            self.violation = text
            self.log(f"VIOLATION: {text}")
            self.scope.cancel()

    async def sleep_between_queries(self, program: Program, query_count: int, rng: random.Random) -> None:
        """Sleep before a program's next query. The delay grows with the number of queries so far."""
        seconds = program.interval * rng.uniform(0.5, 1.5) * (1 + query_count / 10)
        if not self.faults_over.is_set():
            with trio.move_on_after(seconds):
                await self.faults_over.wait()
        elif program.kind is ProgramKind.ITERATE:
            await trio.sleep(SETTLING_ITERATION_INTERVAL)
        else:
            await trio.sleep(SETTLING_INTERVAL)

    def is_up(self, nodeid: int) -> bool:
        return nodeid in self.model.nodes

    def has_delivered_all_events(self, nodeid: int) -> bool:
        """Whether a node's clients have received everything that it announced."""
        if nodeid in self.hangs:
            return False
        return not any(client._events for client in self._clients_of(nodeid))

    def _clients_of(self, nodeid: int) -> list[ServerConnection]:
        """Return the connections that a node's daemon has accepted, for all services."""
        listeners = self._served.get(nodeid, {}).values()
        return [client for listener in listeners for client in listener._clients]

    def _on_delivered(self, outputs: Outputs) -> None:
        """Record the model's events and its new state, and call the hooks."""
        for conn, output in outputs:
            if conn in self._trackers:
                self._record_output(self._trackers[conn], output)
            if isinstance(output, Response) and output.error is CsErrorCode.OK:
                request = output.request
                if isinstance(request, QdevicePoll) and request.cast_vote and conn.nodeid in self.on_poll:
                    self.on_poll[conn.nodeid](request)
        for nodeid in sorted(self._nodes_with_programs & self.daemon_runs.keys() & self.model.nodes.keys()):
            if nodeid not in self.hangs and not self.daemon_runs[nodeid].ended:
                self._record_snapshot(nodeid)
        for hook in self.on_change:
            hook()

    def _record_output(self, daemon_run: DaemonRun, output: Output) -> None:
        if isinstance(output, ConnectionClosed):
            if not daemon_run.ended:
                daemon_run.ended = True
                self.log(f"node {daemon_run.nodeid}: down")
                self.unavailable_since[daemon_run.nodeid] = self.now
        elif isinstance(output, Announcement):
            daemon_run.events.append(output)
            if isinstance(output, QuorumNodelistNotification):
                self.ring_count[daemon_run.nodeid] += 1
                self.log(f"node {daemon_run.nodeid}: ring {output.ring_id} of {output.members}")
            elif isinstance(output, QuorumV1Notification):
                self.quorum_announced_at = self.now
                self.log(f"node {daemon_run.nodeid}: quorate {output.quorate}")

    def _record_snapshot(self, nodeid: int) -> None:
        daemon_run = self.daemon_runs[nodeid]
        snapshot = _take_snapshot(self.model.node(nodeid), self.now, len(daemon_run.events))
        if not daemon_run.snapshots or not snapshot.has_same_state(daemon_run.snapshots[-1]):
            daemon_run.snapshots.append(snapshot)

    # --- faults ---

    def up(self, *nodeids: int, groups: Collection[Collection[int]] | None = None) -> None:
        starting = [
            nodeid for nodeid in nodeids if nodeid not in self.daemon_runs or self.daemon_runs[nodeid].ended
        ]
        super().up(*nodeids, groups=groups)
        for nodeid in starting:
            daemon_run = DaemonRun(nodeid)
            self.daemon_runs[nodeid] = daemon_run
            self.log(f"node {nodeid}: up")
            self._connect_trackers(daemon_run)
            self._on_delivered([])

    def _connect_trackers(self, daemon_run: DaemonRun) -> None:
        """Connect trackers directly to the model, to record the events that this node sends."""
        kinds = [ServiceKind.QUORUM]
        if self.config.provider:
            kinds.append(ServiceKind.VOTEQUORUM)
        for kind in kinds:
            conn = self.model.connect(daemon_run.nodeid, kind)
            self._trackers[conn] = daemon_run
            if kind is ServiceKind.QUORUM:
                self._engine.apply(self.model.request, conn, ModelGetType(1))
            self._engine.apply(self.model.request, conn, TrackStart())

    def kill(self, *nodeids: int) -> None:
        for nodeid in nodeids:
            self._end_hang(nodeid, send=False)
        super().kill(*nodeids)

    def leave(self, *nodeids: int) -> None:
        for nodeid in nodeids:
            self.resume(nodeid)
        super().leave(*nodeids)

    def hang(self, nodeid: int) -> None:
        """Make a daemon hang."""
        if self.is_up(nodeid) and nodeid not in self.hangs:
            self.hangs.begin(nodeid)
            self.unavailable_since[nodeid] = self.now
            self._changed()

    def resume(self, nodeid: int) -> None:
        """Resume a hung daemon. If it hung long enough to lose the token, it forms a new ring."""
        if nodeid in self.hangs:
            lost_token = self.now - self.unavailable_since[nodeid] > FailoverTimes.of({}).token
            self._end_hang(nodeid, send=True)
            self._changed()
            self._on_delivered([])
            if lost_token:
                self.reform(nodeid)

    def _end_hang(self, nodeid: int, *, send: bool) -> None:
        if nodeid in self.hangs:
            self.hung_for[nodeid] += self.now - self.unavailable_since[nodeid]
            self.hangs.end(nodeid)
            if send:
                self._engine.send_held_outputs(nodeid)
            else:
                self._engine.discard_held_outputs(nodeid)

    def _changed(self) -> None:
        super()._changed()
        for nodeid in self._served:
            if nodeid in self.hangs:
                for service in self._served[nodeid]:
                    service.paused = True

    def jump_clock(self, seconds: float) -> None:
        """Let the clock jump ahead."""
        self.clock_jumps += seconds
        self._clock.jump(seconds)

    def disconnect_client(self, nodeid: int, rng: random.Random) -> None:
        """Let the daemon close a client's connection."""
        clients = self._clients_of(nodeid)
        if clients and nodeid not in self.hangs:
            rng.choice(clients).close()
            self.daemon_runs[nodeid].has_disconnected_client = True

    def send_operator_request(self, nodeid: int, request: SetExpected | SetVotes) -> None:
        """Send an operator's request to a node."""
        if self.is_up(nodeid) and self.config.provider:
            conn = next(
                conn
                for conn, daemon_run in self._trackers.items()
                if conn.nodeid == nodeid and not daemon_run.ended and conn.service is ServiceKind.VOTEQUORUM
            )
            self._engine.apply(self.model.request, conn, request)

    def flood(self, nodeid: int, count: int) -> None:
        """Make many changes without letting a task run between them."""
        for number in range(count):
            if not self.is_up(nodeid):
                return
            # Every third change is a new ring. The others alternate between two values of expected votes.
            if number % 3 == 0:
                self.reform(nodeid)
            else:
                self.send_operator_request(nodeid, SetExpected(len(self.config.nodes) + number % 2))

    def change_configuration(self, nodeid: int, change: ConfigChange) -> None:
        """Edit the configuration and reload it, unless the result is invalid."""
        config = self.config
        node = config.node(nodeid)
        if change is ConfigChange.NODE_NAME:
            node = dataclasses.replace(node, name=node.name + "x")
        elif change is ConfigChange.NODE_VOTES:
            node = dataclasses.replace(node, votes=2 if node.votes == 1 else 1)
        elif change is ConfigChange.DEVICE:
            config = dataclasses.replace(config, device=None if config.device else RELOADED_DEVICE)
        else:
            config = dataclasses.replace(config, expected_votes=len(config.nodes) + 1)
        nodes = tuple(node if other.nodeid == nodeid else other for other in config.nodes)
        config = dataclasses.replace(config, nodes=nodes)
        with contextlib.suppress(ConfigurationError):
            effective_rules(config)  # nodes must be able to start with it later
            self.reload(config)
            for reloaded in config.nodeids:
                if reloaded in self.hangs:
                    self.hung_reload_at[reloaded] = self.now


def _longest_sync_timeout(plan: Plan) -> float:
    # A reload may add a device.
    reloads = any(step.fault is Fault.RELOAD for step in plan.steps)
    devices = [plan.config.device, RELOADED_DEVICE if reloads else None]
    return max((device.sync_timeout / 1000 for device in devices if device), default=0.0)


def _take_snapshot(node: NodeModel, now: float, position: int) -> Snapshot:
    quorum = node.quorum
    votequorum = node.votequorum
    own_info = None
    member_infos = {}
    if quorum.quorum_type is QuorumType.SET:
        own_info = node_info(votequorum, votequorum.db.us)
        for member in quorum.sync_members:
            known = votequorum.db.find(member)
            member_infos[member] = None if known is None else node_info(votequorum, known)
    return Snapshot(
        now,
        position,
        quorum.quorum_type,
        quorum.quorate,
        quorum.sync_ring_id,
        quorum.sync_members,
        own_info,
        member_infos,
    )


@contextlib.asynccontextmanager
async def open_world(plan: Plan, clock: MockClock) -> AsyncIterator[World]:
    """Start a world in which all nodes have joined the cluster. Its time follows trio's clock."""
    async with trio.open_nursery() as nursery:
        server = _Server(nursery, plan)
        world = World(server, plan, clock)
        try:
            world.up(*plan.config.nodeids)
            world.settle()
            nursery.start_soon(world.keep_time)
            await trio.lowlevel.checkpoint()
            yield world
        finally:
            await world.aclose()
            server.close()
            nursery.cancel_scope.cancel()
