"""Simulates a lock under faults, and checks that two members never run their command at the same time.

Each seed produces one history. Half of the histories start with one of the `SCENARIOS` (which would
break a simpler protocol) and continue with random faults. The rest consist only of random faults. At the end,
we repair everything and check that some member runs the command.

The members use the real `rules` and `settings` of `votequorum_ipc.running`. The cluster around them is
modeled in `corosync.py`.
"""

from __future__ import annotations

import dataclasses
import functools
import random
from collections.abc import Callable
from typing import Any, Final

from votequorum_ipc.running.rules import HEARTBEAT, Contender, Message, MessageKind, Terms, _PeerTerms
from votequorum_ipc.running.settings import is_majority, unsafe_reason
from votequorum_ipc.types import NodeInfo, RingId

from .corosync import DEVICE_KEEPS, Corosync, Ring

STOP_WITHIN: Final = 10.0
TERMS: Final = {
    False: Terms(10.0, STOP_WITHIN),
    True: Terms(25.0, STOP_WITHIN, DEVICE_KEEPS),
}
"""The lock's timing parameters, keyed by whether the cluster has a quorum device."""


@dataclasses.dataclass(eq=False)
class Work:
    """One run of the command."""

    member: Member
    until: float
    ends: bool = False
    """Whether the command has been told to stop."""
    told_by_run: bool = False
    """Whether `run` requested the stop, as opposed to the supervisor acting on its own."""


class Member:
    """A `run` process. It gets events with a delay, and can be frozen or killed (unlike its supervisor)."""

    def __init__(self, world: World, node: int, name: str) -> None:
        self.world, self.node, self.id = world, node, name
        self.contender = Contender(name, world.terms, world.now)
        self.contender._peer_terms[""] = _PeerTerms(world.longest, world.now)
        self.alive, self.frozen, self.in_group = True, False, False
        self.is_old = node in world.old_nodes
        """Whether this member follows the rules of version 0.1, which has no `majority_ring`."""
        self.asked = 0
        """The `Daemon.life` value of the corosync instance that we last sent a join request to."""
        self.work: Work | None = None
        self.leaves = False
        self.ended_meanwhile: Work | None = None
        self._from_cpg: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        self._from_quorum: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        world.after(world.random.random() * HEARTBEAT, self._tick)

    # --- events from corosync (the `Client` protocol) ---

    def ring(self, ring: RingId) -> None:
        self._tell(self._from_cpg, 0.001, self.contender.on_ring, ring)

    def decision(self, ring: Ring, info: NodeInfo) -> None:
        self._tell(self._from_quorum, self.world.random.random() * 0.01, self._on_decision, ring, info)

    def _on_decision(self, ring: Ring, info: NodeInfo, now: float) -> None:
        self.contender.on_quorum(ring.id, info.quorate, now)
        members = [node + 1 for node in ring.members]
        if not self.is_old and is_majority(members, self.world.nodelist, self.world.device):
            self.contender.majority_ring = ring.id
        if info.quorum:  # A node that has just started has not decided anything yet.
            self.contender.set_unsafe(unsafe_reason(info, self.world.nodelist))

    def deliver(self, node: int, message: Message) -> None:
        self._tell(self._from_cpg, 0.001, self.contender.on_message, message, node)

    def lost(self) -> None:
        self.in_group = False
        self._tell(self._from_cpg, 0.001, self.contender.on_disconnect)

    def _tell(self, queue: list[Any], late: float, function: Callable[..., None], *args: Any) -> None:
        queue.append((function, args))
        self.world.after(late, self._read, queue)

    def _read(self, queue: list[Any]) -> None:
        if self.alive and not self.frozen:
            events = queue[:]
            queue.clear()
            for function, args in events:
                function(*args, self.world.now)
                self._act()

    # --- actions ---

    def _tick(self) -> None:
        if self.alive:
            if not self.frozen:
                self._look()
            self.world.after(HEARTBEAT, self._tick)

    def _look(self) -> None:
        daemon = self.world.daemons[self.node]
        if daemon.up and self.asked != daemon.life:
            self.asked = daemon.life
            self.world.join(self.node, self)
        self.contender.tick(self.world.now)
        self._act()

    def _act(self) -> None:
        """Send the contender's messages, and start, extend or stop the command to match its deadline."""
        contender, world = self.contender, self.world
        if contender.deadline is not None and not world.now < contender.deadline:
            contender.tick(world.now)
        if contender.deadline is None:
            if self.work is not None:
                world.end(self.work, contender.reason, by_run=True)
        elif self.work is None:
            self.work = world.begin(self, contender.deadline)
        else:
            world.change(self.work, contender.deadline)
        # Send messages last, so that the supervisor learns of a shorter deadline before other members do.
        for message in contender.outgoing:
            world.request(self.node, message)
        contender.outgoing.clear()
        if contender.finished and self.alive:
            self._gone("ends")

    def work_ended(self, work: Work) -> None:
        """Handle the supervisor's report that the command has stopped.

        The supervisor notifies the group itself if this process is dead, or was frozen when the deadline
        passed.
        """
        if self.alive and not self.frozen:
            self.work = None
            self.contender.on_work_stopped(self.world.now, final=self.leaves)
            self._act()
        else:
            self.ended_meanwhile = work
            if not (self.alive and work.told_by_run):
                self.world.say_stopped(self)

    # --- faults ---

    def finish(self) -> None:
        """Shut down cleanly."""
        if self.alive and not self.frozen:
            self.world.note(f"{self.id} is asked to end")
            self.leaves = True
            if self.work is not None:
                self.world.end(self.work, "asked to end", by_run=True)
            else:
                self.contender.on_work_stopped(self.world.now, final=True)
                self._act()

    def kill(self) -> None:
        if self.alive:
            self._gone("is killed")
            if self.work is not None:
                self.world.after(0.01, self.world.end, self.work, "its `run` was killed")

    def _gone(self, how: str) -> None:
        self.world.note(f"{self.id} {how}")
        self.alive = False
        self.world.members.remove(self)
        clients = self.world.daemons[self.node].clients
        if self in clients:
            clients.remove(self)

    def freeze(self, seconds: float) -> None:
        self.world.note(f"{self.id} is frozen for {seconds:.1f} s")
        self.frozen = True
        self.world.after(seconds, self._thaw)

    def _thaw(self) -> None:
        self.frozen = False
        if not self.alive:
            return
        self.world.note(f"{self.id} thaws")
        steps = [self._look, lambda: self._read(self._from_cpg), lambda: self._read(self._from_quorum)]
        if self.ended_meanwhile:
            steps.append(functools.partial(self.work_ended, self.ended_meanwhile))
            self.ended_meanwhile = None
        self.world.random.shuffle(steps)
        for step in steps:
            step()


class World(Corosync):
    """The cluster and the lock's members. Records a violation if two commands ever run simultaneously."""

    def __init__(self, seed: int, nodes: int, *, device: int = 0) -> None:
        super().__init__(seed, nodes, device=device)
        self.nodelist = {f"nodelist.node.{node}.nodeid": node + 1 for node in range(nodes)}
        self.terms = TERMS[device > 0]
        self.longest = self.terms.quiet_period
        """The longest quiet period so far. We tell new members about it, because a real newcomer couldn't
        know it, and docs/operations/run.md lists that case as unsupported."""
        self.members: list[Member] = []
        self.old_nodes: set[int] = set()
        """The nodes that have not been upgraded from version 0.1."""
        self.works: list[Work] = []
        self.healed = False
        self.stops_immediately = False
        """Whether commands always exit promptly after SIGTERM."""
        self._names = 0

    def unless_healed(self, function: Callable[..., None], *args: Any) -> None:
        """Inject a scheduled fault, unless the final repair has already happened."""
        if not self.healed:
            function(*args)

    def reload(self, lease: float, but: Member | None = None) -> None:
        """Change the lease time, and let every member except `but` read the new value."""
        self.note(f"a lease lasts {lease:g} s")
        self.terms = dataclasses.replace(self.terms, lease=lease)
        self.longest = max(self.longest, self.terms.quiet_period)
        for member in self.members:
            if member is not but:
                member.contender.terms = self.terms

    def thaw(self, node: int) -> None:
        """Resume a node, and let its members catch up on any reload that they missed."""
        super().thaw(node)
        for member in self.members:
            if member.node == node:
                member.contender.terms = self.terms

    def member_if_none(self, node: int) -> None:
        if not any(member.node == node for member in self.members):
            self.member(node)

    def member(self, node: int) -> Member:
        """Start `run` on a node."""
        self._names += 1
        member = Member(self, node, f"{'abcdef'[node]}{self._names}")
        self.members.append(member)
        self.note(f"{member.id} starts on {node}")
        return member

    def begin(self, member: Member, until: float) -> Work:
        work = Work(member, until)
        self.note(f"WORK starts by {member.id}, until {until:.2f}")
        if self.works:
            others = ", ".join(f"{w.member.id}{' (ending)' if w.ends else ''}" for w in self.works)
            self.violation = f"the command runs concurrently on {member.id} and {others}"
            self.note(f"*** {self.violation}")
        self.works.append(work)
        self.after(until - self.now, self._guard, work)
        return work

    def change(self, work: Work, until: float) -> None:
        """Move the supervisor's deadline."""
        earlier, work.until = until < work.until, until
        if earlier:
            self.after(until - self.now, self._guard, work)

    def _guard(self, work: Work) -> None:
        if not work.ends:
            if self.now < work.until:
                self.after(work.until - self.now, self._guard, work)
            else:
                self.end(work, "its time is over")

    def end(self, work: Work, why: str, *, by_run: bool = False) -> None:
        """Send SIGTERM to the command. It may take until just after the stop timeout to exit."""
        if not work.ends:
            work.ends, work.told_by_run = True, by_run
            self.note(f"WORK by {work.member.id} is told to end: {why}")
            late = STOP_WITHIN + self.random.random() * 0.3
            seconds = self.random.choice((0.02, STOP_WITHIN / 2, late, late, late))
            self.after(0.02 if self.stops_immediately else seconds, self._ended, work)

    def _ended(self, work: Work) -> None:
        self.works.remove(work)
        self.note(f"WORK by {work.member.id} has ended")
        work.member.work_ended(work)

    def say_stopped(self, member: Member, times: int = 4) -> None:
        """Have the supervisor send STOPPED on behalf of a dead or frozen `run` process."""
        if times:
            message = Message(MessageKind.STOPPED, member.id, None, self.now, self.terms)
            self.request(member.node, message)
            self.after(HEARTBEAT, self.say_stopped, member, times - 1)

    def holder(self) -> Member | None:
        """Return the member whose command is running and hasn't been told to stop."""
        return next((work.member for work in self.works if not work.ends), None)


# --- situations that would break a simpler protocol ---


class ScenarioContext:
    """The context for a scenario: the lock holder, the other nodes in random order, and timing helpers."""

    def __init__(self, world: World, holder: Member) -> None:
        self.world, self.holder, self.node = world, holder, holder.node
        self.random = world.random
        self.others = [node for node in range(len(world.daemons)) if node != holder.node]
        self.random.shuffle(self.others)

    def about(self, seconds: float) -> float:
        return seconds * self.random.uniform(0.8, 1.2)

    def later(self, seconds: float, function: Callable[..., None], *args: Any) -> None:
        self.world.after(self.about(seconds), self.world.unless_healed, function, *args)

    def isolate(self, node: int) -> None:
        self.world.connect({node}, set(range(len(self.world.daemons))) - {node})

    def watch(self, seconds: float, condition: Callable[[], bool], then: Callable[[], None]) -> None:
        """Call `then` as soon as `condition` is true. Give up after `seconds`."""
        if condition():
            then()
        elif seconds > 0:
            self.world.after(0.02, self.watch, seconds - 0.02, condition, then)


def frozen_corosync(context: ScenarioContext) -> None:
    """corosync freezes on the holder's node, and never finds out that it lost quorum."""
    context.world.freeze(context.node)
    context.later(context.random.choice((9, 12, 30, 45)), context.world.thaw, context.node)


def thawed_for_a_moment(context: ScenarioContext) -> None:
    """A node freezes and is dropped from the ring. It thaws, sends with a stale token, and then dies."""
    context.world.freeze(context.node)
    context.world.kill(context.others[0])
    context.world.after(0.1, context.world.start, context.others[0])
    context.world.after(8.5, context.world.thaw, context.node)
    context.world.after(8.7, context.world.kill, context.node)


def messages_from_the_past(context: ScenarioContext) -> None:
    """The holder's messages get stuck in a broken ring, and are delivered after another node takes over."""

    def come_back() -> None:
        context.world.heal()
        context.world.thaw(context.node)

    context.isolate(context.node)
    context.later(3, context.world.freeze, context.node)
    context.later(40, come_back)


def restarted_corosync(context: ScenarioContext) -> None:
    """corosync is killed on the holder's node, and restarts immediately."""
    context.world.kill(context.node)
    context.world.after(0.1, context.world.start, context.node)


def killed_run(context: ScenarioContext) -> None:
    """`run` is killed, and its command takes a while to exit."""
    context.holder.kill()


def first_run_elsewhere(context: ScenarioContext) -> None:
    """The holder is isolated, and the lock's only other member then starts in the quorate partition."""
    for member in context.world.members[:]:
        if member is not context.holder:
            member.kill()
    context.isolate(context.node)
    context.later(8, context.world.member, context.others[0])


def healed_soon(context: ScenarioContext) -> None:
    """The holder is isolated, and reconnects while its command is still stopping."""
    context.isolate(context.node)
    context.later(11, context.world.heal)


def healed_late(context: ScenarioContext) -> None:
    """The holder is isolated, another node takes over, and then the old holder reconnects."""
    context.isolate(context.node)
    context.later(40, context.world.heal)


def two_deaf_nodes(context: ScenarioContext) -> None:
    """Two nodes cannot reach each other, but both can reach all the other nodes."""
    context.world.deafen(context.node, context.others[:1])
    context.world.deafen(context.others[0], [context.node])
    context.later(60, context.world.heal)


def waiter_changes_sides(context: ScenarioContext) -> None:
    """A waiting node rejoins after a long isolation, at the same moment that the holder is isolated."""
    context.isolate(context.others[0])
    context.later(35, context.isolate, context.node)


def frozen_run(context: ScenarioContext) -> None:
    """`run` is frozen, and thaws after another member has taken the lock."""
    context.holder.freeze(context.about(60))


def frozen_run_isolated(context: ScenarioContext) -> None:
    """While `run` is frozen, its node is isolated and then reconnected."""
    context.holder.freeze(context.about(25))
    context.later(3, context.isolate, context.node)
    context.later(15, context.world.heal)


def unheard_claim(context: ScenarioContext) -> None:
    """The next holder's multicasts are lost, so no other node sees its claim. It is then isolated."""
    world, before = context.world, context.holder
    mute = context.others[0]
    context.holder.finish()
    world.note(f"multicasts of {mute} are lost")
    world.mute[mute] = True
    context.watch(
        30,
        lambda: world.holder() not in (None, before),
        lambda: context.isolate(world.works[0].member.node),
    )


def unheard_claim_after_waiting(context: ScenarioContext) -> None:
    """Like `unheard_claim`, but the claim follows a quiet period instead of a clean release."""
    world, before = context.world, context.holder
    mute = context.others[0]
    context.holder.kill()
    world.after(world.terms.quiet_period - 0.5, world.unless_healed, world.mute.__setitem__, mute, True)
    context.watch(
        world.terms.quiet_period + 15,
        lambda: world.holder() not in (None, before),
        lambda: context.isolate(world.works[0].member.node),
    )


def killed_at_its_start(context: ScenarioContext) -> None:
    """The next holder is killed just as it starts the command."""
    before = context.holder
    context.holder.finish()
    context.watch(
        30, lambda: context.world.holder() not in (None, before), lambda: context.world.works[0].member.kill()
    )


def frozen_after_a_reload(context: ScenarioContext) -> None:
    """The timeouts are reduced, and the holder's daemon freezes before the holder has read them."""
    lease = context.world.terms.lease
    context.world.reload(2 * lease)

    def shorten() -> None:
        context.world.reload(lease, but=context.holder)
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

    def lose_all() -> None:
        world.device_hears[context.node] = False
        context.isolate(context.node)
        world.after(0.2, world.unless_healed, world.start, context.others[0])
        context.later(10.5, world.freeze, context.node)

    context.later(30, lose_all)


def both_frozen(context: ScenarioContext) -> None:
    """The holder relies on the device for quorum. Its daemon freezes, and the other node takes over."""
    world = context.world
    for node in context.others:
        world.kill(node)

    def freeze() -> None:
        world.freeze(context.node)
        world.connect(*([node] for node in range(len(world.daemons))))
        world.after(0.2, world.unless_healed, world.start, context.others[0])
        context.later(60, world.thaw, context.node)

    context.later(30, freeze)


def frozen_in_a_majority(context: ScenarioContext) -> None:
    """The holder's daemon freezes in a ring that doesn't need the device. It thaws alone, with the vote."""
    world = context.world
    world.freeze(context.node)
    world.device_hears[context.node] = False
    context.isolate(context.node)
    context.later(context.random.choice((3, 12, 20, 60)), world.thaw, context.node)


def started_while_frozen(context: ScenarioContext) -> None:
    """Like `both_frozen`, but a new `run` process also starts on the node whose daemon is frozen."""
    both_frozen(context)
    context.later(45, context.world.member, context.node)


def cold_start(context: ScenarioContext) -> None:
    """After a power failure, a minority starts first and keeps the device's vote. The rest starts apart."""
    world = context.world
    nodes = [context.node, *context.others]
    for node in nodes:
        world.kill(node)
        world.member_if_none(node)
    size = context.random.randint(1, len(nodes) // 2)
    minority, rest = nodes[:size], nodes[size:]
    world.connect(minority, rest)
    world.device_prefers_large = False
    for node in minority:
        context.later(1, world.start, node)
    for node in rest:
        world.device_hears[node] = False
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
    two_deaf_nodes,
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
"""The situations that need two nodes and a quorum device."""
SPLITTING_VOTES: Final = ((3, 1), (4, 2), (5, 1), (5, 2), (5, 3))
"""The numbers of nodes and device votes that let two partitions be quorate after a cold start."""


def _split(world: World) -> None:
    nodes = range(len(world.daemons))
    side = {*world.random.sample(nodes, world.random.randint(1, len(nodes) - 1))}
    world.connect(side, {*nodes} - side)


def _power_failure(world: World, seconds: float) -> None:
    """Restart all nodes in random order within `seconds`, while the network is partitioned."""
    _split(world)
    for node in range(len(world.daemons)):
        world.kill(node)
        world.after(world.random.random() * seconds, world.unless_healed, world.start, node)


def _fault(world: World) -> None:
    """Inject a random fault. The holder's node is the most likely target."""
    chance = world.random
    nodes = range(len(world.daemons))
    holder = world.holder()
    node = holder.node if holder is not None and chance.random() < 0.6 else chance.choice(nodes)
    here = [member for member in world.members if member.node == node]
    seconds = chance.choice((0.3, 1, 3, 5, 9, 12, 20, 30)) * chance.uniform(0.7, 1.3)
    soon = 0.1 if chance.random() < 0.5 else seconds
    others = [other for other in nodes if other != node]

    def freeze_corosync() -> None:
        world.freeze(node)
        world.after(seconds, world.thaw, node)

    def restart_corosync() -> None:
        world.kill(node)
        world.after(soon, world.unless_healed, world.start, node)

    def restart_run() -> None:
        if here:
            chance.choice(here).kill()
        world.after(soon, world.member_if_none, node)

    def finish_run() -> None:
        if here:
            chance.choice(here).finish()
        world.after(seconds, world.member_if_none, node)

    def mute() -> None:
        world.note(f"multicasts of {node} are lost for a while")
        world.mute[node] = True
        world.after(chance.choice((0.5, 2)), lambda: world.mute.__setitem__(node, False))

    def lose_device() -> None:
        world.note(f"{node} and the device: {'cut' if world.device_hears[node] else 'connected'}")
        world.device_hears[node] = not world.device_hears[node]

    faults: list[tuple[Callable[[], None], int]] = [
        (lambda: _split(world), 16),
        (lambda: world.connect({node}, {*others}), 6),
        (world.heal, 10),
        (lambda: world.deafen(node, [chance.choice(others)]), 5),
        (lambda: world.deafen(node, others), 5),
        (freeze_corosync, 10),
        (restart_corosync, 9),
        (restart_run, 8),
        (lambda: here[0].freeze(seconds) if here and not here[0].frozen else None, 8),
        (finish_run, 8),
        (mute, 5),
        (lambda: world.member(node) if len(here) < 2 else None, 3),
        (lose_device, 6 if world.device else 0),
        (lambda: _power_failure(world, seconds), 6 if world.device else 0),
    ]
    chance.choices([fault for fault, _ in faults], [weight for _, weight in faults])[0]()


# --- histories ---


@dataclasses.dataclass(frozen=True)
class Outcome:
    """The result of one history."""

    seed: int
    scenario: str
    violation: str | None
    trace: list[str]


def _choose_world(
    seed: int, chance: random.Random, scenario: Callable[[ScenarioContext], None] | None
) -> World:
    nodes, device = chance.choice(((3, 0), (3, 0), (3, 0), (4, 0), (5, 0), (2, 1), (4, 1)))
    if scenario in WITH_DEVICE:
        nodes, device = 2, 1
    elif scenario is cold_start or (scenario is None and chance.random() < 0.3):
        nodes, device = chance.choice((*SPLITTING_VOTES, (3, 2), (4, 3)))
    world = World(seed, nodes, device=device)
    if seed % 4 == 1:
        world.old_nodes = set(range(0, nodes, 2))
    if scenario is None and device:
        world.device_prefers_large = chance.random() < 0.5
    return world


def history(seed: int, scenario: Callable[[ScenarioContext], None] | None = None) -> Outcome:
    """Simulate one history. If `scenario` is not given, the seed chooses one."""
    chance = random.Random(seed)
    only = scenario is not None
    if scenario is None and chance.random() < 0.5:
        scenario = chance.choice(SCENARIOS)
    world = _choose_world(seed, chance, scenario)

    for node in range(len(world.daemons)):
        world.after(chance.random() / 2, world.start, node)
        if node == 0 or chance.random() < 0.8:
            world.after(1 + chance.random() * 3, world.member, node)
    world.run(world.terms.quiet_period + 14)
    holder = world.holder()
    if scenario is not None and holder is not None:
        world.note(f"--- {scenario.__name__}")
        scenario(ScenarioContext(world, holder))
        world.run(chance.random() * 40)
    if not only or chance.random() < 0.5:
        for _ in range(chance.randint(0 if scenario else 2, 9)):
            _fault(world)
            world.run(chance.choice((0.2, 1, 3, 8, 15)) * chance.random() * 2)
    world.run(45 + world.terms.quiet_period * (scenario in (*WITH_DEVICE, cold_start)))
    _heal_all(world, chance)
    world.run(world.terms.quiet_period + 5)
    patience = 2 * world.terms.quiet_period
    while world.violation is None and world.holder() is None:
        if patience < 0:
            world.violation = "no member runs the command, although the cluster is healthy"
        world.run(5)
        patience -= 5
    return Outcome(seed, scenario.__name__ if scenario else "faults", world.violation, world.trace)


def _heal_all(world: World, chance: random.Random) -> None:
    """Repair all faults. One `run` process may be left hanging forever, which must not block the others."""
    world.heal()
    world.healed = True
    for node in range(len(world.daemons)):
        world.thaw(node)
        world.start(node)
    living = [member for member in world.members if not member.leaves]
    if not living:
        world.member(0)
    elif len(living) > 1 and chance.random() < 0.4:
        member = chance.choice(living)
        if not member.frozen:
            member.freeze(1e9)
