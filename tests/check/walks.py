"""Test the checker's "cannot happen" verdicts with random walks that go far deeper than its search.

  python -m tests.check.walks [--steps N] [--vqsim-steps N] [--seed S]

A walk is independent of the checker. It drives either the cluster model or corosync-vqsim, which runs
corosync's own code. At each step, a node crashes or starts, the network changes, or time passes. Any member
of a ring may be the first to send its state. `make model-check` runs this script, while the test suite only
runs short walks.
"""

from __future__ import annotations

import argparse
import random
import sys
from collections.abc import Callable, Collection, Iterable

from harness.vqsim import Vqsim
from votequorum_ipc.check._vqsim.process import why_unavailable
from votequorum_ipc.cluster import Cluster, ClusterConfig, NodeConfig, TieBreaker

SAFE: dict[str, ClusterConfig] = {
    "two": ClusterConfig.of(2),
    "three": ClusterConfig.of(3),
    "three waiting": ClusterConfig.of(3, wait_for_all=True),
    "four": ClusterConfig.of(4),
    "four waiting": ClusterConfig.of(4, wait_for_all=True),
    "five": ClusterConfig.of(5),
    "uneven": ClusterConfig((NodeConfig(1, votes=2), NodeConfig(2), NodeConfig(3))),
    "a tie breaker of two": ClusterConfig.of(2, auto_tie_breaker=TieBreaker.LOWEST),
}
"""Configurations for which the check says that a split brain cannot happen."""

Groups = list[list[int]]

_REPORTED_STEPS = 12
"""How many of a walk's last steps a failure shows."""

_VQSIM_PARTITIONS = 3

_MAX_RECHECKS = 50
"""How many times we recheck an apparent split brain. On a busy machine, vqsim's output can be delayed."""


class SplitBrainError(AssertionError):
    """A walk reached a split brain that the checker had ruled out."""


def random_groups(rng: random.Random, nodeids: Iterable[int]) -> Groups:
    """Divide the nodes into one or more random groups."""
    max_groups = rng.choice((1, 1, 2, 2, 3, 4))
    groups: Groups = [[] for _ in range(max_groups)]
    for nodeid in nodeids:
        rng.choice(groups).append(nodeid)
    return [group for group in groups if group]


def is_split_brain(groups: Collection[Collection[int]], quorate: set[int]) -> bool:
    """Return whether nodes in more than one group are quorate."""
    quorate_groups = [group for group in groups if quorate.intersection(group)]
    return len(quorate_groups) > 1


def assert_no_split_brain(groups: Collection[Collection[int]], quorate: set[int], trace: list[str]) -> None:
    """Raise `SplitBrainError`, with the end of the walk's trace, if there is a split brain."""
    if is_split_brain(groups, quorate):
        summary = f"split brain in {groups}: {sorted(quorate)} are quorate"
        raise SplitBrainError("\n".join([*trace[-_REPORTED_STEPS:], summary]))


def walk_in_model(config: ClusterConfig, steps: int, seed: int | str) -> None:
    """Take a random walk through the model, checking for a split brain after each step."""
    rng = random.Random(seed)
    cluster = Cluster(config)
    trace: list[str] = []
    for _ in range(steps):
        nodeid = rng.choice(config.nodeids)
        groups = random_groups(rng, config.nodeids)
        for group in groups:
            members = tuple(sorted(group))
            cluster.speaks_first[members] = rng.randrange(len(members))
        actions: dict[str, Callable[[], object]] = {
            f"{nodeid} crashes": lambda: cluster.kill(nodeid),  # noqa: B023 - called immediately
            f"{nodeid} starts": lambda: cluster.up(nodeid),  # noqa: B023
            "all start": lambda: cluster.up(*config.nodeids),
            f"network {groups}": lambda: cluster.partition(*groups),  # noqa: B023
            "time passes": lambda: cluster.advance(rng.choice((0.001, 4.0, 11.0))),
        }
        name, action = rng.choice(list(actions.items()))
        action()
        trace.append(name)
        quorate = {member for member, node in cluster.nodes.items() if node.quorate}
        assert_no_split_brain(cluster.partitions(), quorate, trace)


def walk_in_vqsim(config: ClusterConfig, steps: int, seed: int | str) -> None:
    """Take a random walk in corosync-vqsim, checking for a split brain after each step."""
    rng = random.Random(seed)
    trace: list[str] = []
    with Vqsim(config) as vqsim:
        for _ in range(steps):
            nodeid = rng.choice(config.nodeids)
            if nodeid not in vqsim.where:
                vqsim.up(nodeid, rng.randrange(_VQSIM_PARTITIONS))
            elif rng.random() < 0.3:
                vqsim.down(nodeid)
            else:
                vqsim.move(rng.randrange(_VQSIM_PARTITIONS), nodeid)
            trace.append(f"{nodeid}: {dict(vqsim.where)}")
            # vqsim's nodes report their quorum state once before they hear from the other nodes, and again
            # afterwards. Wait for the second report.
            for _ in range(_MAX_RECHECKS):
                if vqsim.read_until(lambda: not is_split_brain(_partitions(vqsim), _quorate_nodes(vqsim))):
                    break
            assert_no_split_brain(_partitions(vqsim), _quorate_nodes(vqsim), trace)


def _partitions(vqsim: Vqsim) -> Groups:
    """Return the running nodes of each partition."""
    groups: dict[int, list[int]] = {}
    for nodeid, partition in vqsim.where.items():
        groups.setdefault(partition, []).append(nodeid)
    return [groups[partition] for partition in sorted(groups)]


def _quorate_nodes(vqsim: Vqsim) -> set[int]:
    return {nodeid for nodeid, report in vqsim.last.items() if report.quorate and nodeid in vqsim.where}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--steps", type=int, default=5000)
    parser.add_argument("--vqsim-steps", type=int, default=300)
    parser.add_argument("--seed", type=int, default=20261121)
    arguments = parser.parse_args()
    if reason := why_unavailable():
        print(f"cannot run corosync-vqsim: {reason}", file=sys.stderr)
        return 2
    for name, config in SAFE.items():
        try:
            walk_in_model(config, arguments.steps, arguments.seed)
            walk_in_vqsim(config, arguments.vqsim_steps, arguments.seed)
        except SplitBrainError as error:
            print(f"{name}: unexpected split brain\n{error}")
            return 1
        print(f"{name}: no split brain")
    print(f"in {arguments.steps} steps of the model and {arguments.vqsim_steps} of vqsim each")
    return 0


if __name__ == "__main__":
    sys.exit(main())
