"""A cluster with its programs, and the faults that a trial can inject. Each fault goes into the timeline."""

from __future__ import annotations

import contextlib
import signal
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Literal

from harness.cluster import Cluster, cluster
from harness.config import Config, Device, Node

from . import programs, timing
from .forking import ForkedProgram
from .plan import Plan, Program, Setup
from .recorder import Recorder

type Process = Program | Literal["corosync"]

_STORE_TARGETS = {"works": "store", "fails": "missing", "hangs": programs.HUNG_STORE}

_PACKET_LIMIT = "root tbf rate 150kbps mpu 1500 burst 60000 limit 1000000"
"""At most 100 packets per second, after a burst of 40; see tc-tbf(8).

While a ring waits for a device, its token circulates without a pause, which would use up a CPU.
"""


class Site:
    """The cluster of one trial."""

    def __init__(self, nodes: Cluster, plan: Plan, directory: Path, recorder: Recorder) -> None:
        self.cluster = nodes
        self._cut_nodes: set[int] = set()
        """The nodes on the second bridge. They can reach each other, but no other node."""
        self._plan = plan
        self._directory = directory
        self._recorder = recorder
        self._shared = nodes.switch.host.path("/run")  # All nodes can reach it, and it needs no disk.
        self._processes: dict[tuple[Program, int], ForkedProgram] = {}
        self._reloads: list[subprocess.Popen[bytes]] = []
        (self._shared / "store").mkdir()
        for node in nodes:
            recorder.follow("corosync", node.nodeid, node.log)
            self._link_store(node.nodeid, "store")
        for program, nodeid in self.programs():
            recorder.follow(program, nodeid, self._log_path(program, nodeid))

    def close(self) -> None:
        for process in self._processes.values():
            process.close()
        for reload in self._reloads:
            reload.kill()
            reload.wait()

    # --- programs ---

    def programs(self) -> list[tuple[Program, int]]:
        """Return the programs that a healthy cluster runs, and their nodes."""
        setup = self._plan.setup
        programs: list[tuple[Program, int]] = [("watcher", self._plan.watched)]
        if setup.has_device:
            programs += [("device", node) for node in setup.nodes]
        if setup.has_lock:
            programs += [("lock", node) for node in setup.nodes]
        return programs

    def start(self, program: Program, node: int) -> None:
        self._recorder.note_fault(node, f"{program} starts")
        self._processes[program, node] = ForkedProgram(
            self.cluster[node].host, self._log_path(program, node), self._function(program, node)
        )

    def stop(self, program: Program, node: int) -> None:
        """Ask a program to exit."""
        is_command = program == "lock" and self._plan.runner == "command"
        self.signal(program, node, signal.SIGTERM if is_command else signal.SIGINT)

    def signal(self, program: Process, node: int, number: signal.Signals) -> None:
        self._recorder.note_fault(node, f"{program} {number.name}")
        if program == "corosync":
            self.cluster[node].signal(number)
        elif (program, node) in self._processes:
            self._processes[program, node].signal(number)

    def restart_exited(self) -> None:
        """Start the programs that have exited, as a service manager would."""
        for (program, node), process in self._processes.items():
            if not process.is_running():
                self.start(program, node)

    def watcher_starvation(self) -> float:
        """Return how many seconds the watcher and its corosync have waited for a CPU."""
        node = self._plan.watched
        nanoseconds = 0
        for pid in (self.cluster[node].pid, self._processes["watcher", node].pid):
            with contextlib.suppress(FileNotFoundError):
                nanoseconds += int(Path(f"/proc/{pid}/schedstat").read_text().split()[1])
        return nanoseconds / 1e9

    def _log_path(self, program: Program, node: int) -> Path:
        return self._directory / f"node{node}" / f"{program}.log"

    def _function(self, program: Program, node: int) -> Callable[[], None]:
        plan = self._plan
        if program == "watcher":
            return programs.run_watcher
        if program == "lock":
            return partial(programs.run_lock, plan.runner, self._shared / "mutex")
        assert plan.setup.callback
        store = self._shared / f"store{node}"
        latency = plan.latency if node == plan.node else 0
        return partial(programs.run_device, plan.setup.callback, store, latency=latency, holder=plan.holder)

    # --- the network, the store and the configuration ---

    @property
    def is_partitioned(self) -> bool:
        return 0 < len(self._cut_nodes) < self._plan.setup.size

    def reachable(self, node: int) -> set[int]:
        """Return the nodes on the same side of the partition as `node`."""
        if node in self._cut_nodes:
            return set(self._cut_nodes)
        return set(self._plan.setup.nodes) - self._cut_nodes

    def change_sides(self, node: int) -> None:
        """Move a node to the other bridge. In a healthy cluster, that isolates the node."""
        self._cut_nodes ^= {node}
        is_cut = node in self._cut_nodes
        self._recorder.note_fault(node, "cut" if is_cut else "plugged")
        self.cluster.switch.move(node, bridge=1 if is_cut else 0)
        self._recorder.note_fault(node, "moved")  # Other clusters can delay the kernel.

    def set_store(self, node: int, state: Literal["works", "fails", "hangs"]) -> None:
        self._recorder.note_fault(node, f"store {state}")
        self._link_store(node, _STORE_TARGETS[state])

    def reload(self, node: int) -> None:
        """Start a reload of corosync.conf, without waiting for it."""
        self._recorder.note_fault(node, "reload")
        command = self.cluster[node].host.command(["corosync-cfgtool", "-R"])
        self._reloads.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))

    def repair(self) -> None:
        """End all faults, but don't restart any program."""
        timeline = self._recorder.timeline
        if self.is_partitioned:
            for node in sorted(self._cut_nodes):
                self.change_sides(node)
        for node in self._plan.setup.nodes:
            if timeline.last("fault", node, "store"):
                self.set_store(node, "works")
            for program in ("corosync", self._plan.program):
                if timeline.last("fault", node, f"{program} SIGSTOP"):
                    self.signal(program, node, signal.SIGCONT)

    def _link_store(self, node: int, target: str) -> None:
        link = self._shared / "new-link"
        link.symlink_to(target)
        link.replace(self._shared / f"store{node}")


@contextlib.contextmanager
def open_site(plan: Plan, directory: Path, recorder: Recorder) -> Iterator[Site]:
    """Start a cluster without any programs. Node 2 uses sockets, and the others use shared memory."""
    with cluster(_config(plan.setup), directory, transports={2: "socket"}) as nodes:
        commands = [f"qdisc add dev {interface} {_PACKET_LIMIT}\n" for interface in ("eth0", "lo")]
        for node in nodes:
            node.run(["tc", "-batch", "-"], input="".join(commands), check=True)
        with contextlib.closing(Site(nodes, plan, directory, recorder)) as site:
            yield site


def _config(setup: Setup) -> Config:
    device = None
    if setup.has_device:
        # Without `votes`, the device has enough of them to make a single node quorate.
        device = Device(
            votes=None,
            model="votequorum-ipc",
            timeout=_milliseconds(timing.DEVICE.timeout),
            sync_timeout=_milliseconds(timing.DEVICE.sync_timeout),
        )
    totem = {
        "token": _milliseconds(timing.TOKEN),
        "hold": _milliseconds(timing.HOLD),
        "token_retransmit": _milliseconds(timing.TOKEN_RETRANSMIT),
        "seqno_unchanged_const": 3,  # By default, the token circulates 30 times after each message.
    }
    return Config(tuple(Node(node) for node in setup.nodes), device=device, totem=totem)


def _milliseconds(seconds: float) -> int:
    return round(1000 * seconds)
