"""Real nodes, and an operator who carries out the plans of `check --from` on them."""

from __future__ import annotations

import re
import signal
import sys
import tempfile
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace

import pytest

from harness import installation
from harness.config import Config
from harness.cref import CS_OK, CCpg
from harness.daemon import Daemon
from harness.host import Host
from harness.requirements import require_bridges
from harness.switch import Switch
from harness.waiting import eventually
from tests.qdevice.support import require_program
from votequorum_ipc.blocking import Votequorum
from votequorum_ipc.check._migration.planner import plan_migration
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf
from votequorum_ipc.types import InfoFlags, RingId

A = "192.0.2"
B = "198.51.100"
QNETD = f"{A}.100"
MACHINES = (1, 2, 3, 4, 5)

LEASE_PROGRAM = """
import logging, signal, sys, trio
from votequorum_ipc.qdevice import Lease, run_qdevice

logging.basicConfig(level="INFO", format="%(asctime)s %(message)s")
signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job inherits SIG_IGN.
trio.run(run_qdevice, "lease", Lease(sys.argv[1], silence=5))
"""


@dataclass(frozen=True)
class File(Config):
    """A corosync.conf. `ids` maps machines to node ids, and `links` maps link numbers to network and port."""

    ids: dict = field(default_factory=lambda: {1: 1, 2: 2, 3: 3})
    links: dict = field(default_factory=lambda: {0: (A, None)})
    moved: tuple = ()
    """Machines that use network B regardless of `links`."""
    has_device: bool = False
    algorithm: str = ""
    """The algorithm of a real corosync-qdevice. `has_device` is for a stand-in."""
    has_lease: bool = False
    """Whether the device is a `Lease`. Its timeouts are short, so that a takeover is quick."""
    lease_votes: int | None = None
    link_options: dict = field(default_factory=dict)
    """Settings for the `interface` section of every link."""
    node_options: dict = field(default_factory=dict)
    """Maps machines to more settings for their `node` section."""
    sections: str = ""
    """Text to append to the file."""

    def render(self, state_dir):
        totem = {
            "version": 2,
            "cluster_name": "migration",
            "token": 3000,
            "token_coefficient": 0,
            **self.totem,
        }
        lines = ["totem {", *_settings(totem)]
        for link, (_, port) in self.links.items():
            options = {"mcastport": port} if port else {}
            if options or self.link_options:
                lines += ["interface {", f"linknumber: {link}", *_settings(options | self.link_options), "}"]
        lines += ["}", "nodelist {"]
        for machine, nodeid in self.ids.items():
            # All machines share one host name, so use a name that resolves to a local address instead.
            node = {"nodeid": nodeid, "name": f"{A}.{machine}", **self.node_options.get(machine, {})}
            lines += ["node {", *_settings(node)]
            for link, (network, _) in self.links.items():
                lines.append(f"ring{link}_addr: {B if machine in self.moved else network}.{machine}")
            lines.append("}")
        lines += ["}", "quorum {", "provider: corosync_votequorum"]
        lines += _settings(self.quorum)
        if self.has_device:
            lines += ["device {", "model: custom", "votes: 1", "timeout: 300000", "}"]
        if self.algorithm:
            lines += ["device {", "model: net"]
            if self.algorithm != "lms":
                lines.append("votes: 1")
            lines += ["net {", f"host: {QNETD}", "tls: off", f"algorithm: {self.algorithm}", "}", "}"]
        if self.has_lease:
            lines += ["device {", "model: votequorum-ipc", "timeout: 5000", "sync_timeout: 5000"]
            if self.lease_votes is not None:
                lines.append(f"votes: {self.lease_votes}")
            lines.append("}")
        lines += ["}", "system {", "sched_rr: no", f"state_dir: {state_dir}", "}"]
        lines += ["logging {", "to_stderr: yes", "to_syslog: no", "}"]
        return "\n".join(lines) + "\n" + self.sections


def _settings(options):
    return [f"{key}: {value}" for key, value in options.items()]


class Operator:
    def __init__(self, daemons, switch, stack):
        self.switch = switch
        self.daemons = daemons
        self.stack = stack
        self.devices = []

    @property
    def running(self):
        return [daemon for daemon in self.daemons.values() if daemon.alive]

    def install(self, file):
        for daemon in self.daemons.values():
            daemon.config = file
            # A node may still be reading the file for the previous reload, so replace it atomically.
            staged = daemon.directory / "corosync.conf.new"
            staged.write_text(file.render(daemon.directory / "state"))
            staged.replace(daemon.directory / "corosync.conf")

    def reload(self, file, index=0):
        """Install a file, and reload it. `index` selects the running node that issues the reload."""
        self.install(file)
        self.running[index].run(["corosync-cfgtool", "-R"], check=True)

    def wait_for_reload(self):
        """Wait until the nodes have received each other's new votes.

        totem delivers all messages in one order. After its first round trip, a node has read the file. After
        the second, it has announced its votes, and after the third, it has received all announcements.
        """
        for round_trip in range(3):
            for daemon in self.running:
                with daemon.namespace(), CCpg() as cpg:
                    group = f"round trip {round_trip}".encode()
                    eventually(lambda cpg=cpg, group=group: cpg.join(group) == CS_OK)
                    eventually(lambda cpg=cpg: any(event[0] == "confchg" for event in cpg.take()))

    def relink(self, file):
        """Reload, wait for the links, and verify that no node was lost in the meantime."""
        ring = self.settle().ring_id
        self.reload(file)
        self.wait_for_links(file)
        assert self.settle().ring_id == ring

    def wait_for_links(self, file):
        """Wait until knet has connected links to the running nodes, and to no others."""
        for daemon in self.running:
            eventually(lambda daemon=daemon: self.is_connected(daemon, file), otherwise=self.describe)

    def is_connected(self, daemon, file):
        output = daemon.run(["corosync-cfgtool", "-s"]).stdout
        return output.count("\tconnected") == len(file.links) * (len(self.running) - 1)

    def start(self, *machines):
        for machine in machines:
            self.daemons[machine].start()
        for machine in machines:
            self.daemons[machine].wait_ready()

    def start_all(self, file):
        self.install(file)
        self.start(*file.ids)

    def stop(self, *machines):
        for machine in machines:
            self.daemons[machine].stop()

    def rolling_restart(self, *machines):
        """Return the lowest margin while a node is down."""
        margins = []
        for machine in machines:
            self.stop(machine)
            margins.append(self.margin())
            file = self.daemons[machine].config
            if file.totem.get("transport", "knet") == "knet":
                # If a node returns before its links have timed out, it sometimes can't rejoin for minutes.
                self.wait_for_links(file)
            self.start(machine)
            self.settle()
        return min(margins)

    def start_devices(self):
        ring = RingId(*self.settle().ring_id)
        for daemon in self.running:
            with daemon.namespace():
                handle = self.stack.enter_context(Votequorum.initialize())
            handle.qdevice_register("device")
            handle.qdevice_poll("device", True, ring)
            self.devices.append(handle)

    def stop_devices(self):
        while self.devices:
            self.devices.pop().qdevice_unregister("device")

    def settle(self):
        """Wait until all running nodes form one membership with the same votes, and return their status."""
        statuses = []

        def agree():
            statuses[:] = [daemon.status() for daemon in self.running]
            if None in statuses or len(statuses[0].members) != len(statuses):
                return False
            views = {
                (status.ring_id, status.info["total_votes"], status.info["quorum"]) for status in statuses
            }
            return len(views) == 1

        eventually(agree, otherwise=self.describe)
        return statuses[0]

    def margin(self):
        """The number of one-vote nodes that may fail, or -1 without quorum."""
        if not self.running:
            return -1
        status = self.settle()
        return status.info["total_votes"] - status.info["quorum"] if status.quorate else -1

    def describe(self):
        return "\n".join(f"{daemon.status()}{daemon.log_tail(15)}" for daemon in self.running)


def plan_for(old, new):
    return plan_migration(*(parse_corosync_conf(file.render("/state")) for file in (old, new)))


def file_of_step(text, new):
    """Return the file that a step describes. `new.node_options` must include the machines that leave."""
    file = new
    if nodes := re.search(r"with nodes ([\d ]+)", text):
        file = replace(file, ids={int(node): int(node) for node in nodes[1].split()})
    if "without device" in text:
        file = replace(file, algorithm="", has_lease=False)
    quorum = {key: value for key, value in file.quorum.items() if not re.search(rf"without {key}\b", text)}
    if "with two_node set to 0" in text:
        quorum["two_node"] = 0
    return replace(file, quorum=quorum)


def mentions_device(text):
    return "corosync-qdevice" in text or "the quorum device" in text


@contextmanager
def real_machines(tmp_path):
    """Connect the machines to a switch, and yield their operator. corosync isn't started yet."""
    if installation.demands_encryption():
        pytest.skip("the plans are for corosync 3.1, which supports udpu and unencrypted knet")
    require_bridges()
    with ExitStack() as stack:
        hosts = {}
        for name in (*MACHINES, "switch"):
            (tmp_path / str(name)).mkdir()
        for machine in MACHINES:
            hosts[machine] = Host(tmp_path / str(machine))
            stack.callback(hosts[machine].close)
        switch = Switch(tmp_path / "switch", hosts)
        stack.callback(switch.close)
        daemons = {}
        for machine, host in hosts.items():
            switch.add_address(host, f"{B}.{machine}")
            daemons[machine] = Daemon(host, File(), host.directory, machine)
            stack.callback(daemons[machine].discard)
        yield Operator(daemons, switch, stack)


class Reader:
    """Does what a step says, with a real corosync-qdevice or `Lease`. Node ids must equal machine numbers."""

    def __init__(self, operator, new):
        self.operator = operator
        self.new = new
        self.qdevices = {}
        self.lease_directory = None

    def start_qnetd(self):
        require_program("corosync-qdevice", "corosync-qdevice")
        require_program("corosync-qnetd", "corosync-qnetd")
        host = self.operator.switch.host
        host.run(["ip", "address", "add", f"{QNETD}/24", "dev", "bridge0"], check=True)
        host.run(["mkdir", "/run/corosync-qnetd"], check=True)
        host.start(["corosync-qnetd", "-f", "-s", "off"], host.directory / "qnetd.log")

    def start_qdevices(self, *machines):
        self.settle()
        if not any(device.alive for device in self.qdevices.values()):
            # Don't wait for the lease of an earlier device to expire.
            self.lease_directory = tempfile.mkdtemp(dir=self.operator.switch.host.directory)
        for machine in machines:
            daemon = self.operator.daemons[machine]
            if daemon.config.has_lease:
                command = [sys.executable, "-c", LEASE_PROGRAM, self.lease_directory]
            else:
                daemon.run(["mkdir", "-p", "/run/corosync-qdevice"], check=True)
                command = ["corosync-qdevice", "-f"]
            self.qdevices[machine] = daemon.host.start(command, daemon.directory / "qdevice.log")
        self.wait_for_votes(*machines)

    def wait_for_votes(self, *machines):
        for machine in machines:
            eventually(lambda machine=machine: self.has_vote(machine), otherwise=self.operator.describe)

    def has_vote(self, machine):
        info = self.operator.daemons[machine].info()
        return bool(info and info["flags"] & InfoFlags.QDEVICE_CAST_VOTE)

    def stop_qdevices(self, *machines):
        for machine in machines:
            self.qdevices[machine].signal(signal.SIGINT)
            self.qdevices.pop(machine).wait()

    def settle(self):
        """Wait until the running nodes form one membership, and return the status of each."""

        def agreed():
            statuses = [daemon.status() for daemon in self.operator.running]
            is_whole = all(status and len(status.members) == len(statuses) for status in statuses)
            # A status takes several calls, so it can mix the states before and after a change.
            if is_whole and statuses == [daemon.status() for daemon in self.operator.running]:
                return statuses
            return None

        return eventually(agreed, otherwise=self.operator.describe) if self.operator.running else []

    def margin(self):
        """The number of nodes that may fail if those with the most votes fail first, or -1."""
        statuses = self.settle()
        if not statuses or not all(status.quorate for status in statuses):
            return -1
        spare = min(status.info["total_votes"] - status.info["quorum"] for status in statuses)
        return failures_within(spare, [status.info["node_votes"] for status in statuses])

    def follow(self, text):
        """Carry out a step. If it restarts nodes, return the lowest margin in the meantime."""
        operator = self.operator
        text = text.partition(": ")[0]
        machines = [daemon.nodeid for daemon in operator.running]
        if node := re.search(r"on node (\d)", text):
            machines = [int(node[1])]

        if text.startswith("restart corosync on one node at a time"):
            return min(self.restart(machine, text) for machine in machines)
        if text.startswith("stop "):
            if mentions_device(text):
                self.stop_qdevices(*machines)
            if text.startswith("stop corosync "):
                self.stop(*machines)
        elif text == "delete /state/ev_tracking on all nodes":
            for daemon in operator.daemons.values():
                (daemon.directory / "state" / "ev_tracking").unlink(missing_ok=True)
        elif "corosync-cfgtool -R" in text:
            self.reload(file_of_step(text, self.new))
            if "twice" in text:
                self.reload(file_of_step(text, self.new))
        else:
            self.start(machines, text)
        return None

    def reload(self, file):
        self.operator.reload(file)

    def stop(self, *machines):
        self.operator.stop(*machines)

    def start(self, machines, text):
        if text.startswith("install the new file and start corosync"):
            machines = list(self.new.ids)
            self.operator.start_all(self.new)
        elif text.startswith(("start corosync on", "restart corosync on")):
            self.operator.start(*machines)
        else:
            assert mentions_device(text)
        if mentions_device(text):
            self.start_qdevices(*machines)

    def restart(self, machine, text):
        self.stop(machine)
        margin = self.margin()
        self.start([machine], text)
        self.settle()
        return margin


def failures_within(spare_votes, node_votes):
    """Return how many nodes may fail without taking more than `spare_votes` with them. One must remain."""
    failures = 0
    for votes in sorted(node_votes, reverse=True)[:-1]:
        if votes > spare_votes:
            break
        spare_votes -= votes
        failures += 1
    return failures
