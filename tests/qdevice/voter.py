"""A quorum device that runs in its own process, and prints the timing of its votes.

    python -m tests.qdevice.voter NAME [HANG_AFTER]

Each output line has an event name and a time in seconds since the epoch. "asked" means that the vote callback
was called, and "cast" means that corosync accepted the vote. The callback always returns True, except that it
hangs forever after HANG_AFTER votes.
"""

from __future__ import annotations

import math
import sys
import time

import trio

from votequorum_ipc.qdevice import Ballot, View, run_qdevice


async def main(name: str, hang_after: float) -> None:
    cast = 0

    async def vote(_: View) -> bool:
        _say("asked")
        if cast >= hang_after:
            await trio.sleep_forever()
        return True

    def report(ballot: Ballot) -> None:
        nonlocal cast
        if ballot.vote:
            cast += 1
            _say("cast")
        else:
            _say("failed")

    await run_qdevice(name, vote, 0.2, report=report)


def _say(word: str) -> None:
    print(word, time.time(), flush=True)


if __name__ == "__main__":
    trio.run(main, sys.argv[1], float(sys.argv[2]) if len(sys.argv) > 2 else math.inf)
