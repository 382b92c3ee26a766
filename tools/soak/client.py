"""The client process of one node. It runs callers, trackers, a watcher and optionally a quorum device.

A line on stdin makes the process close all connections, report its resource usage, and reconnect. At end of
file, it reports once more and exits. The argument "asyncio" selects asyncio instead of trio, and "device"
enables the quorum device.

Reports are JSON lines on stdout. Their "kind" is "started", "check", "history", "watched", "quorate",
"too few votes" or "violation".
"""

from __future__ import annotations

import asyncio
import contextlib
import faulthandler
import gc
import json
import os
import random
import signal
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Any

import trio

from harness.backends import task_group
from votequorum_ipc import (
    Change,
    Connected,
    CsError,
    InfoFlags,
    Library,
    Lost,
    MembershipChanged,
    NodelistNotification,
    Quorum,
    QuorumChanged,
    QuorumNodelistNotification,
    QuorumV1Notification,
    QuorumView,
    TrackFlags,
    TryAgain,
    Votequorum,
)
from votequorum_ipc._runtime.backend import current, move_on_after, sleep
from votequorum_ipc.ipc import lingering
from votequorum_ipc.node.watch import EagerWatcher

MIN_QUORATE_NODES = 2
"""Minimum number of nodes in a quorate partition. The three nodes and the device have one vote each."""

DEVICE = "soak"
POLL_INTERVAL = 1.0


class Source(StrEnum):
    """The ways in which a client learns whether its node is quorate."""

    GETQUORATE = "getquorate"
    GETINFO = "getinfo"
    TRACKER = "tracker"
    WATCHER = "watcher"


def report(kind: str, **values: Any) -> None:
    """Send a report to the parent process."""
    print(json.dumps({"kind": kind, **values}), flush=True)


class Client:
    """Runs the callers, the trackers, the watcher and the device concurrently until cancelled."""

    def __init__(self, *, device: bool) -> None:
        self.counts: Counter[str] = Counter()
        self.slowest = 0.0
        self._quorate: dict[Source, bool | None] = {}
        """Whether each source last reported quorum; None if unknown."""
        self._too_few_votes: dict[str, Any] = {}
        """Describes the current run of responses that report quorum with too few votes."""
        self._roles: list[Callable[[], Awaitable[None]]] = [
            *[self._call] * 3,
            *[self._track] * 2,
            self._watch,
            *([self._run_device] if device else []),
        ]

    async def run(self) -> None:
        async with task_group() as group:
            for role in self._roles:
                group.start(self._repeat, role)

    async def _repeat(self, role: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                await role()
            except CsError as error:
                if role == self._run_device:
                    # A poll with an outdated ring id raises MessageError.
                    self.counts[f"device calls that raised {type(error).__name__}"] += 1
                else:
                    self._record_failed_call(error)
            await sleep(random.uniform(0.01, 0.2))

    def _record_quorate(self, source: Source, quorate: bool | None) -> None:
        if quorate != self._quorate.get(source):
            self._quorate[source] = quorate
            report("quorate", source=source, quorate=quorate)

    # --- calls ---

    async def _call(self) -> None:
        async with Votequorum.initialize() as votequorum, Quorum.initialize() as quorum:
            while True:
                async with task_group() as group:
                    for _ in range(random.randrange(1, 6)):
                        group.start(self._one_call, partial(self._getinfo, votequorum))
                    group.start(self._one_call, partial(self._getquorate, quorum))
                # `_one_call` suppresses errors. This raises if the daemon has disconnected.
                votequorum.connection.queued_events()
                await sleep(random.uniform(0, 0.1))

    async def _one_call(self, call: Callable[[], Awaitable[Any]]) -> None:
        start = time.perf_counter()
        with move_on_after(random.choice([0.0005, 0.005, 5])) as scope:
            try:
                await call()
            except CsError as error:
                self._record_failed_call(error)
            else:
                self.counts["calls completed"] += 1
                self.slowest = max(self.slowest, time.perf_counter() - start)
        if scope.cancelled_caught:
            self.counts["calls cancelled"] += 1

    def _record_failed_call(self, error: CsError) -> None:
        counter = f"calls that raised {type(error).__name__}"
        self.counts[counter] += 1
        # A broken call fails hundreds of times per second, so report each error only once per round.
        if not isinstance(error, Library | TryAgain) and self.counts[counter] == 1:
            report("violation", text=f"a call raised an error that no fault explains: {error!r}")

    async def _getquorate(self, quorum: Quorum) -> None:
        quorate = await quorum.getquorate()
        self.counts["getquorate responses"] += 1
        self._record_quorate(Source.GETQUORATE, quorate)

    async def _getinfo(self, votequorum: Votequorum) -> None:
        sent = time.time()
        info = await votequorum.getinfo()
        self.counts["getinfo responses"] += 1
        self._record_quorate(Source.GETINFO, info.quorate)
        if InfoFlags.QUORATE in info.flags and info.total_votes < info.quorum:
            # During synchronization, the votes are already updated but the quorate flag is not.
            self.counts["responses during synchronization"] += 1
            first = {"pid": votequorum.connection.server_pid, "since": time.time(), "info": str(info)}
            self._too_few_votes = (self._too_few_votes or first) | {"until": sent}
        elif self._too_few_votes:
            report("too few votes", **self._too_few_votes)
            self._too_few_votes = {}

    # --- trackers ---

    async def _track(self) -> None:
        async with Quorum.initialize() as quorum:
            history: list[Any] = []
            since = time.time()
            end_reason = "closed"
            try:
                await quorum.trackstart()
                async for event in quorum.events():
                    history.append(self._history_entry(event))
            except CsError as error:
                end_reason = type(error).__name__
                raise
            finally:
                until = time.time()
                # Events that are still queued are part of the history.
                with contextlib.suppress(CsError):
                    while (queued := quorum.next_event_nowait()) is not None:
                        history.append(self._history_entry(queued))
                pid = quorum.connection.server_pid
                report("history", pid=pid, since=since, until=until, ended=end_reason, events=history)

    def _history_entry(self, event: object) -> list[Any]:
        self.counts["events"] += 1
        if isinstance(event, QuorumV1Notification):
            self._record_quorate(Source.TRACKER, event.quorate)
            if event.quorate and len(event.members) < MIN_QUORATE_NODES:
                report("violation", text=f"an event reports quorum for a single node: {event}")
            return ["quorum", str(event.ring_id), event.quorate, sorted(event.members)]
        assert isinstance(event, QuorumNodelistNotification)
        lists = [sorted(nodes) for nodes in (event.members, event.joined, event.left)]
        return ["nodelist", str(event.ring_id), *lists]

    async def _watch(self) -> None:
        history: list[Any] = []
        # The history starts from the status of the view that has `Connected`, so changes must not wait.
        async with EagerWatcher(None) as watcher:
            try:
                async for view in watcher:
                    self.counts["views"] += 1
                    self._record_quorate(Source.WATCHER, view.quorate)
                    if view.state and view.changes and isinstance(view.changes[-1], Lost):
                        report("violation", text=f"a view reports quorum without a connection: {view}")
                    if view.state and len(view.members) < MIN_QUORATE_NODES:
                        report("violation", text=f"a view reports quorum for a single node: {view}")
                    if view.dropped:
                        report("violation", text=f"{view.dropped} changes were dropped")
                    for change in view.changes:
                        self._record_change(history, change, view)
            finally:
                # A cancelled call may complete one more view, and later changes are not in any view yet.
                if watcher._views.has_update:
                    view = watcher._views.take()
                    for change in view.changes:
                        self._record_change(history, change, view)
                with contextlib.suppress(CsError):
                    if watcher._poller._follower.current is not None:
                        watcher._poller._follower.current.drain()
                for change in watcher._views.pending.changes:
                    self._record_change(history, change, None)
                self._report_watched(history, "closed")

    def _record_change(self, history: list[Any], change: Change, view: QuorumView | None) -> None:
        match change:
            case Connected():
                assert view is not None
                status = view.reported
                assert status is not None
                quorate = None if status.being_decided else status.quorate
                history[:] = [["connected", str(status.ring_id), quorate]]
            case Lost():
                self._report_watched(history, "lost")
                history.clear()
            case MembershipChanged(ring_id, members, joined, left):
                lists = [sorted(nodes) for nodes in (members, joined, left)]
                history.append(["nodelist", str(ring_id), *lists])
            case QuorumChanged(quorate):
                self.counts["quorum changes"] += 1
                history.append(["quorum changed", quorate])

    def _report_watched(self, history: list[Any], ended: str) -> None:
        if history:
            report("watched", until=time.time(), ended=ended, events=history)

    # --- a quorum device ---

    async def _run_device(self) -> None:
        async with Votequorum.initialize() as votequorum:
            await votequorum.qdevice_register(DEVICE)
            await votequorum.trackstart(flags=TrackFlags.CHANGES)
            ring_id = None
            while True:
                with move_on_after(POLL_INTERVAL):
                    event = await votequorum.next_event()
                    if isinstance(event, NodelistNotification):
                        ring_id = event.ring_id
                if ring_id is not None:
                    await votequorum.qdevice_poll(DEVICE, True, ring_id)
                    self.counts["polls"] += 1


def task_count() -> int:
    """Return the number of tasks in the running event loop."""
    if current().name == "asyncio":
        return len(asyncio.all_tasks())
    return trio.lowlevel.current_statistics().tasks_living


def resource_usage() -> dict[str, int]:
    """Return the resource usage of this process. All connections must be closed."""
    gc.collect()
    status = Path("/proc/self/status").read_text()
    rss = next(line for line in status.splitlines() if line.startswith("VmRSS"))
    return {
        "descriptors": len(list(Path("/proc/self/fd").iterdir())),
        "mappings": Path("/proc/self/maps").read_text().count("/dev/shm/qb-"),
        "tasks": task_count(),
        "kilobytes": int(rss.split()[1]),
    }


async def files_removed() -> bool:
    """Wait up to 10 seconds for the daemon to remove this process's files. Return whether it did."""
    for _ in range(200):
        # The library keeps a connection that was closed during `qdevice_register`. It checks for the response
        # only when another connection is opened or closed, and none is while we wait.
        lingering.release_finished()
        if not list(Path("/dev/shm").glob(f"qb-*-{os.getpid()}-*-*")):
            return True
        await sleep(0.05)
    return False


async def main(device: bool) -> None:
    """Run the client, and report its resource usage for each line on stdin."""
    client = Client(device=device)
    in_thread = asyncio.to_thread if current().name == "asyncio" else trio.to_thread.run_sync
    command = b"begin"
    report("started", pid=os.getpid())
    while command:
        async with task_group() as group:
            group.start(client.run)
            command = await in_thread(os.read, 0, 4096)
            group.cancel()
        removed = await files_removed()
        report(
            "check", files_removed=removed, counts=client.counts, slowest=client.slowest, **resource_usage()
        )
        client.counts.clear()


if __name__ == "__main__":
    faulthandler.register(signal.SIGUSR1)
    if "asyncio" in sys.argv:
        asyncio.run(main("device" in sys.argv))
    else:
        trio.run(main, "device" in sys.argv)
