"""The application that runs on every node. It only records what it sees."""

from __future__ import annotations

import itertools
import math
import time
from dataclasses import dataclass, field
from functools import partial

import trio

from votequorum_ipc import Connected, run_while_quorate, watch_quorum
from votequorum_ipc.qdevice import View, run_qdevice


@dataclass
class Timeline:
    """A sequence of states, each with the time at which it began."""

    entries: list[tuple[float, str]] = field(default_factory=list)

    @property
    def state(self) -> str | None:
        return self.entries[-1][1] if self.entries else None

    def record(self, state: str) -> None:
        if state != self.state:
            self.entries.append((time.monotonic(), state))

    def take(self) -> list[tuple[str, float]]:
        """Return the states with their durations, and start over with the current state.

        The first and the last state extend beyond the timeline, so their duration counts as infinite.
        """
        times = [-math.inf, *(moment for moment, _ in self.entries[1:]), math.inf]
        durations = [end - start for start, end in itertools.pairwise(times)]
        states = [state for _, state in self.entries]
        del self.entries[:-1]
        return list(zip(states, durations, strict=True))


class Program:
    """A watcher, a function under `run_while_quorate`, and optionally the node's quorum device."""

    def __init__(self, address: str | None, has_device: bool) -> None:
        self.views = Timeline()
        self.work = Timeline()
        self._address = address
        self._has_device = has_device
        self._members: list[int] = []
        self._votes = 0
        self._connections = 0

    def summary(self) -> tuple[object, ...]:
        """Return everything that must match before a scenario takes its next step."""
        return self.views.state, self.work.state, self._members, self._votes, self._connections

    async def run(self) -> None:
        self.work.record("stopped")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch)
            nursery.start_soon(partial(run_while_quorate, self._work, watchdog=False, address=self._address))
            if self._has_device:
                nursery.start_soon(partial(run_qdevice, "device", _prefer_node_1, address=self._address))

    async def _watch(self) -> None:
        async with watch_quorum(self._address) as watcher:
            async for view in watcher:
                self.views.record(view.state.name if view.error is None else type(view.error).__name__)
                self._members = [member.node_id for member in view.members]
                self._votes = 0 if view.info is None else view.info.total_votes
                self._connections += view.changes.count(Connected())

    async def _work(self) -> None:
        self.work.record("running")
        try:
            await trio.sleep_forever()
        finally:
            self.work.record("stopped")


async def _prefer_node_1(view: View) -> bool:
    return 1 in view.members
