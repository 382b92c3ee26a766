"""The `main` function of the reproducers: perform a finding's steps against a daemon, and print the verdict.

This needs only the library. There is deliberately no default address, because the steps crash daemons.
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
        help="the daemon to attack, which may crash; {service} stands for the service name, so '@{service}' "
        "is this network namespace's corosync",
    )
    # Some findings are race conditions, so don't wait between steps.
    verdict = attack(parser.parse_args().address, steps, patience=5.0, synchronize=False)
    print(f"after these steps, another client is {verdict}")
