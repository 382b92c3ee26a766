"""`python -m tools.staleness.callers`: run the trials, and print a table for each fault."""

from __future__ import annotations

import contextlib
import os
import random
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

import click

from harness import leftovers, requirements
from harness.cluster import cluster

from ..series import PLANS
from .trials import Fault, Measurement, Trials

_TOLERANCE: Final = 0.25
"""The seconds that we add to each bound. A report from `run` passes through three processes to reach us."""

_SETTLING_TIME: Final = 3.0
"""The minimum number of seconds between a recovery and the next fault."""


def check_fault(trials: Trials, fault: Fault, count: int, rng: random.Random) -> bool:
    """Inject a fault `count` times. Return whether every caller has stayed within its bound."""
    by_caller: dict[str, list[Measurement]] = {}
    for _ in range(count):
        # The outcome depends on where the token is, and on when each watcher has last polled.
        time.sleep(_SETTLING_TIME + rng.uniform(0, 2))
        for measurement in trials.measure(fault):
            by_caller.setdefault(measurement.caller.name, []).append(measurement)
    click.echo(f"{fault:24}within bound    bound  longest  slowest recovery")
    passed = True
    for name, measurements in by_caller.items():
        bound = measurements[0].caller.bounds.of(fault)
        within = sum(each.stale <= bound + _TOLERANCE for each in measurements)
        longest = max(each.stale for each in measurements)
        recovery = max(each.recovery for each in measurements)
        click.echo(f"  {name:22}{f'{within} of {count}':>12}{bound:7.2f} s{longest:7.2f} s{recovery:16.2f} s")
        passed &= within == count
    return passed


def check_healthy(trials: Trials, minutes: float) -> bool:
    """Leave the cluster alone. Return whether every caller has reported quorum throughout."""
    started_at = time.monotonic()
    time.sleep(minutes * 60)
    click.echo(f"{f'{minutes:g} healthy minutes':24}reports  false alarms")
    passed = True
    for caller in trials.callers:
        reports = len(caller.times(True, started_at))
        alarms = len(caller.times(False, started_at))
        click.echo(f"  {caller.name:22}{reports + alarms:7}{alarms:14}")
        passed &= reports > 0 and alarms == 0
    return passed


@click.command()
@click.option("--trials", "count", default=10, show_default=True, help="Number of trials per fault.")
@click.option(
    "--fault",
    "faults",
    multiple=True,
    type=click.Choice([fault.value for fault in Fault]),
    help="Inject only this fault (repeatable).",
)
@click.option("--healthy-minutes", default=5.0, show_default=True, help="How long to watch without faults.")
@click.option("--seed", default=0, show_default=True, help="Random seed for the times of the faults.")
def main(count: int, faults: tuple[str, ...], healthy_minutes: float, seed: int) -> None:
    """Check that no way of calling reports quorum for longer than documented."""
    os.environ["PATH"] = os.pathsep.join([os.environ.get("PATH", os.defpath), "/usr/sbin", "/sbin"])
    if reason := requirements.missing():
        raise click.ClickException(reason)
    leftovers.reap()
    rng = random.Random(seed)
    passed = True
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        nodes = stack.enter_context(cluster(PLANS["default"].config, Path(directory)))
        trials = Trials(nodes, stack)
        if healthy_minutes:
            passed &= check_healthy(trials, healthy_minutes)
        if count:
            for fault in faults or Fault:
                passed &= check_fault(trials, Fault(fault), count, rng)
    click.echo(f"load average over 15 minutes: {os.getloadavg()[2]:.1f}, on {os.cpu_count()} CPUs")
    sys.exit(0 if passed else 1)


if __name__ == "__main__":
    main()
