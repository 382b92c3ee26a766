"""Tests that the timeline records each change and its cause, stays bounded, and never guesses a state."""

from __future__ import annotations

import json
import resource
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from votequorum_ipc import InfoFlags, Library, QuorumState, QuorumType, QuorumView, RingId
from votequorum_ipc.cli.monitor.live.saving import save
from votequorum_ipc.cli.monitor.live.timeline import Timeline
from votequorum_ipc.node._formatting.notices import Severity, cause_of, change_notice
from votequorum_ipc.node.links import Statistics
from votequorum_ipc.types import (
    Change,
    ClusterStatus,
    ConfiguredNode,
    Connected,
    DeviceChanged,
    ExpectedVotesChanged,
    Link,
    LinkStatus,
    Lost,
    Member,
    MembershipChanged,
    NodeInfo,
    NodeState,
    QuorumChanged,
)

from .driver import NOON, rows_of

NAMES = {1: "alpha", 2: "beta", 3: "gamma"}
LEFT = MembershipChanged(RingId(1, 9), (1,), (), (2, 3))
JOINED = MembershipChanged(RingId(1, 13), (1, 2, 3), (2, 3), ())
CASTS = InfoFlags.QDEVICE_REGISTERED | InfoFlags.QDEVICE_ALIVE | InfoFlags.QDEVICE_CAST_VOTE


def view(*changes: Change, members: tuple[int, ...] = (1, 2, 3), dropped: int = 0) -> QuorumView:
    """Return a view of a three-node cluster with the given members."""
    quorate = len(members) >= 2
    flags = InfoFlags.QUORATE if quorate else InfoFlags(0)
    infos = {
        node: NodeInfo(node, NodeState.MEMBER, 1, 3, 3, len(members), 2, flags, 0, "") for node in members
    }
    status = ClusterStatus(
        QuorumType.SET,
        "corosync_votequorum",
        1,
        RingId(1, 5),
        quorate,
        tuple(Member(node, NAMES[node], node == 1, info) for node, info in infos.items()),
        infos[1],
        tuple(ConfiguredNode(node, name, "") for node, name in NAMES.items()),
    )
    state = QuorumState.QUORATE if quorate else QuorumState.NOT_QUORATE
    return QuorumView(state, 0.0, status, changes, dropped, None)


def unknown(*changes: Change) -> QuorumView:
    """Return a view in which corosync has not responded."""
    return QuorumView(QuorumState.UNKNOWN, 0.0, None, changes, 0, Library("it is gone"))


# --- causes ---


@pytest.mark.parametrize(
    ("told", "cause"),
    [
        (
            view(LEFT, QuorumChanged(False), members=(1,)),
            "1 of 3 votes is present; 2 are needed; beta, gamma are missing",
        ),
        (view(JOINED, QuorumChanged(True)), "beta, gamma joined"),
        (view(QuorumChanged(True), DeviceChanged(1, "dev", CASTS)), "quorum device dev of alpha votes"),
        (view(ExpectedVotesChanged(1), QuorumChanged(True), LEFT), "expected votes: 1"),
        (
            view(ExpectedVotesChanged(5), QuorumChanged(False), members=(1,)),
            "expected votes: 5; 1 of 3 votes is present; 2 are needed; beta, gamma are missing",
        ),
        (view(QuorumChanged(True)), ""),
    ],
    ids=[
        "members left",
        "members joined",
        "device",
        "before, not after",
        "votes and members",
        "nothing told",
    ],
)
def test_cause_of_quorum_change_is_described(told: QuorumView, cause: str) -> None:
    position = next(at for at, change in enumerate(told.changes) if isinstance(change, QuorumChanged))
    assert cause_of(position, told, NAMES) == cause


def test_quorum_change_shows_which_nodes_left() -> None:
    """The cause of a quorum change lists the nodes that left or joined."""
    told = view(LEFT, QuorumChanged(False), JOINED, QuorumChanged(True))
    assert [cause_of(at, told, NAMES) for at in (1, 3)] == ["beta, gamma left", "beta, gamma joined"]


@pytest.mark.parametrize(
    ("change", "gravity"),
    [
        (Lost(Library("gone")), Severity.UNKNOWN),
        (QuorumChanged(True), Severity.GOOD),
        (QuorumChanged(False), Severity.BAD),
        (LEFT, Severity.BAD),
        (JOINED, Severity.GOOD),
        (DeviceChanged(1, "dev", CASTS), Severity.GOOD),
        (DeviceChanged(1, "dev", InfoFlags(0)), Severity.BAD),
        (ExpectedVotesChanged(3), Severity.NOTE),
    ],
)
def test_each_change_has_the_expected_severity(change: Change, gravity: Severity) -> None:
    """A lost connection is rated as unknown, and a change of expected votes is only a note."""
    assert change_notice(change, NAMES).severity is gravity


# --- what is kept ---


def test_oldest_lines_are_dropped_at_limit() -> None:
    timeline = Timeline(limit=10)
    for number in range(25):
        timeline.record_view(view(ExpectedVotesChanged(number)), NOON + number)
    # There is one extra line, because the first line shows the initial state.
    assert (len(timeline.lines), timeline.dropped) == (10, 16)
    assert [line.text for line in timeline.lines] == [f"expected votes: {number}" for number in range(15, 25)]


def test_full_timeline_drops_oldest_states() -> None:
    timeline = Timeline(limit=10)
    for number in range(50):
        timeline.record_view(view(members=(1, 2, 3) if number % 2 else (1,)), NOON + number)
    assert [period.since - NOON for period in timeline.periods] == [*range(40, 50)]
    assert [*timeline.cells(NOON + 38, NOON + 42, 4)] == [
        None,
        None,
        QuorumState.NOT_QUORATE,
        QuorumState.QUORATE,
    ]


def test_timeline_shows_number_of_dropped_changes() -> None:
    timeline = Timeline()
    timeline.record_view(view(dropped=7), NOON)
    assert timeline.lines[0].text == "7 changes dropped: too many were queued"


def test_brief_disconnect_appears_in_timeline() -> None:
    timeline = Timeline()
    timeline.record_view(view(Connected()), NOON)
    timeline.record_view(view(Lost(Library("gone")), Connected()), NOON + 1)
    assert [line.text for line in timeline.lines] == [
        "quorate: 3 of 3 votes, 2 needed",
        "quorum unknown: gone",
        "quorate: 3 of 3 votes, 2 needed",
    ]


def test_outage_is_logged_once() -> None:
    timeline = Timeline()
    timeline.record_view(unknown(Lost(Library("gone"))), NOON)
    timeline.record_view(unknown(), NOON + 1)
    timeline.record_silence(NOON + 2)
    assert [line.text for line in timeline.lines] == ["quorum unknown: gone"]


def test_worst_state_in_each_interval_is_shown() -> None:
    timeline = Timeline()
    timeline.record_view(view(), NOON)
    timeline.record_view(unknown(), NOON + 15)
    timeline.record_view(view(), NOON + 16)
    timeline.record_view(view(members=(1,)), NOON + 25)
    timeline.record_view(unknown(), NOON + 26)
    timeline.record_view(view(), NOON + 27)
    assert [*timeline.cells(NOON - 10, NOON + 40, 5)] == [
        None,
        QuorumState.QUORATE,
        QuorumState.UNKNOWN,
        QuorumState.NOT_QUORATE,
        QuorumState.QUORATE,
    ]


def test_quorum_loss_between_polls_is_shown() -> None:
    timeline = Timeline()
    timeline.record_view(view(), NOON)
    timeline.record_view(view(LEFT, QuorumChanged(False), JOINED, QuorumChanged(True)), NOON + 15)
    timeline.record_view(view(Lost(Library("gone")), Connected()), NOON + 25)
    assert [*timeline.cells(NOON, NOON + 40, 4)] == [
        QuorumState.QUORATE,
        QuorumState.NOT_QUORATE,
        QuorumState.UNKNOWN,
        QuorumState.QUORATE,
    ]


def test_state_timestamps_never_decrease() -> None:
    timeline = Timeline()
    timeline.record_view(view(), NOON + 3)
    timeline.record_silence(NOON)
    assert [period.since - NOON for period in timeline.periods] == [3, 3]
    assert [*timeline.cells(NOON, NOON + 6, 2)] == [None, QuorumState.UNKNOWN]


# --- what is saved ---


def timeline_with_markup() -> Timeline:
    """A timeline with names and errors that contain markup and control characters."""
    timeline = Timeline()
    timeline.record_view(unknown(Lost(Library("\x1b[2J<b>&\x00\udcff"))), NOON)
    timeline.record_view(view(DeviceChanged(1, "\x1b]0;x\x07<script>", CASTS)), NOON + 1)
    return timeline


def test_saved_json_has_all_changes(tmp_path: Path) -> None:
    """Changes are saved in the format of `monitor --json`."""
    timeline = timeline_with_markup()
    timeline.record_view(view(LEFT, QuorumChanged(False), members=(1,)), NOON + 2)
    _, file = save(timeline, tmp_path, NOON + 2.5, 3600)
    saved: dict[str, Any] = json.loads(file.read_text())
    assert saved["time"] == "2026-11-20T12:00:02.500Z"
    assert [change["event"] for change in saved["changes"]] == [
        "lost",
        "qdevice",
        "status",
        "membership",
        "quorum",
    ]
    assert saved["changes"][-1] == {
        "time": "2026-11-20T12:00:02.000Z",
        "event": "quorum",
        "quorate": False,
        "text": "quorum lost, activity blocked",
        "cause": "1 of 3 votes is present; 2 are needed; beta, gamma are missing",
    }
    assert [period["state"] for period in saved["periods"]] == ["UNKNOWN", "QUORATE", "NOT_QUORATE"]


def test_save_never_overwrites(tmp_path: Path) -> None:
    """A dangling symbolic link also counts as an existing file."""
    name = "votequorum-timeline-20261120-120000"
    target = tmp_path / "precious"
    (tmp_path / f"{name}.svg").symlink_to(target)
    (tmp_path / f"{name}-2.json").write_text("mine")
    svg, _ = save(timeline_with_markup(), tmp_path, NOON, 3600)
    assert svg.name == f"{name}-3.svg"
    assert not target.exists()
    assert (tmp_path / f"{name}-2.json").read_text() == "mine"
    assert not (tmp_path / f"{name}.json").exists()


def test_failed_save_removes_partial_file(tmp_path: Path) -> None:
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (1000, limits[1]))
    try:
        with pytest.raises(OSError, match="File too large"):
            save(timeline_with_markup(), tmp_path, NOON, 3600)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert list(tmp_path.iterdir()) == []


def test_saved_svg_has_all_lines(tmp_path: Path) -> None:
    timeline = Timeline()
    for number in range(30):
        timeline.record_view(view(LEFT, QuorumChanged(False), members=(1,)), NOON + 2 * number)
        timeline.record_view(view(JOINED, QuorumChanged(True)), NOON + 2 * number + 1)
    svg, _ = save(timeline, tmp_path, NOON + 60, 3600)
    assert sum("quorum lost" in row for row in rows_of(svg.read_text())) == 30


def test_link_events_are_grouped_by_node(tmp_path: Path) -> None:
    """Links to one node share a line on the screen, but are saved as separate changes."""

    def links(*down: tuple[int, int]) -> list[Link]:
        return [
            Link(node, number, LinkStatus(True, (node, number) not in down, False, 1397, "", ""), None)
            for node in (2, 3)
            for number in (0, 1)
        ]

    timeline = Timeline()
    timeline.record_view(replace(view(), reported=view().status), NOON)
    for state in (links(), links((2, 0), (2, 1), (3, 1)), links((3, 1))):
        timeline.record_links(state, Statistics(None, ()), NOON)
    assert [line.text for line in timeline.lines][1:] == [
        "links 0, 1 to beta are down",
        "link 1 to gamma is down",
        "links 0, 1 to beta are connected",
    ]
    _, file = save(timeline, tmp_path, NOON, 3600)
    saved = json.loads(file.read_text())["changes"][1:]
    assert [(change["node_id"], change["link"], change["connected"]) for change in saved] == [
        (2, 0, False),
        (2, 1, False),
        (3, 1, False),
        (2, 0, True),
        (2, 1, True),
    ]
    assert {change["time"] for change in saved} == {"2026-11-20T12:00:00.000Z"}
