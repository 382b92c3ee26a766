"""Run each example in docs/operations/cli.md against a sample cluster, and compare the output."""

from __future__ import annotations

import os
import re
import subprocess
import time
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, get_args

import pytest

from harness.daemon import Daemon
from harness.host import ROOT
from harness.markdown import console_examples
from tests.cli.command import COMMAND, ENVIRONMENT, run_cli, status, votequorum_ipc
from votequorum_ipc import InfoFlags, Library, NodeInfo, NodeState, QuorumType, RingId
from votequorum_ipc.cli.app import COMMANDS
from votequorum_ipc.cli.common.tables import status_text
from votequorum_ipc.cli.monitor import hook, notice_text
from votequorum_ipc.node._formatting.json_values import overview_json
from votequorum_ipc.node._formatting.notices import NoticeTracker, change_notice
from votequorum_ipc.node.links import Statistics
from votequorum_ipc.node.margin import margin
from votequorum_ipc.node.overview import Overview
from votequorum_ipc.types import (
    Change,
    ClusterStatus,
    ConfiguredNode,
    Connected,
    DeviceChanged,
    ExpectedVotesChanged,
    Link,
    LinkStatistics,
    LinkStatus,
    Lost,
    Member,
    MembershipChanged,
    NameChanged,
    NodeVotesChanged,
    QuorumChanged,
    SchedulingMiss,
    TotemStatistics,
    VotesChanged,
)

pytestmark = pytest.mark.extended

TEXT = (ROOT / "docs" / "operations" / "cli.md").read_text()
JSON = (ROOT / "docs" / "reference" / "json.md").read_text()
BLOCKS = dict(console_examples(TEXT))

DEVICE = InfoFlags.QDEVICE_REGISTERED | InfoFlags.QDEVICE_ALIVE | InfoFlags.QDEVICE_CAST_VOTE
NAMES = {1: "alpha", 2: "beta", 3: "gamma"}


def info(node_id: int, flags: InfoFlags = InfoFlags.QUORATE, **figures: int) -> NodeInfo:
    standard = {
        "node_votes": 1,
        "node_expected_votes": 4,
        "highest_expected": 4,
        "total_votes": 4,
        "quorum": 3,
    }
    return NodeInfo(
        node_id=node_id,
        node_state=NodeState.MEMBER,
        flags=flags,
        qdevice_votes=1,
        qdevice_name="witness",
        **{**standard, **figures},
    )


WITH_DEVICE = info(1, InfoFlags.QUORATE | DEVICE)
MEMBERS = (
    Member(1, "alpha", True, WITH_DEVICE, "192.0.2.1"),
    Member(2, "beta", False, info(2), "192.0.2.2"),
    Member(3, "gamma", False, info(3), "192.0.2.3"),
)
STATUS = ClusterStatus(
    quorum_type=QuorumType.SET,
    provider="corosync_votequorum",
    node_id=1,
    ring_id=RingId(1, 0xD),
    quorate=True,
    members=MEMBERS,
    info=WITH_DEVICE,
    margin=margin({member.node_id: member.info for member in MEMBERS if member.info}, 1),
)
LINKS = [
    Link(
        2,
        0,
        LinkStatus(True, True, False, 1446, "192.0.2.1", "192.0.2.2"),
        LinkStatistics(209, 341, 1, 1, 90, 90, 0),
    ),
    Link(
        2,
        1,
        LinkStatus(True, False, False, 0, "198.51.100.1", "198.51.100.2"),
        LinkStatistics(0, 0, 2, 1, 90, 83, 0),
    ),
]
TOTEM = TotemStatistics(1, 0, 0, 0, 0, 2, 0, 333, 0, 0)
MISSES = (SchedulingMiss(1795091400000, 812.5),)
LISTED_ALL = tuple(ConfiguredNode(node, name, f"192.0.2.{node}") for node, name in NAMES.items())
OVERVIEW = Overview(replace(STATUS, configured=LISTED_ALL), tuple(LINKS), Statistics(TOTEM, MISSES))
CHANGES: list[Change] = [
    MembershipChanged(RingId(1, 0x11), (1,), (), (2, 3)),
    QuorumChanged(False),
    VotesChanged(info(1, DEVICE, total_votes=2)),
    MembershipChanged(RingId(1, 0x15), (1, 2, 3), (2, 3), ()),
    QuorumChanged(True),
    DeviceChanged(1, "witness", InfoFlags.QDEVICE_REGISTERED),
    VotesChanged(info(1, InfoFlags.QUORATE | InfoFlags.QDEVICE_REGISTERED, total_votes=3)),
    ExpectedVotesChanged(6),
    NodeVotesChanged(2, 3),
    VotesChanged(info(1, node_expected_votes=6, highest_expected=6, total_votes=5, quorum=4)),
]


@pytest.fixture(autouse=True)
def frozen_time(monkeypatch: pytest.MonkeyPatch) -> None:
    moment = (2026, 11, 20, 12, 30, 0, 4, 324, 0)
    monkeypatch.setattr(time, "ctime", lambda: time.asctime(moment))
    strftime = time.strftime
    monkeypatch.setattr(time, "strftime", lambda form, at=None: strftime(form, moment))


def test_status_output_matches_page(capsys: pytest.CaptureFixture[str]) -> None:
    print(status_text(OVERVIEW))
    assert capsys.readouterr().out == BLOCKS["votequorum-ipc status"]


LISTED = replace(STATUS, configured=(ConfiguredNode(1, "alpha", ""), ConfiguredNode(2, "beta", "")))


def test_cmap_get_output_matches_page(shm_daemon: Daemon) -> None:
    words = "cmap get quorum.provider totem.version"
    assert votequorum_ipc(shm_daemon, *words.split()).stdout == BLOCKS[f"votequorum-ipc {words}"]


def test_monitor_output_matches_page(capsys: pytest.CaptureFixture[str]) -> None:
    print(status_text(OVERVIEW))
    print()
    for change in CHANGES:
        print(notice_text(change_notice(change, NAMES)))
    _, _, documented = BLOCKS["votequorum-ipc monitor"].rpartition("...\n\n")
    _, _, printed = capsys.readouterr().out.rpartition("\n\n")
    assert printed == documented


def test_setvotes_and_setexpected_match_page() -> None:
    """A new cluster must accept the commands in the order in which the page shows them."""
    shown = re.findall(r"^\$ votequorum-ipc (set\w+ .*)\n(.*\n)", TEXT, re.MULTILINE)
    assert len(shown) == 2
    prefix = f"order-{os.getpid()}"
    argv = [*COMMAND, "serve", "--prefix", prefix]
    with subprocess.Popen(
        argv, text=True, env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE
    ) as cluster:
        try:
            assert cluster.stdout
            # Wait until the last node reports that all nodes have joined.
            assert any(re.match("node 3 .* members 1 2 3$", line) for line in cluster.stdout)
            for command, text in shown:
                done = run_cli(*command.split(), "--address", f"@{prefix}-{{service}}")
                assert done.stdout == text, done.stderr
        finally:
            cluster.kill()


def test_all_subcommands_documented() -> None:
    table = TEXT[TEXT.index("| command |") :].partition("\n\n")[0]
    assert [name for name in COMMANDS if not re.search(rf"`{name}\b", table)] == []


def test_serve_output_matches_page(worker_id: str) -> None:
    [(command, text)] = [block for block in BLOCKS.items() if "serve" in block[0]]
    typed = re.match(r"printf '(.*)' \| votequorum-ipc serve --prefix try$", command)
    assert typed
    lines = typed[1].replace("\\n", "\n")
    result = run_cli("serve", "--prefix", f"try-{worker_id}", typed=lines)
    assert result.stdout.replace(f"try-{worker_id}", "try") == text


def test_json_keys_and_events_documented(shm_daemon: Daemon) -> None:
    device = {key: overview_json(OVERVIEW)[key] for key in ("qdevice", "links", "scheduling_misses")}
    assert first_column("| key |") == {*json_paths({**status(shm_daemon, "--groups"), **device})}
    kinds = [*CHANGES, Lost(Library("gone")), NameChanged(1, "other")]
    assert {type(change) for change in kinds} == {*get_args(Change)} - {Connected}
    events = {change_notice(change, NAMES).event for change in kinds}
    assert first_column("| `event` |") == {"status", "unknown", "link", "dropped", "exec"} | events


def test_hook_variables_documented() -> None:
    changes = [change_notice(change, NAMES).line() for change in CHANGES]
    [link] = (each.line() for each in NoticeTracker().of_links(LINKS))
    told = {"time": "", "state": "", "reason": "", "node_id": 1, "members": [1], "dropped": 0, "text": ""}
    found = {name for change in [*changes, link] for name in hook._variables({**told, "change": change})}
    rows = first_column("| variable |", TEXT)
    assert {name for name in found if not name.startswith("QUORUM_CHANGE_")} <= rows
    assert {"QUORUM_CHANGE", "QUORUM_CHANGE_..."} <= rows
    assert [kind for kind in hook.KINDS if f"`{kind}`" not in TEXT] == []


def first_column(heading: str, page: str = JSON) -> set[str]:
    """Return the first column of the table that begins with `heading`."""
    table = page[page.index(heading) :].partition("\n\n")[0]
    return set(re.findall(r"^\| `([^`]+)` \|", table, re.MULTILINE)) - {"event"}


def json_paths(value: Any, prefix: str = "") -> Iterator[str]:
    """Yield the keys of a JSON value in the reference's notation, such as `members[].name`."""
    if isinstance(value, list):
        for item in value:
            yield from json_paths(item, f"{prefix}[]")
    elif isinstance(value, dict):
        for key, item in value.items():
            path = f"{prefix}.{key}" if prefix else key
            yield path
            yield from json_paths(item, path)
