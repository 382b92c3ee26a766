"""A short soak test, and unit tests for its checks.

An idle machine completes about five rounds per minute, each with about seven histories.
"""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
import trio.testing

from harness.config import Config, Device
from harness.daemon import one_node
from votequorum_ipc import Library, NotExist, TryAgain, Votequorum

from .chaos import soak
from .client import DEVICE, Client, files_removed
from .history import UNKNOWN, Logged, Run, find_mismatch, find_missed_quorum_change
from .report import REQUIRED_ACTIVITIES, Report


@pytest.mark.timeout(240)
def test_short_soak_has_no_violations(real_corosync: None, tmp_path: Path) -> None:
    report = Report(minutes=0.4, seed=0)
    soak(report, tmp_path)
    assert report.violations == [], report.text()
    assert report.rounds >= 1
    assert report.checked["histories"] > 5
    assert report.checked["watched histories"] > 2


LOG = [
    Logged(float(number), ["quorum", f"1.{number}", True, [1, 2]], certain=number != 3) for number in range(6)
]


def events(*numbers: int) -> list[list[object]]:
    return [LOG[number].event for number in numbers]


@pytest.mark.parametrize("numbers", [(0, 1, 2, 3, 4, 5), (2, 3, 4, 5), (2, 4, 5), (5,)])
def test_checker_ignores_events_before_client_start(numbers: tuple[int, ...]) -> None:
    """A client that starts tracking late misses the earlier events, which is not a mismatch."""
    assert find_mismatch(events(*numbers), LOG, until=6, lost=False) is None


@pytest.mark.parametrize(
    ("numbers", "lost"),
    [
        ((1, 2, 4), False),  # the last one is missing
        ((1, 2, 3), True),  # two are missing, but a crash can only explain one
        ((0, 2, 4, 5), False),  # one is missing in the middle
        ((2, 2, 4, 5), False),  # one is duplicated
        ((2, 4, 3, 5), False),  # two are swapped
    ],
)
def test_lost_or_reordered_events_are_detected(numbers: tuple[int, ...], lost: bool) -> None:
    """Missing, duplicated and reordered events are all detected."""
    assert find_mismatch(events(*numbers), LOG, until=6, lost=lost)


def test_checker_allows_lost_event_if_daemon_crashed() -> None:
    assert find_mismatch(events(1, 2, 4), LOG, until=6, lost=True) is None
    # The daemon sent an event, but died before logging it.
    assert find_mismatch([*events(4, 5), ["quorum", "1.6", True, [1]]], LOG, until=6, lost=True) is None


def test_checker_ignores_events_after_client_exit() -> None:
    """A history is only compared with the events that were logged before the client exited."""
    assert find_mismatch(events(1, 2), LOG, until=3.5, lost=False) is None
    assert find_mismatch(events(1, 2), LOG, until=6, lost=False)


def test_checker_allows_duplicate_of_initial_event() -> None:
    """A history may start with a ring that is announced again later."""
    assert find_mismatch(events(2, 2, 4, 5), LOG, until=6, lost=False, starts_early=True) is None
    assert find_mismatch(events(2, 2, 2, 4, 5), LOG, until=6, lost=False, starts_early=True)
    assert find_mismatch(events(2, 1, 2, 4, 5), LOG, until=6, lost=False, starts_early=True)
    assert find_mismatch(events(2, 4), LOG, until=6, lost=False, starts_early=True)


@pytest.mark.parametrize(
    ("certain", "left", "is_right"), [(False, [3], True), (False, [2], False), (True, [3], False)]
)
def test_interrupted_ring_may_be_merged(certain: bool, left: list[int], is_right: bool) -> None:
    log = [
        Logged(0.0, ["nodelist", "1.1", [1, 2, 3], [], []], certain=True),
        Logged(1.0, ["nodelist", "1.5", [1, 2], [], [3]], certain=certain),
        Logged(2.0, ["nodelist", "1.9", [1, 2, 3], [3], []], certain=True),
    ]
    history = [log[0].event, ["nodelist", "1.9", [1, 2, 3], [3], left]]
    assert (find_mismatch(history, log, until=3, lost=False) is None) == is_right


def test_quorum_is_unknown_if_log_is_ambiguous() -> None:
    """Between two identical quorum lines, a membership may or may not have been quorate."""
    run = Run()
    primary, other = (
        "This node is within the primary component",
        "This node is within the non-primary component",
    )
    for text in (
        primary,
        "Members[2]: 1 2",
        "Members[1]: 1",
        primary,
        "Members[2]: 1 2",
        other,
        "Members[1]: 1",
    ):
        run.read(0.0, text)
    assert [logged.event[2] for logged in run.quorum] == [True, False, True, False]
    assert [logged.event[2] is UNKNOWN for logged in run.quorum] == [False, True, False, False]


@pytest.mark.parametrize(("error", "violations"), [(NotExist, 1), (Library, 0), (TryAgain, 0)])
async def test_unexplained_error_is_reported_once(capsys, error, violations):
    async def call():
        raise error("injected")

    client = Client(device=False)
    await client._one_call(call)
    await client._one_call(call)
    assert capsys.readouterr().out.count('"violation"') == violations


async def test_cancelled_registration_is_no_leak(real_corosync, tmp_path):
    """A datagram can't be withdrawn, so the closed connection has to wait for the response."""
    config = Config(device=Device(), transport="socket")
    with one_node(config, tmp_path) as daemon, daemon.namespace():
        votequorum = await Votequorum.initialize()
        with daemon.frozen():
            async with votequorum, trio.open_nursery() as nursery:
                nursery.start_soon(votequorum.qdevice_register, DEVICE)
                await trio.testing.wait_all_tasks_blocked()
                nursery.cancel_scope.cancel()
        await files_removed()  # Its result also depends on this process's connections to other daemons.
        assert daemon.connections() == []


def test_call_that_never_succeeds_is_detected():
    report = Report(minutes=1, seed=0)
    report.counts.update(REQUIRED_ACTIVITIES)
    assert report.missing_activities() == []
    del report.counts["getinfo responses"]
    assert report.missing_activities() == ["getinfo responses"]


ISOLATION_LOG = [
    Logged(0.0, ["quorum", "1.1", False, [1, 2]], certain=True),
    Logged(1.0, ["quorum", "1.1", True, [1, 2]], certain=True),
    Logged(2.0, ["quorum", "1.5", False, [1]], certain=True),
    Logged(3.0, ["quorum", "1.9", True, [1, 2]], certain=True),
]
CONNECTED = ["connected", "1.1", True]
ISOLATED = ["nodelist", "1.5", [1], [], [2]]
REJOINED = ["nodelist", "1.9", [1, 2], [2], []]
LOSS = ["quorum changed", False]
GAIN = ["quorum changed", True]


@pytest.mark.parametrize(
    ("history", "lost"),
    [
        pytest.param([CONNECTED, ISOLATED, REJOINED], False, id="both"),
        pytest.param([CONNECTED, ISOLATED, REJOINED], True, id="both, then disconnected"),
        pytest.param([CONNECTED, ISOLATED, LOSS, REJOINED], False, id="gain"),
        pytest.param([CONNECTED, ISOLATED, REJOINED, LOSS, GAIN], False, id="late loss"),
    ],
)
def test_missed_quorum_change_is_detected(history, lost):
    assert find_missed_quorum_change(history, ISOLATION_LOG, until=4, lost=lost)


@pytest.mark.parametrize(
    ("history", "until", "lost"),
    [
        pytest.param([CONNECTED, ISOLATED, LOSS, REJOINED, GAIN], 4, False, id="complete"),
        pytest.param([CONNECTED, ISOLATED, LOSS, REJOINED], 4, True, id="disconnected"),
        pytest.param([CONNECTED, ISOLATED, LOSS, REJOINED], 3, False, id="closed"),
        pytest.param([["connected", "1.1", None], ISOLATED, REJOINED, GAIN], 4, False, id="undecided"),
    ],
)
def test_correct_quorum_changes_are_accepted(history, until, lost):
    assert find_missed_quorum_change(history, ISOLATION_LOG, until, lost=lost) is None
