"""Carry out each kind of plan from `check --from` on real nodes.

Each scenario pairs the plan's steps with what an operator would do after reading them. After each step, the
real cluster must have the predicted margin. At the end, a node is restarted: it only rejoins if the running
nodes really use the new settings.
"""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from harness.config import ENCRYPTED_TOTEM
from harness.waiting import eventually

from .migrations import A, B, File, Reader, plan_for, real_machines
from .plan_sweep import Outcome, TrackingReader, follow_plan
from .random_files import Settings

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def operator(real_corosync, tmp_path):
    with real_machines(tmp_path) as operator:
        yield operator


KNET = File()
UDPU = File(totem={"transport": "udpu"})
PAIR = File(ids={1: 1, 2: 2})
FOUR = File(ids={1: 1, 2: 2, 3: 3, 4: 4})
NEW = object()
"""Stands for the scenario's new file."""

RELOAD = ("install the new file on all nodes", "reload", NEW)
RELINK = ("install the new file on all nodes", "relink", NEW)
FULL_STOP = [
    ("stop corosync on all nodes", "stop", 1, 2, 3),
    ("install the new file and start corosync on all nodes", "start_all", NEW),
]


def recreate_link_0(new_link):
    temporary = {1: (A, 5406)}
    return [
        (
            "add a temporary link 1 with the current addresses of link 0 and mcastport 5406",
            "relink",
            File(links={0: (A, None), **temporary}),
        ),
        ("remove link 0", "relink", File(links=temporary)),
        ("add link 0 from the new file", "relink", File(links={0: new_link, **temporary})),
        RELINK,
    ]


SCENARIOS = {
    "spelled-out default": (KNET, File(totem={"transport": "knet", "netmtu": 65536}), []),
    "timer": (KNET, File(totem={"token": 4000}), [RELINK]),
    "encryption": (KNET, File(totem=ENCRYPTED_TOTEM), [RELOAD]),
    "port": (KNET, File(links={0: (A, 5500)}), recreate_link_0((A, 5500))),
    "network": (KNET, File(links={0: (B, None)}), recreate_link_0((B, None))),
    "port of a second link": (
        File(links={0: (A, None), 1: (B, None)}),
        File(links={0: (A, None), 1: (B, 5500)}),
        [("remove link 1", "relink", KNET), RELINK],
    ),
    "additional link": (KNET, File(links={0: (A, None), 1: (B, None)}), [RELINK]),
    "link number": (
        KNET,
        File(links={1: (B, None)}),
        [("add link 1 from the new file", "relink", File(links={0: (A, None), 1: (B, None)})), RELINK],
    ),
    "transport": (UDPU, KNET, FULL_STOP),
    "udpu network": (UDPU, replace(UDPU, links={0: (B, None)}), FULL_STOP),
    "udpu address of one node": (
        UDPU,
        replace(UDPU, moved=(3,)),
        [
            ("stop corosync on node 3", "stop", 3),
            ("install the new file (but with nodes 1 2)", "reload", replace(UDPU, ids=PAIR.ids)),
            RELOAD,
            ("start corosync on node 3", "start", 3),
        ],
    ),
    "third node": (
        replace(PAIR, quorum={"two_node": 1}),
        KNET,
        [RELOAD, ("start corosync on node 3", "start", 3)],
    ),
    "fewer nodes": (
        FOUR,
        KNET,
        [("stop corosync on node 4", "stop", 4), ("install the new file on the other nodes", "reload", NEW)],
    ),
    "node id": (
        KNET,
        File(ids={1: 1, 2: 2, 3: 7}),
        [
            ("stop corosync on node 3, which becomes node 7", "stop", 3),
            ("install the new file (but with nodes 1 2)", "reload", PAIR),
            RELOAD,
            ("start corosync on node 7", "start", 3),
        ],
    ),
    "startup options": (
        KNET,
        File(totem={"link_mode": "active"}, quorum={"wait_for_all": 1}),
        [RELOAD, ("restart corosync on one node at a time", "rolling_restart", 1, 2, 3)],
    ),
    "device instead of last_man_standing": (
        replace(FOUR, quorum={"last_man_standing": 1, "last_man_standing_window": 300_000}),
        replace(FOUR, has_device=True),
        [
            ("install the new file (but without device)", "reload", FOUR),
            ("restart corosync on one node at a time", "rolling_restart", 1, 2, 3, 4),
            RELOAD,
            ("start the quorum device", "start_devices"),
        ],
    ),
    "no device": (
        replace(PAIR, has_device=True),
        PAIR,
        [("stop the quorum device", "stop_devices"), RELOAD],
    ),
}

QUICK = "udpu address of one node"


@pytest.mark.parametrize(
    "name", [name if name == QUICK else pytest.param(name, marks=pytest.mark.thorough) for name in SCENARIOS]
)
def test_migration_plan_is_valid_on_real_nodes(name, operator):
    old, new, actions = SCENARIOS[name]
    plan = plan_for(old, new)
    assert plan.not_checked == ()
    operator.start_all(old)
    if old.has_device:
        operator.start_devices()
    assert operator.settle().quorate

    for step, (instruction, action, *arguments) in zip(plan.steps, actions, strict=True):
        assert step.text.startswith(instruction)
        lowest = getattr(operator, action)(*(new if argument is NEW else argument for argument in arguments))
        assert (operator.margin() if lowest is None else lowest) == step.survives, step.text

    # The stand-in for the device does not poll again after a membership change.
    operator.stop_devices()
    operator.install(new)
    operator.rolling_restart(2)
    status = operator.settle()
    assert (status.members, status.quorate) == (tuple(sorted(new.ids.values())), True)


@pytest.mark.thorough
def test_config_reload_keeps_old_knet_port(operator):
    operator.start_all(KNET)
    operator.settle()
    operator.reload(File(links={0: (A, 5500)}))
    sockets = operator.running[0].host.run(["cat", "/proc/net/udp"]).stdout
    assert f":{5405:04X} " in sockets
    assert f":{5500:04X} " not in sockets


@pytest.mark.extended
def test_adding_a_device_needs_all_nodes(operator):
    """With the manual's `device` section, the reload only keeps quorum if no node is down."""
    with_device = File(sections="quorum {\ndevice {\nmodel: votequorum-ipc\n}\n}\n")
    assert plan_for(KNET, with_device).steps[0].survives == 0
    operator.start_all(KNET)
    operator.settle()
    operator.stop(3)
    assert operator.settle().quorate
    operator.reload(with_device)
    eventually(lambda: operator.margin() == -1, otherwise=operator.describe)
    operator.start(3)
    assert operator.margin() == 0


@pytest.mark.extended
def test_reload_undoes_setexpected(operator):
    operator.install(KNET)
    operator.start(1)
    operator.running[0].run(["corosync-quorumtool", "-e", "1"], check=True)
    eventually(lambda: operator.margin() == 0, otherwise=operator.describe)
    operator.reload(KNET)
    eventually(lambda: operator.margin() == -1, otherwise=operator.describe)


@pytest.mark.extended
def test_last_node_loses_quorum_briefly(operator):
    """The plan warns about this loss. Without the warning, the sweep reports a broken promise."""
    old = Settings(votes={1: 1, 2: 1}, device="lms")
    new = replace(old, votes={1: 1})
    plan = plan_for(old.file(), new.file())
    assert plan.risks_quorum

    reader = TrackingReader(operator, random.Random(0))
    reader.start_qnetd()
    reader.start_cluster(old.file())
    reader.new = new.file(old)
    outcome = Outcome("down to one node")
    follow_plan(reader, replace(plan, risks_quorum=False), outcome)
    assert f"nodes [1] lost quorum in step 2 ({plan.steps[1].text})" in outcome.broken
    assert reader.margin() == 0


def sized(nodes, algorithm="", **quorum):
    """Return a file with this number of nodes, or with these node ids."""
    ids = range(1, nodes + 1) if isinstance(nodes, int) else nodes
    return File(ids={node: node for node in ids}, algorithm=algorithm, quorum=quorum)


OPTIONS = {
    "plain": {},
    "ffsplit": {"algorithm": "ffsplit"},
    "lms": {"algorithm": "lms"},
    "wait_for_all": {"wait_for_all": 1},
    "auto_tie_breaker": {"auto_tie_breaker": 1},
    "last_man_standing": {"last_man_standing": 1},
    "allow_downscale": {"allow_downscale": 1},
    "tracking": {"expected_votes_tracking": 1},
    "lms and wait_for_all": {"algorithm": "lms", "wait_for_all": 1},
    "ffsplit and tracking": {"algorithm": "ffsplit", "expected_votes_tracking": 1},
}

RESIZES = {
    **{name: (sized(2, **options), sized(4, **options)) for name, options in OPTIONS.items()},
    "two_node": (sized(2, two_node=1), sized(4)),
    "two_node set to 0": (sized(2, two_node=1), sized(2, "ffsplit", two_node=0)),
    "two_node or ffsplit": (sized(2, two_node=1), sized(4, "ffsplit")),
    "ffsplit or third node": (sized(2, "ffsplit"), sized(3)),
    "ffsplit or lms": (sized(2, "ffsplit"), sized(3, "lms")),
    "expected_votes": (sized(2, "ffsplit", expected_votes=3), sized(4, "ffsplit", expected_votes=5)),
    "one node": (sized(1), sized(2, two_node=1)),
    "lowest ids": (sized([3, 4], auto_tie_breaker=1), sized(4, auto_tie_breaker=1)),
    "restart with device": (sized(2, "ffsplit"), sized(4, "ffsplit", wait_for_all=1)),
    "tracking with quorum": (sized(3, expected_votes_tracking=1), sized(5, expected_votes_tracking=1)),
    "tracking on one side": (sized(3), sized(4, expected_votes_tracking=1)),
    "tracking on the small side": (sized(2, expected_votes_tracking=1), sized(4)),
    "tracking from one node": (sized(1, allow_downscale=1), sized(2, allow_downscale=1)),
    "tracking and replacement": (sized(3), sized([1, 2, 4], allow_downscale=1)),
    "options for even sizes": (sized(2), sized(4, auto_tie_breaker=1, last_man_standing=1)),
}


RESIZE_IN_CI = "ffsplit"
"""Its plans have intermediate files, and a new node only has all votes once its own device runs."""


@pytest.mark.parametrize("direction", ["grow", "shrink"])
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=pytest.mark.extended if name == RESIZE_IN_CI else pytest.mark.thorough)
        for name in RESIZES
    ],
)
def test_resized_cluster_survives_as_planned(name, direction, operator):
    """Each step must leave at least the promised margin. At the end, that many nodes really crash."""
    old, new = RESIZES[name] if direction == "grow" else reversed(RESIZES[name])
    plan = plan_for(old, new)
    reader = Reader(operator, new)
    if old.algorithm or new.algorithm:
        reader.start_qnetd()
    operator.start_all(old)
    if old.algorithm:
        reader.start_qdevices(*old.ids)
    assert reader.margin() >= 0

    for step in plan.steps:
        lowest = reader.follow(step.text)
        if lowest is None:
            eventually(lambda step=step: reader.margin() >= step.survives, otherwise=str(step))
            lowest = reader.margin()
        assert lowest >= step.survives, step
        assert (lowest >= 0) == step.is_quorate, step

    survives = plan.steps[-1].survives
    if not plan.steps[-1].text.startswith("restart"):
        assert reader.margin() == survives
    for daemon in operator.running[: max(survives, 0)]:
        daemon.kill()
    eventually(lambda: reader.margin() >= 0, otherwise=operator.describe)
