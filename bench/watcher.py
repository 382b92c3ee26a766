"""`python -m bench.watcher`: the cost of 100 concurrent `current()` calls, relative to a single call.

Both sides of each pair measure the CPU time of the client and of a real corosync, which share one CPU. The
tasks or threads already exist and are released together, as in a web server. Waking 100 idle callers has a
cost that does not depend on the watcher, so it is measured separately and the ratio is shown both ways.

Requires root and corosync.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import os
import statistics
import tempfile
import threading
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

import trio

from harness import requirements
from harness.config import Config
from harness.daemon import one_node
from votequorum_ipc import blocking, watch_quorum
from votequorum_ipc._runtime import backend

from .measure import cpu_time

CALLERS: Final = 100
ROUNDS: Final = 9
BURSTS: Final = 30
TARGET: Final = 5

Clock = Callable[[], float]
Samples = dict[str, list[float]]


async def time_tasks(clock: Clock, callers: int, call: Callable[[], Awaitable[object]]) -> float:
    """Return the CPU time for one burst in which each of `callers` tasks makes one call."""
    loop = backend.current()
    finished = [loop.event() for _ in range(BURSTS)]
    remaining = [callers] * BURSTS

    async def caller() -> None:
        for burst in range(BURSTS):
            await call()
            remaining[burst] -= 1
            if remaining[burst] == 0:
                finished[burst].set()
            await finished[burst].wait()

    started_at = clock()
    async with loop.tasks() as (start, _):
        for _ in range(callers):
            start(caller)
    return (clock() - started_at) / BURSTS


async def measure_tasks(clock: Clock) -> Samples:
    samples: Samples = {"one": [], "many": [], "idle": []}
    async with watch_quorum(patience=None) as watcher:
        await watcher.current()
        for _ in range(ROUNDS):
            samples["one"].append(await time_tasks(clock, 1, watcher.current))
            samples["many"].append(await time_tasks(clock, CALLERS, watcher.current))
            samples["idle"].append(await time_tasks(clock, CALLERS, backend.current().checkpoint))
    return samples


def time_threads(clock: Clock, callers: int, call: Callable[[], object]) -> float:
    """Like `time_tasks`, but with threads."""
    times = []
    barrier = threading.Barrier(callers, action=lambda: times.append(clock()))

    def caller() -> None:
        barrier.wait()
        for _ in range(BURSTS):
            call()
            barrier.wait()

    with concurrent.futures.ThreadPoolExecutor(callers) as pool:
        for future in [pool.submit(caller) for _ in range(callers)]:
            future.result()
    return (times[-1] - times[0]) / BURSTS


def measure_threads(clock: Clock) -> Samples:
    samples: Samples = {"one": [], "many": [], "idle": []}
    with blocking.watch_quorum(patience=None) as watcher:
        watcher.current()
        for _ in range(ROUNDS):
            samples["one"].append(time_threads(clock, 1, watcher.current))
            samples["many"].append(time_threads(clock, CALLERS, watcher.current))
            samples["idle"].append(time_threads(clock, CALLERS, lambda: None))
    return samples


def report(name: str, samples: Samples) -> None:
    ratios = []
    net_ratios = []
    for one, many, idle in zip(samples["one"], samples["many"], samples["idle"], strict=True):
        ratios.append(many / one)
        net_ratios.append((many - idle) / one)
    cells = [f"{statistics.median(samples[side]) * 1e6:.0f}" for side in ("one", "many", "idle")]
    cells += [f"{statistics.median(ratios):.1f}", f"{statistics.median(net_ratios):.1f}"]
    print(f"| {name} | {' | '.join(cells)} |")


def main() -> None:
    missing = requirements.missing()
    if missing:
        raise SystemExit(missing)
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    with (
        tempfile.TemporaryDirectory(prefix="bench-") as directory,
        one_node(Config(), Path(directory)) as daemon,
        daemon.namespace(),
    ):

        def clock() -> float:
            return time.process_time() + cpu_time(daemon.pid) / 1e9

        print(f"CPU time in microseconds. The target for the ratio is at most {TARGET}.\n")
        print(f"| backend | 1 call | {CALLERS} calls | {CALLERS} idle callers | ratio | without idle cost |")
        print("|---|--:|--:|--:|--:|--:|")
        report("asyncio", asyncio.run(measure_tasks(clock)))
        report("trio", trio.run(partial(measure_tasks, clock)))
        report("threads", measure_threads(clock))


if __name__ == "__main__":
    main()
