"""Follow random plans of `check --from` on real nodes, and report each promise that doesn't hold.

    python -m tests.against_corosync.plan_sweep [--chains N] [--seed S] [--jobs J]

A chain starts a cluster, and follows several plans in a row. Every node that stays up is tracked through
libquorum, so even a brief loss of quorum is noticed. After each step, we compare the promised number of
failures with the nodes' own votes and quorum. The last plan of a chain ends at a random step, where that many
nodes really crash. Chain N has the seed S + N, so `--chains 1` repeats a single chain.

The exit status is 1 if a promise is broken, or if a plan can't be followed.
"""

from __future__ import annotations

import argparse
import itertools
import json
import random
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import trio

from harness.cref import CS_OK, CQuorum
from harness.waiting import DeadlineError, eventually
from votequorum_ipc.qdevice import LeaseDirectory

from .migrations import Reader, plan_for, real_machines
from .random_files import draw_edit, draw_settings

PLANS_PER_CHAIN = 5


class TrackingReader(Reader):
    """A reader who records the losses of quorum on the nodes that stay up."""

    def __init__(self, operator, rng):
        super().__init__(operator, new=None)
        self.rng = rng
        self.trackers = {}
        self.losses = set()
        operator.stack.callback(lambda: self.untrack(*self.trackers))

    def start_cluster(self, file):
        """Start a new cluster, in place of the running one."""
        self.untrack(*self.trackers)
        for daemon in self.operator.running:
            daemon.discard()
        self.stop_qdevices(*self.qdevices)
        self.forget_stopped_nodes()
        self.operator.start_all(file)
        if file.algorithm or file.has_lease:
            self.start_qdevices(*file.ids)
        eventually(lambda: self.margin() >= 0, otherwise=self.operator.describe)
        self.take_losses()

    def forget_stopped_nodes(self):
        """Delete the stored expected votes that are not in use, so that a stopped machine counts as new."""
        for daemon in self.operator.daemons.values():
            options = daemon.config.quorum
            if not daemon.alive or not ("expected_votes_tracking" in options or "allow_downscale" in options):
                (daemon.directory / "state" / "ev_tracking").unlink(missing_ok=True)

    def track(self):
        """Start tracking the nodes that have joined."""
        for daemon in self.operator.running:
            if daemon.nodeid not in self.trackers:
                with daemon.namespace():
                    tracker = CQuorum(model=0)
                assert tracker.trackstart() == CS_OK
                tracker.take()
                self.trackers[daemon.nodeid] = tracker

    def untrack(self, *machines):
        self._dispatch()
        for machine in machines:
            self.trackers.pop(machine).finalize()

    def take_losses(self):
        """Return the nodes that have reported a lack of quorum since the last call."""
        self._dispatch()
        self.track()
        losses = sorted(self.losses)
        self.losses.clear()
        return losses

    def _dispatch(self):
        for machine, tracker in self.trackers.items():
            for _, quorate, _, _ in tracker.take():
                if not quorate:
                    self.losses.add(machine)

    def reload(self, file):
        """The node that issues a reload determines the order in which the nodes announce their votes."""
        self.operator.reload(file, self.rng.randrange(len(self.operator.running)))
        self.operator.wait_for_reload()

    def stop(self, *machines):
        self.untrack(*machines)
        others = [daemon.nodeid for daemon in self.operator.running if daemon.nodeid not in machines]
        devices = [machine for machine in machines if machine in self.qdevices]
        if devices and others and self.operator.daemons[devices[0]].config.has_lease:
            # The plan's warning says to move the lease first.
            self.stop_qdevices(*devices)
            eventually(lambda: self.lease_holder() in others, otherwise="another node holds the lease")
            self.wait_for_votes(*others)
        super().stop(*machines)
        self.stop_qdevices(*(machine for machine in machines if machine in self.qdevices))
        for daemon in self.operator.running:
            # The manual says to wait for this before a node starts again.
            eventually(lambda daemon=daemon: self.operator.is_connected(daemon, daemon.config))

    def lease_holder(self):
        _, record = trio.run(LeaseDirectory(self.lease_directory).read)
        return json.loads(record)["holder"]

    def restart(self, machine, text):
        margin = super().restart(machine, text)
        self.track()
        return margin

    def survives_crash(self, count):
        """Kill this many nodes, those with the most votes first. Return whether the rest become quorate."""
        daemons = self.rng.sample(self.operator.running, len(self.operator.running))
        daemons.sort(
            key=lambda daemon: daemon.config.node_options[daemon.nodeid]["quorum_votes"], reverse=True
        )
        for daemon in daemons[:count]:
            self.untrack(daemon.nodeid)
            daemon.kill()
        return self.becomes_quorate()

    def becomes_quorate(self):
        try:
            eventually(lambda: self.margin() >= 0)
        except DeadlineError:
            return False
        return True


@dataclass
class Outcome:
    """The result of following one plan."""

    title: str
    steps: int = 0
    crashed: bool = False
    broken: list = field(default_factory=list)
    """A description of each broken promise."""
    pessimistic: list = field(default_factory=list)
    """A description of each step that went better than predicted."""


def follow_plan(reader, plan, outcome, crash_after=None):
    """Follow a plan, and record the results in `outcome`. `crash_after` is the number of a step."""
    was_quorate = True
    for number, step in enumerate(plan.steps, 1):
        margin = reader.follow(step.text)
        is_rolling_restart = margin is not None
        if not is_rolling_restart:
            if step.is_quorate and not was_quorate:
                reader.becomes_quorate()  # A Lease only votes again in its next round.
            margin = reader.margin()
        losses = reader.take_losses()
        outcome.steps += 1

        where = f"step {number} ({step.text})"
        if losses and was_quorate and step.is_quorate and not plan.risks_quorum:
            outcome.broken.append(f"nodes {losses} lost quorum in {where}")
        if margin < step.survives:
            outcome.broken.append(f"the margin is {margin} instead of {step.survives} after {where}")
        elif margin > step.survives:
            outcome.pessimistic.append(f"the margin is {margin} instead of {step.survives} after {where}")
        was_quorate = step.is_quorate

        if number == crash_after:
            outcome.crashed = True
            if is_rolling_restart:
                reader.stop(reader.rng.choice(reader.operator.running).nodeid)
            if not reader.survives_crash(step.survives):
                outcome.broken.append(f"{step.survives} crashes ended quorum after {where}")
            return


def run_chain(seed):
    """Follow a sequence of plans in one cluster, and return the `Outcome` of each."""
    rng = random.Random(seed)
    files = [draw_settings(rng)]
    for _ in range(PLANS_PER_CHAIN):
        files.append(draw_edit(rng, files[-1]))

    outcomes = []
    with tempfile.TemporaryDirectory() as directory, real_machines(Path(directory)) as operator:
        reader = TrackingReader(operator, rng)
        reader.start_qnetd()
        needs_start = True
        for old, new in itertools.pairwise(files):
            plan = plan_for(old.file(), new.file())
            outcome = Outcome(f"seed {seed}: from {old} to {new}")
            outcomes.append(outcome)
            crash_after = None
            with_margin = [number for number, step in enumerate(plan.steps, 1) if step.survives > 0]
            if new is files[-1] and with_margin:
                crash_after = rng.choice(with_margin)
            try:
                if needs_start:
                    reader.start_cluster(old.file())
                reader.forget_stopped_nodes()
                reader.new = new.file(old)
                follow_plan(reader, plan, outcome, crash_after)
            except (AssertionError, subprocess.SubprocessError) as error:
                outcome.broken.append(f"the plan could not be followed after step {outcome.steps}: {error}")
            # The next plan assumes that the nodes expect the votes of their file.
            needs_start = outcome.broken or any("keep expecting" in warning for warning in plan.warnings)
    return outcomes


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--chains", type=int, default=40)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--jobs", type=int, default=4)
    arguments = parser.parse_args()

    totals = Counter()
    with ProcessPoolExecutor(arguments.jobs) as pool:
        for outcomes in pool.map(run_chain, range(arguments.seed, arguments.seed + arguments.chains)):
            for outcome in outcomes:
                print(outcome.title, flush=True)
                for description in outcome.broken:
                    print(f"  BROKEN: {description}", flush=True)
                for description in outcome.pessimistic:
                    print(f"  pessimistic: {description}", flush=True)
                totals["plans"] += 1
                totals["steps"] += outcome.steps
                totals["plans that ended in real crashes"] += outcome.crashed
                totals["plans with a pessimistic step"] += bool(outcome.pessimistic)
                totals["plans with a broken promise"] += bool(outcome.broken)
    for label, count in totals.items():
        print(f"{count:5} {label}")
    return 1 if totals["plans with a broken promise"] else 0


if __name__ == "__main__":
    sys.exit(main())
