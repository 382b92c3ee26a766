"""Tests for `check --from`.

See tests/against_corosync/test_check_migration.py for tests that carry out the plans on real nodes.
"""

from __future__ import annotations

import itertools
import json
import re
from dataclasses import replace

import pytest

from tests import ROOT
from tests.check.configurations import SPELLED_OUT_DEFAULTS, conf, interface, run, with_totem, write
from votequorum_ipc.check._migration.planner import plan_migration
from votequorum_ipc.cluster import Cluster
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

DEVICE = ("device {", "model: net", "votes: 1", "net {", "host: q", "}", "}")
CUSTOM = ("device {", "model: custom", "}")
ONE_VOTE = ("device {", "model: custom", "votes: 1", "}")
TWO_VOTES = ("device {", "model: custom", "votes: 2", "}")
LMS = ("device {", "model: net", "net {", "host: q", "algorithm: lms", "}", "}")
TRACKING = "expected_votes_tracking: 1"
RELOAD = "install the new file on all nodes"
FULL_STOP = ["stop corosync on all nodes", "install the new file and start corosync on all nodes"]
ROLLING = "restart corosync on one node at a time"
RECREATE = ["add a temporary link 1", "remove link 0", "add link 0 from the new file", RELOAD]


def named(text):
    return re.sub(r"(nodeid: (\d+))", r"\1\nname: node\2", text)


def two_links(text):
    return re.sub(r"(ring0_addr: 10.0.0.(\d+))", r"\1\nring1_addr: 10.1.0.\2", named(text))


def udpu(text):
    return with_totem(text, "transport: udpu")


def port(text, number, link=0):
    return with_totem(text, *interface(link, f"mcastport: {number}"))


def plan(old, new):
    return plan_migration(parse_corosync_conf(old), parse_corosync_conf(new))


def run_from(tmp_path, old, new, *options):
    return run(*options, "--from", write(tmp_path, old, "old"), write(tmp_path, new, "new"))


THREE = named(conf(3))
HEARTBEAT = with_totem(THREE, "heartbeat_failures_allowed: 2")

PLANS = {
    "timer": (THREE, with_totem(THREE, "token: 5000"), [RELOAD]),
    "logging": (THREE, THREE + "logging {\nto_syslog: no\n}\n", [RELOAD]),
    "users": (THREE, THREE + "uidgid {\nuid: 5\n}\n", [RELOAD]),
    "node names": (conf(3), THREE, [RELOAD]),
    "encryption": (THREE, with_totem(THREE, "secauth: on"), [RELOAD]),
    "link priority": (THREE, with_totem(THREE, *interface(0, "knet_link_priority: 5")), [RELOAD]),
    "heartbeat": (THREE, HEARTBEAT, [RELOAD]),
    "timer of the heartbeat": (HEARTBEAT, with_totem(HEARTBEAT, "token: 4000"), [RELOAD]),
    "timer beyond the heartbeat": (HEARTBEAT, with_totem(HEARTBEAT, "token: 20000"), [RELOAD, ROLLING]),
    "other timer with a heartbeat": (HEARTBEAT, with_totem(HEARTBEAT, "join: 100"), [RELOAD]),
    "link mode": (THREE, with_totem(THREE, "link_mode: active"), [RELOAD, ROLLING]),
    "scheduler": (THREE, THREE + "system {\nsched_rr: no\n}\n", [RELOAD, ROLLING]),
    "wait_for_all": (conf(3), conf(3, "wait_for_all: 1"), [RELOAD, ROLLING]),
    "wait_for_all implied by two_node": (conf(2), conf(2, "two_node: 1"), [RELOAD]),
    "wait_for_all no longer explicit": (
        conf(2, "two_node: 1", "wait_for_all: 1"),
        conf(2),
        [RELOAD, ROLLING],
    ),
    "cluster name": (THREE, THREE.replace("cluster_name: test", "cluster_name: other"), FULL_STOP),
    "transport": (THREE, udpu(THREE), FULL_STOP),
    "address family": (THREE, with_totem(THREE.replace("10.0.0.", "fd00::"), "ip_version: ipv6"), FULL_STOP),
    "port": (THREE, port(THREE, 5500), RECREATE),
    "protocol": (THREE, with_totem(THREE, *interface(0, "knet_transport: sctp")), RECREATE),
    "address": (THREE, THREE.replace("10.0.0.2", "10.0.0.9"), RECREATE),
    "port without names": (conf(3), port(conf(3), 5500), ["set each node's name", *RECREATE[1:]]),
    "port of a second link": (
        two_links(conf(3)),
        port(two_links(conf(3)), 5500, 1),
        ["remove link 1", RELOAD],
    ),
    "additional link": (THREE, two_links(conf(3)), [RELOAD]),
    "fewer links": (two_links(conf(3)), THREE, [RELOAD]),
    "link number": (THREE, THREE.replace("ring0", "ring1"), ["add link 1 from the new file", RELOAD]),
    "link number with the old port": (
        THREE,
        port(THREE.replace("ring0", "ring1"), 5405, 1),
        ["add a temporary link 2", "remove link 0", "add link 1", RELOAD],
    ),
    "port and fewer nodes": (
        named(conf(4)),
        port(THREE, 5500),
        ["stop corosync on node 4", "install the new file (but with the old links)", *RECREATE],
    ),
    "udpu port": (udpu(THREE), port(udpu(THREE), 5500), FULL_STOP),
    "udpu network": (udpu(THREE), udpu(THREE).replace("10.0.0.", "10.1.0."), FULL_STOP),
    "udpu address of one node": (
        udpu(THREE),
        udpu(THREE).replace("10.0.0.2", "10.0.0.9"),
        ["stop corosync on node 2", "install the new file (but with nodes 1 3)", RELOAD, "start corosync"],
    ),
    "two more nodes": (
        conf(2),
        conf(4),
        ["install the new file (but with nodes 1 2 3)", "start corosync on node 3", RELOAD, "start corosync"],
    ),
    "down to two_node": (
        conf(3),
        conf(2, "two_node: 1"),
        ["stop corosync on node 3", "install the new file (but with two_node set to 0)", RELOAD],
    ),
    "through an invalid configuration": (
        conf(2, "last_man_standing: 1", "auto_tie_breaker: 1"),
        conf(4, "last_man_standing: 1", "auto_tie_breaker: 1"),
        FULL_STOP,
    ),
    "new node rejects an intermediate file": (
        conf(2),
        conf(4, "last_man_standing: 1", "auto_tie_breaker: 1"),
        FULL_STOP,
    ),
    "more nodes with a device": (
        conf(2, *DEVICE),
        conf(4, *DEVICE),
        [
            "install the new file (but with nodes 1 2 3)",
            "start corosync on node 3, followed by corosync-qdevice",
            RELOAD,
            "start corosync on node 4, followed by corosync-qdevice",
        ],
    ),
    "more nodes with a custom device": (
        conf(2, *CUSTOM),
        conf(3, *CUSTOM),
        [RELOAD, "start corosync on node 3, followed by the quorum device"],
    ),
    "restart with a device": (
        conf(2, *DEVICE),
        conf(2, "wait_for_all: 1", *DEVICE),
        [RELOAD, f"{ROLLING}, followed by corosync-qdevice"],
    ),
    "below the tracked quorum": (
        conf(4, TRACKING),
        conf(2, TRACKING),
        [FULL_STOP[0], "delete /var/lib/corosync/ev_tracking", FULL_STOP[1]],
    ),
    "fewer nodes and no tracking": (
        conf(5, TRACKING),
        conf(4),
        ["stop corosync on node 5", "install the new file", ROLLING, RELOAD],
    ),
    "no tracking, and no quorum during the restart": (conf(5, TRACKING), conf(3), FULL_STOP),
    "no tracking, and no quorum despite a device": (conf(5, TRACKING, *LMS), conf(3, *LMS), FULL_STOP),
    "new device": (conf(2), conf(2, *DEVICE), [RELOAD, "start corosync-qdevice"]),
    "no device": (conf(2, *DEVICE), conf(2), ["stop corosync-qdevice", RELOAD]),
    "device host": (
        conf(2, *DEVICE),
        conf(2, *DEVICE).replace("host: q", "host: r"),
        [
            "stop corosync-qdevice",
            "install the new file (but without device)",
            RELOAD,
            "start corosync-qdevice",
        ],
    ),
    "device instead of a tie breaker": (
        conf(4, "auto_tie_breaker: 1"),
        conf(4, *DEVICE),
        ["install the new file (but without device)", ROLLING, RELOAD, "start corosync-qdevice"],
    ),
}


@pytest.mark.parametrize("name", PLANS)
def test_plan_has_the_expected_steps(name):
    old, new, expected = PLANS[name]
    result = plan(old, new)
    assert len(result.steps) == len(expected), result.steps
    assert [step.text[: len(start)] for step, start in zip(result.steps, expected, strict=True)] == expected
    assert result.not_checked == ()


@pytest.mark.parametrize("text", SPELLED_OUT_DEFAULTS)
def test_explicit_default_values_need_no_migration(text):
    assert plan(conf(3), text) == plan(text, conf(3)) == plan(text, text)
    assert plan(conf(3), text).steps == ()


def test_migration_picks_unused_port_for_new_link():
    """The temporary link in a migration plan avoids the ports of the old and new configurations."""
    assert "and mcastport 5407;" in plan(THREE, port(THREE, 5406)).steps[0].text


FIXED_PINGS = with_totem(THREE, *interface(0, "knet_ping_interval: 500", "knet_ping_timeout: 1000"))


@pytest.mark.parametrize(
    ("old", "new", "twice"),
    [
        (with_totem(THREE, "token: 30000"), THREE, [True]),
        (THREE, with_totem(THREE, "token_coefficient: 0"), [True]),
        (conf(3), conf(5), [True, False, True, False]),
        (two_links(conf(3)), THREE.replace("ring0_addr: 10.0", "ring1_addr: 10.1"), [True]),
        (THREE, two_links(conf(3)), [False]),
        (THREE, with_totem(THREE, "consensus: 9000"), [False]),
        (conf(1), conf(2), [False, False]),
        (FIXED_PINGS, with_totem(FIXED_PINGS, "token: 5000"), [False]),
        (udpu(THREE), udpu(with_totem(THREE, "token: 5000")), [False]),
    ],
)
def test_new_token_timeout_needs_two_reloads(old, new, twice):
    assert ["twice" in step.text for step in plan(old, new).steps] == twice


def with_votes(*votes, options=()):
    text = conf(len(votes), *options)
    for nodeid, count in enumerate(votes, 1):
        text = text.replace(f"nodeid: {nodeid}\n", f"nodeid: {nodeid}\nquorum_votes: {count}\n")
    return text


@pytest.mark.parametrize(
    ("old", "new", "twice"),
    [
        ((2, 2, 1), (1, 2, 2), True),
        ((3, 2, 2), (1, 2, 3, 1), True),
        ((1, 1, 1), (1, 1, 3), False),
        ((2, 2, 2), (1, 1, 1), False),
        ((2, 1, 1), (1, 1, 1, 1), False),
    ],
)
def test_moved_votes_need_two_reloads(old, new, twice):
    steps = plan(with_votes(*old), with_votes(*new)).steps
    assert any("second reload" in step.text and "expected votes" in step.text for step in steps) == twice


@pytest.mark.parametrize(
    ("old", "new", "warns"),
    [
        ((1, 1, 1), (10, 10, 10), True),
        ((1, 1, 1, 1, 1), (10, 10, 10, 10, 10), True),
        ((1, 1, 1), (1, 1, 4), True),
        ((1, 1, 1), (1, 1, 3), False),
        ((1, 1, 1), (2, 2, 2), False),
        ((1, 1, 1), (1, 1, 1, 3), False),
        ((3, 1, 1), (1, 1, 3), False),
    ],
)
def test_large_change_of_votes_warns(old, new, warns):
    for first, second in ((old, new), (new, old)):
        warnings = plan(with_votes(*first), with_votes(*second)).warnings
        assert any("can lose quorum for a moment" in warning for warning in warnings) == warns


@pytest.mark.parametrize(("option", "warns"), [(TRACKING, True), ("wait_for_all: 1", False)])
def test_moved_votes_with_tracking_warn(option, warns):
    old, new = (conf(3, option).replace(f"nodeid: {at}", f"quorum_votes: 2\nnodeid: {at}") for at in (1, 3))
    assert any("expecting too many votes" in warning for warning in plan(old, new).warnings) == warns


def test_votes_cannot_dip_with_two_node():
    old = conf(2, "two_node: 1")
    assert plan(old, old.replace("nodeid:", "quorum_votes: 10\nnodeid:")).keeps_quorum


@pytest.mark.parametrize(
    ("old", "new"), [(conf(3), with_votes(10, 10, 10)), (HEARTBEAT, with_totem(HEARTBEAT, "token: 20000"))]
)
def test_risky_reload_is_a_problem(old, new, tmp_path):
    result = run_from(tmp_path, old, new)
    assert result.stdout.startswith("the cluster can lose quorum during the change\nwarning: the cluster can")
    assert result.exit_code == 2
    assert json.loads(run_from(tmp_path, old, new, "--json").stdout)["keeps_quorum"] is False


@pytest.mark.parametrize("device", [CUSTOM, LMS], ids=["custom", "lms"])
@pytest.mark.parametrize("nodes", [2, 4])
def test_last_node_with_default_votes_warns(nodes, device, tmp_path):
    result = run_from(tmp_path, conf(nodes, *device), conf(1, *device))
    assert result.stdout.startswith("the cluster can lose quorum during the change")
    assert "quorum_votes: 2 instead of the device" in result.stdout
    assert result.exit_code == 2


@pytest.mark.parametrize("device", [CUSTOM, LMS], ids=["custom", "lms"])
def test_second_vote_keeps_last_node_quorate(device):
    """This is the warning's advice, and the manual's way back."""
    files = [conf(2, *device), with_votes(2), with_votes(2, 1), conf(2, *device)]
    assert all(plan(old, new).keeps_quorum for old, new in itertools.pairwise(files))


@pytest.mark.parametrize(("before", "after", "device"), [(3, 2, CUSTOM), (3, 2, LMS), (2, 1, DEVICE)])
def test_shrinking_with_device_keeps_quorum(before, after, device):
    assert plan(conf(before, *device), conf(after, *device)).keeps_quorum


LEASE_MOVE = "whenever the lease moves"


def rolling_restart(text):
    return text, with_totem(text, "link_mode: active")


@pytest.mark.parametrize(
    ("old", "new"),
    [
        pytest.param(*rolling_restart(conf(2, *TWO_VOTES)), id="restart"),
        pytest.param(conf(2, *TWO_VOTES), conf(1, *TWO_VOTES), id="removal"),
        pytest.param(conf(5, TRACKING, *CUSTOM), conf(4, *CUSTOM), id="stored votes"),
    ],
)
def test_lease_move_risks_quorum(old, new, tmp_path):
    result = run_from(tmp_path, old, new, "--json", "--faults", "1")
    report = json.loads(result.stdout)
    assert result.exit_code == 2
    assert not report["keeps_quorum"]
    assert report["reason"] == "moving the lease can interrupt quorum; see the warning"
    assert LEASE_MOVE in report["warnings"][0]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        pytest.param(*rolling_restart(conf(2, *CUSTOM)), id="own majority"),
        pytest.param(*rolling_restart(conf(1, *TWO_VOTES)), id="single node"),
        pytest.param(conf(5, TRACKING, *LMS), conf(4, *LMS), id="corosync-qdevice"),
        pytest.param(conf(2, *TWO_VOTES), conf(3, *TWO_VOTES), id="no node stops"),
    ],
)
def test_no_needless_lease_warning(old, new):
    assert LEASE_MOVE not in " ".join(plan(old, new).warnings)


def test_risky_reload_is_the_reason(tmp_path):
    result = run_from(tmp_path, conf(2, *CUSTOM), conf(1, *CUSTOM), "--json")
    assert json.loads(result.stdout)["reason"] == "a reload can interrupt quorum; see the warning"


@pytest.mark.parametrize(
    ("old", "new", "without_device"),
    [
        (with_votes(2, 1), conf(2, *DEVICE), [True, False, False]),
        (with_votes(2, 1, 1), conf(3, *LMS), [True, False, False]),
        (with_votes(2, 1, 1, 1), conf(4, *DEVICE), [False, False]),
        (conf(2), conf(2, *DEVICE), [False, False]),
    ],
)
def test_device_replaces_a_second_vote(old, new, without_device):
    result = plan(old, new)
    assert ["without device" in step.text for step in result.steps] == without_device
    assert result.keeps_quorum


@pytest.mark.parametrize(
    ("options", "keeps_two_node"),
    [
        ((), True),
        (("wait_for_all: 1",), True),
        (("wait_for_all: 0",), False),
        (("auto_tie_breaker: 1",), False),
    ],
)
def test_second_node_keeps_two_node(options, keeps_two_node):
    first = plan(conf(1), conf(2, "two_node: 1", *options)).steps[0]
    assert ("two_node set to 0" not in first.text) == keeps_two_node
    assert first.is_quorate == keeps_two_node


def test_renumbering_with_two_node_keeps_quorum():
    old = conf(2, "two_node: 1")
    assert plan(old, old.replace("nodeid: 2", "nodeid: 7")).keeps_quorum


def test_outdated_heartbeat_only_warns(tmp_path):
    """A restart would cost these two nodes their quorum."""
    old = with_totem(conf(2), "heartbeat_failures_allowed: 3")
    result = run_from(tmp_path, old, with_totem(old, "token: 4000"))
    assert "warning: the change to the heartbeat timeout only takes effect" in result.stdout
    assert result.exit_code == 0


def test_preconditions_precede_the_steps(tmp_path):
    lines = run_from(tmp_path, conf(3), with_votes(10, 10, 10)).stdout.splitlines()
    assert lines[1].startswith("warning: the cluster can lose quorum")
    assert lines[2].startswith("first make sure that all nodes are up")
    assert lines[3].startswith("   1. ")


def quorum_in_the_model(old, new):
    """Add nodes to a simulated cluster one by one, recording whether it is quorate after each step."""
    model = Cluster(old)
    model.up(*old.nodeids)
    quorate = []
    for count in range(len(old.nodes) + 1, len(new.nodes) + 1):
        model.reload(replace(new, nodes=new.nodes[:count]))
        quorate.append(all(node.quorate for node in model.nodes.values()))
        model.up(count)
        quorate.append(all(node.quorate for node in model.nodes.values()))
    return quorate


@pytest.mark.parametrize(("before", "after"), [(1, 3), (2, 5), (3, 4), (5, 7)])
def test_plan_predicts_quorum_as_nodes_are_added(before, after):
    """Nodes are added one at a time, and the plan predicts the model's quorum after each step."""
    old, new = (parse_corosync_conf(conf(nodes)) for nodes in (before, after))
    predicted = [step.is_quorate for step in plan_migration(old, new).steps]
    assert predicted == quorum_in_the_model(old.cluster, new.cluster)


HEAVY = conf(3).replace("nodeid: 2", "nodeid: 2\nquorum_votes: 3")


@pytest.mark.parametrize(
    ("old", "new", "survives"),
    [
        (conf(2), conf(2, *DEVICE), [0, 1]),
        (conf(3), udpu(conf(3)), [-1, 1]),
        (conf(4, TRACKING), conf(3, TRACKING), [0, 0]),
        (conf(3, TRACKING), conf(4, TRACKING), [1, 1]),
        (conf(2, TRACKING), conf(4), [0, 1, 0, 1, 0]),
        (conf(1), conf(1, "wait_for_all: 1"), [0, -1]),
        (HEAVY, with_totem(HEAVY, "link_mode: rr"), [0, -1]),
        # The others keep expecting a stopped node.
        (conf(3, *ONE_VOTE), conf(2, *ONE_VOTE), [0, 1]),
        (conf(4, *ONE_VOTE), conf(3, *ONE_VOTE), [1, 1]),
        (conf(5, *ONE_VOTE), with_totem(conf(5, *ONE_VOTE), "link_mode: rr"), [2, 1]),
        (conf(4, "expected_votes: 3"), conf(3), [0, 1]),
        (with_votes(1, 2, options=ONE_VOTE), conf(1, *ONE_VOTE), [-1, 0]),
        # A Lease counts a configured node that has yet to join.
        (conf(2, *ONE_VOTE), conf(3, *ONE_VOTE), [0, 1]),
        # A restarted node obeys the tie breaker instead of two_node.
        (conf(2, "two_node: 1"), conf(2, "two_node: 1", "auto_tie_breaker: 1"), [1, -1]),
        # A restarted node adopts the expected votes of the others.
        (conf(3, TRACKING), conf(3, "expected_votes: 4", *ONE_VOTE), [1, 0, 0, 1]),
        # The nodes can store the sum of the higher votes.
        (with_votes(1, 2, 2, options=[TRACKING]), with_votes(2, 2, 1, options=[TRACKING]), [0]),
        # After a dip, wait_for_all waits for the new node.
        (with_votes(3, 1, options=["wait_for_all: 1"]), conf(3, "wait_for_all: 1"), [-1, 1]),
    ],
)
def test_each_step_reports_failure_tolerance(old, new, survives):
    assert [step.survives for step in plan(old, new).steps] == survives


@pytest.mark.parametrize(
    ("ids", "order"),
    [
        ((1, 2, 4), ["stop corosync on node 3", "start corosync on node 4"]),
        ((1, 3, 2), ["stop corosync on node 2", "stop corosync on node 3", "start corosync on node 3"]),
        ((2, 3, 4), ["stop corosync on node 1", "stop corosync on node 2", "stop corosync on node 3"]),
    ],
)
def test_node_is_stopped_before_its_id_changes(ids, order):
    new = conf(3)
    for machine, nodeid in enumerate(ids, 1):
        new = new.replace(f"nodeid: {machine}\n", f"nodeid: new {nodeid}\n")
    texts = [step.text for step in plan(conf(3), new.replace("nodeid: new", "nodeid:")).steps]
    found = [next(at for at, text in enumerate(texts) if text.startswith(step)) for step in order]
    assert found == sorted(found)
    renumbered = sum(nodeid != machine for machine, nodeid in enumerate(ids, 1))
    assert sum(text.startswith("start corosync") for text in texts) == renumbered


@pytest.mark.parametrize(
    ("old", "new", "code", "last_line"),
    [
        (conf(1), conf(2), 2, "exit status 2: the cluster loses quorum in step 1"),
        (conf(3), conf(2, "two_node: 1"), 2, "the new file introduces a problem: split brain possible"),
        (conf(3), with_totem(conf(3), "future: 1"), 3, "keys were not checked: totem.future"),
        (conf(3), conf(3) + "resources {\nwatchdog_timeout: 9\n}\n", 3, "resources.watchdog_timeout"),
        (conf(2, "two_node: 1"), conf(2, "two_node: 1", "wait_for_all: 1"), 0, "run check on it for details"),
    ],
)
def test_last_line_explains_exit_status(old, new, code, last_line, tmp_path):
    result = run_from(tmp_path, old, new)
    assert result.stdout.splitlines()[-1].endswith(last_line)
    assert result.exit_code == code


def test_inconclusive_check_exits_3(tmp_path):
    result = run_from(tmp_path, conf(16), conf(16, "allow_downscale: 1"), "--seconds", "0.1")
    assert result.stdout.splitlines()[-1].startswith(
        "exit status 3: the check of the new file is inconclusive"
    )
    assert result.exit_code == 3


def test_plan_is_incomplete_if_config_key_is_unknown(tmp_path):
    new = with_totem(conf(3), "future: 1")
    lines = run_from(tmp_path, conf(3), new).stdout.splitlines()
    assert lines[0].startswith("the plan is incomplete")
    assert lines[1] == "not checked: totem.future"
    shown = json.loads(run_from(tmp_path, conf(3), new, "--json").stdout)
    assert (shown["steps"], shown["not_checked"], shown["exit_code"]) == ([], ["totem.future"], 3)


@pytest.mark.parametrize(
    ("new", "warning", "status"),
    [
        (
            THREE.replace("ring0_addr", "ring1_addr"),
            "first check whether each node that has no ring0_addr",
            0,
        ),
        (with_totem(THREE, "secauth: on"), "first check the key file /etc/corosync/authkey", 0),
        (THREE + "uidgid {\nuid: hacluster\n}\n", "first check whether these users and groups exist", 0),
        (named(conf(5)).replace("10.0.0.5", "10.0.0.4"), "node node5 can never join", 2),
        (named(conf(3, "device {", "model: net", "net {", "host: q", "}", "}")), "corosync-qdevice would", 2),
    ],
)
def test_warns_if_new_file_might_not_start(new, warning, status, tmp_path):
    """A reload succeeds with each of these files."""
    result = run_from(tmp_path, THREE, new)
    assert [line for line in result.stdout.splitlines() if line.startswith("warning: ") and warning in line]
    assert result.exit_code == status


@pytest.mark.extended
@pytest.mark.parametrize(
    ("options", "warning"),
    [
        ((TRACKING,), "warning: corosync will keep expecting 4 votes instead of 3"),
        pytest.param(
            ("allow_downscale: 1",),
            "warning: corosync will keep expecting 4 votes instead of 3",
            marks=pytest.mark.thorough,
        ),
        (CUSTOM, "with a Lease, first stop the device"),
    ],
)
def test_only_shrinking_gets_a_warning(options, warning, tmp_path):
    small, large = conf(3, *options), conf(4, *options)
    assert warning in run_from(tmp_path, large, small, "--faults", "1").stdout
    assert plan(small, large).warnings == ()


REMOVALS = {
    "one node": (conf(3, *CUSTOM), conf(2, *CUSTOM), ["node 3"]),
    "two nodes": (conf(5, *CUSTOM), conf(3, *CUSTOM), ["nodes 4 and 5"]),
    "node and device": (conf(4, *CUSTOM), conf(3), ["node 4"]),
    "full stop": (conf(3, *CUSTOM), udpu(conf(2, *CUSTOM)), ["node 3"]),
    "new id": (conf(3, *CUSTOM), conf(3, *CUSTOM).replace("nodeid: 3", "nodeid: 7"), []),
    "only the device": (conf(3, *CUSTOM), conf(3), []),
    "new device": (conf(3), conf(2, *CUSTOM), []),
    "corosync-qdevice": (conf(3, *DEVICE), conf(2, *DEVICE), []),
}


@pytest.mark.parametrize(("old", "new", "named_nodes"), REMOVALS.values(), ids=REMOVALS)
def test_removed_node_must_disable_device(old, new, named_nodes):
    warnings = "\n".join(plan(old, new).warnings)
    assert re.findall(r"disable the quorum device on (.*?) as part", warnings) == named_nodes


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        pytest.param(conf(4), conf(3), [("node 4", "Pacemaker")], id="no device"),
        pytest.param(conf(5), udpu(conf(3)), [("nodes 4 and 5", "Pacemaker")], id="full stop"),
        pytest.param(conf(3, *DEVICE), conf(2), [("node 3", "Pacemaker and corosync-qdevice")], id="qnetd"),
        pytest.param(conf(3, *CUSTOM), conf(2), [("node 3", "Pacemaker and the quorum device")], id="custom"),
        pytest.param(conf(3), conf(4), [], id="new node"),
        pytest.param(conf(3), conf(3).replace("nodeid: 3", "nodeid: 7"), [], id="new id"),
    ],
)
def test_removed_node_must_disable_corosync(old, new, expected):
    warnings = "\n".join(plan(old, new).warnings)
    assert re.findall(r"disable corosync on (.*?) as part .* such as (.*?):", warnings) == expected


REPLACED = THREE.replace("node3", "other").replace("10.0.0.3", "10.0.0.9")
IPV6 = conf(3).replace("10.0.0.", "fd00::")


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        pytest.param(THREE, REPLACED, ["node 3"], id="new name and address"),
        pytest.param(THREE, udpu(REPLACED), ["node 3"], id="full stop"),
        pytest.param(conf(3), conf(3).replace("10.0.0.3", "10.0.0.9"), ["node 3"], id="no names"),
        pytest.param(THREE, REPLACED.replace("nodeid: 3", "nodeid: 4"), [], id="unused id"),
        pytest.param(THREE, THREE.replace("node3", "other"), [], id="new name"),
        pytest.param(THREE, THREE.replace("10.0.0.", "10.1.0."), [], id="new network"),
        pytest.param(conf(3).replace("10.0.0.", "node"), THREE, [], id="address becomes name"),
        pytest.param(conf(3), THREE.replace("ring0", "ring1"), [], id="link number"),
        pytest.param(IPV6, IPV6.replace("fd00::", "FD00:0::"), [], id="spelling"),
    ],
)
def test_new_machine_needs_unused_id(old, new, expected):
    warnings = "\n".join(plan(old, new).warnings)
    assert re.findall(r"entries for (.*?) share no .* needs an unused node id", warnings) == expected


ADDS_DEVICE = "adding a quorum device"
STOPS_COROSYNC = "stopping corosync"


@pytest.mark.parametrize(
    ("old", "new", "risks"),
    [
        pytest.param(conf(2), conf(2, *CUSTOM), [ADDS_DEVICE], id="add device"),
        pytest.param(conf(2, *DEVICE), conf(2, *CUSTOM), [ADDS_DEVICE], id="replace device"),
        pytest.param(conf(4), conf(3), [STOPS_COROSYNC], id="remove node"),
        pytest.param(conf(3), conf(3, "last_man_standing: 1"), [STOPS_COROSYNC], id="rolling restart"),
        pytest.param(conf(3), udpu(conf(3)), [STOPS_COROSYNC], id="full stop"),
        pytest.param(conf(2), udpu(conf(2, *CUSTOM)), [ADDS_DEVICE, STOPS_COROSYNC], id="both"),
        pytest.param(conf(2, *CUSTOM), conf(2), [], id="remove device"),
        pytest.param(conf(2, *CUSTOM), conf(3, *CUSTOM), [], id="add node"),
        pytest.param(conf(3), with_totem(conf(3), "token: 5000"), [], id="reload"),
    ],
)
def test_plan_warns_about_cluster_stacks(old, new, risks):
    page = "docs/operations/cluster-stacks.md"
    warnings = [warning for warning in plan(old, new).warnings if page in warning]
    assert len(warnings) == bool(risks)
    assert re.findall(f"{ADDS_DEVICE}|{STOPS_COROSYNC}", "".join(warnings)) == risks
    assert (ROOT / page).exists()


@pytest.mark.parametrize(
    ("before", "new", "warns"),
    [
        pytest.param(1, conf(3), True, id="add node"),
        pytest.param(1, conf(2, *CUSTOM), True, id="add device"),
        pytest.param(1, conf(2, "two_node: 0", *CUSTOM), False, id="set to 0"),
        pytest.param(1, conf(2, "two_node: 1"), False, id="kept"),
        pytest.param(0, conf(3), False, id="already 0"),
        pytest.param(1, udpu(conf(3)), False, id="full stop"),
    ],
)
def test_plan_warns_about_deleted_two_node(before, new, warns):
    warnings = plan(conf(2, f"two_node: {before}"), new).warnings
    assert any("set two_node: 0" in warning for warning in warnings) == warns


def with_qnetd(nodes=2, *, host="q", tls=None):
    lines = f"host: {host}"
    if tls is not None:
        lines += f"\ntls: {tls}"
    return conf(nodes, *DEVICE).replace("host: q", lines)


def renamed(text):
    return text.replace("cluster_name: test", "cluster_name: other")


def certificate_warnings(old, new):
    return [warning for warning in plan(old, new).warnings if "corosync-qdevice-net-certutil(8)" in warning]


@pytest.mark.parametrize(
    ("old", "new", "nodes"),
    [
        pytest.param(with_qnetd(), renamed(with_qnetd()), "nodes 1 and 2", id="rename"),
        pytest.param(with_qnetd(), with_qnetd(host="r"), "nodes 1 and 2", id="move qnetd"),
        pytest.param(with_qnetd(3), with_qnetd(4), "node 4", id="add node"),
        pytest.param(with_qnetd(), udpu(with_qnetd(4)), "nodes 3 and 4", id="add nodes in full stop"),
        pytest.param(conf(2), with_qnetd(), "nodes 1 and 2", id="add device"),
        pytest.param(conf(2, *CUSTOM), with_qnetd(), "nodes 1 and 2", id="replace device"),
        pytest.param(with_qnetd(tls="off"), with_qnetd(tls="required"), "nodes 1 and 2", id="enable tls"),
    ],
)
def test_plan_warns_about_certificates(old, new, nodes):
    [warning] = certificate_warnings(old, new)
    assert f" on {nodes}, " in warning


@pytest.mark.parametrize(
    ("old", "new"),
    [
        pytest.param(with_qnetd(), renamed(with_qnetd(tls="off")), id="tls off"),
        pytest.param(conf(2), with_qnetd(tls="No"), id="tls no"),
        pytest.param(with_qnetd(), with_qnetd(tls="required"), id="tls stays on"),
        pytest.param(with_qnetd(host="fd00::1"), with_qnetd(host="fd00:0::1"), id="same host"),
        pytest.param(with_qnetd(), with_qnetd().replace("nodeid: 2", "nodeid: 5"), id="same machine"),
        pytest.param(with_qnetd(4), with_qnetd(), id="remove nodes"),
        pytest.param(with_qnetd(), conf(2, *CUSTOM), id="custom device"),
    ],
)
def test_plan_needs_no_certificate(old, new):
    assert certificate_warnings(old, new) == []


def test_device_remedy_sets_two_node_to_0(tmp_path):
    rejected = run(write(tmp_path, conf(2, "two_node: 1", *CUSTOM), "rejected"))
    assert "set two_node: 0" in rejected.output
    assert run_from(tmp_path, conf(2, "two_node: 1"), conf(2, "two_node: 0", *DEVICE)).exit_code == 0


def test_unchanged_requirement_causes_no_warning(tmp_path):
    old = with_totem(THREE, "secauth: on")
    assert "warning" not in run_from(tmp_path, old, with_totem(old, "token: 5000")).stdout


MISTAKES = {
    "ignored keys": with_totem(THREE, "tokken: 5000", *interface(0, "ringnumber: 0")),
    "unknown name": with_totem(THREE, "flavor: mint"),
    "quoted value": THREE.replace("node1", '"node1"'),
    "second nodelist": THREE + "\nnodelist {\n}\n",
    "unclosed section": with_totem(THREE, "logging {", "}"),
    "shared address": THREE.replace("10.0.0.3", "10.0.0.2"),
}


@pytest.mark.parametrize("old", MISTAKES.values(), ids=MISTAKES)
def test_moved_mistake_causes_no_warning(old, tmp_path):
    new = f"# a comment\n{old}"
    assert parse_corosync_conf(old).warnings != parse_corosync_conf(new).warnings
    assert "warning" not in run_from(tmp_path, old, new).stdout


@pytest.mark.parametrize("new", MISTAKES.values(), ids=MISTAKES)
def test_new_mistake_causes_warning(new, tmp_path):
    reported = run_from(tmp_path, THREE, new).stdout
    assert parse_corosync_conf(new).warnings[0] in reported


@pytest.mark.parametrize(("before", "after", "hosts"), [(4, 3, []), (3, 5, ["host4, host5"])])
def test_warns_only_about_new_host_names(before, after, hosts, tmp_path):
    old, new = (conf(count).replace("10.0.0.", "host") for count in (before, after))
    assert re.findall(r"warning: .*might not start.*: (.*)", run_from(tmp_path, old, new).stdout) == hosts
