"""Measure how soon clients notice that corosync died or restarted: `python -m tools.reliability [NAME...]`.

Each measurement is a function that prints its result. The figures are in docs/performance.md, under
"Detecting failures".
"""

from __future__ import annotations

import contextlib
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Literal

import trio
import trio.testing

from harness import installation, leftovers
from harness.config import Config
from harness.daemon import Daemon, one_node
from votequorum_ipc import Library, Votequorum, watch_quorum
from votequorum_ipc.types import Connected, Lost

Transport = Literal["shm", "socket"]
TRANSPORTS: tuple[Transport, ...] = ("shm", "socket")


@contextlib.contextmanager
def corosync(transport: Transport) -> Iterator[Daemon]:
    """Start a daemon, and move the calling thread into its network namespace."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        daemon = stack.enter_context(one_node(Config(transport=transport), directory))
        stack.enter_context(daemon.namespace())
        yield daemon


def summarize(seconds: Sequence[float]) -> str:
    """Format the median and the maximum in milliseconds."""
    return f"median {statistics.median(seconds) * 1e3:.2f} ms, maximum {max(seconds) * 1e3:.2f} ms"


async def until_library(times: int = 10) -> None:
    """Measure how long pending calls take to fail after the daemon is killed.

    This includes the time that the kernel takes to close the daemon's sockets. We can't start from that
    moment, because an observer of the sockets may wake up later than the calls do.
    """
    for transport in TRANSPORTS:
        durations: list[float] = []
        for _ in range(times):
            with corosync(transport) as daemon:
                durations += await _kill_during_calls(daemon)
        print(f"SIGKILL to Library, {transport}, {len(durations)} waiting calls: {summarize(durations)}")


async def _kill_during_calls(daemon: Daemon) -> list[float]:
    """Kill the daemon, and return the seconds until each pending call has failed."""
    failure_times: list[float] = []
    async with Votequorum.initialize() as handle, trio.open_nursery() as nursery:
        daemon.signal(signal.SIGSTOP)
        for call in [handle.getinfo] * 50 + [handle.next_event] * 3:
            nursery.start_soon(_record_failure_time, call, failure_times)
        await trio.testing.wait_all_tasks_blocked()
        killed_at = time.perf_counter()
        daemon.signal(signal.SIGKILL)
    return [failed_at - killed_at for failed_at in failure_times]


async def _record_failure_time(call: Callable[[], Awaitable[Any]], times: list[float]) -> None:
    """Ignore a call that succeeds, because the daemon has responded before SIGSTOP took effect."""
    try:
        await call()
    except Library:
        times.append(time.perf_counter())


async def watcher(times: int = 10) -> None:
    """Measure how long a watcher takes to report that the daemon has died, and that it is ready again."""
    lost, found = [], []
    with corosync("shm") as daemon:
        async with watch_quorum() as watched:
            await anext(watched)
            for _ in range(times):
                start = time.perf_counter()
                daemon.signal(signal.SIGKILL)
                async for view in watched:
                    if isinstance(view.changes[-1], Lost):
                        break
                lost.append(time.perf_counter() - start)
                daemon.kill()
                daemon.start()
                await daemon.until_ready()
                start = time.perf_counter()
                async for view in watched:
                    if isinstance(view.changes[-1], Connected):
                        break
                found.append(time.perf_counter() - start)
    print(f"watch_quorum, SIGKILL to unknown, {times} times: {summarize(lost)}")
    print(f"watch_quorum, daemon ready to first view, {times} times: {summarize(found)}")


FIGURES = (until_library, watcher)


def main() -> None:
    installation.put_on_path()
    leftovers.reap()
    chosen = sys.argv[1:]
    for figure in FIGURES:
        if not chosen or figure.__name__ in chosen:
            trio.run(figure)


if __name__ == "__main__":
    main()
