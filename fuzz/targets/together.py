"""Check that corosync keeps running, and responds within 5 s, when two clients race with a membership change.

In each case, two clients send requests to one of three nodes while a fault occurs: another node dies or
rejoins, the network is partitioned or healed, or the node itself is killed or shut down and then restarted.
The clients repeat their steps until the fault is over, and may disconnect at any step. They send only valid
requests and follow the transport protocol, so any failure must be due to ordering or timing. We exclude the
inputs that trigger known bugs.
"""

from __future__ import annotations

import contextlib
import itertools
import signal
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from hypothesis import strategies as st

from fuzz.edges import Edges, edges_of_daemons
from fuzz.known import Known, signature
from fuzz.target import Target
from fuzz.targets.corosync import TRIALS, CorosyncFailed, Died, end_of_log, failure_of, limit_memory
from harness import leftovers
from harness.cluster import Cluster, cluster, three_nodes
from harness.config import Config, Device
from votequorum_ipc._addresses import KNOWN_SERVICES
from votequorum_ipc.fuzzing.attacker import Attacker
from votequorum_ipc.strategies.attacks import describe, without_excluded
from votequorum_ipc.strategies.messages import Frame, valid
from votequorum_ipc.strategies.steps import Close, Connect, Handshake, Pause, Send, Step
from votequorum_ipc.wire import Kind
from votequorum_ipc.wire.votequorum import QDEVICE_REGISTER

ATTACKED: Final = 1
"""The id of the node that the clients connect to."""

REPEAT_DELAY: Final = 0.005
"""Seconds between repetitions of a client's steps. This avoids a busy loop while the node is down."""

_MAX_VALUE_LENGTH: Final = 4096
_MAX_NAME_LENGTH: Final = 254

_CONNECTIONS_PER_CLIENT: Final = 2


def _number(step: Step) -> int:
    """Return a step's connection number. We never generate the steps that don't have one."""
    assert not isinstance(step, Handshake | Pause)
    return step.connection


def _shifted(step: Step, by: int) -> Step:
    assert not isinstance(step, Handshake | Pause)
    return replace(step, connection=step.connection + by)


@dataclass(frozen=True)
class Together:
    """The steps of two concurrent clients, and a fault to inject while they run."""

    first: tuple[Step, ...]
    second: tuple[Step, ...]
    meanwhile: str
    """The name of the fault to inject while the clients run. This must be a key of `FAULTS`."""

    def joined(self) -> tuple[Step, ...]:
        """Return both clients' steps as one sequence, with the second client's connections renumbered."""
        return (*self.first, *(_shifted(step, _CONNECTIONS_PER_CLIENT) for step in self.second))

    def with_steps(self, joined: Sequence[Step]) -> Together:
        """Return a copy with different steps. The steps must be in the format that `joined()` returns."""
        first = []
        second = []
        for step in joined:
            if _number(step) < _CONNECTIONS_PER_CLIENT:
                first.append(step)
            else:
                second.append(_shifted(step, -_CONNECTIONS_PER_CLIENT))
        return Together(tuple(first), tuple(second), self.meanwhile)


def _nothing(nodes: Cluster) -> None:
    pass


def _kill_another(nodes: Cluster) -> None:
    if nodes[3].alive:
        nodes[3].kill()


def _start_another(nodes: Cluster) -> None:
    if not nodes[3].alive:
        nodes[3].start()


def _kill_and_start(nodes: Cluster) -> None:
    nodes[ATTACKED].discard()
    _start(nodes)


def _shut_down_and_start(nodes: Cluster) -> None:
    nodes[ATTACKED].stop()
    _start(nodes)


def _start(nodes: Cluster) -> None:
    nodes[ATTACKED].start()
    nodes[ATTACKED].wait_ready()
    # Set the limit only once the daemon is ready. Otherwise, it would apply to the daemon's launcher.
    limit_memory(nodes[ATTACKED].pid)


FAULTS: Final[dict[str, Callable[[Cluster], None]]] = {
    "nothing": _nothing,
    "another node dies": _kill_another,
    "another node comes back": _start_another,
    "the network is cut": lambda nodes: nodes.isolate(2),
    "the network heals": lambda nodes: nodes.heal(),
    "the node is killed and started": _kill_and_start,
    "the node is shut down and started": _shut_down_and_start,
}
"""The faults that a case can inject. The keys appear in stored failures, so they must not change."""


class TwoClients:
    """A fuzzing session that runs two concurrent clients against a real three-node cluster."""

    def __init__(self, nodes: Cluster, edges: Edges | None = None) -> None:
        self._nodes = nodes
        self.edges = edges
        self._known = Known()
        self.keep_in = self._known.keep_in

    def check(self, case: Together) -> None:
        """Run both clients during the fault, and raise `CorosyncFailed` if the cluster did not survive."""
        try:
            self._run_concurrently(case)
            self._check_alive(case.meanwhile)
            self._probe()
        except Exception:
            self._restart_cluster()
            raise

    def _restart_cluster(self) -> None:
        self._nodes.discard()
        for node in self._nodes:
            # Delete the log, so that this failure doesn't show up in the next failure report.
            node.log.unlink(missing_ok=True)
        self._nodes.heal()
        self._nodes.start()
        limit_memory(self._nodes[ATTACKED].pid)

    def _run_concurrently(self, case: Together) -> None:
        fault_done = threading.Event()
        clients = [
            threading.Thread(target=self._attack, args=[steps, fault_done])
            for steps in (case.first, case.second)
        ]
        for client in clients:
            client.start()
        try:
            FAULTS[case.meanwhile](self._nodes)
        finally:
            fault_done.set()
            for client in clients:
                client.join()

    def summary(self) -> str:
        """Report the daemons' edge coverage, if they are instrumented."""
        if self.edges and self._has_coverage():
            return f"{self.edges.reached:,} edges"
        return ""

    def _has_coverage(self) -> bool:
        if self.edges:
            self.edges.take()
        return bool(self.edges and self.edges.reached)

    def end(self) -> None:
        """Stop instrumented daemons cleanly, so that they save their line coverage."""
        if self._has_coverage():
            for node in self._nodes:
                if node.alive:
                    node.signal(signal.SIGTERM)
            for node in self._nodes:
                node.stop()

    # --- Continuing after a failure ---

    def unknown_part(self, case: Together) -> Together:
        """Remove any steps that would trigger a known bug, even if the bug needs steps from both clients."""
        return case.with_steps(self._known.unknown_part(case.joined()))

    def label(self, case: Together) -> str:
        """Return a label for the known bugs that this case would trigger, or "" if there are none."""
        return self._known.label(case.joined())

    def learn(self, case: Together, until: float) -> tuple[Together, str]:
        """Rerun a failing case, and add it to the known bugs if it fails again.

        We make up to `TRIALS` attempts. If they all pass, we assume that earlier cases caused the original
        failure.
        """
        combination = signature(case.joined())
        if any(self._fails(case) for _ in range(TRIALS)):
            self._known.add(combination)
        return case, f"features: {sorted(combination)}"

    def _fails(self, case: Together) -> bool:
        try:
            self.check(case)
        except CorosyncFailed:
            return True
        return False

    def _attack(self, steps: Sequence[Step], fault_done: threading.Event) -> None:
        attacker = Attacker()
        with self._nodes[ATTACKED].namespace():
            try:
                attacker.perform(steps)
                while not fault_done.wait(REPEAT_DELAY):
                    # Close the old connections first. Otherwise, a request for another service could be sent
                    # on a leftover cfg connection, where its id might mean "shut down".
                    attacker.close()
                    attacker.perform(steps)
            finally:
                attacker.close()

    def _check_alive(self, meanwhile: str) -> None:
        # Skip node 3, because we may have killed it deliberately.
        for nodeid in (ATTACKED, 2):
            if not self._nodes[nodeid].alive:
                raise Died(f"node {nodeid}, while {meanwhile}{end_of_log(self._nodes[nodeid])}")

    def _probe(self) -> None:
        daemon = self._nodes[ATTACKED]
        daemon.wait_ready()
        with daemon.namespace():
            failure = failure_of(daemon)
        if failure is not None:
            raise failure


# --- Strategies ---


def _harmless(frame: Frame) -> bool:
    """Return whether a request can be sent without triggering a known bug."""
    if frame.fields.get("value_len", 0) > _MAX_VALUE_LENGTH:
        return False
    names = [value for value in frame.fields.values() if isinstance(value, str | bytes)]
    return all(len(name) <= _MAX_NAME_LENGTH for name in names)


def _clients() -> st.SearchStrategy[tuple[Step, ...]]:
    visits = st.lists(st.one_of([_visits(service) for service in KNOWN_SERVICES]), min_size=1, max_size=4)
    clients = visits.map(lambda steps: without_excluded(tuple(itertools.chain(*steps))))
    # A client must stay connected until its registration is answered, and these clients never wait.
    return clients.map(lambda steps: without_excluded(steps, [("votequorum", QDEVICE_REGISTER.id)]))


def _visits(service: str) -> st.SearchStrategy[tuple[Step, ...]]:
    """Generate steps that connect to a service, send valid requests, and optionally disconnect."""
    requests = valid(services=(service,), kinds=(Kind.REQUEST,)).filter(_harmless)
    sends = st.lists(requests.map(lambda frame: Send(0, frame.data, about=describe(frame))), max_size=8)
    return st.builds(
        lambda number, sent, end: tuple(
            _shifted(step, number) for step in (Connect(0, service), *sent, *end)
        ),
        st.integers(0, _CONNECTIONS_PER_CLIENT - 1),
        sends,
        st.sampled_from([(), (Close(0),)]),
    )


@contextlib.contextmanager
def _session() -> Iterator[TwoClients]:
    leftovers.reap()
    config = Config(nodes=three_nodes(), device=Device())
    with (
        edges_of_daemons() as edges,
        tempfile.TemporaryDirectory(prefix="fuzz-together-") as directory,
        cluster(config, Path(directory)) as nodes,
    ):
        limit_memory(nodes[ATTACKED].pid)
        session = TwoClients(nodes, edges)
        try:
            yield session
        finally:
            session.end()


TARGETS = [
    Target(
        name="corosync-together",
        property=__doc__ or "",
        cases=st.builds(Together, _clients(), _clients(), st.sampled_from(sorted(FAULTS))),
        session=_session,
        examples=3,
        needs_corosync=True,
        names={"Together": Together},
    )
]
