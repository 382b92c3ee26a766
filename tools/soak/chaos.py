"""Injects rounds of faults into a real cluster, and checks the invariants after each round.

A round injects a few random faults, heals the cluster, and waits until all nodes agree on the membership.
Each client then closes its connections and reports its resource usage, and the clients' histories are
compared with the daemons' logs. The seed determines the faults, but not the timing of the daemons.
"""

from __future__ import annotations

import json
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.cluster import Cluster, cluster, three_nodes
from harness.config import Config, Device
from harness.daemon import Daemon
from harness.host import ROOT
from harness.logs import GrowingFile
from harness.waiting import DeadlineError, eventually

from .client import Source
from .history import MARGIN, Log, Run, find_mismatch, find_missed_quorum_change
from .report import Report

DEVICE_NODE = 1
MEMORY_MARGIN = 16 * 1024
"""Maximum growth of a client's resident memory after its second round, in KiB."""

TOKEN_TIMEOUT = 2000
"""The totem token timeout, in milliseconds.

With the 800 ms that other tests use, nodes on an overloaded machine can take minutes to form a membership.
"""

FILES_REMOVED = "killed daemons whose files were removed"
FILES_REMAINED = "killed daemons whose files remained"
IDLE_CONNECTIONS = 1
"""How many connections to a killed daemon may keep their files.

A watcher doesn't use its connection to the statistics while corosync is down. It closes that connection, and
removes the files, when it reconnects or is closed.
"""

MIN_DEAD_DAEMONS = 10
"""Minimum sample size for the cleanup check.

On a busy machine, a daemon often takes longer to exit than its clients wait for it.
"""

KNOWN_ABORT = "message_handler_req_exec_votequorum_nodeinfo: Assertion `sender_node != NULL' failed"
"""corosync 3.1.7 rarely aborts with this message just after it has started, if another node has a device.

A message from that node causes it, so the clients are not at fault. The report counts these aborts. If a
daemon exits by itself for any other reason, that is a violation.
"""

MEMBERSHIP_TIMEOUT = 120.0
CHECK_TIMEOUT = 60.0


class Client:
    """A client process on a node's host."""

    def __init__(self, node: Daemon, directory: Path, number: int) -> None:
        self.name = f"node {node.nodeid}, client {number} ({'asyncio' if number % 2 else 'trio'})"
        self._output = directory / f"client-{node.nodeid}-{number}.json"
        self._errors = directory / f"client-{node.nodeid}-{number}.err"
        self._reports = GrowingFile(self._output)
        self.checks: list[dict[str, Any]] = []
        self.quorate: dict[str, bool | None] = {source.value: None for source in Source}
        """Whether each source last reported quorum; None if unknown."""
        argv = [sys.executable, "-m", "tools.soak.client"]
        if node.nodeid == DEVICE_NODE:
            argv.append("device")
        if number % 2:
            argv.append("asyncio")
        with self._output.open("wb") as output, self._errors.open("wb") as errors:
            self.process = subprocess.Popen(
                node.host.command(argv),
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=errors,
                env={**os.environ, "PYTHONPATH": str(ROOT), "PYTHONWARNINGS": "error"},
            )

    def reports(self) -> Iterator[dict[str, Any]]:
        """Yield the reports that the client has written since the last call."""
        for line in self._reports.new_lines():
            message = json.loads(line)
            if message["kind"] == "check":
                self.checks.append(message)
            elif message["kind"] == "quorate":
                self.quorate[message["source"]] = message["quorate"]
            yield message

    def request_check(self) -> None:
        assert self.process.stdin
        self.process.stdin.write(b"check\n")
        self.process.stdin.flush()

    def errors(self) -> str:
        """Return the client's stderr output, which should be empty."""
        return self._errors.read_text().strip()

    def kill(self) -> None:
        """Kill the client with SIGKILL. Any history that it has not reported yet is lost."""
        self.process.kill()
        self.stop()

    def stop(self) -> None:
        """Close the client's stdin, and wait for it to exit."""
        assert self.process.stdin
        self.process.stdin.close()
        try:
            self.process.wait(CHECK_TIMEOUT)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


class Soak:
    """The state of one soak test: the cluster, its clients and the report."""

    def __init__(self, nodes: Cluster, directory: Path, report: Report) -> None:
        self.cluster = nodes
        self.report = report
        self._directory = directory
        self._random = random.Random(report.seed)
        self._logs = {node.nodeid: Log(node.log) for node in nodes}
        self._pids = {node.nodeid: [node.pid] for node in nodes}
        self._clients: dict[int, Client] = {}
        self._pending: list[tuple[int, dict[str, Any]]] = []
        self._clients_started = 0
        self._client_was_killed = False
        self._killed: list[Daemon] = []
        self._stopped: list[Daemon] = []
        for node in nodes:
            self._start_client(node)

    # --- rounds ---

    def round(self) -> None:
        """Inject a few random faults, heal the cluster, and check the invariants."""
        self._client_was_killed = False
        weights = {
            self._partition: 3,
            self._isolate: 3,
            self._flap: 2,
            self._freeze: 3,
            self._kill: 2,
            self._stop: 1,
            self._kill_client: 1,
        }
        for fault in self._random.choices([*weights], [*weights.values()], k=self._random.randrange(2, 5)):
            fault()
            self._random_sleep(0.1, 2.5)
            self._read_reports()
        self._heal()
        self._check()
        self.report.rounds += 1

    def final_round(self) -> None:
        """Isolate a node until it loses quorum, and later kill it. A short run may have had neither fault."""
        self._count("nodes isolated until they lost quorum")
        node = self._any_node()
        self.cluster.isolate(node.nodeid)

        def has_lost_quorum() -> bool:
            self._restart_crashed()
            status = node.status() if node.answers() else None
            return status is not None and not status.quorate

        eventually(has_lost_quorum, within=MEMBERSHIP_TIMEOUT, otherwise=self.cluster.describe)
        self._expect_quorate(node, quorate=False)
        self._heal()
        self._expect_quorate(node, quorate=True)
        self._kill_daemon(node)
        self._heal()
        self._expect_quorate(node, quorate=True)
        time.sleep(MARGIN)  # A history may lack more recent events, such as the return of quorum.
        self._check()
        self.report.rounds += 1

    def stop(self) -> None:
        """Stop the clients, and check their final reports."""
        for node in self.cluster:
            if not node.alive and node not in [*self._killed, *self._stopped]:
                self._record_crash(node)
        for client in self._clients.values():
            client.stop()
        self._read_reports()
        for client in self._clients.values():
            self._verify_resources(client)
        self._verify_histories()
        for activity in self.report.missing_activities():
            self._add_violation(f"the whole run had no {activity}")
        checked = self.report.checked
        dead = checked[FILES_REMAINED] + checked[FILES_REMOVED]
        if dead >= MIN_DEAD_DAEMONS and checked[FILES_REMAINED] > checked[FILES_REMOVED]:
            self._add_violation("the clients did not remove the files of most killed daemons")

    def _random_sleep(self, minimum: float, maximum: float) -> None:
        time.sleep(self._random.uniform(minimum, maximum))

    def _add_violation(self, text: str) -> None:
        self.report.violations.append(f"round {self.report.rounds + 1}: {text}")

    # --- faults ---

    def _count(self, fault: str) -> None:
        self.report.faults[fault] += 1

    def _any_node(self) -> Daemon:
        return self.cluster[self._random.choice([1, 2, 3])]

    def _partition(self) -> None:
        self._count("partitions")
        one, two, three = self._random.sample([1, 2, 3], 3)
        self.cluster.partition(*self._random.choice([[[one], [two, three]], [[one], [two], [three]]]))

    def _isolate(self) -> None:
        self._count("links taken down")
        self.cluster.isolate(self._any_node().nodeid)

    def _flap(self) -> None:
        self._count("links flapping five times")
        node = self._any_node().nodeid
        for _ in range(5):
            self.cluster.isolate(node)
            self._random_sleep(0.05, 0.5)
            self.cluster.heal()
            self._random_sleep(0.05, 0.5)

    def _freeze(self) -> None:
        node = self._any_node()
        if node.alive:
            self._count("daemons frozen for up to 4 s")
            with node.frozen():
                self._random_sleep(0.05, 4)

    def _kill(self) -> None:
        self._kill_daemon(self._any_node())

    def _kill_daemon(self, node: Daemon) -> None:
        if node.alive:
            self._count("daemons killed")
            node.kill()
            self._killed.append(node)

    def _stop(self) -> None:
        node = self._any_node()
        if node.alive:
            self._count("daemons stopped")
            node.stop()
            self._stopped.append(node)

    def _kill_client(self) -> None:
        self._count("clients killed")
        node = self._any_node()
        self._read_reports()
        self._clients[node.nodeid].kill()
        self._client_was_killed = True
        self._start_client(node)

    def _start_client(self, node: Daemon) -> None:
        self._clients_started += 1
        self._clients[node.nodeid] = Client(node, self._directory, self._clients_started)

    # --- healing ---

    def _heal(self) -> None:
        if not self._client_was_killed:
            for node in self._killed:
                self._check_leftovers(node)
        self.cluster.heal()
        for node in [*self._killed, *self._stopped]:
            self._start(node)
        self._killed.clear()
        self._stopped.clear()

        def recovered() -> bool:
            self._restart_crashed()
            return self._agreed()

        eventually(recovered, within=MEMBERSHIP_TIMEOUT, otherwise=self.cluster.describe)

    def _start(self, node: Daemon) -> None:
        node.start()
        self._pids[node.nodeid].append(node.pid)

    def _restart_crashed(self) -> None:
        """Record and restart the daemons that have exited by themselves."""
        for node in self.cluster:
            if not node.alive:
                self._record_crash(node)
                self._start(node)

    def _record_crash(self, node: Daemon) -> None:
        tail = node.log_tail(lines=3)
        if KNOWN_ABORT in tail:
            self._count("daemons that aborted because of a bug in corosync")
        else:
            self._add_violation(f"node {node.nodeid} exited by itself{tail}")

    def _agreed(self) -> bool:
        """Return whether all nodes are in the same membership.

        `Cluster.agreed` cannot be used, because it requires equal vote counts and only one node has a device.
        """
        statuses = [node.status() if node.answers() else None for node in self.cluster]
        rings = {status.ring_id if status else None for status in statuses}
        return len(rings) == 1 and all(status and status.members == (1, 2, 3) for status in statuses)

    def _check_leftovers(self, node: Daemon) -> None:
        """Count whether the client has removed the files that a killed daemon left in /dev/shm.

        Occasional leftovers are expected. Like libqb, a client skips the cleanup if the daemon's process
        still exists after 30 ms, and it only learns the file names when the handshake completes.
        """
        try:
            eventually(lambda: len(node.connections()) <= IDLE_CONNECTIONS, within=5)
        except DeadlineError:
            self.report.checked[FILES_REMAINED] += 1
        else:
            self.report.checked[FILES_REMOVED] += 1

    # --- checks ---

    def _check(self) -> None:
        clients = self._clients.values()
        expected = {client: len(client.checks) + 1 for client in clients}
        for client in clients:
            client.request_check()

        def checked() -> bool:
            self._read_reports()
            return all(len(client.checks) >= count for client, count in expected.items())

        try:
            eventually(checked, within=CHECK_TIMEOUT)
        except DeadlineError:
            late = [client for client in clients if len(client.checks) < expected[client]]
            for client in late:
                client.process.send_signal(signal.SIGUSR1)  # triggers a traceback on its stderr
            self._add_violation(
                f"timed out waiting for the resource reports of {[client.name for client in late]}"
            )
        for client in clients:
            self._verify_resources(client)
        self._verify_histories()

    def _expect_quorate(self, node: Daemon, *, quorate: bool) -> None:
        client = self._clients[node.nodeid]

        def reported() -> bool:
            self._restart_crashed()
            self._read_reports()
            return set(client.quorate.values()) == {quorate}

        try:
            eventually(reported, within=CHECK_TIMEOUT)
        except DeadlineError:
            self._add_violation(f"{client.name}: expected quorate={quorate}, got {client.quorate}")

    def _verify_resources(self, client: Client) -> None:
        if errors := client.errors():
            self._add_violation(f"{client.name} wrote to stderr: {errors}")
        if not client.checks:
            return
        first, last = client.checks[0], client.checks[-1]
        for resource in ("descriptors", "mappings", "tasks"):
            if last[resource] > first[resource]:
                self._add_violation(
                    f"{client.name} holds {last[resource]} {resource}, up from {first[resource]}"
                )
        if not last["files_removed"]:
            self._add_violation(f"{client.name} left files in /dev/shm")
        sizes = [check["kilobytes"] for check in client.checks]
        self.report.memory[client.name] = sizes
        if len(sizes) > 1 and sizes[-1] > sizes[1] + MEMORY_MARGIN:
            self._add_violation(f"{client.name} grew from {sizes[1]} KiB to {sizes[-1]} KiB")
        self.report.checked["resource checks"] += 1

    def _read_reports(self) -> None:
        for nodeid, client in self._clients.items():
            for message in client.reports():
                self._handle_report(nodeid, client, message)

    def _handle_report(self, nodeid: int, client: Client, message: dict[str, Any]) -> None:
        match message["kind"]:
            case "violation":
                self._add_violation(f"{client.name}: {message['text']}")
            case "history" | "watched" | "too few votes":
                self._pending.append((nodeid, message))
            case "check":
                self.report.counts.update(message["counts"])
                self.report.slowest = max(self.report.slowest, message["slowest"])

    def _verify_histories(self) -> None:
        for log in self._logs.values():
            log.update()
        for nodeid, message in self._pending:
            verifiers = {
                "history": self._verify_tracked,
                "watched": self._verify_watched,
                "too few votes": self._verify_too_few_votes,
            }
            if reason := verifiers[message["kind"]](nodeid, message):
                self._add_violation(f"node {nodeid}: {reason}")
        self._pending.clear()

    def _verify_tracked(self, nodeid: int, message: dict[str, Any]) -> str | None:
        if len(message["events"]) < 2:
            return None  # The connection was lost before the initial state arrived.
        run = self._run(nodeid, message)
        self.report.checked["histories"] += 1
        self.report.checked["events in histories"] += len(message["events"])
        return _history_mismatch(run, message["events"], message)

    def _run(self, nodeid: int, message: dict[str, Any]) -> Run:
        return self._logs[nodeid].runs[self._pids[nodeid].index(message["pid"])]

    def _verify_too_few_votes(self, nodeid: int, message: dict[str, Any]) -> str | None:
        if self._run(nodeid, message).synchronizes(message["since"], message["until"]):
            return None
        return f"quorate with too few votes outside a synchronization: {message}"

    def _verify_watched(self, nodeid: int, message: dict[str, Any]) -> str | None:
        connected, *events = message["events"]
        quorate = connected[2]
        for change in [event for event in events if event[0] == "quorum changed"]:
            if change[1] == quorate:
                return f"two consecutive QuorumChanged events have quorate={quorate}: {message}"
            quorate = change[1]
        logged = [one for run in self._logs[nodeid].runs for one in run.quorum]
        lost = message["ended"] != "closed"
        if reason := find_missed_quorum_change(message["events"], logged, message["until"], lost=lost):
            return reason
        nodelists = [["nodelist", connected[1]], *[event for event in events if event[0] == "nodelist"]]
        reasons = []
        for run in self._logs[nodeid].runs:
            reason = _nodelist_mismatch(run, nodelists, message)
            if reason is None:
                self.report.checked["watched histories"] += 1
                return None
            reasons.append(reason)
        return f"the watcher's history matches no daemon log: {reasons}"


def _history_mismatch(run: Run, events: list[list[Any]], message: dict[str, Any]) -> str | None:
    quorum = [event for event in events if event[0] == "quorum"]
    nodelists = [event for event in events if event[0] == "nodelist"]
    lost = message["ended"] != "closed"
    reason = find_mismatch(quorum, run.quorum, message["until"], lost=lost) if quorum else None
    return reason or _nodelist_mismatch(run, nodelists, message)


def _nodelist_mismatch(run: Run, nodelists: list[list[Any]], message: dict[str, Any]) -> str | None:
    return find_mismatch(
        nodelists, run.nodelists, message["until"], lost=message["ended"] != "closed", starts_early=True
    )


def soak(report: Report, directory: Path) -> None:
    """Start a cluster, run rounds for `report.minutes`, and record the results in `report`."""
    # Without expected_votes corosync 3.1.7 leaves the device out of the expected votes. A node that restarts
    # alone would then be quorate with the device, with 2 of 3 votes.
    config = Config(
        nodes=three_nodes(),
        quorum={"expected_votes": 4},
        device=Device(timeout=4000, sync_timeout=4000),
        totem={"token": TOKEN_TIMEOUT},
    )
    with cluster(config, directory, transports={2: "socket"}) as nodes:
        report.started_at = time.monotonic()
        run = Soak(nodes, directory, report)
        try:
            while report.elapsed < report.minutes * 60:
                run.round()
            run.final_round()
        except (AssertionError, OSError) as error:
            report.violations.append(f"round {report.rounds + 1} failed with {error!r}")
        finally:
            run.stop()
