"""Carry out each kind of plan from `check --from` on real nodes.

Each scenario pairs the plan's steps with what an operator would do after reading them. After each step, the
real cluster must have the predicted margin. At the end, a node is restarted: it only rejoins if the running
nodes really use the new settings.
"""

from __future__ import annotations

import re
import signal
from contextlib import ExitStack
from dataclasses import dataclass, field, replace

import pytest

from harness import installation
from harness.config import ENCRYPTED_TOTEM, Config
from harness.daemon import Daemon
from harness.host import Host
from harness.skipping import skip_unavailable
from harness.switch import Switch, SwitchError
from harness.waiting import eventually
from tests.qdevice.support import require_program
from votequorum_ipc.blocking import Votequorum
from votequorum_ipc.check.migration import plan_migration
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf
from votequorum_ipc.types import InfoFlags, RingId

pytestmark = pytest.mark.timeout(300)

A = "192.0.2"
B = "198.51.100"
QNETD = f"{A}.100"
MACHINES = (1, 2, 3, 4, 5)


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

    def render(self, state_dir):
        totem = {
            "version": 2,
            "cluster_name": "migration",
            "token": 3000,
            "token_coefficient": 0,
            **self.totem,
        }
        lines = ["totem {", *(f"{key}: {value}" for key, value in totem.items())]
        for link, (_, port) in self.links.items():
            if port:
                lines += ["interface {", f"linknumber: {link}", f"mcastport: {port}", "}"]
        lines += ["}", "nodelist {"]
        for machine, nodeid in self.ids.items():
            # All machines share one host name, so use a name that resolves to a local address instead.
            lines += ["node {", f"nodeid: {nodeid}", f"name: {A}.{machine}"]
            for link, (network, _) in self.links.items():
                lines.append(f"ring{link}_addr: {B if machine in self.moved else network}.{machine}")
            lines.append("}")
        lines += ["}", "quorum {", "provider: corosync_votequorum"]
        lines += [f"{key}: {value}" for key, value in self.quorum.items()]
        if self.has_device:
            lines += ["device {", "model: net", "votes: 1", "timeout: 300000", "}"]
        if self.algorithm:
            lines += ["device {", "model: net"]
            if self.algorithm != "lms":
                lines.append("votes: 1")
            lines += ["net {", f"host: {QNETD}", "tls: off", f"algorithm: {self.algorithm}", "}", "}"]
        lines += ["}", "system {", "sched_rr: no", f"state_dir: {state_dir}", "}"]
        lines += ["logging {", "to_stderr: yes", "to_syslog: no", "}"]
        return "\n".join(lines) + "\n"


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
            (daemon.directory / "corosync.conf").write_text(file.render(daemon.directory / "state"))

    def reload(self, file):
        self.install(file)
        self.running[0].run(["corosync-cfgtool", "-R"], check=True)

    def relink(self, file):
        """Reload, wait for the links, and verify that no node was lost in the meantime."""
        ring = self.settle().ring_id
        self.reload(file)
        for daemon in self.running:
            eventually(lambda daemon=daemon: self.is_connected(daemon, file), otherwise=self.describe)
        assert self.settle().ring_id == ring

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


@pytest.fixture
def operator(real_corosync, tmp_path):
    if installation.demands_encryption():
        pytest.skip("the plans are for corosync 3.1, which supports udpu and unencrypted knet")
    with ExitStack() as stack:
        hosts = {}
        for name in (*MACHINES, "switch"):
            (tmp_path / str(name)).mkdir()
        for machine in MACHINES:
            hosts[machine] = Host(tmp_path / str(machine))
            stack.callback(hosts[machine].close)
        try:
            switch = Switch(tmp_path / "switch", hosts)
        except SwitchError as error:
            skip_unavailable(f"cannot build a network between hosts: {error}")
        stack.callback(switch.close)
        daemons = {}
        for machine, host in hosts.items():
            switch.add_address(host, f"{B}.{machine}")
            daemons[machine] = Daemon(host, File(), host.directory, machine)
            stack.callback(daemons[machine].discard)
        yield Operator(daemons, switch, stack)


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
            ("start corosync-qdevice", "start_devices"),
        ],
    ),
    "no device": (
        replace(PAIR, has_device=True),
        PAIR,
        [("stop corosync-qdevice", "stop_devices"), RELOAD],
    ),
}

QUICK = "udpu address of one node"


@pytest.mark.parametrize(
    "name", [name if name == QUICK else pytest.param(name, marks=pytest.mark.thorough) for name in SCENARIOS]
)
def test_migration_plan_is_valid_on_real_nodes(name, operator):
    old, new, actions = SCENARIOS[name]
    plan = plan_migration(*(parse_corosync_conf(file.render("/state")) for file in (old, new)))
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


class Reader:
    """Does what a step says, with a real corosync-qdevice. Node ids must equal machine numbers."""

    def __init__(self, operator, new):
        self.operator = operator
        self.new = new
        self.qdevices = {}

    def start_qnetd(self):
        require_program("corosync-qdevice", "corosync-qdevice")
        require_program("corosync-qnetd", "corosync-qnetd")
        host = self.operator.switch.host
        host.run(["ip", "address", "add", f"{QNETD}/24", "dev", "bridge0"], check=True)
        host.run(["mkdir", "/run/corosync-qnetd"], check=True)
        host.start(["corosync-qnetd", "-f", "-s", "off"], host.directory / "qnetd.log")

    def start_qdevices(self, *machines):
        self.settle()
        for machine in machines:
            host = self.operator.daemons[machine].host
            host.run(["mkdir", "-p", "/run/corosync-qdevice"], check=True)
            self.qdevices[machine] = host.start(["corosync-qdevice", "-f"], host.directory / "qdevice.log")
        for machine in machines:
            info = self.operator.daemons[machine].info
            eventually(lambda info=info: info()["flags"] & InfoFlags.QDEVICE_CAST_VOTE)

    def stop_qdevices(self, *machines):
        for machine in machines:
            self.qdevices[machine].signal(signal.SIGTERM)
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
        """The number of nodes that may fail according to the node with the fewest votes, or -1."""
        statuses = self.settle()
        if not statuses or not all(status.quorate for status in statuses):
            return -1
        spare = min(status.info["total_votes"] - status.info["quorum"] for status in statuses)
        return min(max(spare, 0), len(statuses) - 1)

    def file(self, text):
        """Return the file that a step describes."""
        file = self.new
        if nodes := re.search(r"with nodes ([\d ]+)", text):
            file = replace(file, ids={int(node): int(node) for node in nodes[1].split()})
        if "without device" in text:
            file = replace(file, algorithm="")
        quorum = {
            key: value for key, value in file.quorum.items() if not re.search(rf"without {key}\b", text)
        }
        return replace(file, quorum=quorum)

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
            if "corosync-qdevice" in text:
                self.stop_qdevices(*machines)
            if text.startswith("stop corosync "):
                operator.stop(*machines)
        elif text == "delete /state/ev_tracking on all nodes":
            for daemon in operator.daemons.values():
                (daemon.directory / "state" / "ev_tracking").unlink(missing_ok=True)
        elif "corosync-cfgtool -R" in text:
            operator.reload(self.file(text))
        else:
            self.start(machines, text)
        return None

    def start(self, machines, text):
        if text.startswith("install the new file and start corosync"):
            machines = list(self.new.ids)
            self.operator.start_all(self.new)
        elif text != "start corosync-qdevice on all nodes":
            assert "start corosync on" in text
            self.operator.start(*machines)
        if "corosync-qdevice" in text:
            self.start_qdevices(*machines)

    def restart(self, machine, text):
        self.operator.stop(machine)
        margin = self.margin()
        self.start([machine], text)
        self.settle()
        return margin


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


@pytest.mark.thorough
@pytest.mark.parametrize("direction", ["grow", "shrink"])
@pytest.mark.parametrize("name", RESIZES)
def test_resized_cluster_survives_as_planned(name, direction, operator):
    """Each step must leave at least the promised margin. At the end, that many nodes really crash."""
    old, new = RESIZES[name] if direction == "grow" else reversed(RESIZES[name])
    plan = plan_migration(*(parse_corosync_conf(file.render("/state")) for file in (old, new)))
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
