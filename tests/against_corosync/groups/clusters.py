"""The clusters on which a history is played: three real corosyncs, and the simulated cluster.

On the real one, the member of node 2 uses corosync's own C library.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from typing import Any

import trio
import trio.testing

from harness.cluster import Cluster
from harness.cref import CS_OK, CCpg, in_thread
from harness.cref.cpg import CS_ERR_TRY_AGAIN
from votequorum_ipc import Cpg, CpgConfchg, CpgMessage
from votequorum_ipc.testing import SimulatedCluster

from .history import GROUP, Connected

CS_DISPATCH_ONE = 1  # corotypes.h


class PythonMember:
    """A member that uses our client."""

    def __init__(self, cpg: Cpg) -> None:
        self._cpg = cpg
        self.send = cpg.mcast

    async def event(self) -> tuple[Any, ...]:
        event = await self._cpg.next_event()
        if isinstance(event, CpgMessage):
            return "message", event.message
        if isinstance(event, CpgConfchg):
            return "confchg", event.joined, event.left
        return "totem", event.ring_id


@contextlib.asynccontextmanager
async def ours(cpg: Cpg) -> AsyncIterator[PythonMember]:
    """A member of the group, to the end of the block."""
    async with cpg:
        await cpg.join(GROUP)
        yield PythonMember(cpg)


class CMember:
    """A member that uses the C library."""

    def __init__(self, c: CCpg) -> None:
        self._c = c

    async def send(self, message: bytes) -> None:
        while (error := self._c.mcast(message)) == CS_ERR_TRY_AGAIN:
            await trio.sleep(0.001)
        assert error == CS_OK, error

    async def event(self) -> tuple[Any, ...]:
        if not self._c.events:
            self._c.dispatch()
        while not self._c.events:
            await in_thread(self._c.dispatch, CS_DISPATCH_ONE)
        kind, *values = self._c.events.pop(0)
        if kind == "message":
            return kind, values[-1]
        if kind == "totem":
            return kind, values[0]
        return kind, *({address[:2]: address[2] for address in changes} for changes in values[2:])


class Real:
    """Three corosyncs."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    @contextlib.asynccontextmanager
    async def connect(self, node: int) -> AsyncIterator[Connected]:
        with self._cluster[node].namespace():
            if node != 2:
                cpg = await Cpg.initialize(deliver_initial_totem_conf=True)
            else:
                c = CCpg()
        if node != 2:
            async with ours(cpg) as member:
                yield member
        else:
            with c:
                assert c.join(GROUP.encode()) == CS_OK
                yield CMember(c)

    def cut(self, alone: int) -> None:
        self._cluster.isolate(alone)

    def heal(self) -> None:
        self._cluster.heal()

    def kill(self, node: int) -> None:
        self._cluster[node].discard()

    async def start(self, node: int) -> None:
        self._cluster[node].start()
        await self._cluster[node].until_ready()

    async def pass_time(self) -> None:
        """Time passes by itself."""

    async def meet(self) -> None:
        await self._cluster.until_agreed()


class Simulated:
    """The simulated cluster, whose time passes only here."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self.kill = cluster.kill
        self.heal = cluster.heal

    @contextlib.asynccontextmanager
    async def connect(self, node: int) -> AsyncIterator[Connected]:
        cpg = await Cpg.initialize(address=self._cluster.address(node), deliver_initial_totem_conf=True)
        async with ours(cpg) as member:
            self._cluster.settle()
            yield member

    def cut(self, alone: int) -> None:
        self._cluster.partition({alone})

    async def start(self, node: int) -> None:
        self._cluster.up(node)
        self._cluster.settle()

    async def pass_time(self) -> None:
        # Once the nodes have synchronised, the daemon takes the requests that have waited for that.
        await trio.testing.wait_all_tasks_blocked()
        while not self._cluster.model.is_settled:
            self._cluster.settle()
            await trio.testing.wait_all_tasks_blocked()

    async def meet(self) -> None:
        self._cluster.settle()
