"""The simulated cluster: injects a plan's faults, and records what the program's node announces."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Final
from unittest import mock

import trio

from votequorum_ipc.cluster import ModelGetType, Output, ServiceKind, TrackStart
from votequorum_ipc.daemon.node.stats import NodeStatistics
from votequorum_ipc.testing import SimulatedCluster

from ..world import Announcement, SlowConnection
from .lockstep import Lockstep
from .plan import Fault, Overload, Plan

NODE: Final = 1
PEERS: Final = (2, 3)


@contextlib.contextmanager
def held_token(hold: float) -> Iterator[None]:
    """Count at most one token in `hold` seconds. Otherwise, the simulator finds a new one at each read."""
    totem_values = NodeStatistics._totem_values
    counts: dict[NodeStatistics, tuple[float, int]] = {}

    def held(statistics: NodeStatistics) -> dict[str, int]:
        values = totem_values(statistics)
        rotation = trio.current_time() // hold
        if statistics not in counts or counts[statistics][0] < rotation:
            counts[statistics] = rotation, values["orf_token_rx"]
        return values | {"orf_token_rx": counts[statistics][1]}

    with mock.patch.object(NodeStatistics, "_totem_values", held if hold else totem_values):
        yield


@contextlib.contextmanager
def overloaded(overload: Overload | None) -> Iterator[None]:
    """Make the connections of `slow_daemons` wake up late, as if corosync's main loop were slow."""
    wait = SlowConnection._wait

    async def wake_up_late(connection: SlowConnection) -> None:
        await wait(connection)
        if overload is not None and overload.start <= trio.current_time() < overload.end:
            await trio.sleep(connection.rng.uniform(overload.min_delay, overload.max_delay))

    with mock.patch.object(SlowConnection, "_wait", wake_up_late):
        yield


class Cluster:
    """A cluster that has a tracker connected directly to the model of `NODE`."""

    def __init__(self, simulated: SimulatedCluster, lockstep: Lockstep) -> None:
        self.announced: list[Announcement] = []
        self.log: list[tuple[float, str]] = []
        self._simulated = simulated
        self._lockstep = lockstep
        self._track()

    def _track(self) -> None:
        engine = self._simulated._engine
        connection = engine.attach(NODE, ServiceKind.QUORUM, self._receive)
        engine.submit(connection, ModelGetType(1))
        engine.submit(connection, TrackStart())

    def _receive(self, output: Output) -> None:
        if isinstance(output, Announcement):
            self.announced.append(output)
            self._log_event(f"node {NODE} announces {output}")

    def _log_event(self, text: str) -> None:
        self.log.append((self._lockstep.now(), text))

    async def inject_faults(self, plan: Plan) -> None:
        """Inject and repair each fault at its time."""
        for episode in plan.episodes:
            await trio.sleep_until(episode.start)
            self._log_event(f"{episode.fault} begins")
            self._inject(episode.fault)
            if episode.fault in (Fault.PAUSE, Fault.FREEZE):
                await trio.sleep_until(episode.resume)
                self._log_event("the daemon resumes")
                self._simulated.resume(NODE)
                self._lockstep.frozen = False
            await trio.sleep_until(episode.end)
            self._log_event(f"{episode.fault} ends")
            self._repair(episode.fault)

    def _inject(self, fault: Fault) -> None:
        cluster = self._simulated
        match fault:
            case Fault.HANG | Fault.BRIEF_STALL:
                cluster.pause(NODE)
            case Fault.PAUSE | Fault.FREEZE:
                cluster.pause(NODE)
                cluster.partition([NODE], PEERS)
                self._lockstep.frozen = fault is Fault.FREEZE
            case Fault.PARTITION:
                cluster.partition([NODE], PEERS)
            case Fault.CRASH:
                cluster.kill(NODE)
            case Fault.PEERS_LEAVE:
                cluster.leave(*PEERS)
            case Fault.PEER_CRASH:
                cluster.kill(PEERS[0])

    def _repair(self, fault: Fault) -> None:
        cluster = self._simulated
        cluster.resume(NODE)
        cluster.heal()
        cluster.up(NODE, *PEERS)
        if fault is Fault.CRASH:
            self._track()
