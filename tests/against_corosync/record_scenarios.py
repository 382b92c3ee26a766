"""Find wait_for_all scenarios in which vqsim and the model disagree, and run them on real clusters.

    python -m tests.against_corosync.record_scenarios [--scenarios N] [--played N] [--seed S] [--record FILE]

vqsim has no barrier, so a node may decide on a new ring before it has heard from the others. With
wait_for_all, this changes the final state. Real nodes wait for each other. We therefore run each such
scenario on three real daemons, with the same network partitions. Their logs show which rings formed, and
which node sent first in each ring (see `observed`). The model replays these rings. After each step, its nodes
must report the same quorum state, quorum, votes and flags as the real nodes. The program exits with status 1
if a scenario differs.

We ran 28 scenarios from seed 499 on corosync 3.1.7, and all of them agreed with the model. In 5 scenarios,
the result depends on which node sends first. That order is not random: it starts three positions before the
lowest node id, one for each service that synchronizes before votequorum. For example, node 2 sends first in a
ring of nodes 1 and 2, and node 1 sends first in a ring of three. In 3 scenarios (including one of those 5),
the result depends on whether a node is briefly isolated while it moves between partitions.

Each scenario takes 20 seconds. `--record` saves the scenarios, so that `test_recorded_scenarios` can replay
them in the model in milliseconds.
"""

from __future__ import annotations

import argparse
import copy
import json
import random
import sys
import tempfile
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from harness.cluster import Cluster as RealCluster
from harness.cluster import cluster
from harness.config import Config, Node
from harness.vqsim import Vqsim
from harness.waiting import DeadlineError, eventually
from tests.cluster import support
from votequorum_ipc.cluster import Cluster, ClusterConfig, TieBreaker

from . import scenarios
from .differential import View, model_views, vqsim_views
from .observed import ReplayCluster, Ring, in_order
from .scenarios import Down, Scenario, Split, Step, Up

OPTIONS: dict[str, tuple[dict[str, Any], dict[str, str | int]]] = {
    "plain": ({}, {}),
    "tie breaker": ({"auto_tie_breaker": TieBreaker.LOWEST}, {"auto_tie_breaker": 1}),
    "two_node": ({"two_node": True}, {"two_node": 1}),
}
"""Options to combine with wait_for_all, as model settings and as corosync settings."""

NODES = (1, 2, 3)

Reports = dict[int, tuple[int, ...]]
"""The state of each running node: whether it is quorate, followed by the fields in `_FIELDS`."""

_FIELDS = ("flags", "quorum", "total_votes", "highest_expected")


def config_of(options: str) -> ClusterConfig:
    """The model's configuration with these options."""
    return ClusterConfig.of(NODES, wait_for_all=True, **OPTIONS[options][0])


def draw(rng: random.Random) -> tuple[str, Scenario]:
    """Return a random scenario in which three nodes start together, and then move, crash and restart."""
    options = rng.choice(list(OPTIONS))
    steps: list[Step] = [Up(nodeid, 0) for nodeid in NODES]
    up = set(NODES)
    for _ in range(6):
        nodeid = rng.choice(NODES)
        if nodeid not in up:
            steps.append(Up(nodeid, rng.randrange(3)))
            up.add(nodeid)
        elif rng.random() < 0.2 and len(up) > 1:
            steps.append(Down(nodeid))
            up.remove(nodeid)
        else:
            steps.append(Split((nodeid,), rng.randrange(3)))
    return options, Scenario(config_of(options), tuple(steps))


def groups_of(where: dict[int, int]) -> list[tuple[int, ...]]:
    """Group the nodes by partition. Each stopped node is in a group of its own."""
    sides: dict[int, list[int]] = {}
    for nodeid in NODES:
        sides.setdefault(where.get(nodeid, -nodeid), []).append(nodeid)
    return sorted(map(tuple, sides.values()))


def move(where: dict[int, int], step: Step) -> None:
    """Apply a step to `where`, which maps each running node to its partition."""
    match step:
        case Up(nodeid, partition):
            where[nodeid] = partition
        case Down(nodeid):
            del where[nodeid]
        case Split(nodeids, partition):
            where.update(dict.fromkeys(nodeids, partition))


def apply_step(model: ReplayCluster, step: Step, rings: Sequence[Ring]) -> None:
    """Perform a step in the model, using the rings that the real nodes formed."""
    if isinstance(step, Down):
        model.kill(step.nodeid)
    if isinstance(step, Up):
        model.up(step.nodeid)
    for ring in rings:
        model.follow(ring)


def model_reports(model: Cluster) -> Reports:
    """The reports of the model's nodes."""
    return {
        nodeid: _report(node.quorate, support.info(model, nodeid)) for nodeid, node in model.nodes.items()
    }


def _report(quorate: bool, info: Any) -> tuple[int, ...]:
    fields = info if isinstance(info, dict) else {name: getattr(info, name) for name in _FIELDS}
    return (int(quorate), *(int(fields[name]) for name in _FIELDS))


@dataclass
class Recording:
    """A recording of a scenario on real nodes, with the rings and the nodes' reports for each step."""

    options: str
    steps: tuple[Step, ...] = ()
    rings: list[list[Ring]] = field(default_factory=list)
    reports: list[Reports] = field(default_factory=list)

    def as_json(self) -> dict[str, Any]:
        steps = [[type(step).__name__, *vars(step).values()] for step in self.steps]
        return {"options": self.options, "steps": steps, "rings": self.rings, "reports": self.reports}


def from_json(written: dict[str, Any]) -> Recording:
    """The inverse of `Recording.as_json`."""
    return Recording(
        options=written["options"],
        steps=tuple(getattr(scenarios, name)(*map(_tupled, values)) for name, *values in written["steps"]),
        rings=[[Ring(seq, *map(tuple, rest)) for seq, *rest in rings] for rings in written["rings"]],
        reports=[
            {int(nodeid): tuple(words) for nodeid, words in reports.items()} for reports in written["reports"]
        ],
    )


def _tupled(value: Any) -> Any:
    return tuple(value) if isinstance(value, list) else value


class Recorder:
    """A real cluster, initially stopped, and a model that mirrors it."""

    def __init__(self, real: RealCluster, options: str) -> None:
        self.real = real
        self.recording = Recording(options)
        self._model = ReplayCluster(config_of(options))
        self._where: dict[int, int] = {}
        self._read = {node.nodeid: len(node.log_text()) for node in real}
        self._followed: set[Ring] = set()

    def play(self, steps: Sequence[Step]) -> str:
        """Perform the steps.

        Return a description of how the model and the real nodes differ, or "" if they agree.
        """
        for number, step in enumerate(steps, 1):
            self._do(step)
            try:
                eventually(partial(self._agrees, step), within=8)
            except DeadlineError:
                rings, model = self._follow(step)
                return (
                    f"step {number}, {step}: after {rings} the model reports {model_reports(model)}, "
                    f"the real nodes {self._reports()}"
                )
        return ""

    def _do(self, step: Step) -> None:
        move(self._where, step)
        if isinstance(step, Down):
            self.real[step.nodeid].kill()
        self.real.partition(*groups_of(self._where))
        if isinstance(step, Up):
            self.real[step.nodeid].start()
            self.real[step.nodeid].wait_ready()
        self.real.wait_agreed()

    def _agrees(self, step: Step) -> bool:
        rings, model = self._follow(step)
        reports = self._reports()
        if reports is None or reports != model_reports(model):
            return False
        self._model = model
        self._followed.update(rings)
        self.recording.steps += (step,)
        self.recording.rings.append(rings)
        self.recording.reports.append(reports)
        return True

    def _follow(self, step: Step) -> tuple[list[Ring], ReplayCluster]:
        logs = [node.log_text()[self._read[node.nodeid] :] for node in self.real]
        rings = [ring for ring in in_order(logs) if ring not in self._followed]
        model = copy.deepcopy(self._model)
        apply_step(model, step, rings)
        return rings, model

    def _reports(self) -> Reports | None:
        statuses = self.real.statuses()
        if not all(statuses.values()):
            return None
        return {nodeid: _report(status.quorate, status.info) for nodeid, status in statuses.items() if status}


def vqsim_disagrees(scenario: Scenario) -> bool:
    """Whether vqsim disagrees with the model at some step."""
    expected: list[View] = model_views(scenario)
    with Vqsim(scenario.config) as vqsim:
        return vqsim_views(scenario, vqsim, expected) != expected


def play(options: str, scenario: Scenario) -> tuple[str, Recording]:
    """Run a scenario on a new cluster. Return the difference ("" if there is none) and the recording."""
    with tempfile.TemporaryDirectory() as directory:
        config = Config(
            nodes=tuple(map(Node, NODES)), quorum={"wait_for_all": 1, **OPTIONS[options][1]}, debug=True
        )
        with cluster(config, Path(directory)) as real:
            real.discard()
            real.partition(*((nodeid,) for nodeid in NODES))
            recorder = Recorder(real, options)
            return recorder.play(scenario.steps), recorder.recording


def main() -> int:
    """Run the program."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--scenarios", type=int, default=500)
    parser.add_argument("--played", type=int, default=28, help="stop after this many scenarios")
    parser.add_argument("--seed", type=int, default=499)
    parser.add_argument("--record", type=Path, help="write the scenarios played to this file")
    arguments = parser.parse_args()
    rng, results = random.Random(arguments.seed), Counter[str]()
    kept: list[dict[str, Any]] = []
    for number in range(arguments.scenarios):
        options, scenario = draw(rng)
        results["drawn"] += 1
        if not vqsim_disagrees(scenario):
            continue
        results["vqsim and the model disagree"] += 1
        why, played = play(options, scenario)
        results["real corosyncs differ" if why else "real corosyncs agree with the model"] += 1
        kept.append(played.as_json())
        print(f"{number}: {options}: {why or 'agrees'}", flush=True)
        if arguments.record:
            arguments.record.write_text("[\n" + ",\n".join(map(json.dumps, kept)) + "\n]\n")
        if results["vqsim and the model disagree"] == arguments.played:
            break
    print(dict(results), flush=True)
    return int(results["real corosyncs differ"] > 0)


if __name__ == "__main__":
    sys.exit(main())
