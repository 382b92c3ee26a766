"""One history of a group on three nodes, and whether its members saw what corosync promises.

Strategy: a seed makes a plan: the network is cut and healed, daemons are killed and started, and before each
step every member sends a burst of messages, which are under way when the step comes. The same plan runs on a
real cluster and on the simulated one (`clusters`). Each connection keeps a log, which the totem events cut
into pieces, one for each ring. The logs are compared at the end.
"""

from __future__ import annotations

import itertools
import random
import struct
from array import array
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import dataclass, field
from typing import Any, Protocol

from votequorum_ipc import CpgReason, Library

NODES = (1, 2, 3)
GROUP = "history"
LAST = (1 << 32) - 1
"""The number of a sender's last message in a history."""

_MESSAGE = struct.Struct("=BxHL")
_CHANGES_OF_RINGS = {CpgReason.NODEDOWN, CpgReason.NODEUP}

Address = tuple[int, int]


class Connected(Protocol):
    """A member, with the events of our client or of corosync's."""

    async def send(self, message: bytes) -> None:
        """Send a message to the group."""

    async def event(self) -> tuple[Any, ...]:
        """("message", bytes), ("confchg", joined, left), each {address: reason}, or ("totem", ring)."""


class World(Protocol):
    """A cluster of `NODES`."""

    def connect(self, node: int) -> AbstractAsyncContextManager[Connected]:
        """A new member on a node."""

    def cut(self, alone: int) -> None:
        """Cut one node off."""

    def heal(self) -> None:
        """Connect all nodes."""

    def kill(self, node: int) -> None:
        """Kill a node's corosync."""

    async def start(self, node: int) -> None:
        """Start it again."""

    async def pass_time(self) -> None:
        """Deliver the messages in flight, if that takes no real time."""

    async def meet(self) -> None:
        """Wait until all nodes are in one ring."""


def plan(seed: int) -> Iterator[tuple[str, int]]:
    """What happens, without an end: a word and a node. Node 2 is never killed."""
    chance = random.Random(seed)
    down = cut = 0
    while True:
        choices = [("nothing", 0)]
        choices += [("heal", 0)] * 3 if cut else [("cut", node) for node in NODES]
        choices += [("start", down)] * 3 if down else [("kill", 1), ("kill", 3)]
        word, node = chance.choice(choices)
        cut = {"cut": node, "heal": 0}.get(word, cut)
        down = {"kill": node, "start": 0}.get(word, down)
        yield word, node


@dataclass
class Piece:
    """What one member saw in one ring: messages, and members that came and went."""

    ring: Any
    seen: array[int] = field(default_factory=lambda: array("Q"))
    following: Any = None
    """The next ring; None for the last piece of a log."""
    previous: Any = None
    """The previous ring; None for the first piece of a log."""


class Member:
    """One connection to the end of its daemon, and its log."""

    def __init__(self, connected: Connected, node: int, number: int) -> None:
        self.node = node
        self.number = number
        """Each connection of a history has its own."""
        self.pieces = [Piece(None)]
        self.sent = 0
        self.returned = 0
        self.finished: set[int] = set()
        """The nodes whose last message is here."""
        self._connected = connected

    async def burst(self, count: int) -> None:
        """Send messages, without waiting for them."""
        for _ in range(count):
            await self._connected.send(_MESSAGE.pack(self.node, self.number, self.sent))
            self.sent += 1

    async def say_last(self) -> None:
        """Send the last message."""
        await self._connected.send(_MESSAGE.pack(self.node, self.number, LAST))

    async def hear_last(self) -> None:
        """Read until everybody's last message is here."""
        while self.finished != {*NODES}:
            await self._read()

    async def catch_up(self) -> None:
        """Read until all own messages have come back."""
        while self.returned < self.sent:
            await self._read()

    async def _read(self) -> None:
        kind, *values = await self._connected.event()
        piece = self.pieces[-1]
        if kind == "totem":
            (ring,) = values
            if piece.ring is None:
                piece.ring = ring
            elif piece.ring != ring:  # who joins while a ring forms is told of it twice
                piece.following = ring
                self.pieces.append(Piece(ring, previous=piece.ring))
        elif kind == "confchg":
            for changes in values:
                for (node, pid), reason in changes.items():
                    if reason not in _CHANGES_OF_RINGS:
                        piece.seen.append((0xF0 | reason) << 56 | node << 32 | pid)
        else:
            node, number, count = _MESSAGE.unpack(values[0])
            piece.seen.append(node << 56 | number << 32 | count)
            if count == LAST:
                self.finished.add(node)
            elif number == self.number:
                assert count == self.returned, (
                    f"{self} received its own message {count}, expected {self.returned}"
                )
                self.returned += 1

    def __repr__(self) -> str:
        return f"member {self.number} on node {self.node}"


class History:
    """The members of one history, past and present."""

    def __init__(self, world: World, stack: AsyncExitStack) -> None:
        self.members: dict[int, Member] = {}
        self.every: list[Member] = []
        self.steps: list[tuple[str, int]] = []
        self._world = world
        self._stack = stack

    @property
    def sent(self) -> int:
        """How many messages there were."""
        return sum(member.sent for member in self.every)

    async def join(self, node: int) -> None:
        """A new member on a node."""
        connected = await self._stack.enter_async_context(self._world.connect(node))
        self.members[node] = Member(connected, node, len(self.every))
        self.every.append(self.members[node])

    async def each(self, does: Callable[[Member], Awaitable[None]]) -> None:
        """Have each member do something; one whose daemon is gone ends."""
        for member in [*self.members.values()]:
            try:
                await does(member)
            except Library:
                del self.members[member.node]

    async def step(self, word: str, node: int) -> None:
        """A step of the plan."""
        self.steps.append((word, node))
        if word == "start":
            await self._world.start(node)
            await self.join(node)
        elif word == "kill":
            self._world.kill(node)
        elif word == "cut":
            self._world.cut(node)
        elif word == "heal":
            self._world.heal()
        await self._world.pass_time()

    async def end(self) -> None:
        """Bring all nodes together, and let every member hear every other's last message."""
        await self.step("heal", 0)
        for node in {*NODES} - self.members.keys():
            await self.step("start", node)
        await self._world.meet()
        await self.each(lambda member: member.burst(1))
        for does in (Member.catch_up, Member.say_last, Member.hear_last):
            await self._world.pass_time()
            await self.each(does)


async def run(world: World, seed: int, *, burst: int, messages: int, lossy_merges: bool = False) -> None:
    """Play a history until at least `messages` messages have been sent, and judge it.

    With `lossy_merges`, members may miss the first messages of a sender that comes from another ring.
    """
    async with AsyncExitStack() as stack:
        history = History(world, stack)
        try:
            for node in NODES:
                await history.join(node)
            for word, node in plan(seed):
                if history.sent >= messages:
                    break
                await history.each(lambda member: member.burst(burst))
                await history.step(word, node)
                await history.each(Member.catch_up)
            await history.end()
            judge(history.every, lossy_merges)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}, {history.steps}: {error}") from error


def _without_lost_messages(seen: array[int], other: array[int]) -> array[int]:
    """Remove the messages with which a sender begins in `seen`, if `other` lacks them.

    totem packs queued messages into frames. If a sender's first frame after a merge continues a frame from
    its old ring, the nodes from other rings discard it (see `totempg_deliver_fn` in exec/totempg.c).
    """
    common = {*other}
    begun = set()
    kept = array("Q")
    for key in seen:
        sender = key >> 32
        if key in common:
            begun.add(sender)
        is_message = key >> 56 in NODES
        if sender in begun or not is_message:
            kept.append(key)
    return kept


def judge(members: Sequence[Member], lossy_merges: bool) -> None:
    """Whoever goes from one ring to the same next one has seen the same, in the same order; all others have
    seen what they have in common in one order."""
    for one, other in itertools.combinations(members, 2):
        rings = {piece.ring: piece for piece in one.pieces}
        for theirs in other.pieces:
            ours = rings.get(theirs.ring)
            if ours is None:
                continue
            if ours.following == theirs.following and ours.following:
                seen = [ours.seen, theirs.seen]
                if lossy_merges and ours.previous != theirs.previous:
                    seen = [_without_lost_messages(*seen), _without_lost_messages(*reversed(seen))]
                if ours is one.pieces[0] or theirs is other.pieces[0]:
                    # Who joined in this ring has only its end.
                    length = min(map(len, seen))
                    seen = [each[len(each) - length :] for each in seen]
                assert seen[0] == seen[1], (
                    f"{one} and {other} stayed in {ours.ring}, but received different events"
                )
            else:
                common = {*ours.seen} & {*theirs.seen}
                kept = [[key for key in piece.seen if key in common] for piece in (ours, theirs)]
                assert kept[0] == kept[1], f"{one} and {other} disagree on the event order in {ours.ring}"
