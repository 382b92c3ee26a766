"""The clusters that can run a history: three real corosync daemons, or the simulator.

In the real cluster, the member on node 2 uses corosync's own C library.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator

import trio
import trio.testing

from harness.cluster import Cluster
from harness.cref import CS_OK, CCpg, in_thread
from harness.cref.cpg import CS_ERR_TRY_AGAIN
from votequorum_ipc import Cpg, CpgConfchg, CpgMessage
from votequorum_ipc.testing import SimulatedCluster

from .history import GROUP, ConfchgEvent, Event, GroupClient, MessageEvent, TotemEvent

CS_DISPATCH_ONE = 1  # corotypes.h

C_MEMBER_NODE = 2


class PythonMember:
    """A member that uses our client."""

    def __init__(self, cpg: Cpg) -> None:
        self._cpg = cpg
        self.send = cpg.mcast

    async def next_event(self) -> Event:
        event = await self._cpg.next_event()
        if isinstance(event, CpgMessage):
            return MessageEvent(event.message)
        if isinstance(event, CpgConfchg):
            return ConfchgEvent(event.joined, event.left)
        return TotemEvent(event.ring_id)


@contextlib.asynccontextmanager
async def python_member(cpg: Cpg) -> AsyncIterator[PythonMember]:
    """Join the group, and close the handle when the block exits."""
    async with cpg:
        await cpg.join(GROUP)
        yield PythonMember(cpg)


class CMember:
    """A member that uses the C library."""

    def __init__(self, handle: CCpg) -> None:
        self._handle = handle

    async def send(self, message: bytes) -> None:
        while (error := self._handle.mcast(message)) == CS_ERR_TRY_AGAIN:
            await trio.sleep(0.001)
        assert error == CS_OK, error

    async def next_event(self) -> Event:
        if not self._handle.events:
            self._handle.dispatch()
        while not self._handle.events:
            await in_thread(self._handle.dispatch, CS_DISPATCH_ONE)
        match self._handle.events.pop(0):
            case ("message", *_, data):
                return MessageEvent(data)
            case ("totem", ring, *_):
                return TotemEvent(ring)
            case ("confchg", _group, _members, joined, left):
                return ConfchgEvent(_reasons_by_address(joined), _reasons_by_address(left))
            case event:
                raise AssertionError(f"unexpected event from libcpg: {event}")


def _reasons_by_address(changes: list[tuple[int, int, int]]) -> dict[tuple[int, int], int]:
    return {(node, pid): reason for node, pid, reason in changes}


class RealWorld:
    """Three real corosync daemons."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    @contextlib.asynccontextmanager
    async def connect(self, node: int) -> AsyncIterator[GroupClient]:
        if node == C_MEMBER_NODE:
            with self._cluster[node].namespace():
                handle = CCpg()
            with handle:
                assert handle.join(GROUP.encode()) == CS_OK
                yield CMember(handle)
        else:
            with self._cluster[node].namespace():
                cpg = await Cpg.initialize(deliver_initial_totem_conf=True)
            async with python_member(cpg) as member:
                yield member

    def isolate(self, node: int) -> None:
        self._cluster.isolate(node)

    def heal(self) -> None:
        self._cluster.heal()

    def kill(self, node: int) -> None:
        self._cluster[node].discard()

    async def start(self, node: int) -> None:
        self._cluster[node].start()
        await self._cluster[node].until_ready()

    async def deliver_messages(self) -> None:
        """Do nothing, because real daemons deliver messages on their own."""

    async def wait_for_single_ring(self) -> None:
        await self._cluster.until_agreed()


class SimulatedWorld:
    """The simulated cluster, whose virtual time only advances when we let it settle."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self.kill = cluster.kill
        self.heal = cluster.heal

    @contextlib.asynccontextmanager
    async def connect(self, node: int) -> AsyncIterator[GroupClient]:
        cpg = await Cpg.initialize(address=self._cluster.address(node), deliver_initial_totem_conf=True)
        async with python_member(cpg) as member:
            self._cluster.settle()
            yield member

    def isolate(self, node: int) -> None:
        self._cluster.partition({node})

    async def start(self, node: int) -> None:
        self._cluster.up(node)
        self._cluster.settle()

    async def deliver_messages(self) -> None:
        # Once the nodes have synchronized, the daemon handles the requests that were waiting.
        await trio.testing.wait_all_tasks_blocked()
        while not self._cluster.model.is_settled:
            self._cluster.settle()
            await trio.testing.wait_all_tasks_blocked()

    async def wait_for_single_ring(self) -> None:
        self._cluster.settle()
