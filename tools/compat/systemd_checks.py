"""Tests of our units under a real systemd. `make compat CELLS=systemd` runs them; `make test` does not.

The machine is one node of two, so it has quorum only while the quorum device votes. The programs that the
units run append a line to /srv/events for each step.
"""

from __future__ import annotations

import json
import os
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.markdown import all_blocks

from .chroot import ROOT
from .systemd_machine import IMAGE_VARIABLE, Guest, boot

pytestmark = pytest.mark.corosync

QDEVICE = "votequorum-qdevice@disk"
RUN = "votequorum-run@web"
MONITOR = "votequorum-monitor@log"
EXPORTER = "votequorum-exporter"
UNITS = [QDEVICE, RUN, MONITOR, EXPORTER]

QUORATE = "ha_cluster_corosync_quorate 1"

# The timeouts are long, so that an overloaded emulator does not look like a failure.
COROSYNC_CONF = """
totem {
    version: 2
    cluster_name: units
    token: 10000
}
nodelist {
    node {
        nodeid: 1
        name: one
        ring0_addr: 192.0.2.1
    }
    node {
        nodeid: 2
        name: two
        ring0_addr: 192.0.2.2
    }
}
quorum {
    provider: corosync_votequorum
    device {
        model: votequorum-ipc
        votes: 1
        timeout: 60000
    }
}
"""

ADDRESS_DROP_IN = """[Service]
ExecStartPre=ip address replace 192.0.2.1/32 dev lo
"""

# The service names the sender of each SIGTERM, because the kernel merges signals that arrive together.
SERVICE = """#!/usr/bin/python3
import signal

def log(text):
    with open("/srv/events", "a") as file:
        file.write(f"service: {text}\\n")

signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
log("started")
received = signal.sigwaitinfo([signal.SIGTERM])
while received:
    log("SIGTERM from systemd" if received.si_pid == 1 else "SIGTERM")
    received = signal.sigtimedwait([signal.SIGTERM], 1)
log("drained")
"""

CLEANUP = """#!/bin/sh
echo cleanup: started >>/srv/events
while [ -e /run/hold-cleanup ]; do sleep 0.5; done
echo cleanup: finished, corosync is $(systemctl is-active corosync) >>/srv/events
test ! -e /run/fail-cleanup
"""

HOOK = """#!/bin/sh
cat >>/srv/events
echo "hook: $QUORUM_CHANGE, $QUORUM_STATE${QUORUM_TIME:+, with time}" >>/srv/events
"""

# Stands in for Pacemaker or Proxmox's HA services, which need quorum for as long as they take to stop.
MANAGER_UNIT = """[Unit]
PartOf=corosync.service
After=corosync.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=true
ExecStop=sh -c 'sleep 10; corosync-quorumtool -s && echo manager: %N stopped with quorum >>/srv/events'
"""
MANAGERS = ["pacemaker", "pve-ha-crm", "pve-ha-lrm"]

RUN_SETTINGS = """COMMAND=/srv/service
OPTIONS=--stop-within 80 --cleanup /srv/cleanup
"""

MONITOR_SETTINGS = """HOOK=true && /srv/hook
OPTIONS=--on quorum --shell --patience 60
"""

QDEVICE_SETTINGS = """OPTIONS='--exec "test ! -e /run/no-vote" --timeout 30'
"""

CLEAN_STOP = [
    "service: SIGTERM",
    "service: drained",
    "cleanup: started",
    "cleanup: finished, corosync is active",
]
HOOK_STARTED = "hook: status, quorate, with time"
HOOK_STOPPED = "hook: stopped, unknown, with time"


def wait_until(guest: Guest, script: str) -> None:
    """Wait until a script succeeds."""
    loop = f"until {script}; do sleep 0.5; done >/dev/null"
    diagnose = "cat /srv/events; journalctl --lines=30"
    guest.run(f"timeout 180 sh -c {shlex.quote(loop)} || {{ {diagnose}; false; }}")


def wait_for_event(guest: Guest, event: str) -> None:
    wait_until(guest, f"grep '^{event}' /srv/events")


def events(guest: Guest, *programs: str) -> list[str]:
    return [line for line in guest.run("cat /srv/events").splitlines() if line.startswith(programs)]


def clear_events(guest: Guest) -> None:
    guest.run(": >/srv/events")


def show(guest: Guest, unit: str, name: str) -> str:
    return guest.run(f"systemctl show --value --property={name} {unit}")


def wait_for_metric(guest: Guest, port: int, sample: str) -> None:
    wait_until(guest, f"curl --silent http://192.0.2.1:{port}/metrics | grep '^{sample}'")


def documented(page: str, word: str) -> str:
    """Return the code block of a page that contains `word`, without its prompts."""
    blocks = all_blocks((ROOT / page).read_text())
    [block] = [code for label, code in blocks if label and word in code]
    return re.sub(r"(?m)^# ", "", block)


def start(guest: Guest, unit: str, event: str) -> None:
    """Start a unit, and wait for its first event."""
    guest.run(f"systemctl start {unit}")
    wait_for_event(guest, event)
    clear_events(guest)


def wait_for_all_units(guest: Guest) -> None:
    wait_for_event(guest, "service: started")
    wait_for_event(guest, "hook: [a-z]*, quorate")
    wait_for_metric(guest, 9664, QUORATE)


@pytest.fixture(scope="module")
def machine() -> Iterator[Guest]:
    with boot(Path(os.environ[IMAGE_VARIABLE])) as guest:
        guest.run("mkdir /etc/systemd/system/corosync.service.d")
        guest.write("/etc/systemd/system/corosync.service.d/address.conf", ADDRESS_DROP_IN)
        guest.write("/etc/corosync/corosync.conf", COROSYNC_CONF)
        guest.write("/srv/service", SERVICE)
        guest.write("/srv/cleanup", CLEANUP)
        guest.write("/srv/hook", HOOK)
        guest.write("/etc/default/votequorum-qdevice-disk", QDEVICE_SETTINGS)
        guest.run("systemctl daemon-reload; systemctl restart corosync")
        guest.run(f"systemctl enable --no-reload {QDEVICE} {RUN} {MONITOR}")
        guest.run(guest.run(f"systemctl cat {EXPORTER} | sed -n 's/^#   //p'"))
        guest.run(f"cp /etc/default/{EXPORTER} /srv/exporter-settings")
        yield guest


@pytest.fixture
def guest(machine: Guest) -> Guest:
    """The machine, with quorum and valid settings. Only the quorum device is running."""
    machine.run(f"""
        rm -f /run/hold-cleanup /run/fail-cleanup /run/no-vote
        systemctl stop {RUN} {MONITOR} {EXPORTER}
        systemctl reset-failed
        systemctl start {QDEVICE}
        cp /srv/exporter-settings /etc/default/{EXPORTER}
    """)
    machine.write("/etc/default/votequorum-run-web", RUN_SETTINGS)
    machine.write("/etc/default/votequorum-monitor-log", MONITOR_SETTINGS)
    wait_until(machine, "corosync-quorumtool -s")
    clear_events(machine)
    return machine


def test_run_stop_sends_one_sigterm(guest: Guest) -> None:
    start(guest, RUN, "service: started")
    guest.run(f"systemctl stop {RUN}")
    assert events(guest, "service", "cleanup") == CLEAN_STOP
    assert show(guest, RUN, "Result") == "success"


def test_run_stop_lets_cleanup_finish(guest: Guest) -> None:
    start(guest, RUN, "service: started")
    guest.run("touch /run/hold-cleanup /run/no-vote")
    wait_for_event(guest, "cleanup: started")
    guest.run(f"systemctl stop --no-block {RUN}")
    wait_until(guest, f"systemctl is-active {RUN} | grep -vx active")
    guest.run(f"rm /run/hold-cleanup; systemctl stop {RUN}")
    assert events(guest, "service", "cleanup") == CLEAN_STOP


def test_run_failed_cleanup_fails_unit(guest: Guest) -> None:
    start(guest, RUN, "service: started")
    guest.run(f"touch /run/fail-cleanup; systemctl stop {RUN}")
    assert show(guest, RUN, "ActiveState") == "failed"
    assert show(guest, RUN, "ExecMainStatus") == "125"


@pytest.mark.parametrize("signal", ["KILL", "STOP"])
def test_run_cleans_up_if_killed_or_hung(guest: Guest, signal: str) -> None:
    """The cleanup must outlast systemd's reaction, and finish before the restart."""
    start(guest, RUN, "service: started")
    guest.run(f"touch /run/hold-cleanup; systemctl kill --kill-whom=main --signal={signal} {RUN}")
    wait_for_event(guest, "cleanup: started")
    assert show(guest, RUN, "ActiveState") in ("active", "deactivating")
    wait_until(guest, f"test $(systemctl show --value --property=MainPID {RUN}) = 0")
    guest.run("rm /run/hold-cleanup")
    wait_for_event(guest, "service: started")
    assert events(guest, "service", "cleanup") == [*CLEAN_STOP, "service: started"]


def test_units_survive_tolerated_stall(guest: Guest) -> None:
    """The stall is longer than WatchdogSec, but shorter than the timeouts of the device and its command."""
    start(guest, RUN, "service: started")
    for unit in (RUN, QDEVICE):
        # The failover time is 10 s + 12 s + 60 s + 2 s.
        wait_until(guest, f"systemctl show --value --property=WatchdogUSec {unit} | grep -x '1min 44s'")
    pids = [show(guest, unit, "MainPID") for unit in (RUN, QDEVICE)]
    guest.run(f"kill -STOP {' '.join(pids)}; sleep 25; kill -CONT {' '.join(pids)}")
    assert [show(guest, unit, "MainPID") for unit in (RUN, QDEVICE)] == pids
    assert events(guest, "service", "cleanup") == []


def test_hung_device_is_restarted(guest: Guest) -> None:
    hung = show(guest, QDEVICE, "MainPID")
    guest.run(f"kill -STOP {hung}")
    wait_until(guest, f"systemctl show --value --property=MainPID {QDEVICE} | grep -vx -e 0 -e {hung}")
    wait_until(guest, "corosync-quorumtool -s")


@pytest.mark.parametrize("manager", MANAGERS)
def test_device_stops_after_manager(guest: Guest, manager: str) -> None:
    """As in a shutdown, systemd stops both units in one transaction."""
    guest.write(f"/run/systemd/system/{manager}.service", MANAGER_UNIT)
    guest.run(f"systemctl daemon-reload; systemctl start {manager}; systemctl stop corosync")
    assert events(guest, "manager") == [f"manager: {manager} stopped with quorum"]


def test_run_leaves_no_orphans(guest: Guest) -> None:
    """If the supervisor is killed too, only the unit can kill the command's children."""
    guest.write("/etc/default/votequorum-run-web", "COMMAND=timeout 1h /srv/service\n")
    start(guest, RUN, "service: started")
    orphan = guest.run("pgrep --oldest --exact service")
    main = show(guest, RUN, "MainPID")
    guest.run(f"kill -STOP {main}; kill -KILL $(pgrep --parent {main}) {main}")
    wait_for_event(guest, "service: started")
    assert guest.attempt(f"test -e /proc/{orphan}")[0] == 1


def test_run_stops_while_starting(guest: Guest) -> None:
    """Python needs much longer to start than systemctl does."""
    state = guest.run(f"systemctl start --no-block {RUN}; systemctl is-active {RUN} || systemctl stop {RUN}")
    assert state == "activating"
    assert show(guest, RUN, "Result") == "success"


def test_run_typo_fails_start(guest: Guest) -> None:
    guest.write("/etc/default/votequorum-run-web", "COMMAND=/srv/service\nOPTIONS=--lokc web\n")
    assert guest.attempt(f"systemctl start {RUN}")[0] == 1


def test_monitor_typo_fails_unit(guest: Guest) -> None:
    guest.write("/etc/default/votequorum-monitor-log", "HOOK=/srv/hook\nOPTIONS=--on qourum\n")
    assert guest.attempt(f"systemctl start {MONITOR}")[0] == 1
    assert show(guest, MONITOR, "ActiveState") == "failed"
    assert events(guest, "hook") == []


def test_monitor_stop_runs_hook_once(guest: Guest) -> None:
    guest.write("/etc/default/votequorum-monitor-log", "HOOK=/srv/hook\n")
    start(guest, MONITOR, HOOK_STARTED)
    guest.run(f"systemctl stop {MONITOR}")
    assert events(guest, "hook: stopped") == [HOOK_STOPPED]


def test_monitor_kill_runs_hook(guest: Guest) -> None:
    start(guest, MONITOR, HOOK_STARTED)
    guest.run(f"systemctl kill --kill-whom=main --signal=KILL {MONITOR}")
    wait_for_event(guest, HOOK_STARTED)
    assert events(guest, "hook") == [HOOK_STOPPED, HOOK_STARTED]
    assert [json.loads(line)["state"] for line in events(guest, "{")] == ["unknown", "quorate"]


def test_textfile_reaches_node_exporter(guest: Guest) -> None:
    guest.run(documented("docs/operations/monitoring.md", "--textfile"))
    wait_for_metric(guest, 9100, QUORATE)


def test_quorum_loss_reaches_all_units(guest: Guest) -> None:
    guest.run(f"systemctl start {RUN} {MONITOR} {EXPORTER}")
    wait_for_all_units(guest)
    guest.run("touch /run/no-vote")
    wait_for_event(guest, "cleanup: finished")
    wait_for_event(guest, "hook: quorum, not quorate")
    wait_for_metric(guest, 9664, "ha_cluster_corosync_quorate 0")
    clear_events(guest)
    guest.run("rm /run/no-vote")
    wait_for_all_units(guest)


@pytest.mark.parametrize("fault", ["stop", "kill --signal=KILL"], ids=["restart", "crash"])
def test_units_outlive_corosync(guest: Guest, fault: str) -> None:
    guest.run(f"systemctl start {RUN} {MONITOR} {EXPORTER}")
    wait_for_all_units(guest)
    clear_events(guest)
    guest.run(f"systemctl {fault} corosync")
    wait_for_event(guest, "hook: lost")
    guest.run("systemctl start corosync")
    wait_for_event(guest, "hook: [a-z]*, quorate")
    wait_for_metric(guest, 9664, QUORATE)
    wait_until(guest, "pgrep --exact service")
    assert [show(guest, unit, "NRestarts") for unit in (RUN, MONITOR, EXPORTER)] == ["0", "0", "0"]


def test_reboot_stops_units_before_corosync(guest: Guest) -> None:
    start(guest, RUN, "service: started")
    start(guest, MONITOR, HOOK_STARTED)
    guest.reboot()
    wait_for_all_units(guest)
    assert events(guest, "service", "cleanup") == [*CLEAN_STOP, "service: started"]
    assert events(guest, "hook: stopped") == [HOOK_STOPPED]


def test_pipx_units_boot_with_separate_opt(guest: Guest) -> None:
    """pipx needs a network, so we move the package's units to where it would put them."""
    units = "/opt/pipx/venvs/votequorum-ipc/lib/systemd/system"
    guest.run(f"""
        systemctl disable --no-reload {" ".join(UNITS)}
        mkdir /srv/opt
        echo '/srv/opt /opt none bind' >>/etc/fstab
        mount /opt
        mkdir -p {units}
        mv /usr/lib/systemd/system/votequorum-* {units}
    """)
    commands = documented("docs/installing.md", "pipx install --global")
    guest.run(f"pipx() {{ true; }}\n{commands}")
    assert show(guest, EXPORTER, "ActiveState") == "inactive", "the exporter started before it was set up"
    guest.run(f"systemctl enable --no-reload {' '.join(UNITS)}")
    guest.reboot()
    assert [show(guest, unit, "ActiveState") for unit in UNITS] == ["active"] * len(UNITS)
    wait_for_all_units(guest)
