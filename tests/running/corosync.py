"""A model of corosync in virtual time, limited to the behavior that affects the safety of a lock.

The totem token visits the members of a ring in turn, and each member multicasts its clients' messages while
it holds the token. A frozen node keeps the token and anything else that it receives, and processes it all
when it thaws.

When a ring loses its token, the nodes that can still reach each other form a new ring. They recover any
messages from the old ring that one of them has, and skip the rest. Then the services synchronize: cpg reports
the new ring to its clients, and votequorum decides quorum. Only after that are client requests processed
again.

A node starts out expecting only the nodes' votes, as it does if corosync.conf sets the device's votes. It
raises its expected votes as it sees other nodes, so a minority can be quorate after a cold start.

The token is parked while a healthy ring is idle, so that long quiet periods are cheap to simulate.
"""

from __future__ import annotations

import heapq
import itertools
import random
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, Protocol

from votequorum_ipc.types import InfoFlags, NodeInfo, NodeState, RingId

TOKEN: Final = 3.65
CONSENSUS: Final = 3.8
"""The token timeout and the consensus timeout, in seconds.

These values were measured on a real cluster. Their sum is slightly less than that of the configured timeouts.
"""

DEVICE_KEEPS: Final = 12.0
"""How long a node may keep counting a device's vote after losing contact with the device, in seconds."""

HOP: Final = 0.015
"""How long the token takes to travel from one node to the next, in seconds."""

AT_ONCE: Final = 17
"""How many messages a node sends while it has the token (totem.max_messages)."""


class Client(Protocol):
    """A process that has joined the group."""

    def ring(self, ring: RingId) -> None: ...

    def decision(self, ring: Ring, info: NodeInfo) -> None: ...

    def deliver(self, node: int, message: Any) -> None: ...

    def lost(self) -> None: ...


class Ring:
    """One membership, and everything that was multicast in it."""

    def __init__(self, seq: int, members: Sequence[int]) -> None:
        self.id = RingId(members[0] + 1, seq)
        self.members = members
        self.log: list[tuple[int, Any]] = []
        self.visits = itertools.count(1)
        self.rests = False


class Daemon:
    """The state of corosync on one node."""

    def __init__(self, node: int) -> None:
        self.node = node
        self.up = self.frozen = False
        self.life = 0
        self.seq = 4
        self.clients: list[Client] = []
        self.device_vote = False
        self.device_lost: float | None = None
        self.forget()

    def forget(self) -> None:
        """Reset the in-memory state, as a restart would."""
        self.ring: Ring | None = None
        self.gathers_since: float | None = None
        """When this node started looking for a new ring. None while it is a member of `ring`."""
        self.got: set[int] = set()
        """The positions in the ring's log that have arrived."""
        self.next = 0
        """The next position to deliver."""
        self.last_visit = 0
        self.token_at = 0.0
        self.watched = False
        """Whether a call to `_watch_token` is scheduled."""
        self.synchronises = True
        self.synchronised: dict[str, set[int]] = {}
        self.own: list[Any] = []
        """Messages from corosync's own services, to be multicast when the token arrives."""
        self.requests: list[Any] = []
        """Messages from clients. These also have to wait until the services have synchronized."""
        self.expected_votes = 0
        self.info = NodeInfo(self.node + 1, NodeState.MEMBER, 1, 0, 0, 0, 0, InfoFlags(0), 0, "")
        """The last quorum decision, as `getinfo` reports it."""
        self.kept: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        """The events that arrived while this node was frozen."""

    @property
    def runs(self) -> bool:
        return self.up and not self.frozen


class Corosync:
    """A whole cluster: the nodes, the network, and an optional quorum device."""

    def __init__(self, seed: int, nodes: int, *, device: int = 0) -> None:
        self.random = random.Random(seed)
        self.now = 0.0
        self.trace: list[str] = []
        self.violation: str | None = None
        """A description of the invariant that was violated, if any."""
        self.daemons = [Daemon(node) for node in range(nodes)]
        self.hears = [[True] * nodes for _ in range(nodes)]
        """`hears[a][b]` is true if packets from node `a` reach node `b`."""
        self.mute = [False] * nodes
        """For each node, whether its multicasts are dropped. The token still gets through."""
        self.device = device
        """The device's votes, or 0 if there is no device."""
        self.device_prefers_large = True
        """Whether the device votes for the largest ring. If not, it stays with its voters, like a lease."""
        self.device_hears = [True] * nodes
        self.device_patience = self.random.choice((1.5, 8.6))
        """How long the device waits for a silent node before it votes for another partition, in seconds."""
        self._voters: set[int] = set()
        self._voted: RingId | None = None
        self._device_saw = [0.0] * nodes
        self._order = itertools.count()
        self._events: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        if device:
            self.after(0.5, self._poll_device)

    # --- time ---

    def after(self, seconds: float, function: Callable[..., None], *args: Any) -> None:
        heapq.heappush(self._events, (self.now + seconds, next(self._order), function, args))

    def run(self, seconds: float) -> None:
        """Advance the simulation by `seconds`, stopping early if there is a violation."""
        end, events = self.now + seconds, self._events
        while self.violation is None and events and events[0][0] <= end:
            self.now, _, function, args = heapq.heappop(events)
            function(*args)
        if self.violation is None:
            self.now = end

    def note(self, text: str) -> None:
        self.trace.append(f"{self.now:8.2f}  {text}")

    # --- faults ---

    def start(self, node: int) -> None:
        daemon = self.daemons[node]
        if not daemon.up:
            self._wake_tokens()
            daemon.forget()
            daemon.up, daemon.frozen, daemon.life = True, False, daemon.life + 1
            daemon.seq += 4  # A node starts in a ring of its own.
            self.note(f"corosync {node} starts")
            self._gather(daemon)

    def kill(self, node: int) -> None:
        daemon = self.daemons[node]
        if daemon.up:
            self._wake_tokens()
            daemon.up, daemon.life, daemon.device_vote = False, daemon.life + 1, False
            self.note(f"corosync {node} is killed")
            clients, daemon.clients = daemon.clients, []
            for client in clients:
                client.lost()

    def freeze(self, node: int) -> None:
        daemon = self.daemons[node]
        if daemon.runs:
            self._wake_tokens()
            daemon.frozen = True
            self.note(f"corosync {node} is frozen")

    def thaw(self, node: int) -> None:
        """Resume a node. It handles events in the worst order: client requests, then packets, then timers."""
        daemon = self.daemons[node]
        if daemon.up and daemon.frozen:
            daemon.frozen = False
            self.note(f"corosync {node} thaws")
            kept, daemon.kept = daemon.kept, []
            for function, args in kept:
                function(*args)
            if daemon.gathers_since is None:
                self._watch_soon(daemon, 0.05)
            else:
                self.after(0.05, self._build, daemon, daemon.life)

    def connect(self, *groups: Iterable[int]) -> None:
        """Partition the network into the given groups."""
        self._wake_tokens()
        sides = [set(group) for group in groups]
        self.note(f"connected: {sides}")
        nodes = range(len(self.daemons))
        self.hears = [[any({a, b} <= side for side in sides) for b in nodes] for a in nodes]

    def deafen(self, sender: int, receivers: Iterable[int]) -> None:
        self._wake_tokens()
        for node in receivers:
            if node != sender:
                self.note(f"{node} does not hear {sender}")
                self.hears[sender][node] = False

    def heal(self) -> None:
        """Repair the network, so that every node can reach all other nodes and the device."""
        self.connect(range(len(self.daemons)))
        self.mute = [False] * len(self.daemons)
        self.device_hears = [True] * len(self.daemons)

    # --- clients ---

    def request(self, node: int, message: Any) -> None:
        """Queue a client's message for multicast."""
        daemon = self.daemons[node]
        if daemon.up:
            daemon.requests.append(message)
            if daemon.ring is not None:
                self._wake_token(daemon.ring)

    # --- the token ---

    def _wake_tokens(self) -> None:
        """Put all parked tokens back into circulation. Call this before injecting a fault."""
        for daemon in self.daemons:
            if daemon.ring is not None:
                self._wake_token(daemon.ring)

    def _wake_token(self, ring: Ring) -> None:
        if ring.rests:
            ring.rests = False
            for node in ring.members:
                daemon = self.daemons[node]
                daemon.token_at = self.now
                self._watch_soon(daemon, TOKEN)
            self._pass_token(ring, self.random.randrange(len(ring.members)))

    def _pass_token(self, ring: Ring, at: int) -> None:
        sender, at = ring.members[at], (at + 1) % len(ring.members)
        self.after(HOP, self._bring_token, ring, sender, at, next(ring.visits), 6)

    def _bring_token(self, ring: Ring, sender: int, at: int, visit: int, attempts: int) -> None:
        daemon = self.daemons[ring.members[at]]
        if not self.hears[sender][daemon.node]:
            sending = self.daemons[sender]
            if attempts and sending.ring is ring and sending.gathers_since is None:
                self.after(0.7, self._bring_token, ring, sender, at, visit, attempts - 1)
        else:
            self._arrives(daemon, self._take_token, daemon, daemon.life, ring, at, visit)

    def _arrives(self, daemon: Daemon, function: Callable[..., None], *args: Any) -> None:
        """Handle an incoming packet, or queue it if the node is frozen."""
        if daemon.frozen:
            daemon.kept.append((function, args))
        elif daemon.up:
            function(*args)

    def _take_token(self, daemon: Daemon, life: int, ring: Ring, at: int, visit: int) -> None:
        if daemon.life != life or not self._is_in(daemon, ring) or visit <= daemon.last_visit:
            return
        daemon.last_visit, daemon.token_at = visit, self.now
        self._fetch_missing(daemon, ring)
        sent, daemon.own = daemon.own, []
        if not daemon.synchronises:
            sent += daemon.requests[:AT_ONCE]
            del daemon.requests[:AT_ONCE]
        for message in sent:
            self._multicast(daemon, ring, message)
        self._deliver(daemon, ring)
        if self._is_whole(ring):
            ring.rests = True
        else:
            self._pass_token(ring, at)

    def _is_in(self, daemon: Daemon, ring: Ring) -> bool:
        return daemon.ring is ring and daemon.gathers_since is None

    def _is_whole(self, ring: Ring) -> bool:
        """Return whether the ring is healthy, and has nothing left to send or deliver."""
        length = len(ring.log)
        for node in ring.members:
            daemon = self.daemons[node]
            if daemon.next < length or daemon.synchronises or daemon.requests or daemon.own:
                return False
            if not daemon.runs or not self._is_in(daemon, ring):
                return False
        return all(self.hears[a][b] for a in ring.members for b in ring.members)

    def _watch_soon(self, daemon: Daemon, seconds: float) -> None:
        if not daemon.watched:
            daemon.watched = True
            self.after(seconds, self._watch_token, daemon, daemon.life)

    def _watch_token(self, daemon: Daemon, life: int) -> None:
        """Start looking for a new ring if the token timeout has expired."""
        if daemon.life != life:
            return
        daemon.watched = False
        ring = daemon.ring
        if not daemon.runs or ring is None or daemon.gathers_since is not None or ring.rests:
            return
        left = daemon.token_at + TOKEN - self.now
        if left > 1e-6:
            self._watch_soon(daemon, left)
        else:
            self._gather(daemon)

    # --- messages ---

    def _multicast(self, daemon: Daemon, ring: Ring, message: Any) -> None:
        position = len(ring.log)
        ring.log.append((daemon.node, message))
        daemon.got.add(position)
        for node in ring.members:
            other = self.daemons[node]
            lost = self.mute[daemon.node] or not self.hears[daemon.node][node] or self.random.random() < 0.01
            if other is not daemon and not lost:
                self._arrives(other, self._receive, other, other.life, ring, position)

    def _receive(self, daemon: Daemon, life: int, ring: Ring, position: int) -> None:
        if daemon.life == life and self._is_in(daemon, ring):
            daemon.got.add(position)
            self._deliver(daemon, ring)

    def _fetch_missing(self, daemon: Daemon, ring: Ring) -> None:
        """Have other members retransmit the messages that this node has missed."""
        for position in range(daemon.next, len(ring.log)):
            if position not in daemon.got:
                for node in ring.members:
                    other = self.daemons[node]
                    has_it = self._is_in(other, ring) and other.runs and position in other.got
                    if has_it and self.hears[node][daemon.node] and not self.mute[node]:
                        daemon.got.add(position)
                        break

    def _deliver(self, daemon: Daemon, ring: Ring) -> None:
        """Deliver messages in order, stopping at the first gap."""
        while daemon.next < len(ring.log) and daemon.next in daemon.got and daemon.ring is ring:
            daemon.next += 1
            self._handle(daemon, *ring.log[daemon.next - 1])

    def _handle(self, daemon: Daemon, sender: int, message: Any) -> None:
        if message == "cpg" or message == "votequorum":
            self._synchronised(daemon, sender, message)
        elif isinstance(message, _Join):
            if message.node == daemon.node and message.life == daemon.life and daemon.ring is not None:
                daemon.clients.append(message.client)
                message.client.ring(daemon.ring.id)
                message.client.decision(daemon.ring, daemon.info)
        else:
            for client in daemon.clients:
                client.deliver(sender, message)

    def join(self, node: int, client: Client) -> None:
        """Add a client to the group. The client is notified once the join has been delivered."""
        self.request(node, _Join(node, self.daemons[node].life, client))

    # --- a new ring ---

    def _gather(self, daemon: Daemon) -> None:
        if daemon.gathers_since is None:
            daemon.gathers_since = self.now
            self.after(0.03, self._build, daemon, daemon.life)

    def _hear_join(self, daemon: Daemon, life: int) -> None:
        if daemon.life == life and daemon.runs:
            self._gather(daemon)

    def _build(self, daemon: Daemon, life: int) -> None:
        """Form a ring if all the expected nodes agree, or if the consensus timeout has expired."""
        if daemon.life != life or not daemon.runs or daemon.gathers_since is None:
            return
        others = [other for other in self.daemons if other is not daemon and other.runs]
        for other in others:
            if (
                self.hears[daemon.node][other.node]
                and other.gathers_since is None
                and self.random.random() < 0.8
            ):
                self.after(0.005, self._hear_join, other, other.life)
        gathering = [other for other in others if other.gathers_since is not None]
        self.random.shuffle(gathering)
        agreed = [daemon]
        for other in gathering:
            if all(self.hears[other.node][a.node] and self.hears[a.node][other.node] for a in agreed):
                agreed.append(other)
        expected = {other.node for other in others if self.hears[other.node][daemon.node]}
        expected |= set(daemon.ring.members if daemon.ring else ())
        age = self.now - daemon.gathers_since
        complete = expected <= {other.node for other in agreed}
        if age >= CONSENSUS or (age > 0.05 and (complete or self.random.random() < 0.003)):
            self._form(sorted(agreed, key=lambda other: other.node))
        else:
            self.after(0.1 if age < 0.3 else 0.25, self._build, daemon, life)

    def _form(self, daemons: list[Daemon]) -> None:
        ring = Ring(max(daemon.seq for daemon in daemons) + 4, [daemon.node for daemon in daemons])
        self.note(f"ring {ring.id.seq}: {ring.members}")
        # Occasionally, recovery fails on one node. The others continue in the new ring without it.
        fails = self.random.choice(daemons) if len(daemons) > 1 and self.random.random() < 0.03 else None
        for old in {id(daemon.ring): daemon.ring for daemon in daemons if daemon.ring is not None}.values():
            self._recover(old, [daemon for daemon in daemons if daemon.ring is old])
        for daemon in daemons:
            daemon.seq = ring.id.seq
            if daemon is fails:
                daemon.gathers_since = self.now
                self.after(0.1, self._build, daemon, daemon.life)
                continue
            daemon.ring, daemon.gathers_since = ring, None
            daemon.got, daemon.next, daemon.last_visit, daemon.token_at = set(), 0, 0, self.now
            daemon.synchronises, daemon.synchronised, daemon.own = True, {}, ["cpg"]
            self._watch_soon(daemon, TOKEN)
        self._pass_token(ring, 0)
        self.after(1.0, self._look_for_others, ring)

    def _recover(self, old: Ring, together: list[Daemon]) -> None:
        """Let nodes from the same old ring exchange its messages and deliver them, skipping any gaps."""
        nodes = {daemon.node for daemon in together}
        got = set().union(*(daemon.got for daemon in together))
        for daemon in together:
            daemon.got |= got
            self._deliver(daemon, old)
            for position in range(daemon.next, len(old.log)):
                if position in got and old.log[position][0] in nodes:
                    self._handle(daemon, *old.log[position])
            daemon.next = len(old.log)

    def _look_for_others(self, ring: Ring) -> None:
        """Have the first node of a ring look for other rings to merge with."""
        first = self.daemons[ring.members[0]]
        if not self._is_in(first, ring):
            return
        if first.runs:
            for other in self.daemons:
                if other.runs and other.ring is not ring and self.hears[first.node][other.node]:
                    self._wake_tokens()
                    self._gather(other)
        self.after(1.0, self._look_for_others, ring)

    # --- services ---

    def _synchronised(self, daemon: Daemon, sender: int, service: str) -> None:
        """Record that `sender` is ready. A service only notifies its clients once all members are ready."""
        ring = daemon.ring
        ready = daemon.synchronised.setdefault(service, set())
        ready.add(sender)
        if ring is None or len(ready) < len(ring.members):
            return
        if service == "cpg":
            for client in daemon.clients:
                client.ring(ring.id)
            self.after(0, self._ask_device, daemon, daemon.life, ring, self.now)
        else:
            daemon.synchronises = False
            self._decide(daemon, ring, is_new_ring=True)

    def _ask_device(self, daemon: Daemon, life: int, ring: Ring, since: float) -> None:
        """Make votequorum wait until the device has voted on the new ring."""
        if daemon.life != life or not self._is_in(daemon, ring):
            return
        if daemon.frozen or (
            self.device and not self._device_answered(daemon, ring) and self.now < since + 15
        ):
            self.after(0.25, self._ask_device, daemon, life, ring, since)
        else:
            daemon.own.append("votequorum")

    def _decide(self, daemon: Daemon, ring: Ring, *, is_new_ring: bool) -> None:
        was_quorate = daemon.info.quorate
        expected = max(daemon.expected_votes, len(self.daemons), len(ring.members) + self.device)
        daemon.expected_votes = expected
        quorum = expected // 2 + 1
        votes = len(ring.members)
        flags = InfoFlags(0)
        if daemon.device_vote:
            votes += self.device
            flags |= InfoFlags.QDEVICE_CAST_VOTE
        if votes >= quorum:
            flags |= InfoFlags.QUORATE
        daemon.info = NodeInfo(
            daemon.node + 1, NodeState.MEMBER, 1, expected, expected, votes, quorum, flags, self.device, ""
        )
        # Within a ring, the quorum service only reports that quorum was gained or lost.
        if is_new_ring or daemon.info.quorate != was_quorate:
            for client in daemon.clients:
                client.decision(ring, daemon.info)

    # --- the device ---

    def _device_answered(self, daemon: Daemon, ring: Ring) -> bool:
        if self.device_hears[daemon.node]:
            return self._voted == ring.id or (self._voted is not None and daemon.node not in self._voters)
        return daemon.device_lost is not None and self.now - daemon.device_lost > DEVICE_KEEPS

    def _poll_device(self) -> None:
        """Let the device choose one ring to vote for. Unreachable nodes may still count an earlier vote."""
        reached = [daemon for daemon in self.daemons if daemon.runs and self.device_hears[daemon.node]]
        rings: dict[RingId, list[int]] = {}
        for daemon in reached:
            self._device_saw[daemon.node] = self.now
            if daemon.ring is not None and daemon.gathers_since is None:
                rings.setdefault(daemon.ring.id, []).append(daemon.node)

        def rank(ring: RingId) -> tuple[int, int, RingId]:
            size = len(rings[ring]) if self.device_prefers_large else 0
            return size, len(self._voters & {*rings[ring]}), ring

        best = max(rings, key=rank, default=None)
        if best is not None and best != self._voted:
            for node in self._voters - {*rings[best]}:
                silent = self.now - self._device_saw[node] > self.device_patience
                if silent or self.daemons[node] in reached:
                    self._voters.discard(node)
            if self._voters <= {*rings[best]}:
                self._voted, self._voters = best, {*rings[best]}
        for daemon in self.daemons:
            if daemon.runs:
                self._count_device_vote(daemon)
        self.after(0.5, self._poll_device)

    def _count_device_vote(self, daemon: Daemon) -> None:
        """Update a node's copy of the device's vote. If the device is unreachable, the vote times out."""
        if self.device_hears[daemon.node]:
            daemon.device_lost = None
            casts = daemon.node in self._voters and daemon.ring is not None and daemon.ring.id == self._voted
        else:
            daemon.device_lost = self.now if daemon.device_lost is None else daemon.device_lost
            casts = daemon.device_vote and self.now - daemon.device_lost < DEVICE_KEEPS - 0.5
        if casts != daemon.device_vote:
            daemon.device_vote = casts
            if daemon.ring is not None and daemon.gathers_since is None and not daemon.synchronises:
                self._decide(daemon, daemon.ring, is_new_ring=False)


class _Join:
    """A client's request to join the group. It is multicast like any other message."""

    def __init__(self, node: int, life: int, client: Client) -> None:
        self.node, self.life, self.client = node, life, client
