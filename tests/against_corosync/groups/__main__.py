"""A long history of a group on three real nodes.

  python -m tests.against_corosync.groups --messages 1000000

Needs root and a corosync. Links are cut and daemons are killed all the time. At the end, members that stayed
together must have seen the same messages in the same order.
"""

from __future__ import annotations

import argparse
import random
import tempfile
import time
from pathlib import Path

import trio

from harness import installation, leftovers
from harness.cluster import cluster, three_nodes
from harness.config import Config

from .clusters import Real
from .history import run

BURST = 3_000
"""Messages that a member sends at a time."""


def main() -> None:
    """Play one history, and say what it was."""
    parser = argparse.ArgumentParser(prog="python -m tests.against_corosync.groups")
    parser.add_argument("--messages", type=int, default=1_000_000, help="how many are sent, at least")
    parser.add_argument("--minutes", type=float, default=float("inf"), help="end earlier, after that long")
    parser.add_argument("--transport", choices=["shm", "socket"], default="shm")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().getrandbits(32))
    options = parser.parse_args()
    installation.put_on_path()
    leftovers.reap()
    started = time.monotonic()
    with (
        tempfile.TemporaryDirectory() as directory,
        cluster(Config(nodes=three_nodes(), transport=options.transport), Path(directory)) as whole,
    ):
        print(f"seed {options.seed}, {options.transport}", flush=True)

        async def play() -> tuple[int, int]:
            until = trio.current_time() + options.minutes * 60
            return await run(Real(whole), options.seed, burst=BURST, messages=options.messages, until=until)

        sent, steps = trio.run(play)
    print(f"{sent:,} messages, {steps} steps, {time.monotonic() - started:.0f} s: one history")


if __name__ == "__main__":
    main()
