"""Runs one history of a cpg group on three nodes, and checks that the members received consistent events.

A seed determines the steps: nodes are isolated and reconnected, and daemons are killed and restarted. Before
each step, every member sends a burst of messages, which are still in flight when the step occurs. The same
steps can run on a real cluster and on the simulator (see `clusters`). Each member keeps a log of its events
for each ring, and the logs are compared at the end.
"""

from __future__ import annotations

import enum
import itertools
import random
import struct
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from votequorum_ipc import CpgReason, Library

NODES = (1, 2, 3)
GROUP = "history"
LAST_SEQUENCE = 2**32 - 1
"""The sequence number of a sender's last message in a history."""

_MESSAGE = struct.Struct("=BxHL")
"""A message consists of the sender's node, the sender's number, and a sequence number."""

_RING_CHANGE_REASONS = {CpgReason.NODEDOWN, CpgReason.NODEUP}

Address = tuple[int, int]
"""A member's node id and pid."""

RingKey = tuple[int, int]
"""A ring's node id and sequence number."""


class MessageEvent(NamedTuple):
    """A message has been delivered."""

    data: bytes


class ConfchgEvent(NamedTuple):
    """The group's membership has changed. The values are the reasons."""

    joined: Mapping[Address, int]
    left: Mapping[Address, int]


class TotemEvent(NamedTuple):
    """A new ring has formed."""

    ring: RingKey


Event = MessageEvent | ConfchgEvent | TotemEvent


class GroupClient(Protocol):
    """A connection that has joined the group, through our client or through corosync's C library."""

    async def send(self, message: bytes) -> None:
        """Send a message to the group."""

    async def next_event(self) -> Event:
        """Wait for the next event."""


class World(Protocol):
    """A cluster of `NODES`."""

    def connect(self, node: int) -> AbstractAsyncContextManager[GroupClient]:
        """Connect to a node, and join the group."""

    def isolate(self, node: int) -> None:
        """Isolate a node from the others."""

    def heal(self) -> None:
        """Connect all nodes."""

    def kill(self, node: int) -> None:
        """Kill a node's corosync."""

    async def start(self, node: int) -> None:
        """Restart a node's corosync."""

    async def deliver_messages(self) -> None:
        """Deliver the messages in flight, if that takes no real time."""

    async def wait_for_single_ring(self) -> None:
        """Wait until all nodes are in one ring."""


class Action(enum.StrEnum):
    """What a step does to the cluster."""

    NOTHING = "nothing"
    ISOLATE = "isolate"
    HEAL = "heal"
    KILL = "kill"
    START = "start"


class Step(NamedTuple):
    """An action, and the node that it applies to, if any."""

    action: Action
    node: int = 0

    def __str__(self) -> str:
        return f"{self.action} {self.node}" if self.node else self.action


def random_steps(seed: int) -> Iterator[Step]:
    """Yield steps forever. At most one node is isolated and one is down. Node 2 is never killed."""
    rng = random.Random(seed)
    is_partitioned = False
    killed_node = None
    while True:
        # A repair appears three times, to make it more likely.
        choices = [Step(Action.NOTHING)]
        if is_partitioned:
            choices += [Step(Action.HEAL)] * 3
        else:
            choices += [Step(Action.ISOLATE, node) for node in NODES]
        if killed_node is not None:
            choices += [Step(Action.START, killed_node)] * 3
        else:
            choices += [Step(Action.KILL, 1), Step(Action.KILL, 3)]
        step = rng.choice(choices)
        match step.action:
            case Action.ISOLATE:
                is_partitioned = True
            case Action.HEAL:
                is_partitioned = False
            case Action.KILL:
                killed_node = step.node
            case Action.START:
                killed_node = None
        yield step


@dataclass(frozen=True, slots=True)
class MessageEntry:
    """A message in a log. `sender` is the `Member.number` of its sender."""

    node: int
    sender: int
    sequence: int


@dataclass(frozen=True, slots=True)
class MembershipEntry:
    """A log's record of a process that has joined or left the group."""

    node: int
    pid: int
    reason: int


Entry = MessageEntry | MembershipEntry


@dataclass
class RingLog:
    """The messages and membership changes that one member received in one ring."""

    ring: RingKey | None
    """None until the member has received its first totem event."""
    entries: list[Entry] = field(default_factory=list)
    next_ring: RingKey | None = None
    """None for the member's last ring."""
    previous_ring: RingKey | None = None
    """None for the member's first ring."""


class Member:
    """One connection, which lasts until its daemon exits, and its logs."""

    def __init__(self, client: GroupClient, node: int, number: int) -> None:
        self.node = node
        self.number = number
        """Identifies this member within its history."""
        self.logs = [RingLog(None)]
        self.sent = 0
        self.own_messages_received = 0
        self.finished_nodes: set[int] = set()
        """The nodes whose last message has arrived."""
        self._client = client

    async def send_burst(self, count: int) -> None:
        """Send messages, without waiting for their delivery."""
        for _ in range(count):
            await self._client.send(_MESSAGE.pack(self.node, self.number, self.sent))
            self.sent += 1

    async def send_last_message(self) -> None:
        await self._client.send(_MESSAGE.pack(self.node, self.number, LAST_SEQUENCE))

    async def receive_last_messages(self) -> None:
        """Receive events until the last message of every node has arrived."""
        while self.finished_nodes != set(NODES):
            await self._receive_event()

    async def receive_own_messages(self) -> None:
        """Receive events until all messages of this member have been delivered to it."""
        while self.own_messages_received < self.sent:
            await self._receive_event()

    async def _receive_event(self) -> None:
        match await self._client.next_event():
            case TotemEvent(ring):
                self._record_ring(ring)
            case ConfchgEvent(joined, left):
                self._record_membership(joined)
                self._record_membership(left)
            case MessageEvent(data):
                self._record_message(MessageEntry(*_MESSAGE.unpack(data)))

    def _record_ring(self, ring: RingKey) -> None:
        log = self.logs[-1]
        if log.ring is None:
            log.ring = ring
        elif log.ring != ring:  # A member that joins while a ring forms is notified of that ring twice.
            log.next_ring = ring
            self.logs.append(RingLog(ring, previous_ring=log.ring))

    def _record_membership(self, changes: Mapping[Address, int]) -> None:
        for (node, pid), reason in changes.items():
            if reason not in _RING_CHANGE_REASONS:
                self.logs[-1].entries.append(MembershipEntry(node, pid, reason))

    def _record_message(self, message: MessageEntry) -> None:
        self.logs[-1].entries.append(message)
        if message.sequence == LAST_SEQUENCE:
            self.finished_nodes.add(message.node)
        elif message.sender == self.number:
            expected = self.own_messages_received
            assert message.sequence == expected, (
                f"{self} received its own message {message.sequence}, expected {expected}"
            )
            self.own_messages_received += 1

    def __repr__(self) -> str:
        return f"member {self.number} on node {self.node}"


class History:
    """Applies steps to a cluster, and keeps track of the group's members."""

    def __init__(self, world: World, stack: AsyncExitStack) -> None:
        self.members: dict[int, Member] = {}
        """The current member on each node."""
        self.all_members: list[Member] = []
        """Also includes the members whose daemon has been killed."""
        self.steps: list[Step] = []
        self._world = world
        self._stack = stack

    @property
    def sent(self) -> int:
        """The number of messages that all members have sent."""
        return sum(member.sent for member in self.all_members)

    async def join(self, node: int) -> None:
        """Add a member on a node."""
        client = await self._stack.enter_async_context(self._world.connect(node))
        self.members[node] = Member(client, node, len(self.all_members))
        self.all_members.append(self.members[node])

    async def for_each_member(self, operation: Callable[[Member], Awaitable[None]]) -> None:
        """Call `operation` for each member in turn, and remove the members whose daemon has exited."""
        for member in list(self.members.values()):
            try:
                await operation(member)
            except Library:
                del self.members[member.node]

    async def apply(self, step: Step) -> None:
        self.steps.append(step)
        match step.action:
            case Action.START:
                await self._world.start(step.node)
                await self.join(step.node)
            case Action.KILL:
                self._world.kill(step.node)
            case Action.ISOLATE:
                self._world.isolate(step.node)
            case Action.HEAL:
                self._world.heal()
        await self._world.deliver_messages()

    async def finish(self) -> None:
        """Repair the cluster, and let every member receive the last message of every other member."""
        await self.apply(Step(Action.HEAL))
        for node in set(NODES) - self.members.keys():
            await self.apply(Step(Action.START, node))
        await self._world.wait_for_single_ring()
        await self.for_each_member(lambda member: member.send_burst(1))
        for operation in (
            Member.receive_own_messages,
            Member.send_last_message,
            Member.receive_last_messages,
        ):
            await self._world.deliver_messages()
            await self.for_each_member(operation)


async def run(world: World, seed: int, *, burst: int, messages: int, lossy_merges: bool = False) -> None:
    """Run a history until at least `messages` messages have been sent, and check it.

    With `lossy_merges`, members may miss the first messages of a sender that comes from another ring.
    """
    async with AsyncExitStack() as stack:
        history = History(world, stack)
        try:
            for node in NODES:
                await history.join(node)
            for step in random_steps(seed):
                if history.sent >= messages:
                    break
                await history.for_each_member(lambda member: member.send_burst(burst))
                await history.apply(step)
                await history.for_each_member(Member.receive_own_messages)
            await history.finish()
            check_logs(history.all_members, lossy_merges)
        except AssertionError as error:
            steps = ", ".join(map(str, history.steps))
            raise AssertionError(f"seed {seed}, after [{steps}]: {error}") from error


def _without_lost_messages(entries: list[Entry], other: list[Entry]) -> list[Entry]:
    """Remove each sender's first messages from `entries`, if `other` lacks them.

    totem packs queued messages into frames. If a sender's first frame after a merge continues a frame from
    its old ring, the nodes from other rings discard it (see `totempg_deliver_fn` in exec/totempg.c).
    """
    in_other = set(other)
    delivered_senders = set()
    kept = []
    for entry in entries:
        if isinstance(entry, MessageEntry):
            if entry in in_other:
                delivered_senders.add(entry.sender)
            if entry.sender not in delivered_senders:
                continue
        kept.append(entry)
    return kept


def check_logs(members: Sequence[Member], lossy_merges: bool) -> None:
    """Check each pair of members, for each ring that both were in.

    Members that move on to the same next ring must have received the same events in the same order. Other
    members must agree on the order of the events that both have received.
    """
    for first, second in itertools.combinations(members, 2):
        first_logs = {log.ring: log for log in first.logs}
        for second_log in second.logs:
            first_log = first_logs.get(second_log.ring)
            if first_log is None:
                continue
            ring = first_log.ring
            if first_log.next_ring is not None and first_log.next_ring == second_log.next_ring:
                first_entries, second_entries = _comparable_entries(first_log, second_log, lossy_merges)
                assert first_entries == second_entries, (
                    f"{first} and {second} stayed in {ring}, but received different events"
                )
            else:
                assert _common_entries(first_log, second_log) == _common_entries(second_log, first_log), (
                    f"{first} and {second} disagree on the event order in {ring}"
                )


def _comparable_entries(
    first: RingLog, second: RingLog, lossy_merges: bool
) -> tuple[list[Entry], list[Entry]]:
    """Return the entries of both logs, without those that one of the members was allowed to miss."""
    first_entries = first.entries
    second_entries = second.entries
    if lossy_merges and first.previous_ring != second.previous_ring:
        first_entries = _without_lost_messages(first.entries, second.entries)
        second_entries = _without_lost_messages(second.entries, first.entries)
    if first.previous_ring is None or second.previous_ring is None:
        # A member that joined during this ring has only received its last events.
        length = min(len(first_entries), len(second_entries))
        first_entries = first_entries[len(first_entries) - length :]
        second_entries = second_entries[len(second_entries) - length :]
    return first_entries, second_entries


def _common_entries(log: RingLog, other: RingLog) -> list[Entry]:
    """Return the entries that both logs have, in the order of `log`."""
    in_other = set(other.entries)
    return [entry for entry in log.entries if entry in in_other]
