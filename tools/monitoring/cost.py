"""`python -m tools.monitoring.cost 3 16`: measure the cost of a scrape for the given cluster sizes.

The simulated cluster runs in another process, so the result is the exporter's own CPU time. It is the minimum
over several rounds.
"""

from __future__ import annotations

import os
import sys
import time

import trio
from prometheus_client import generate_latest

from votequorum_ipc.cli.exporter.serving import Poller
from votequorum_ipc.node.overview import Observer
from votequorum_ipc.testing import simulated_cluster_in_process

_ROUNDS = 10
_SCRAPES = 50


def measure(nodes: int) -> tuple[float, int]:
    """Return the CPU time of a scrape in milliseconds, and the size of the response in bytes."""
    with simulated_cluster_in_process(nodes=nodes) as cluster:
        return trio.run(_scrape, cluster.address(1))


async def _scrape(address: str) -> tuple[float, int]:
    async with Observer(address) as observer:
        poller = Poller(observer)
        await poller.poll()
        assert b"ha_cluster_corosync_quorate 1.0" in generate_latest(poller.registry)
        rounds = []
        for _ in range(_ROUNDS):
            since = time.process_time()
            for _ in range(_SCRAPES):
                await poller.poll()
                text = generate_latest(poller.registry)
            rounds.append((time.process_time() - since) / _SCRAPES)
        return min(rounds) * 1000, len(text)


def main() -> None:
    """Print a line for each size."""
    for nodes in map(int, sys.argv[1:] or ["3", "16"]):
        milliseconds, size = measure(nodes)
        load = os.getloadavg()[0]
        print(f"{nodes:3} nodes: {milliseconds:.1f} ms of CPU, {size} bytes; load {load:.1f}")


if __name__ == "__main__":
    main()
