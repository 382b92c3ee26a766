"""`python -m bench.busy_thread`: how long `getinfo` takes beside a thread that computes.

Each release of the GIL then costs a switch interval, which is 5 ms by default. The measurement is in wall
time, and needs two idle CPUs.
"""

from __future__ import annotations

import contextlib
import functools
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from harness.config import Config
from harness.daemon import one_node
from votequorum_ipc.blocking import Votequorum

from .clients import with_ctypes
from .measure import alternate
from .table import median_ratio

ROUNDS: Final = 20
CALLS: Final = 10


@contextlib.contextmanager
def busy_thread() -> Iterator[None]:
    """Run a thread that never releases the GIL voluntarily."""
    stop = threading.Event()

    def compute() -> None:
        while not stop.is_set():
            pass

    thread = threading.Thread(target=compute)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def seconds_per_call(call: Callable[[], object]) -> float:
    """Return the mean wall time of a call. The other thread runs between the calls."""
    total = 0.0
    for _ in range(CALLS):
        time.sleep(0.001)
        start = time.perf_counter()
        call()
        total += time.perf_counter() - start
    return total / CALLS


def main() -> None:
    """Print the median of the per-round ratios."""
    with (
        tempfile.TemporaryDirectory(prefix="bench-") as directory,
        one_node(Config(), Path(directory)) as daemon,
        daemon.host.namespace(),
        Votequorum.initialize() as vq,
    ):
        ctypes_getinfo = functools.partial(with_ctypes()["getinfo"], 1)
        sides = {
            "blocking": functools.partial(seconds_per_call, vq.getinfo),
            "ctypes": functools.partial(seconds_per_call, ctypes_getinfo),
        }
        with busy_thread():
            results = alternate(ROUNDS, sides)
    ratio = median_ratio(results["blocking"], results["ctypes"])
    print(f"beside a busy thread, getinfo takes {ratio:.2f} times as long as through ctypes")


if __name__ == "__main__":
    main()
