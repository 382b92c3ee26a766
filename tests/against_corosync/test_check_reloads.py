"""A plan from `check --from` leaves real nodes in the same state as a fresh start with the new file."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from harness.config import ENCRYPTED_TOTEM
from harness.cref import CMap
from harness.waiting import eventually
from votequorum_ipc.check._configuration.settings import Method, differing_keys, method_for
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf
from votequorum_ipc.cluster.corosync_conf.sections import KNOWN_KEYS

from .migrations import A, B, File, Reader, plan_for, real_machines

pytestmark = pytest.mark.timeout(300)

BASE = File(links={0: (A, None), 1: (B, None)})
PAIR = replace(BASE, ids={1: 1, 2: 2})
KEYFILE = "/run/authkey"

TOTEM = {
    "block_unlisted_ips": "no",
    "cancel_token_hold_on_retransmit": "yes",
    "cluster_uuid": "5a1f",
    "config_version": 7,
    "consensus": 5000,
    "downcheck": 2000,
    "fail_recv_const": 5000,
    "hold": 300,
    "join": 100,
    "knet_compression_level": 5,
    "knet_compression_model": "zlib",
    "knet_compression_threshold": 200,
    "knet_mtu": 1200,
    "knet_pmtud_interval": 60,
    "max_messages": 10,
    "max_network_delay": 100,
    "merge": 400,
    "miss_count_const": 10,
    "send_join": 20,
    "seqno_unchanged_const": 60,
    "token": 10_000,
    "token_coefficient": 2000,
    "token_retransmit": 500,
    "token_retransmits_before_loss_const": 10,
    "token_warning": 50,
    "window_size": 100,
}
LINK = {
    "knet_link_priority": 5,
    "knet_ping_interval": 400,
    "knet_ping_precision": 1024,
    "knet_ping_timeout": 2000,
    "knet_pong_count": 3,
}
CRYPTO = {
    "crypto_cipher": "aes128",
    "crypto_hash": "sha512",
    "crypto_model": "openssl",
    "key": "another key " * 12 + "!",
    "keyfile": KEYFILE,
}
SECTIONS = {
    "logging": "logging {\ntimestamp: hires\nlogger_subsys {\nsubsys: CFG\ndebug: on\n}\n}\n",
    "nozzle": "nozzle {\nname: noz0\nipaddr: 203.0.113.0\nipprefix: 24\n}\n",
    "uidgid": "uidgid {\nuid: 5\ngid: 6\n}\n",
}


def totem(file=BASE, **options):
    return replace(file, totem={**file.totem, **options})


def votes(*counts):
    options = {at: {"quorum_votes": count} for at, count in enumerate(counts, 1)}
    return replace(BASE, ids={at: at for at in options}, node_options=options)


ENCRYPTED = totem(**ENCRYPTED_TOTEM)
GROWING = totem(token_coefficient=650)
DEBUG = replace(BASE, sections="logging {\ndebug: on\n}\n")
HEARTBEAT = totem(DEBUG, heartbeat_failures_allowed=3)

CHANGES = {
    **{key: (BASE, totem(**{key: value})) for key, value in TOTEM.items()},
    **{key: (BASE, replace(BASE, link_options={key: value})) for key, value in LINK.items()},
    **{key: (ENCRYPTED, totem(ENCRYPTED, **{key: value})) for key, value in CRYPTO.items()},
    **{name: (BASE, replace(BASE, sections=text)) for name, text in SECTIONS.items()},
    "encryption": (BASE, ENCRYPTED),
    "encryption and token": (BASE, totem(ENCRYPTED, token=10_000)),
    "heartbeat": (DEBUG, HEARTBEAT),
    "heartbeat and token": (HEARTBEAT, totem(HEARTBEAT, token=4000)),
    "heartbeat and max_network_delay": (HEARTBEAT, totem(HEARTBEAT, max_network_delay=100)),
    "udpu token": (totem(File(), transport="udpu"), totem(File(), transport="udpu", token=10_000)),
    "expected_votes": (BASE, replace(BASE, quorum={"expected_votes": 5})),
    "two_node": (PAIR, replace(PAIR, quorum={"two_node": 1})),
    "votes of one node": (BASE, votes(1, 1, 3)),
    "votes of all nodes": (BASE, votes(10, 10, 10)),
    "doubled votes": (BASE, votes(2, 2, 2)),
    "moved votes": (votes(2, 2, 1), votes(1, 2, 2)),
    "moved votes and nodes": (votes(3, 2, 2), votes(1, 2, 3, 1)),
    "votes moved to a new node": (votes(2, 1, 1), votes(1, 1, 1, 1)),
    "name": (BASE, replace(BASE, node_options={2: {"name": "two"}})),
    "nodes": (GROWING, replace(GROWING, ids={1: 1, 2: 2, 3: 3, 4: 4})),
    "links": (File(), BASE),
    "link 0": (GROWING, replace(GROWING, links={1: (B, None)})),
}
CHANGE_IN_CI = "token"

COMPARED = ("runtime.config.", "runtime.votequorum.ev_barrier", "logging.", "nozzle.", "quorum.", "uidgid.")


@pytest.fixture
def operator(real_corosync, tmp_path):
    with real_machines(tmp_path) as operator:
        for daemon in operator.daemons.values():
            daemon.host.path(KEYFILE).write_bytes(bytes(range(256)))
        yield operator


def state(operator):
    """Return the values of `node_state` for all nodes, by node id and name."""
    operator.settle()
    found = {}
    for daemon in operator.running:
        found.update({(daemon.nodeid, name): value for name, value in node_state(daemon).items()})
    return found


def node_state(daemon):
    """Return a node's quorum state, the settings that are in effect, and its network addresses."""
    values = dict(daemon.info())
    with daemon.namespace(), CMap() as cmap:
        for prefix in COMPARED:
            values.update({name: cmap.get(name)[1] for name in cmap.items(prefix)[1]})

    # corosync keeps the keys of a removed link, and fills in knet's timers even if it doesn't use knet.
    knet_links = daemon.config.links if "transport" not in daemon.config.totem else ()
    for name in list(values):
        link = re.match(r"runtime\.config\.totem\.interface\.(\d)", name)
        if link and int(link[1]) not in knet_links:
            del values[name]

    values["addresses"] = re.findall(r"inet (\S+)", daemon.run(["ip", "address"]).stdout)
    # Only the debug log shows the heartbeat timeout that is in effect.
    since_start = daemon.log_text().rpartition("Corosync Cluster Engine")[2]
    values["heartbeat"] = re.findall(r"total heartbeat_timeout \((\d+)", since_start)
    return values


def differences(operator, expected):
    actual = state(operator)
    both = {key: (actual.get(key), expected.get(key)) for key in actual.keys() | expected.keys()}
    return {key: (value, wanted) for key, (value, wanted) in both.items() if value != wanted}


def start_afresh(operator, file):
    for daemon in operator.running:
        daemon.discard()
    operator.start_all(file)
    return state(operator)


def quorum_losses(operator):
    return sum(daemon.log_text().count("non-primary component") for daemon in operator.daemons.values())


def follow_plan(operator, old, new, expected):
    plan = plan_for(old, new)
    assert plan.not_checked == ()
    reader = Reader(operator, new)
    losses = quorum_losses(operator)
    for step in plan.steps:
        reader.follow(step.text)
    if any("when each node next restarts" in warning for warning in plan.warnings):
        operator.rolling_restart(*new.ids)
    eventually(lambda: not differences(operator, expected), otherwise=lambda: differences(operator, expected))
    if plan.keeps_quorum:
        assert quorum_losses(operator) == losses

    # A restarted node only rejoins if the others really use the new encryption settings.
    operator.rolling_restart(2)


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=pytest.mark.extended if name == CHANGE_IN_CI else pytest.mark.thorough)
        for name in CHANGES
    ],
)
def test_plan_matches_fresh_start(name, operator):
    first, second = CHANGES[name]
    fresh_second = start_afresh(operator, second)
    fresh_first = start_afresh(operator, first)
    follow_plan(operator, first, second, fresh_second)
    start_afresh(operator, second)
    follow_plan(operator, second, first, fresh_first)


def test_sweep_covers_reloadable_settings():
    """One change stands for all settings in each of `SECTIONS`."""
    changed = set()
    for files in CHANGES.values():
        changed.update(differing_keys([parse_corosync_conf(file.render("/state")) for file in files]))
    prefixes = {"totem": "totem", "totem.interface": "totem.interface.0", "quorum": "quorum"}
    for section, prefix in prefixes.items():
        keys = {f"{prefix}.{name}" for name in KNOWN_KEYS[section]}
        assert {key for key in keys if method_for(key) is Method.RELOAD} <= changed
