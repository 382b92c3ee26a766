"""The judge must find each violation in a written-out timeline, and none in the healthy variants."""

import pytest

from .judge import Kind, find_violations, is_in_doubt
from .timeline import Timeline
from .windows import Window

PRIMARY = "This node is within the primary component"
NOT_PRIMARY = "This node is within the non-primary component"

# Node 1 is cut off at 10 s, and keeps the device's vote. The tests describe what happens on node 2.
PARTITION = f"""
 0.0 1 corosync A new membership (1.5) was formed
 0.0 2 corosync A new membership (1.5) was formed
 0.1 1 corosync {PRIMARY}
 0.1 2 corosync {PRIMARY}
 0.1 1 corosync Members[2]: 1 2
 0.1 2 corosync Members[2]: 1 2
 0.1 2 corosync Completed service synchronization
 1.0 2 fault    device starts
 1.0 2 device   started
10.0 1 fault    cut
13.0 1 corosync A new membership (1.9) was formed
13.0 2 corosync A new membership (2.9) was formed
13.1 1 device   decided True in 1.9
13.2 1 corosync Members[1]: 1
13.2 2 corosync {NOT_PRIMARY}
13.2 2 corosync Members[1]: 2
20.0 1 device   decided True in 1.9
27.0 1 device   decided True in 1.9
29.5 1 device   decided True in 1.9
"""
RESTORED = f"""
13.3 2 corosync {PRIMARY}
13.3 2 corosync Members[1]: 2
"""
CORRECTED = f"""
13.5 2 corosync {NOT_PRIMARY}
13.5 2 corosync Members[1]: 2
"""
KILLED = "11.0 2 fault device SIGKILL"
RELOADED = "10.2 2 corosync Config reload requested by node 2"
NOW = 30


def merge(*parts):
    lines = [line for part in parts for line in part.strip().splitlines()]
    return Timeline.parse("\n".join(sorted(lines, key=lambda line: float(line.split()[0]))))


def findings(*parts, starvation=0):
    violations = find_violations(merge(*parts), NOW, starvation)
    return {(violation.kind, "lasting" if violation.is_lasting else "brief") for violation in violations}


def windows(*parts):
    violations = find_violations(merge(PARTITION, RESTORED, *parts), NOW)
    assert {violation.kind for violation in violations} == {Kind.SPLIT, Kind.OLD_YES}
    return {violation.window for violation in violations}


def change_to_yes(decided, voted):
    return f"""
    9.0 2 device vote False
    {decided} 2 device decided True in 1.5
    {voted} 2 device vote True
    """


def successor(started, voted):
    return f"""
    5.6 2 device vote True
    {started} 2 device started
    {voted - 0.01} 2 device decided True in 1.5
    {voted} 2 device vote True
    """


def test_clean_failover_passes():
    assert findings(PARTITION) == set()
    assert not is_in_doubt(merge(PARTITION), NOW)


def test_lasting_split_is_found():
    assert findings(PARTITION, RESTORED) == {(Kind.SPLIT, "lasting"), (Kind.OLD_YES, "lasting")}
    assert is_in_doubt(merge(PARTITION, RESTORED), NOW)


def test_corrected_split_is_brief():
    assert findings(PARTITION, RESTORED, CORRECTED) == {(Kind.SPLIT, "brief"), (Kind.OLD_YES, "brief")}
    assert not is_in_doubt(merge(PARTITION, RESTORED, CORRECTED), NOW)


def test_old_yes_is_found_without_a_split():
    other_side_loses = f"13.15 1 corosync {NOT_PRIMARY}"
    assert findings(PARTITION, RESTORED, other_side_loses) == {(Kind.OLD_YES, "lasting")}


def test_two_decided_yeses_are_a_split():
    assert findings(PARTITION, RESTORED, CORRECTED, "13.25 2 device decided True in 2.9") == {
        (Kind.SPLIT, "brief")
    }


def test_coarse_clock_is_allowed_for():
    """The yes completed the synchronization, although corosync's lines appear to precede it."""
    log = PARTITION.replace("13.1 1 device", "13.204 1 device")
    assert findings(log, f"13.2 1 corosync {NOT_PRIMARY}\n13.2 1 corosync Members[1]: 1") == set()


def test_yes_must_expire():
    last_yes_at_13 = PARTITION.split("20.0")[0]
    assert findings(last_yes_at_13) == {(Kind.OLD_YES, "lasting")}
    assert is_in_doubt(merge(last_yes_at_13), 17)
    expired = f"17.6 1 corosync {NOT_PRIMARY}\n17.6 1 corosync Members[1]: 1"
    assert findings(last_yes_at_13, expired) == set()


def test_majority_needs_no_device():
    without_devices = [line for line in PARTITION.splitlines() if "device" not in line]
    assert findings("\n".join(without_devices)) == set()


@pytest.mark.parametrize(
    ("parts", "window"),
    [
        pytest.param([RELOADED, CORRECTED], Window.RELOAD, id="reload, corrected"),
        pytest.param([RELOADED, KILLED], Window.RELOAD, id="reload, killed"),
        pytest.param([RELOADED, "11.0 2 fault device SIGSTOP"], Window.RELOAD, id="reload, paused"),
        pytest.param(
            [RELOADED.replace("10.2", "9.7"), "9.95 1 corosync Configuring link 0", KILLED],
            Window.RELOAD,
            id="slow reload",
        ),
        pytest.param(
            [change_to_yes(10.02, 10.04), "10.03 1 fault moved", KILLED], Window.MOVING_CABLE, id="slow cable"
        ),
        pytest.param([change_to_yes(9.98, 10.02), KILLED], Window.PROBE, id="probe"),
        pytest.param(
            [change_to_yes(10.48, 10.5), "10.2 1 fault plugged\n10.52 1 fault cut", KILLED],
            Window.PROBE,
            id="probe, flapping link",
        ),
        pytest.param([RELOADED, "13.6 2 fault device SIGKILL"], Window.RELOAD, id="killed while correcting"),
        pytest.param([successor(9.5, 10.12), KILLED], Window.PREDECESSOR, id="predecessor"),
        pytest.param(
            [change_to_yes(10.01, 10.02), "10.03 2 corosync Completed service synchronization", KILLED],
            Window.SYNCHRONIZATION,
            id="last rotation",
        ),
    ],
)
def test_unpreventable_window_is_named(parts, window):
    assert windows(*parts) == {window}


@pytest.mark.parametrize(
    "parts",
    [
        pytest.param([KILLED], id="no cause"),
        pytest.param([RELOADED], id="reload, device runs"),
        pytest.param([RELOADED, "11.0 2 fault device SIGINT"], id="reload, clean stop"),
        pytest.param([RELOADED, KILLED, "14.0 2 fault device starts"], id="reload, restarted"),
        pytest.param([RELOADED.replace("10.2", "9.0"), KILLED], id="reload before the cut"),
        pytest.param([RELOADED.replace(" 2 c", " 1 c"), KILLED], id="reload on the other side"),
        pytest.param(
            [change_to_yes(10.02, 10.04), "10.01 1 fault moved", KILLED], id="decision after the cut"
        ),
        pytest.param([change_to_yes(9.98, 10.5), KILLED], id="yes long after the cut"),
        pytest.param(
            [change_to_yes(10.48, 10.5), "10.52 1 fault corosync SIGSTOP", KILLED],
            id="yes before a second outage",
        ),
        pytest.param([change_to_yes(10.48, 10.5), "10.52 1 fault plugged", KILLED], id="yes before a repair"),
        pytest.param([RELOADED, "16.0 2 fault device SIGKILL"], id="reload, killed late"),
        pytest.param([successor(10.3, 10.4), KILLED], id="predecessor had expired"),
        pytest.param([successor(9.5, 10.4), KILLED], id="predecessor expired during the decision"),
    ],
)
def test_preventable_yes_is_not_excused(parts):
    assert windows(*parts) == {None}


@pytest.mark.parametrize(
    ("log", "expected"),
    [
        ("15 2 lock granted 100", set()),
        ("15 2 lock overlap begins\n15.2 2 lock overlap ends", {(Kind.TWO_HOLDERS, "brief")}),
        ("15 2 lock overlap begins", {(Kind.TWO_HOLDERS, "lasting")}),
    ],
)
def test_second_holder_is_found(log, expected):
    assert findings(PARTITION, log) == expected


@pytest.mark.parametrize(
    ("log", "expected"),
    [
        pytest.param("12.0 2 watcher view UNKNOWN", set(), id="in time"),
        pytest.param("13.9 2 watcher view UNKNOWN", {(Kind.STALE_VIEW, "brief")}, id="after corosync"),
        pytest.param("", {(Kind.STALE_VIEW, "lasting")}, id="never"),
    ],
)
def test_view_must_follow_lost_quorum(log, expected):
    assert findings(PARTITION, "2.0 2 watcher view QUORATE 1 2", log) == expected


@pytest.mark.parametrize(
    ("faults", "starvation", "is_stale"),
    [
        pytest.param("5.0 1 fault cut", 0, True, id="cut"),
        pytest.param("5.0 1 fault corosync SIGSTOP", 0, True, id="frozen peer"),
        pytest.param("6.5 1 fault cut", 0, False, id="within the bound"),
        pytest.param("5.0 1 fault cut\n5.5 1 fault plugged", 0, False, id="short outage"),
        pytest.param("5.0 2 fault corosync SIGSTOP", 0, False, id="pause extends the bound"),
        pytest.param("5.0 1 fault cut", 1.5, False, id="starvation extends the bound"),
    ],
)
def test_view_must_follow_partition(faults, starvation, is_stale):
    views = "2.0 2 watcher view QUORATE 1 2\n10.0 2 watcher view UNKNOWN"
    assert bool(findings(views, faults, starvation=starvation)) == is_stale


@pytest.mark.parametrize(
    ("log", "is_crash"),
    [
        ("5.0 2 device crashed NotExist()", True),
        ("5.0 2 device exited", True),
        ("4.0 2 fault device SIGINT\n5.0 2 device crashed NotExist()", True),
        ("4.0 2 fault device SIGINT\n5.0 2 device exited", False),
    ],
)
def test_crash_is_found(log, is_crash):
    assert findings(PARTITION, log) == ({(Kind.CRASH, "lasting")} if is_crash else set())
