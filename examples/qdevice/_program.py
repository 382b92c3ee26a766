"""The command-line wrapper that the examples share.

If SIGTERM simply killed the program, corosync would keep counting its vote until `quorum.device.timeout`
expired. We therefore catch the signal and cancel `run_qdevice`, which withdraws the vote and unregisters the
device.

A callback may keep failing, for example because a directory is missing or a server is down. In that case, the
device doesn't vote, and the error is only logged once.
"""

from __future__ import annotations

import argparse
import logging
import signal
import sys
from collections.abc import Callable
from functools import partial

import trio

from votequorum_ipc import CsError
from votequorum_ipc.qdevice import Vote, run_qdevice


def main(name: str, make_vote: Callable[[str], Vote], argument: str, description: str | None) -> None:
    """Parse the command line, then run a quorum device until SIGTERM or Ctrl-C.

    The program takes one positional argument, and passes its value to `make_vote` to create the vote
    callback. `argument` is the placeholder to show for it in the `--help` output, such as "URL".
    """
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("argument", metavar=argument)
    parser.add_argument("--address", help="the address of a simulated daemon, such as '@NAME-{service}'")
    options = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    try:
        vote = make_vote(options.argument)
    except ValueError as error:
        parser.error(str(error))
    try:
        trio.run(run_until_signal, name, vote, options.address)
    except* CsError as errors:
        sys.exit("\n".join(map(str, errors.exceptions)))


async def run_until_signal(name: str, vote: Vote, address: str | None) -> None:
    """Run the device until SIGTERM or SIGINT, then withdraw its vote."""
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(run_qdevice, name, vote, address=address))
            async for _ in signals:
                nursery.cancel_scope.cancel()
