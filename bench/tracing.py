"""`python -m bench.tracing`: measure the capture rate and the idle CPU use of `votequorum-ipc trace`."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import time

from .measure import Clients, cpu_time, daemon_with_clients

CALLS_PER_SECOND = 10_000
IDLE_SECONDS = 10


def start_trace() -> subprocess.Popen[str]:
    """Start `trace --summary` and wait until it has attached to the existing connections."""
    argv = [sys.executable, "-m", "votequorum_ipc", "trace", "--summary"]
    trace = subprocess.Popen(argv, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    assert trace.stderr
    trace.stderr.readline()
    return trace


def count_traced_calls(clients: Clients) -> int:
    """Make calls for one second, and return how many of them were traced."""
    trace = start_trace()
    begin = time.perf_counter()
    for hundredth in range(1, 101):
        clients.run("C", "getinfo", CALLS_PER_SECOND // 100)
        time.sleep(max(0, begin + hundredth / 100 - time.perf_counter()))
    trace.send_signal(signal.SIGINT)
    found = re.search(r"(\d+) .* votequorum\.getinfo$", trace.communicate()[0], re.MULTILINE)
    if found is None:
        return 0
    return int(found[1])


def idle_cpu_fraction() -> float:
    """Return the fraction of a CPU that the tracer uses when there is no traffic."""
    trace = start_trace()
    before = cpu_time(trace.pid)
    time.sleep(IDLE_SECONDS)
    used = cpu_time(trace.pid) - before
    trace.kill()
    trace.communicate()
    return used / 1e9 / IDLE_SECONDS


if __name__ == "__main__":
    with daemon_with_clients() as clients:
        print(f"calls seen: {count_traced_calls(clients) / CALLS_PER_SECOND:.1%}")
        print(f"idle CPU use: {idle_cpu_fraction():.1%}")
