"""Simulates a lock under faults, and checks that two members never run their command at the same time.

Each seed produces one history. Half of the histories start with one of the `SCENARIOS` (which would
break a simpler protocol) and continue with random faults. The rest consist only of random faults. At the end,
we repair everything and check that some member runs the command.

The members use the real `rules` and `settings` of `votequorum_ipc._running`. The cluster around them is
modeled in `corosync.py`.
"""

from __future__ import annotations

import dataclasses
import functools
import random
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from votequorum_ipc._running.rules import HEARTBEAT, Contender, Message, MessageKind, Terms, _PeerTerms
from votequorum_ipc._running.settings import is_majority, unsafe_reason
from votequorum_ipc.types import NodeInfo, RingId

from .corosync import DEVICE_VOTE_LIFETIME, Callback, Corosync, Ring

STOP_WITHIN: Final = 10.0
"""The seconds that the command has to exit after SIGTERM."""

TERMS: Final = Terms(lease=10.0, stop_within=STOP_WITHIN)
TERMS_WITH_DEVICE: Final = Terms(lease=25.0, stop_within=STOP_WITHIN, device=DEVICE_VOTE_LIFETIME)
"""The lock's timing parameters, without and with a quorum device."""

# Delays, in seconds.
CPG_LATENCY: Final = 0.001
MAX_QUORUM_LATENCY: Final = 0.01
SUPERVISOR_LATENCY: Final = 0.01  # until the supervisor notices that `run` is dead
PROMPT_EXIT: Final = 0.02  # until a well-behaved command exits after SIGTERM
MAX_KILL_DELAY: Final = 0.3  # until a command is dead, after the stop timeout
QUICK_RESTART: Final = 0.1
CONDITION_INTERVAL: Final = 0.02  # between two checks in `ScenarioContext.when`
FOREVER: Final = 1e9

STOPPED_REPEATS: Final = 4
"""How many times a supervisor sends STOPPED."""

STARTUP_TIME: Final = 14
"""The seconds until the first member has the lock, in addition to the quiet period."""

FAULT_DURATION: Final = 45
"""For how many seconds the last fault remains in place."""

RECOVERY_INTERVAL: Final = 5
"""The seconds between two checks for a holder, after the final repair."""


@dataclasses.dataclass(eq=False)
class Work:
    """One run of the command."""

    member: Member
    deadline: float
    """The deadline that the supervisor enforces."""
    is_stopping: bool = False
    """Whether the command has been told to stop."""
    stopped_by_run: bool = False
    """Whether `run` requested the stop, as opposed to the supervisor acting on its own."""

    def describe(self) -> str:
        if self.is_stopping:
            return f"{self.member.id} (stopping)"
        return self.member.id


def _inform_of_quiet_period(contender: Contender, quiet_period: float, now: float) -> None:
    """Make a contender behave as if a peer had just announced this quiet period."""
    contender._peer_terms[""] = _PeerTerms(quiet_period, now)


class Member:
    """A `run` process. It gets events with a delay, and can be frozen or killed (unlike its supervisor)."""

    def __init__(self, world: World, node: int, name: str) -> None:
        self.world = world
        self.node = node
        self.id = name
        self.contender = Contender(name, world.terms, world.now)
        _inform_of_quiet_period(self.contender, world.longest_quiet_period, world.now)
        self.alive = True
        self.frozen = False
        self.is_version_0_1 = node in world.old_nodes
        """Whether this member follows the rules of version 0.1, which has no `majority_ring`."""
        self.joined_generation = 0
        """The `Daemon.generation` at the time of our last join request."""
        self.work: Work | None = None
        self.is_exiting = False
        """Whether this process has been asked to exit."""
        self.unreported_exit: Work | None = None
        """A command that has exited while this process was frozen or dead."""
        self._cpg_events: list[Callback] = []
        self._quorum_events: list[Callback] = []
        world.after(world.random.random() * HEARTBEAT, self._tick)

    # --- events from corosync (the `Client` protocol) ---

    def on_ring(self, ring: RingId) -> None:
        self._enqueue(self._cpg_events, CPG_LATENCY, self.contender.on_ring, ring)

    def on_quorum(self, ring: Ring, info: NodeInfo) -> None:
        delay = self.world.random.random() * MAX_QUORUM_LATENCY
        self._enqueue(self._quorum_events, delay, self._handle_quorum, ring, info)

    def _handle_quorum(self, ring: Ring, info: NodeInfo, now: float) -> None:
        self.contender.on_quorum(ring.id, info.quorate, now)
        members = [node + 1 for node in ring.members]
        if not self.is_version_0_1 and is_majority(members, self.world.nodelist, self.world.device):
            self.contender.majority_ring = ring.id
        if info.quorum:  # A node that has just started has not decided anything yet.
            self.contender.set_unsafe(unsafe_reason(info, self.world.nodelist))

    def on_message(self, node: int, message: Message) -> None:
        self._enqueue(self._cpg_events, CPG_LATENCY, self.contender.on_message, message, node)

    def on_disconnect(self) -> None:
        self._enqueue(self._cpg_events, CPG_LATENCY, self.contender.on_disconnect)

    def _enqueue(
        self, queue: list[Callback], delay: float, function: Callable[..., None], *args: Any
    ) -> None:
        """Queue an event, and dispatch the queue after `delay` seconds."""
        queue.append(Callback(function, args))
        self.world.after(delay, self._dispatch, queue)

    def _dispatch(self, queue: list[Callback]) -> None:
        if self.alive and not self.frozen:
            events = queue[:]
            queue.clear()
            for function, args in events:
                function(*args, self.world.now)
                self._apply_decisions()

    # --- actions ---

    def _tick(self) -> None:
        if self.alive:
            if not self.frozen:
                self._poll()
            self.world.after(HEARTBEAT, self._tick)

    def _poll(self) -> None:
        """Join the group if corosync has restarted, and run the contender's timers."""
        daemon = self.world.daemons[self.node]
        if daemon.up and self.joined_generation != daemon.generation:
            self.joined_generation = daemon.generation
            self.world.join(self.node, self)
        self.contender.tick(self.world.now)
        self._apply_decisions()

    def _apply_decisions(self) -> None:
        """Send the contender's messages, and start, extend or stop the command to match its deadline."""
        contender = self.contender
        world = self.world
        if contender.deadline is not None and world.now >= contender.deadline:
            contender.tick(world.now)
        if contender.deadline is None:
            if self.work is not None:
                world.stop_work(self.work, contender.reason, by_run=True)
        elif self.work is None:
            self.work = world.start_work(self, contender.deadline)
        else:
            world.move_deadline(self.work, contender.deadline)
        # Send messages last, so that the supervisor learns of a shorter deadline before other members do.
        for message in contender.outgoing:
            world.request(self.node, message)
        contender.outgoing.clear()
        if contender.finished and self.alive:
            self._exit("exits")

    def on_work_exit(self, work: Work) -> None:
        """Handle the supervisor's report that the command has stopped.

        The supervisor notifies the group itself if this process is dead, or was frozen when the deadline
        passed.
        """
        if self.alive and not self.frozen:
            self.work = None
            self.contender.on_work_stopped(self.world.now, final=self.is_exiting)
            self._apply_decisions()
        else:
            self.unreported_exit = work
            if not (self.alive and work.stopped_by_run):
                self.world.send_stopped(self)

    # --- faults ---

    def shut_down(self) -> None:
        """Shut down cleanly."""
        if self.alive and not self.frozen:
            self.world.log_event(f"{self.id} is asked to exit")
            self.is_exiting = True
            if self.work is not None:
                self.world.stop_work(self.work, "asked to exit", by_run=True)
            else:
                self.contender.on_work_stopped(self.world.now, final=True)
                self._apply_decisions()

    def kill(self) -> None:
        if self.alive:
            self._exit("is killed")
            if self.work is not None:
                self.world.after(SUPERVISOR_LATENCY, self.world.stop_work, self.work, "its `run` was killed")

    def _exit(self, description: str) -> None:
        self.world.log_event(f"{self.id} {description}")
        self.alive = False
        self.world.members.remove(self)
        clients = self.world.daemons[self.node].clients
        if self in clients:
            clients.remove(self)

    def freeze(self, seconds: float) -> None:
        self.world.log_event(f"{self.id} is frozen for {seconds:.1f} s")
        self.frozen = True
        self.world.after(seconds, self._thaw)

    def _thaw(self) -> None:
        self.frozen = False
        if not self.alive:
            return
        self.world.log_event(f"{self.id} thaws")
        steps = [
            self._poll,
            lambda: self._dispatch(self._cpg_events),
            lambda: self._dispatch(self._quorum_events),
        ]
        if self.unreported_exit:
            steps.append(functools.partial(self.on_work_exit, self.unreported_exit))
            self.unreported_exit = None
        self.world.random.shuffle(steps)
        for step in steps:
            step()


class World(Corosync):
    """The cluster and the lock's members. Records a violation if two commands ever run simultaneously."""

    def __init__(self, seed: int, nodes: int, *, device: int = 0) -> None:
        super().__init__(seed, nodes, device=device)
        self.nodelist = {f"nodelist.node.{node}.nodeid": node + 1 for node in range(nodes)}
        self.terms = TERMS_WITH_DEVICE if device else TERMS
        self.longest_quiet_period = self.terms.quiet_period
        """The longest quiet period so far. We tell new members about it, because a real newcomer couldn't
        know it, and docs/operations/run.md lists that case as unsupported."""
        self.members: list[Member] = []
        self.old_nodes: set[int] = set()
        """The nodes that have not been upgraded from version 0.1."""
        self.works: list[Work] = []
        self.healed = False
        self.stops_immediately = False
        """Whether commands always exit promptly after SIGTERM."""
        self._member_count = 0

    def unless_healed(self, function: Callable[..., None], *args: Any) -> None:
        """Inject a scheduled fault, unless the final repair has already happened."""
        if not self.healed:
            function(*args)

    def reload(self, lease: float, unaware: Member | None = None) -> None:
        """Change the lease time, and let every member except `unaware` read the new value."""
        self.log_event(f"a lease lasts {lease:g} s")
        self.terms = dataclasses.replace(self.terms, lease=lease)
        self.longest_quiet_period = max(self.longest_quiet_period, self.terms.quiet_period)
        for member in self.members:
            if member is not unaware:
                member.contender.terms = self.terms

    def thaw(self, node: int) -> None:
        """Resume a node, and let its members catch up on any reload that they missed."""
        super().thaw(node)
        for member in self.members:
            if member.node == node:
                member.contender.terms = self.terms

    def ensure_member(self, node: int) -> None:
        if not any(member.node == node for member in self.members):
            self.start_member(node)

    def start_member(self, node: int) -> Member:
        """Start `run` on a node."""
        self._member_count += 1
        member = Member(self, node, f"{'abcdef'[node]}{self._member_count}")
        self.members.append(member)
        self.log_event(f"{member.id} starts on {node}")
        return member

    def start_work(self, member: Member, deadline: float) -> Work:
        """Start the command, and record a violation if it is already running elsewhere."""
        work = Work(member, deadline)
        self.log_event(f"WORK starts by {member.id}, until {deadline:.2f}")
        if self.works:
            others = ", ".join(other.describe() for other in self.works)
            self.violation = f"the command runs concurrently on {member.id} and {others}"
            self.log_event(f"*** {self.violation}")
        self.works.append(work)
        self.after(deadline - self.now, self._enforce_deadline, work)
        return work

    def move_deadline(self, work: Work, deadline: float) -> None:
        """Move the supervisor's deadline."""
        is_earlier = deadline < work.deadline
        work.deadline = deadline
        if is_earlier:
            self.after(deadline - self.now, self._enforce_deadline, work)

    def _enforce_deadline(self, work: Work) -> None:
        if not work.is_stopping:
            if self.now < work.deadline:
                self.after(work.deadline - self.now, self._enforce_deadline, work)
            else:
                self.stop_work(work, "its deadline has passed")

    def stop_work(self, work: Work, reason: str, *, by_run: bool = False) -> None:
        """Send SIGTERM to the command. It may take until just after the stop timeout to exit."""
        if not work.is_stopping:
            work.is_stopping = True
            work.stopped_by_run = by_run
            self.log_event(f"WORK by {work.member.id} receives SIGTERM: {reason}")
            late = STOP_WITHIN + self.random.random() * MAX_KILL_DELAY
            seconds = self.random.choice((PROMPT_EXIT, STOP_WITHIN / 2, late, late, late))
            if self.stops_immediately:
                seconds = PROMPT_EXIT
            self.after(seconds, self._on_work_exit, work)

    def _on_work_exit(self, work: Work) -> None:
        self.works.remove(work)
        self.log_event(f"WORK by {work.member.id} has ended")
        work.member.on_work_exit(work)

    def send_stopped(self, member: Member, times: int = STOPPED_REPEATS) -> None:
        """Have the supervisor send STOPPED on behalf of a dead or frozen `run` process."""
        if times:
            message = Message(MessageKind.STOPPED, member.id, None, self.now, self.terms)
            self.request(member.node, message)
            self.after(HEARTBEAT, self.send_stopped, member, times - 1)

    def holder(self) -> Member | None:
        """Return the member whose command is running and hasn't been told to stop."""
        return next((work.member for work in self.works if not work.is_stopping), None)


# --- scenarios that would break a simpler protocol ---
#
# Their times are in seconds. A failover takes about 7.5 s, and the lease and the stop timeout 10 s each. With
# a quorum device, the lease takes 25 s.


class ScenarioContext:
    """The context for a scenario: the lock holder, the other nodes in random order, and timing helpers."""

    def __init__(self, world: World, holder: Member) -> None:
        self.world = world
        self.holder = holder
        self.node = holder.node
        self.random = world.random
        self.others = [node for node in range(len(world.daemons)) if node != holder.node]
        self.random.shuffle(self.others)

    def jittered(self, seconds: float) -> float:
        """Return `seconds`, give or take 20%."""
        return seconds * self.random.uniform(0.8, 1.2)

    def later(self, seconds: float, function: Callable[..., None], *args: Any) -> None:
        """Call `function` after roughly `seconds`, unless the final repair comes first."""
        self.world.after(self.jittered(seconds), self.world.unless_healed, function, *args)

    def isolate(self, node: int) -> None:
        self.world.partition({node}, set(range(len(self.world.daemons))) - {node})

    def when(self, seconds: float, condition: Callable[[], bool], action: Callable[[], None]) -> None:
        """Call `action` as soon as `condition` is true. Give up after `seconds`."""
        if condition():
            action()
        elif seconds > 0:
            self.world.after(CONDITION_INTERVAL, self.when, seconds - CONDITION_INTERVAL, condition, action)


def frozen_corosync(context: ScenarioContext) -> None:
    """corosync freezes on the holder's node, and never finds out that it lost quorum."""
    context.world.freeze(context.node)
    context.later(context.random.choice((9, 12, 30, 45)), context.world.thaw, context.node)


def thawed_for_a_moment(context: ScenarioContext) -> None:
    """A node freezes and is dropped from the ring. It thaws, sends with a stale token, and then dies."""
    thaw_after = 8.5  # The others have formed a new ring by then.
    context.world.freeze(context.node)
    context.world.kill(context.others[0])
    context.world.after(QUICK_RESTART, context.world.start, context.others[0])
    context.world.after(thaw_after, context.world.thaw, context.node)
    context.world.after(thaw_after + 0.2, context.world.kill, context.node)


def messages_from_the_past(context: ScenarioContext) -> None:
    """The holder's messages get stuck in a broken ring, and are delivered after another node takes over."""

    def reconnect() -> None:
        context.world.heal()
        context.world.thaw(context.node)

    context.isolate(context.node)
    context.later(3, context.world.freeze, context.node)
    context.later(40, reconnect)


def restarted_corosync(context: ScenarioContext) -> None:
    """corosync is killed on the holder's node, and restarts immediately."""
    context.world.kill(context.node)
    context.world.after(QUICK_RESTART, context.world.start, context.node)


def killed_run(context: ScenarioContext) -> None:
    """`run` is killed, and its command takes a while to exit."""
    context.holder.kill()


def first_run_elsewhere(context: ScenarioContext) -> None:
    """The holder is isolated, and the lock's only other member then starts in the quorate partition."""
    for member in context.world.members[:]:
        if member is not context.holder:
            member.kill()
    context.isolate(context.node)
    context.later(8, context.world.start_member, context.others[0])


def healed_soon(context: ScenarioContext) -> None:
    """The holder is isolated, and reconnects while its command is still stopping."""
    context.isolate(context.node)
    context.later(11, context.world.heal)


def healed_late(context: ScenarioContext) -> None:
    """The holder is isolated, another node takes over, and then the old holder reconnects."""
    context.isolate(context.node)
    context.later(40, context.world.heal)


def broken_link(context: ScenarioContext) -> None:
    """Two nodes cannot reach each other, but both can reach all the other nodes."""
    context.world.drop_packets(context.node, context.others[:1])
    context.world.drop_packets(context.others[0], [context.node])
    context.later(60, context.world.heal)


def waiter_changes_sides(context: ScenarioContext) -> None:
    """A waiting node rejoins after a long isolation, at the same moment that the holder is isolated."""
    context.isolate(context.others[0])
    context.later(35, context.isolate, context.node)


def frozen_run(context: ScenarioContext) -> None:
    """`run` is frozen, and thaws after another member has taken the lock."""
    context.holder.freeze(context.jittered(60))


def frozen_run_isolated(context: ScenarioContext) -> None:
    """While `run` is frozen, its node is isolated and then reconnected."""
    context.holder.freeze(context.jittered(25))
    context.later(3, context.isolate, context.node)
    context.later(15, context.world.heal)


def unheard_claim(context: ScenarioContext) -> None:
    """The next holder's multicasts are lost, so no other node sees its claim. It is then isolated."""
    world = context.world
    old_holder = context.holder
    muted = context.others[0]
    context.holder.shut_down()
    world.log_event(f"multicasts of {muted} are lost")
    world.set_muted(muted, True)
    context.when(
        30,
        lambda: world.holder() not in (None, old_holder),
        lambda: context.isolate(world.works[0].member.node),
    )


def unheard_claim_after_waiting(context: ScenarioContext) -> None:
    """Like `unheard_claim`, but the claim follows a quiet period instead of a clean release."""
    world = context.world
    old_holder = context.holder
    muted = context.others[0]
    context.holder.kill()
    # `heal` replaces this list, so any repair of the network in the meantime cancels the fault.
    is_muted = world.is_muted

    def drop_multicasts() -> None:
        is_muted[muted] = True

    world.after(world.terms.quiet_period - 0.5, world.unless_healed, drop_multicasts)
    context.when(
        world.terms.quiet_period + 15,
        lambda: world.holder() not in (None, old_holder),
        lambda: context.isolate(world.works[0].member.node),
    )


def killed_at_its_start(context: ScenarioContext) -> None:
    """The next holder is killed just as it starts the command."""
    old_holder = context.holder
    context.holder.shut_down()
    context.when(
        30,
        lambda: context.world.holder() not in (None, old_holder),
        lambda: context.world.works[0].member.kill(),
    )


def frozen_after_a_reload(context: ScenarioContext) -> None:
    """The timeouts are reduced, and the holder's daemon freezes before the holder has read them."""
    lease = context.world.terms.lease
    context.world.reload(2 * lease)

    def shorten() -> None:
        context.world.reload(lease, unaware=context.holder)
        context.world.freeze(context.node)

    context.later(3, shorten)


def frozen_soon_after_a_reload(context: ScenarioContext) -> None:
    """The timeouts are reduced, and the holder's daemon freezes soon after the holder has announced them."""
    lease = context.world.terms.lease
    context.world.reload(2 * lease)

    def shorten() -> None:
        context.world.reload(lease)
        context.later(1, context.world.freeze, context.node)

    context.later(3, shorten)


def alone_with_the_device(context: ScenarioContext) -> None:
    """The holder relies on the device for quorum, and is isolated. Another node starts and gets the vote."""
    world = context.world
    for node in context.others:
        world.kill(node)

    def lose_network_and_device() -> None:
        world.reaches_device[context.node] = False
        context.isolate(context.node)
        world.after(0.2, world.unless_healed, world.start, context.others[0])
        context.later(10.5, world.freeze, context.node)

    context.later(30, lose_network_and_device)


def both_frozen(context: ScenarioContext) -> None:
    """The holder relies on the device for quorum. Its daemon freezes, and the other node takes over."""
    world = context.world
    for node in context.others:
        world.kill(node)

    def freeze() -> None:
        world.freeze(context.node)
        world.partition(*([node] for node in range(len(world.daemons))))
        world.after(0.2, world.unless_healed, world.start, context.others[0])
        context.later(60, world.thaw, context.node)

    context.later(30, freeze)


def frozen_in_a_majority(context: ScenarioContext) -> None:
    """The holder's daemon freezes in a ring that doesn't need the device. It thaws alone, with the vote."""
    world = context.world
    world.freeze(context.node)
    world.reaches_device[context.node] = False
    context.isolate(context.node)
    context.later(context.random.choice((3, 12, 20, 60)), world.thaw, context.node)


def started_while_frozen(context: ScenarioContext) -> None:
    """Like `both_frozen`, but a new `run` process also starts on the node whose daemon is frozen."""
    both_frozen(context)
    context.later(45, context.world.start_member, context.node)


def cold_start(context: ScenarioContext) -> None:
    """After a power failure, a minority starts first and keeps the device's vote. The rest starts apart."""
    world = context.world
    nodes = [context.node, *context.others]
    for node in nodes:
        world.kill(node)
        world.ensure_member(node)
    size = context.random.randint(1, len(nodes) // 2)
    minority = nodes[:size]
    rest = nodes[size:]
    world.partition(minority, rest)
    world.device_prefers_large = False
    for node in minority:
        context.later(1, world.start, node)
    for node in rest:
        world.reaches_device[node] = False
        context.later(20, world.start, node)


SCENARIOS: Final = (
    frozen_corosync,
    thawed_for_a_moment,
    messages_from_the_past,
    restarted_corosync,
    killed_run,
    first_run_elsewhere,
    healed_soon,
    healed_late,
    broken_link,
    waiter_changes_sides,
    frozen_run,
    frozen_run_isolated,
    unheard_claim,
    unheard_claim_after_waiting,
    killed_at_its_start,
    frozen_after_a_reload,
    frozen_soon_after_a_reload,
    alone_with_the_device,
    both_frozen,
    frozen_in_a_majority,
    started_while_frozen,
    cold_start,
)
WITH_DEVICE: Final = (alone_with_the_device, both_frozen, frozen_in_a_majority, started_while_frozen)
"""The scenarios that need two nodes and a quorum device."""


class ClusterShape(NamedTuple):
    """The size of a cluster, and the votes of its quorum device."""

    nodes: int
    device_votes: int = 0


COMMON_SHAPES: Final = (
    ClusterShape(3),
    ClusterShape(3),
    ClusterShape(3),
    ClusterShape(4),
    ClusterShape(5),
    ClusterShape(2, device_votes=1),
    ClusterShape(4, device_votes=1),
)
COLD_START_SHAPES: Final = (
    # In these clusters, two partitions can be quorate after a cold start.
    ClusterShape(3, device_votes=1),
    ClusterShape(4, device_votes=2),
    ClusterShape(5, device_votes=1),
    ClusterShape(5, device_votes=2),
    ClusterShape(5, device_votes=3),
    # In these, the device has one vote less than all the nodes together.
    ClusterShape(3, device_votes=2),
    ClusterShape(4, device_votes=3),
)


# --- random faults ---


class RandomFault:
    """Chooses a target and a duration for one random fault. The holder's node is the most likely target."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.rng = world.random
        nodes = range(len(world.daemons))
        holder = world.holder()
        if holder is not None and self.rng.random() < 0.6:
            self.node = holder.node
        else:
            self.node = self.rng.choice(nodes)
        self.others = [other for other in nodes if other != self.node]
        self.local_members = [member for member in world.members if member.node == self.node]
        self.seconds = self.rng.choice((0.3, 1, 3, 5, 9, 12, 20, 30)) * self.rng.uniform(0.7, 1.3)
        self.restart_delay = QUICK_RESTART if self.rng.random() < 0.5 else self.seconds

    def inject(self) -> None:
        """Choose the kind of fault, and inject it."""
        weights: dict[Callable[[], None], int] = {
            self.split: 16,
            self.isolate: 6,
            self.world.heal: 10,
            self.drop_packets_to_one: 5,
            self.drop_packets_to_all: 5,
            self.freeze_corosync: 10,
            self.restart_corosync: 9,
            self.restart_run: 8,
            self.freeze_run: 8,
            self.shut_down_run: 8,
            self.drop_multicasts: 5,
            self.add_run: 3,
        }
        if self.world.device:
            weights[self.toggle_device_link] = 6
            weights[self.power_failure] = 6
        [fault] = self.rng.choices(list(weights), list(weights.values()))
        fault()

    def split(self) -> None:
        nodes = range(len(self.world.daemons))
        side = set(self.rng.sample(nodes, self.rng.randint(1, len(nodes) - 1)))
        self.world.partition(side, set(nodes) - side)

    def isolate(self) -> None:
        self.world.partition([self.node], self.others)

    def drop_packets_to_one(self) -> None:
        self.world.drop_packets(self.node, [self.rng.choice(self.others)])

    def drop_packets_to_all(self) -> None:
        self.world.drop_packets(self.node, self.others)

    def freeze_corosync(self) -> None:
        self.world.freeze(self.node)
        self.world.after(self.seconds, self.world.thaw, self.node)

    def restart_corosync(self) -> None:
        self.world.kill(self.node)
        self.world.after(self.restart_delay, self.world.unless_healed, self.world.start, self.node)

    def restart_run(self) -> None:
        if self.local_members:
            self.rng.choice(self.local_members).kill()
        self.world.after(self.restart_delay, self.world.ensure_member, self.node)

    def freeze_run(self) -> None:
        if self.local_members and not self.local_members[0].frozen:
            self.local_members[0].freeze(self.seconds)

    def shut_down_run(self) -> None:
        if self.local_members:
            self.rng.choice(self.local_members).shut_down()
        self.world.after(self.seconds, self.world.ensure_member, self.node)

    def drop_multicasts(self) -> None:
        self.world.log_event(f"multicasts of {self.node} are lost for a while")
        self.world.set_muted(self.node, True)
        self.world.after(self.rng.choice((0.5, 2)), self.world.set_muted, self.node, False)

    def add_run(self) -> None:
        if len(self.local_members) < 2:
            self.world.start_member(self.node)

    def toggle_device_link(self) -> None:
        was_connected = self.world.reaches_device[self.node]
        self.world.log_event(
            f"{self.node} and the device: {'disconnected' if was_connected else 'connected'}"
        )
        self.world.reaches_device[self.node] = not was_connected

    def power_failure(self) -> None:
        """Restart all nodes in random order, while the network is partitioned."""
        self.split()
        for node in range(len(self.world.daemons)):
            self.world.kill(node)
            delay = self.rng.random() * self.seconds
            self.world.after(delay, self.world.unless_healed, self.world.start, node)


# --- histories ---


@dataclasses.dataclass(frozen=True)
class Outcome:
    """The result of one history."""

    seed: int
    scenario: str
    violation: str | None
    trace: list[str]


def _choose_world(seed: int, rng: random.Random, scenario: Callable[[ScenarioContext], None] | None) -> World:
    shape = rng.choice(COMMON_SHAPES)
    if scenario in WITH_DEVICE:
        shape = ClusterShape(2, device_votes=1)
    elif scenario is cold_start or (scenario is None and rng.random() < 0.3):
        shape = rng.choice(COLD_START_SHAPES)
    world = World(seed, shape.nodes, device=shape.device_votes)
    if seed % 4 == 1:
        # In a quarter of the histories, every other node still runs version 0.1.
        world.old_nodes = set(range(0, shape.nodes, 2))
    if scenario is None and shape.device_votes:
        world.device_prefers_large = rng.random() < 0.5
    return world


def history(seed: int, scenario: Callable[[ScenarioContext], None] | None = None) -> Outcome:
    """Simulate one history. If `scenario` is not given, the seed chooses one."""
    rng = random.Random(seed)
    is_scenario_given = scenario is not None
    if scenario is None and rng.random() < 0.5:
        scenario = rng.choice(SCENARIOS)
    world = _choose_world(seed, rng, scenario)
    _start_cluster(world, rng)

    holder = world.holder()
    if scenario is not None and holder is not None:
        world.log_event(f"--- {scenario.__name__}")
        scenario(ScenarioContext(world, holder))
        world.run(rng.random() * 40)
    if not is_scenario_given or rng.random() < 0.5:
        min_faults = 0 if scenario else 2
        for _ in range(rng.randint(min_faults, 9)):
            RandomFault(world).inject()
            world.run(rng.choice((0.2, 1, 3, 8, 15)) * rng.random() * 2)

    duration: float = FAULT_DURATION
    if scenario in WITH_DEVICE or scenario is cold_start:
        duration += world.terms.quiet_period
    world.run(duration)

    _heal_all(world, rng)
    _check_recovery(world)
    return Outcome(seed, scenario.__name__ if scenario else "faults", world.violation, world.trace)


def _start_cluster(world: World, rng: random.Random) -> None:
    """Start corosync on all nodes and `run` on most of them, and wait until a member can have the lock."""
    for node in range(len(world.daemons)):
        world.after(rng.random() / 2, world.start, node)
        if node == 0 or rng.random() < 0.8:
            world.after(1 + rng.random() * 3, world.start_member, node)
    world.run(world.terms.quiet_period + STARTUP_TIME)


def _check_recovery(world: World) -> None:
    """Record a violation unless a member runs the command within about three quiet periods."""
    world.run(world.terms.quiet_period + RECOVERY_INTERVAL)
    remaining = 2 * world.terms.quiet_period
    while world.violation is None and world.holder() is None:
        if remaining < 0:
            world.violation = "no member runs the command, although the cluster is healthy"
        world.run(RECOVERY_INTERVAL)
        remaining -= RECOVERY_INTERVAL


def _heal_all(world: World, rng: random.Random) -> None:
    """Repair all faults. One `run` process may be left hanging forever, which must not block the others."""
    world.heal()
    world.healed = True
    for node in range(len(world.daemons)):
        world.thaw(node)
        world.start(node)
    living = [member for member in world.members if not member.is_exiting]
    if not living:
        world.start_member(0)
    elif len(living) > 1 and rng.random() < 0.4:
        member = rng.choice(living)
        if not member.frozen:
            member.freeze(FOREVER)
