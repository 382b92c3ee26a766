"""The reproducers' shared command-line interface. It runs a reproducer's steps and prints the result.

This module depends only on `votequorum_ipc`. There is deliberately no default address, because the steps
crash the daemon.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence

from votequorum_ipc.fuzzing.attacker import attack
from votequorum_ipc.strategies.steps import Step


def reproduce(steps: Sequence[Step], about: str | None) -> None:
    """Attack the address given on the command line. `about` is the description for `--help`."""
    parser = argparse.ArgumentParser(description=about, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "address",
        help="the address of the daemon to attack (this may crash it). {service} is replaced with the "
        "service name. Use '@{service}' for the corosync daemon in the current network namespace.",
    )
    # Some findings are race conditions, so don't wait between steps.
    verdict = attack(parser.parse_args().address, steps, patience=5.0, synchronize=False)
    print(f"result of connecting another client after the attack: {verdict}")
