"""Simulates a lock under faults, and checks that two members never run their command at the same time.

Each seed produces one history. Half of the histories start with one of the `SITUATIONS` (scenarios that would
break a simpler protocol) and continue with random faults. The rest consist only of random faults. At the end,
we repair everything and check that some member runs the command.

The members use the real `votequorum_ipc.running.rules`. The cluster around them is modeled in `corosync.py`.
"""

from __future__ import annotations

import dataclasses
import functools
import random
from collections.abc import Callable
from typing import Any, Final

from votequorum_ipc.running.rules import HEARTBEAT, Contender, Message, MessageKind, Terms, _PeerTerms
from votequorum_ipc.types import RingId

from .corosync import DEVICE_KEEPS, Corosync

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

    def decision(self, ring: RingId, quorate: bool) -> None:
        self._tell(
            self._from_quorum, self.world.random.random() * 0.01, self.contender.on_quorum, ring, quorate
        )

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

    def __init__(self, seed: int, nodes: int, *, device: bool = False) -> None:
        super().__init__(seed, nodes, device=device)
        self.terms = TERMS[device]
        self.longest = self.terms.quiet_period
        """The longest quiet period so far. We tell new members about it, because a real newcomer couldn't
        know it, and docs/lock.md lists that case as unsupported."""
        self.members: list[Member] = []
        self.works: list[Work] = []
        self.mended = False
        self.ends_at_once = False
        """Whether commands always exit promptly after SIGTERM."""
        self._names = 0

    def unless_mended(self, function: Callable[..., None], *args: Any) -> None:
        """Inject a scheduled fault, unless the final repair has already happened."""
        if not self.mended:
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
            self.violation = f"two at once: {member.id} and {others}"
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
            self.after(0.02 if self.ends_at_once else seconds, self._ended, work)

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


class Scene:
    """The context for a situation: the lock holder, the other nodes in random order, and timing helpers."""

    def __init__(self, world: World, holder: Member) -> None:
        self.world, self.holder, self.node = world, holder, holder.node
        self.random = world.random
        self.others = [node for node in range(len(world.daemons)) if node != holder.node]
        self.random.shuffle(self.others)

    def about(self, seconds: float) -> float:
        return seconds * self.random.uniform(0.8, 1.2)

    def later(self, seconds: float, function: Callable[..., None], *args: Any) -> None:
        self.world.after(self.about(seconds), self.world.unless_mended, function, *args)

    def cut_off(self, node: int) -> None:
        self.world.connect({node}, set(range(len(self.world.daemons))) - {node})

    def watch(self, seconds: float, condition: Callable[[], bool], then: Callable[[], None]) -> None:
        """Call `then` as soon as `condition` is true. Give up after `seconds`."""
        if condition():
            then()
        elif seconds > 0:
            self.world.after(0.02, self.watch, seconds - 0.02, condition, then)


def frozen_corosync(scene: Scene) -> None:
    """corosync freezes on the holder's node, and never finds out that it lost quorum."""
    scene.world.freeze(scene.node)
    scene.later(scene.random.choice((9, 12, 30, 45)), scene.world.thaw, scene.node)


def thawed_for_a_moment(scene: Scene) -> None:
    """A node freezes and is dropped from the ring. It thaws, sends with a stale token, and then dies."""
    scene.world.freeze(scene.node)
    scene.world.kill(scene.others[0])
    scene.world.after(0.1, scene.world.start, scene.others[0])
    scene.world.after(8.5, scene.world.thaw, scene.node)
    scene.world.after(8.7, scene.world.kill, scene.node)


def messages_from_the_past(scene: Scene) -> None:
    """The holder's messages get stuck in a broken ring, and are delivered after another node takes over."""

    def come_back() -> None:
        scene.world.mend()
        scene.world.thaw(scene.node)

    scene.cut_off(scene.node)
    scene.later(3, scene.world.freeze, scene.node)
    scene.later(40, come_back)


def restarted_corosync(scene: Scene) -> None:
    """corosync is killed on the holder's node, and restarts immediately."""
    scene.world.kill(scene.node)
    scene.world.after(0.1, scene.world.start, scene.node)


def killed_run(scene: Scene) -> None:
    """`run` is killed, and its command takes a while to exit."""
    scene.holder.kill()


def first_run_elsewhere(scene: Scene) -> None:
    """The holder is isolated, and the lock's only other member then starts in the quorate partition."""
    for member in scene.world.members[:]:
        if member is not scene.holder:
            member.kill()
    scene.cut_off(scene.node)
    scene.later(8, scene.world.member, scene.others[0])


def mended_soon(scene: Scene) -> None:
    """The holder is isolated, and reconnects while its command is still stopping."""
    scene.cut_off(scene.node)
    scene.later(11, scene.world.mend)


def mended_late(scene: Scene) -> None:
    """The holder is isolated, another node takes over, and then the old holder reconnects."""
    scene.cut_off(scene.node)
    scene.later(40, scene.world.mend)


def two_deaf_nodes(scene: Scene) -> None:
    """Two nodes cannot reach each other, but both can reach all the other nodes."""
    scene.world.deafen(scene.node, scene.others[:1])
    scene.world.deafen(scene.others[0], [scene.node])
    scene.later(60, scene.world.mend)


def waiter_changes_sides(scene: Scene) -> None:
    """A waiting node rejoins after a long isolation, at the same moment that the holder is isolated."""
    scene.cut_off(scene.others[0])
    scene.later(35, scene.cut_off, scene.node)


def frozen_run(scene: Scene) -> None:
    """`run` is frozen, and thaws after another member has taken the lock."""
    scene.holder.freeze(scene.about(60))


def frozen_run_cut_off(scene: Scene) -> None:
    """While `run` is frozen, its node is isolated and then reconnected."""
    scene.holder.freeze(scene.about(25))
    scene.later(3, scene.cut_off, scene.node)
    scene.later(15, scene.world.mend)


def unheard_claim(scene: Scene) -> None:
    """The next holder's multicasts are lost, so no other node sees its claim. It is then isolated."""
    world, before = scene.world, scene.holder
    mute = scene.others[0]
    scene.holder.finish()
    world.note(f"multicasts of {mute} are lost")
    world.mute[mute] = True
    scene.watch(
        30,
        lambda: world.holder() not in (None, before),
        lambda: scene.cut_off(world.works[0].member.node),
    )


def unheard_claim_after_waiting(scene: Scene) -> None:
    """Like `unheard_claim`, but the claim follows a quiet period instead of a clean release."""
    world, before = scene.world, scene.holder
    mute = scene.others[0]
    scene.holder.kill()
    world.after(world.terms.quiet_period - 0.5, world.unless_mended, world.mute.__setitem__, mute, True)
    scene.watch(
        world.terms.quiet_period + 15,
        lambda: world.holder() not in (None, before),
        lambda: scene.cut_off(world.works[0].member.node),
    )


def killed_at_its_start(scene: Scene) -> None:
    """The next holder is killed just as it starts the command."""
    before = scene.holder
    scene.holder.finish()
    scene.watch(
        30, lambda: scene.world.holder() not in (None, before), lambda: scene.world.works[0].member.kill()
    )


def frozen_after_a_reload(scene: Scene) -> None:
    """The timeouts are reduced, and the holder's daemon freezes before the holder has read them."""
    lease = scene.world.terms.lease
    scene.world.reload(2 * lease)

    def shorten() -> None:
        scene.world.reload(lease, but=scene.holder)
        scene.world.freeze(scene.node)

    scene.later(3, shorten)


def frozen_soon_after_a_reload(scene: Scene) -> None:
    """The timeouts are reduced, and the holder's daemon freezes soon after the holder has announced them."""
    lease = scene.world.terms.lease
    scene.world.reload(2 * lease)

    def shorten() -> None:
        scene.world.reload(lease)
        scene.later(1, scene.world.freeze, scene.node)

    scene.later(3, shorten)


def alone_with_the_device(scene: Scene) -> None:
    """The holder relies on the device for quorum, and is isolated. Another node starts and gets the vote."""
    world = scene.world
    for node in scene.others:
        world.kill(node)

    def lose_all() -> None:
        world.device_hears[scene.node] = False
        scene.cut_off(scene.node)
        world.after(0.2, world.unless_mended, world.start, scene.others[0])
        scene.later(10.5, world.freeze, scene.node)

    scene.later(30, lose_all)


def both_frozen(scene: Scene) -> None:
    """The holder relies on the device for quorum. Its daemon freezes, and the other node takes over."""
    world = scene.world
    for node in scene.others:
        world.kill(node)

    def freeze() -> None:
        world.freeze(scene.node)
        world.connect(*([node] for node in range(len(world.daemons))))
        world.after(0.2, world.unless_mended, world.start, scene.others[0])
        scene.later(60, world.thaw, scene.node)

    scene.later(30, freeze)


def started_while_frozen(scene: Scene) -> None:
    """Like `both_frozen`, but a new `run` process also starts on the node whose daemon is frozen."""
    both_frozen(scene)
    scene.later(45, scene.world.member, scene.node)


SITUATIONS: Final = (
    frozen_corosync,
    thawed_for_a_moment,
    messages_from_the_past,
    restarted_corosync,
    killed_run,
    first_run_elsewhere,
    mended_soon,
    mended_late,
    two_deaf_nodes,
    waiter_changes_sides,
    frozen_run,
    frozen_run_cut_off,
    unheard_claim,
    unheard_claim_after_waiting,
    killed_at_its_start,
    frozen_after_a_reload,
    frozen_soon_after_a_reload,
    alone_with_the_device,
    both_frozen,
    started_while_frozen,
)
WITH_DEVICE: Final = (alone_with_the_device, both_frozen, started_while_frozen)
"""The situations that need two nodes and a quorum device."""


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

    def split() -> None:
        side = {*chance.sample(nodes, chance.randint(1, len(nodes) - 1))}
        world.connect(side, {*nodes} - side)

    def freeze_corosync() -> None:
        world.freeze(node)
        world.after(seconds, world.thaw, node)

    def restart_corosync() -> None:
        world.kill(node)
        world.after(soon, world.unless_mended, world.start, node)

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
        (split, 16),
        (lambda: world.connect({node}, {*others}), 6),
        (world.mend, 10),
        (lambda: world.deafen(node, [chance.choice(others)]), 5),
        (lambda: world.deafen(node, others), 5),
        (freeze_corosync, 10),
        (restart_corosync, 9),
        (restart_run, 8),
        (lambda: here[0].freeze(seconds) if here and not here[0].frozen else None, 8),
        (finish_run, 8),
        (mute, 5),
        (lambda: world.member(node) if len(here) < 2 else None, 3),
        (lose_device, 6 * world.device),
    ]
    chance.choices([fault for fault, _ in faults], [weight for _, weight in faults])[0]()


# --- histories ---


@dataclasses.dataclass(frozen=True)
class Outcome:
    """The result of one history."""

    seed: int
    situation: str
    violation: str | None
    trace: list[str]


def history(seed: int, situation: Callable[[Scene], None] | None = None) -> Outcome:
    """Simulate one history. If `situation` is not given, the seed chooses one."""
    chance = random.Random(seed)
    only = situation is not None
    if situation is None and chance.random() < 0.5:
        situation = chance.choice(SITUATIONS)
    nodes, device = chance.choice(
        ((3, False), (3, False), (3, False), (4, False), (5, False), (2, True), (4, True))
    )
    if situation in WITH_DEVICE:
        nodes, device = 2, True
    world = World(seed, nodes, device=device)

    for node in range(nodes):
        world.after(chance.random() / 2, world.start, node)
        if node == 0 or chance.random() < 0.8:
            world.after(1 + chance.random() * 3, world.member, node)
    world.run(world.terms.quiet_period + 14)
    holder = world.holder()
    if situation is not None and holder is not None:
        world.note(f"--- {situation.__name__}")
        situation(Scene(world, holder))
        world.run(chance.random() * 40)
    if not only or chance.random() < 0.5:
        for _ in range(chance.randint(0 if situation else 2, 9)):
            _fault(world)
            world.run(chance.choice((0.2, 1, 3, 8, 15)) * chance.random() * 2)
    world.run(45 + world.terms.quiet_period * (situation in WITH_DEVICE))
    _mend_all(world, chance)
    world.run(world.terms.quiet_period + 5)
    patience = 2 * world.terms.quiet_period
    while world.violation is None and world.holder() is None:
        if patience < 0:
            world.violation = "nobody runs it, though all is well"
        world.run(5)
        patience -= 5
    return Outcome(seed, situation.__name__ if situation else "faults", world.violation, world.trace)


def _mend_all(world: World, chance: random.Random) -> None:
    """Repair all faults. One `run` process may be left hanging forever, which must not block the others."""
    world.mend()
    world.mended = True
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
