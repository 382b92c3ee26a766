"""Check that the simulator gives the same results and events as corosync for any sequence of calls.

A state machine makes each call, valid or not, on both daemons and compares the results or errors. Once both
daemons have settled, it also compares their `getinfo` results and the sequence of events on each connection.
The daemons have different ring ids, so we replace each daemon's current ring id with a placeholder.
"""

from __future__ import annotations

import contextlib
import dataclasses
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, rule

from fuzz.target import Target
from harness import leftovers
from harness.config import Config, Device
from harness.daemon import Daemon, one_node
from votequorum_ipc import CsError, RingId
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig
from votequorum_ipc.fuzzing.calling import AnyClient, Caller, client_of
from votequorum_ipc.strategies.calls import Call, calls
from votequorum_ipc.testing import simulated_cluster_in_thread

SETTLE_TIMEOUT: Final = 3.0
"""How many seconds to wait for the daemons to agree.

We have to wait because corosync responds to a request before it applies the change.
"""

MAX_VOTES: Final = 2**30
"""We skip calls that set more votes than this, so that the sum of the votes fits in 32 bits.

The model reproduces corosync's truncation of the quorum to 8 bits, but not the overflow of its sums.
"""

CURRENT_RING: Final = RingId(0, 0)
"""A placeholder for the current ring id.

The two daemons have different ring ids, so we substitute this value before we compare their events.
"""


class Disagreement(AssertionError):
    """The simulator behaved differently from corosync."""


class Side(Caller):
    """One of the two daemons, and the connections to it."""

    def __init__(self, connect: Callable[[str], AnyClient]) -> None:
        """Open a separate connection for our own `getinfo` calls, and query the current ring id."""
        super().__init__(connect)
        self.observer: Any = connect("votequorum")
        self.ring = self.ring_id()

    def state(self) -> tuple[Any, dict[tuple[str, int], int]]:
        """Return the result of `getinfo`, and the number of queued events on each connection."""
        return self.observer.getinfo(), {key: _queued_events(client) for key, client in self.clients.items()}

    def events(self) -> dict[tuple[str, int], list[Any]]:
        """Consume and return the queued events, replacing the current ring id with `CURRENT_RING`."""
        events = {}
        for key, client in self.clients.items():
            count = _queued_events(client)
            events[key] = [self._comparable(client.next_event()) for _ in range(count)]
        return events

    def _comparable(self, event: Any) -> Any:
        if getattr(event, "ring_id", None) == self.ring:
            return dataclasses.replace(event, ring_id=CURRENT_RING)
        if getattr(event, "ring_seq", None) == self.ring.seq:
            return dataclasses.replace(event, ring_seq=0)
        return event

    def close(self) -> None:
        """Close all connections."""
        super().close()
        with self.observer:
            pass


def _queued_events(client: AnyClient) -> int:
    return client._handle.connection.queued_events()


class Differential:
    """A fuzzing session that compares the simulator with a real corosync daemon.

    Each test case gets a fresh simulator.
    """

    def __init__(self, daemon: Daemon) -> None:
        self.daemon = daemon
        self._pristine: Any = None
        self._stack = contextlib.ExitStack()

    def check(self, case: tuple[Call | tuple[str, int], ...]) -> None:
        """Run a sequence of calls and disconnects."""
        self.begin()
        try:
            for step in case:
                self.step(step)
        finally:
            self.finish()

    def begin(self) -> None:
        """Start a simulator, and connect to both daemons."""
        config = ClusterConfig.of(1, device=DeviceConfig(votes=1))
        cluster = self._stack.enter_context(
            simulated_cluster_in_thread(config=config, transport=self.daemon.config.transport)
        )
        address = cluster.address(1)
        self.real = self._stack.enter_context(contextlib.closing(Side(self._connect_real)))
        self.simulated = self._stack.enter_context(
            contextlib.closing(Side(lambda service: client_of(service, address)))
        )
        self._pristine, _ = self.simulated.state()
        try:
            self._settle("the start")
        except Exception:
            self.finish()
            raise

    def _connect_real(self, service: str) -> AnyClient:
        with self.daemon.namespace():
            return client_of(service, None)

    def step(self, step: Call | tuple[str, int]) -> None:
        """Perform one step on both daemons, and compare the results."""
        if isinstance(step, Call):
            votes = max(step.arguments.get("votes", 0), step.arguments.get("expected_votes", 0))
            if votes > MAX_VOTES:
                return
            results = [side.make(step) for side in (self.real, self.simulated)]
            if results[0] != results[1]:
                raise Disagreement(
                    f"{step}: corosync returned {results[0]!r}, but the simulator returned {results[1]!r}"
                )
        else:
            for side in (self.real, self.simulated):
                side.hang_up(*step)
        self._settle(step)

    def _settle(self, step: object) -> None:
        until = time.monotonic() + SETTLE_TIMEOUT
        while (real := self.real.state()) != (simulated := self.simulated.state()):
            if time.monotonic() > until:
                raise Disagreement(
                    f"after {step}:\ncorosync reports {real},\nbut the simulator reports {simulated}"
                )
            time.sleep(0.002)
        events = [side.events() for side in (self.real, self.simulated)]
        if events[0] != events[1]:
            raise Disagreement(
                f"after {step}:\ncorosync sent {events[0]},\nbut the simulator sent {events[1]}"
            )

    def finish(self) -> None:
        """Close everything, and restart corosync if its state has changed."""
        state = None
        with contextlib.suppress(CsError):
            state, _ = self.real.state()
        self._stack.close()
        if state != self._pristine:
            self.daemon.restart()


def machine(
    session: Differential, on_complete: Callable[[tuple[Any, ...]], None]
) -> type[RuleBasedStateMachine]:
    """Return a state machine class for a session. `on_complete` is called with each completed sequence."""

    class Machine(RuleBasedStateMachine):
        def __init__(self) -> None:
            super().__init__()
            self.steps: list[Call | tuple[str, int]] = []
            try:
                session.begin()
            except Exception:
                on_complete(())  # hypothesis won't call `teardown`.
                raise

        @rule(call=calls())
        def call(self, call: Call) -> None:
            self.steps.append(call)
            session.step(call)

        @rule(service=st.sampled_from(["votequorum", "quorum"]), number=st.integers(0, 2))
        def hang_up(self, service: str, number: int) -> None:
            self.steps.append((service, number))
            session.step((service, number))

        def teardown(self) -> None:
            on_complete(tuple(self.steps))
            session.finish()

    return Machine


@contextlib.contextmanager
def _session() -> Iterator[Differential]:
    leftovers.reap()
    with (
        tempfile.TemporaryDirectory(prefix="fuzz-differential-") as directory,
        one_node(Config(device=Device()), Path(directory)) as daemon,
    ):
        yield Differential(daemon)


TARGETS = [
    Target(
        name="differential",
        property=__doc__ or "",
        cases=st.lists(calls(), max_size=20).map(tuple),
        session=_session,
        machine=machine,
        examples=8,
        needs_corosync=True,
    )
]
