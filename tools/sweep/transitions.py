"""How to provoke each transition, and how to recognize it in the logs."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from harness.waiting import DeadlineError

from .agenda import Agenda
from .plan import Plan
from .site import Site
from .timeline import CLOCK_TICK, Event, Timeline
from .timing import FAILOVER, HOLD, INTERVAL, SILENCE, STOP_WITHIN, lock_wait

_TIMEOUT = 60.0


@dataclass(frozen=True)
class Transition:
    """A transition that the cluster is ready to make."""

    provoke: Callable[[], object]
    source: str
    nodes: Sequence[int]
    pattern: str
    """The start of the line that one of `nodes` logs when it makes the transition."""
    delay: float
    """The usual time from `provoke` to that line, in seconds."""

    def find(self, timeline: Timeline, since: float) -> Event | None:
        if self.source == "corosync":
            since -= CLOCK_TICK
        for node in self.nodes:
            if event := timeline.last(self.source, node, self.pattern, since=since):
                return event
        return None


@dataclass(frozen=True)
class Stage:
    """A healthy cluster on which a transition is prepared."""

    plan: Plan
    site: Site
    agenda: Agenda
    timeline: Timeline

    @property
    def successors(self) -> list[int]:
        return [node for node in self.plan.setup.nodes if node != self.plan.holder]

    @property
    def neighbor(self) -> int:
        """The node that joins or leaves the ring of the plan's node."""
        return self.plan.node % self.plan.setup.size + 1

    def expect(self, source: str, node: int, pattern: str, since: float | None = None) -> None:
        """Wait for a line that is logged after `since`, or from now on. Raises `DeadlineError`."""
        find = partial(self.timeline.last, source, node, pattern, since=since or time.time())
        if not self.agenda.wait_for(find, _TIMEOUT):
            raise DeadlineError(f"the {source} of node {node} did not log {pattern!r}")


def prepare(stage: Stage) -> Transition:
    """Bring the cluster into the state from which it makes the plan's transition."""
    return _PREPARATIONS[stage.plan.transition](stage)


def _yes(stage: Stage) -> Transition:
    node = stage.plan.node
    stage.site.set_store(node, "fails")
    stage.expect("device", node, "vote False")
    return Transition(partial(stage.site.set_store, node, "works"), "device", [node], "vote", INTERVAL)


def _no(stage: Stage) -> Transition:
    node = stage.plan.node
    stage.expect("device", node, "vote")
    return Transition(partial(stage.site.set_store, node, "fails"), "device", [node], "vote", INTERVAL)


def _register(stage: Stage) -> Transition:
    """A device starts after a clean stop."""
    stopped_at = time.time()
    stage.site.stop("device", stage.plan.node)
    stage.expect("device", stage.plan.node, "exited", since=stopped_at)
    return _restart_device(stage)


def _succeed(stage: Stage) -> Transition:
    """A device takes over the registration of one that was killed."""
    stage.site.signal("device", stage.plan.node, signal.SIGKILL)
    return _restart_device(stage)


def _restart_device(stage: Stage) -> Transition:
    node = stage.plan.node
    stage.agenda.sleep(stage.plan.downtime)
    return Transition(partial(stage.site.start, "device", node), "device", [node], "registered", 0.1)


def _unregister(stage: Stage) -> Transition:
    node = stage.plan.node
    return Transition(partial(stage.site.stop, "device", node), "device", [node], "exited", 0.03)


def _renew(stage: Stage) -> Transition:
    holder = stage.plan.holder
    stage.expect("device", holder, "renewed")
    return Transition(lambda: None, "device", [holder], "renewed", INTERVAL)


def _take_over(stage: Stage) -> Transition:
    holder = stage.plan.holder
    stage.expect("device", holder, "renewed")
    provoke = partial(stage.site.set_store, holder, "fails")
    return Transition(provoke, "device", stage.successors, "took over", SILENCE + 0.6 * INTERVAL)


def _grow(stage: Stage) -> Transition:
    neighbor = stage.neighbor
    stage.site.change_sides(neighbor)
    stage.expect("corosync", neighbor, r"Members\[1\]")
    pattern = rf"Sync members\[{stage.plan.setup.size}\]"
    return Transition(
        partial(stage.site.change_sides, neighbor), "corosync", [stage.plan.node], pattern, 0.15
    )


def _shrink(stage: Stage) -> Transition:
    provoke = partial(stage.site.change_sides, stage.neighbor)
    return Transition(provoke, "corosync", [stage.plan.node], "Sync members", FAILOVER - HOLD / 2)


def _reload(stage: Stage) -> Transition:
    node = stage.plan.node
    return Transition(partial(stage.site.reload, node), "corosync", [node], "Config reload requested", 0.03)


def _hand_over(stage: Stage) -> Transition:
    """A waiting node gets the lock from a holder that stops."""
    provoke = partial(stage.site.stop, "lock", stage.plan.holder)
    return Transition(provoke, "lock", stage.successors, "granted", _stop_time(stage.plan))


def _release(stage: Stage) -> Transition:
    provoke = partial(stage.site.stop, "lock", stage.plan.holder)
    return Transition(provoke, "lock", [stage.plan.holder], "exited", _stop_time(stage.plan))


def _stop_time(plan: Plan) -> float:
    return STOP_WITHIN if plan.runner == "command" else 0.7 * STOP_WITHIN


def _acquire(stage: Stage) -> Transition:
    """A waiting node takes the lock from a holder that was cut off and has lost its store."""
    holder = stage.plan.holder
    has_device = stage.plan.setup.has_device
    delay = FAILOVER + lock_wait(has_device=has_device)
    if has_device:
        stage.site.set_store(holder, "fails")
        stage.expect("device", stage.successors[0], f"vote True node {stage.successors[0]} holds")
    return Transition(partial(stage.site.change_sides, holder), "lock", stage.successors, "granted", delay)


_PREPARATIONS: dict[str, Callable[[Stage], Transition]] = {
    "yes": _yes,
    "no": _no,
    "register": _register,
    "succeed": _succeed,
    "unregister": _unregister,
    "renew": _renew,
    "take-over": _take_over,
    "grow": _grow,
    "shrink": _shrink,
    "reload": _reload,
    "hand-over": _hand_over,
    "release": _release,
    "acquire": _acquire,
}
