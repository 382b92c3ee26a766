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
from typing import Any, Final, NamedTuple, Protocol

from votequorum_ipc.types import InfoFlags, NodeInfo, NodeState, RingId

TOKEN_TIMEOUT: Final = 3.65
CONSENSUS_TIMEOUT: Final = 3.8
"""The token timeout and the consensus timeout, in seconds.

These values were measured on a real cluster. Their sum is slightly less than that of the configured timeouts.
"""

DEVICE_VOTE_LIFETIME: Final = 12.0
"""How long a node may keep counting a device's vote after losing contact with the device, in seconds."""

HOP_TIME: Final = 0.015
"""How long the token takes to travel from one node to the next, in seconds."""

MAX_MESSAGES: Final = 17
"""How many messages a node sends while it has the token (totem.max_messages)."""

TOKEN_RETRANSMITS: Final = 6
TOKEN_RETRANSMIT_INTERVAL: Final = 0.7
"""How often a node resends a token that didn't arrive, and the seconds between the attempts."""

RING_SEQ_STEP: Final = 4
"""totem increases the sequence number of each new ring by this much."""

MERGE_INTERVAL: Final = 1.0
"""How often a ring looks for other rings, in seconds."""

THAW_TIMER_DELAY: Final = 0.05
"""The seconds until a thawed node handles its expired timers."""

GATHER_DELAY: Final = 0.03
"""The seconds until a node that has left its ring first tries to form a new ring."""

JOIN_LATENCY: Final = 0.005
"""How long a totem join message takes to arrive, in seconds."""

JOIN_TIMEOUT: Final = 0.05
"""A node waits at least this many seconds for the join messages of other nodes."""

FAST_RETRY: Final = 0.1
FAST_RETRY_PERIOD: Final = 0.3
SLOW_RETRY: Final = 0.25
"""A node tries to form a ring every `FAST_RETRY` seconds at first, and then every `SLOW_RETRY` seconds."""

DEVICE_POLL_INTERVAL: Final = 0.5
"""How often the device updates its vote, in seconds."""

DEVICE_SYNC_TIMEOUT: Final = 15
DEVICE_SYNC_INTERVAL: Final = 0.25
"""How long votequorum waits for the device to vote on a new ring, and how often it checks, in seconds."""

# The probabilities of random events.
MULTICAST_LOSS_RATE: Final = 0.01
JOIN_DELIVERY_RATE: Final = 0.8
INCOMPLETE_RING_RATE: Final = 0.003
RECOVERY_FAILURE_RATE: Final = 0.03

_ROUNDING_ERROR: Final = 1e-6
_NO_FLAGS: Final = InfoFlags(0)


class Callback(NamedTuple):
    """A call that has been postponed."""

    function: Callable[..., None]
    args: tuple[Any, ...]


class _Timer(NamedTuple):
    """A scheduled call. Timers with the same deadline fire in the order of their creation."""

    deadline: float
    order: int
    callback: Callback


class Multicast(NamedTuple):
    """An entry in a ring's log."""

    sender: int
    message: Any


class _Join(NamedTuple):
    """A client's request to join the group. It is multicast like any other message."""

    node: int
    generation: int
    client: Client


class Client(Protocol):
    """A process that has joined the group."""

    def on_ring(self, ring: RingId) -> None:
        """cpg reports a new ring."""

    def on_quorum(self, ring: Ring, info: NodeInfo) -> None:
        """votequorum reports its decision."""

    def on_message(self, node: int, message: Any) -> None:
        """cpg delivers a message from a client on `node`."""

    def on_disconnect(self) -> None:
        """The daemon has exited."""


class Ring:
    """One membership, and everything that was multicast in it."""

    def __init__(self, seq: int, members: Sequence[int]) -> None:
        self.id = RingId(members[0] + 1, seq)
        self.members = members
        self.log: list[Multicast] = []
        self.visits = itertools.count(1)
        """Numbers the token's hops, so that a node can ignore a retransmitted token."""
        self.token_is_parked = False


def _node_info(
    node: int,
    expected: int = 0,
    total: int = 0,
    quorum: int = 0,
    flags: InfoFlags = _NO_FLAGS,
    device: int = 0,
) -> NodeInfo:
    """Return the result of `getinfo`. The model numbers its nodes from 0, but node ids start at 1."""
    return NodeInfo(node + 1, NodeState.MEMBER, 1, expected, expected, total, quorum, flags, device, "")


class Daemon:
    """The state of corosync on one node."""

    def __init__(self, node: int) -> None:
        self.node = node
        self.up = False
        self.frozen = False
        self.generation = 0
        """Increases at each start and exit, so that the timers and packets of an earlier run are ignored."""
        self.seq = RING_SEQ_STEP
        self.clients: list[Client] = []
        self.device_vote = False
        self.device_lost_at: float | None = None
        """When the node lost contact with the device. None while it has contact."""
        self.reset()

    def reset(self) -> None:
        """Reset the in-memory state, as a restart would."""
        self.ring: Ring | None = None
        self.gathering_since: float | None = None
        """When this node started looking for a new ring. None while it is a member of `ring`."""
        self.received: set[int] = set()
        """The positions in the ring's log that have arrived."""
        self.next_position = 0
        """The next position to deliver."""
        self.last_visit = 0
        self.token_at = 0.0
        """When the token last arrived."""
        self.has_token_timer = False
        """Whether a call to `_check_token_timeout` is scheduled."""
        self.is_synchronizing = True
        self.synchronized_nodes: dict[str, set[int]] = {}
        """For each service, the nodes that have finished synchronizing it."""
        self.service_messages: list[Any] = []
        """Messages from corosync's own services, to be multicast when the token arrives."""
        self.requests: list[Any] = []
        """Messages from clients. These also have to wait until the services have synchronized."""
        self.expected_votes = 0
        self.info = _node_info(self.node)
        """The last quorum decision, as `getinfo` reports it."""
        self.backlog: list[Callback] = []
        """The events that arrived while this node was frozen."""

    def enter_ring(self, ring: Ring, now: float) -> None:
        """Become a member of a new ring, and start synchronizing the services."""
        self.ring = ring
        self.gathering_since = None
        self.received = set()
        self.next_position = 0
        self.last_visit = 0
        self.token_at = now
        self.is_synchronizing = True
        self.synchronized_nodes = {}
        self.service_messages = ["cpg"]

    @property
    def is_responsive(self) -> bool:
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
        self.reaches = [[True] * nodes for _ in range(nodes)]
        """`hears[a][b]` is true if packets from node `a` reach node `b`."""
        self.is_muted = [False] * nodes
        """For each node, whether its multicasts are dropped. The token still gets through."""
        self.device = device
        """The device's votes, or 0 if there is no device."""
        self.device_prefers_large = True
        """Whether the device votes for the largest ring. If not, it stays with its voters, like a lease."""
        self.reaches_device = [True] * nodes
        self.device_timeout = self.random.choice((1.5, 8.6))
        """How long the device waits for a silent node before it votes for another partition, in seconds."""
        self._voters: set[int] = set()
        """The nodes that have the device's vote."""
        self._voted_ring: RingId | None = None
        self._device_contact_at = [0.0] * nodes
        self._order = itertools.count()
        self._timers: list[_Timer] = []
        if device:
            self.after(DEVICE_POLL_INTERVAL, self._poll_device)

    # --- time ---

    def after(self, seconds: float, function: Callable[..., None], *args: Any) -> None:
        """Call `function` after `seconds` of virtual time."""
        timer = _Timer(self.now + seconds, next(self._order), Callback(function, args))
        heapq.heappush(self._timers, timer)

    def run(self, seconds: float) -> None:
        """Advance the simulation by `seconds`, stopping early if there is a violation."""
        end = self.now + seconds
        while self.violation is None and self._timers and self._timers[0].deadline <= end:
            timer = heapq.heappop(self._timers)
            self.now = timer.deadline
            timer.callback.function(*timer.callback.args)
        if self.violation is None:
            self.now = end

    def log_event(self, text: str) -> None:
        self.trace.append(f"{self.now:8.2f}  {text}")

    # --- faults ---

    def start(self, node: int) -> None:
        daemon = self.daemons[node]
        if not daemon.up:
            self._wake_tokens()
            daemon.reset()
            daemon.up = True
            daemon.frozen = False
            daemon.generation += 1
            daemon.seq += RING_SEQ_STEP  # A node starts in a ring of its own.
            self.log_event(f"corosync {node} starts")
            self._gather(daemon)

    def kill(self, node: int) -> None:
        daemon = self.daemons[node]
        if daemon.up:
            self._wake_tokens()
            daemon.up = False
            daemon.generation += 1
            daemon.device_vote = False
            self.log_event(f"corosync {node} is killed")
            clients = daemon.clients
            daemon.clients = []
            for client in clients:
                client.on_disconnect()

    def freeze(self, node: int) -> None:
        daemon = self.daemons[node]
        if daemon.is_responsive:
            self._wake_tokens()
            daemon.frozen = True
            self.log_event(f"corosync {node} is frozen")

    def thaw(self, node: int) -> None:
        """Resume a node. It handles events in the worst order: client requests, then packets, then timers."""
        daemon = self.daemons[node]
        if daemon.up and daemon.frozen:
            daemon.frozen = False
            self.log_event(f"corosync {node} thaws")
            backlog = daemon.backlog
            daemon.backlog = []
            for function, args in backlog:
                function(*args)
            if daemon.gathering_since is None:
                self._start_token_timer(daemon, THAW_TIMER_DELAY)
            else:
                self.after(THAW_TIMER_DELAY, self._try_to_form_ring, daemon, daemon.generation)

    def partition(self, *groups: Iterable[int]) -> None:
        """Partition the network into the given groups."""
        self._wake_tokens()
        sides = [set(group) for group in groups]
        self.log_event(f"connected: {sides}")
        nodes = range(len(self.daemons))
        self.reaches = [[any({a, b} <= side for side in sides) for b in nodes] for a in nodes]

    def drop_packets(self, sender: int, receivers: Iterable[int]) -> None:
        """Drop the packets from `sender` to `receivers`, but not those in the other direction."""
        self._wake_tokens()
        for node in receivers:
            if node != sender:
                self.log_event(f"packets from {sender} to {node} are dropped")
                self.reaches[sender][node] = False

    def set_muted(self, node: int, is_muted: bool) -> None:
        """Start or stop dropping a node's multicasts."""
        self.is_muted[node] = is_muted

    def heal(self) -> None:
        """Repair the network, so that every node can reach all other nodes and the device."""
        self.partition(range(len(self.daemons)))
        self.is_muted = [False] * len(self.daemons)
        self.reaches_device = [True] * len(self.daemons)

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
        if ring.token_is_parked:
            ring.token_is_parked = False
            for node in ring.members:
                daemon = self.daemons[node]
                daemon.token_at = self.now
                self._start_token_timer(daemon, TOKEN_TIMEOUT)
            self._pass_token(ring, self.random.randrange(len(ring.members)))

    def _pass_token(self, ring: Ring, index: int) -> None:
        """Send the token from the member at index `index` to the next member."""
        sender = ring.members[index]
        next_index = (index + 1) % len(ring.members)
        self.after(
            HOP_TIME, self._transmit_token, ring, sender, next_index, next(ring.visits), TOKEN_RETRANSMITS
        )

    def _transmit_token(self, ring: Ring, sender: int, index: int, visit: int, retransmits_left: int) -> None:
        daemon = self.daemons[ring.members[index]]
        if not self.reaches[sender][daemon.node]:
            sending = self.daemons[sender]
            if retransmits_left and sending.ring is ring and sending.gathering_since is None:
                self.after(
                    TOKEN_RETRANSMIT_INTERVAL,
                    self._transmit_token,
                    ring,
                    sender,
                    index,
                    visit,
                    retransmits_left - 1,
                )
        else:
            self._on_packet(daemon, self._on_token, daemon, daemon.generation, ring, index, visit)

    def _on_packet(self, daemon: Daemon, function: Callable[..., None], *args: Any) -> None:
        """Handle an incoming packet, or queue it if the node is frozen."""
        if daemon.frozen:
            daemon.backlog.append(Callback(function, args))
        elif daemon.up:
            function(*args)

    def _on_token(self, daemon: Daemon, generation: int, ring: Ring, index: int, visit: int) -> None:
        if daemon.generation != generation or not self._is_member(daemon, ring) or visit <= daemon.last_visit:
            return
        daemon.last_visit = visit
        daemon.token_at = self.now
        self._retransmit_missing(daemon, ring)
        sent = daemon.service_messages
        daemon.service_messages = []
        if not daemon.is_synchronizing:
            sent += daemon.requests[:MAX_MESSAGES]
            del daemon.requests[:MAX_MESSAGES]
        for message in sent:
            self._multicast(daemon, ring, message)
        self._deliver(daemon, ring)
        if self._is_idle(ring):
            ring.token_is_parked = True
        else:
            self._pass_token(ring, index)

    def _is_member(self, daemon: Daemon, ring: Ring) -> bool:
        return daemon.ring is ring and daemon.gathering_since is None

    def _is_idle(self, ring: Ring) -> bool:
        """Return whether the ring is healthy, and has nothing left to send or deliver."""
        length = len(ring.log)
        for node in ring.members:
            daemon = self.daemons[node]
            if (
                daemon.next_position < length
                or daemon.is_synchronizing
                or daemon.requests
                or daemon.service_messages
            ):
                return False
            if not daemon.is_responsive or not self._is_member(daemon, ring):
                return False
        return all(self.reaches[a][b] for a in ring.members for b in ring.members)

    def _start_token_timer(self, daemon: Daemon, seconds: float) -> None:
        if not daemon.has_token_timer:
            daemon.has_token_timer = True
            self.after(seconds, self._check_token_timeout, daemon, daemon.generation)

    def _check_token_timeout(self, daemon: Daemon, generation: int) -> None:
        """Start looking for a new ring if the token timeout has expired."""
        if daemon.generation != generation:
            return
        daemon.has_token_timer = False
        ring = daemon.ring
        if (
            not daemon.is_responsive
            or ring is None
            or daemon.gathering_since is not None
            or ring.token_is_parked
        ):
            return
        remaining = daemon.token_at + TOKEN_TIMEOUT - self.now
        if remaining > _ROUNDING_ERROR:
            self._start_token_timer(daemon, remaining)
        else:
            self._gather(daemon)

    # --- messages ---

    def _multicast(self, daemon: Daemon, ring: Ring, message: Any) -> None:
        position = len(ring.log)
        ring.log.append(Multicast(daemon.node, message))
        daemon.received.add(position)
        for node in ring.members:
            other = self.daemons[node]
            is_blocked = self.is_muted[daemon.node] or not self.reaches[daemon.node][node]
            is_lost = is_blocked or self.random.random() < MULTICAST_LOSS_RATE
            if other is not daemon and not is_lost:
                self._on_packet(other, self._receive, other, other.generation, ring, position)

    def _receive(self, daemon: Daemon, generation: int, ring: Ring, position: int) -> None:
        if daemon.generation == generation and self._is_member(daemon, ring):
            daemon.received.add(position)
            self._deliver(daemon, ring)

    def _retransmit_missing(self, daemon: Daemon, ring: Ring) -> None:
        """Have other members retransmit the messages that this node has missed."""
        for position in range(daemon.next_position, len(ring.log)):
            if position not in daemon.received:
                for node in ring.members:
                    other = self.daemons[node]
                    has_message = (
                        self._is_member(other, ring) and other.is_responsive and position in other.received
                    )
                    if has_message and self.reaches[node][daemon.node] and not self.is_muted[node]:
                        daemon.received.add(position)
                        break

    def _deliver(self, daemon: Daemon, ring: Ring) -> None:
        """Deliver messages in order, stopping at the first gap."""
        while (
            daemon.next_position < len(ring.log)
            and daemon.next_position in daemon.received
            and daemon.ring is ring
        ):
            sender, message = ring.log[daemon.next_position]
            daemon.next_position += 1
            self._handle_message(daemon, sender, message)

    def _handle_message(self, daemon: Daemon, sender: int, message: Any) -> None:
        if message == "cpg" or message == "votequorum":
            self._on_synchronized(daemon, sender, message)
        elif isinstance(message, _Join):
            if (
                message.node == daemon.node
                and message.generation == daemon.generation
                and daemon.ring is not None
            ):
                daemon.clients.append(message.client)
                message.client.on_ring(daemon.ring.id)
                message.client.on_quorum(daemon.ring, daemon.info)
        else:
            for client in daemon.clients:
                client.on_message(sender, message)

    def join(self, node: int, client: Client) -> None:
        """Add a client to the group. The client is notified once the join has been delivered."""
        self.request(node, _Join(node, self.daemons[node].generation, client))

    # --- a new ring ---

    def _gather(self, daemon: Daemon) -> None:
        if daemon.gathering_since is None:
            daemon.gathering_since = self.now
            self.after(GATHER_DELAY, self._try_to_form_ring, daemon, daemon.generation)

    def _on_join_message(self, daemon: Daemon, generation: int) -> None:
        if daemon.generation == generation and daemon.is_responsive:
            self._gather(daemon)

    def _try_to_form_ring(self, daemon: Daemon, generation: int) -> None:
        """Form a ring if all the expected nodes agree, or if the consensus timeout has expired."""
        if daemon.generation != generation or not daemon.is_responsive or daemon.gathering_since is None:
            return
        others = [other for other in self.daemons if other is not daemon and other.is_responsive]
        for other in others:
            if (
                self.reaches[daemon.node][other.node]
                and other.gathering_since is None
                and self.random.random() < JOIN_DELIVERY_RATE
            ):
                self.after(JOIN_LATENCY, self._on_join_message, other, other.generation)
        gathering = [other for other in others if other.gathering_since is not None]
        self.random.shuffle(gathering)
        agreed = [daemon]
        for other in gathering:
            if all(self._are_connected(other, member) for member in agreed):
                agreed.append(other)
        expected = {other.node for other in others if self.reaches[other.node][daemon.node]}
        expected |= set(daemon.ring.members if daemon.ring else ())
        age = self.now - daemon.gathering_since
        complete = expected <= {other.node for other in agreed}
        if age >= CONSENSUS_TIMEOUT or (
            age > JOIN_TIMEOUT and (complete or self.random.random() < INCOMPLETE_RING_RATE)
        ):
            self._form_ring(sorted(agreed, key=lambda other: other.node))
        else:
            delay = FAST_RETRY if age < FAST_RETRY_PERIOD else SLOW_RETRY
            self.after(delay, self._try_to_form_ring, daemon, generation)

    def _are_connected(self, first: Daemon, second: Daemon) -> bool:
        return self.reaches[first.node][second.node] and self.reaches[second.node][first.node]

    def _form_ring(self, daemons: list[Daemon]) -> None:
        ring = Ring(
            max(daemon.seq for daemon in daemons) + RING_SEQ_STEP, [daemon.node for daemon in daemons]
        )
        self.log_event(f"ring {ring.id.seq}: {ring.members}")
        # Occasionally, recovery fails on one node. The others continue in the new ring without it.
        failed = None
        if len(daemons) > 1 and self.random.random() < RECOVERY_FAILURE_RATE:
            failed = self.random.choice(daemons)
        old_rings = dict.fromkeys(daemon.ring for daemon in daemons if daemon.ring is not None)
        for old in old_rings:
            self._recover(old, [daemon for daemon in daemons if daemon.ring is old])
        for daemon in daemons:
            daemon.seq = ring.id.seq
            if daemon is failed:
                daemon.gathering_since = self.now
                self.after(FAST_RETRY, self._try_to_form_ring, daemon, daemon.generation)
                continue
            daemon.enter_ring(ring, self.now)
            self._start_token_timer(daemon, TOKEN_TIMEOUT)
        self._pass_token(ring, 0)
        self.after(MERGE_INTERVAL, self._detect_merge, ring)

    def _recover(self, old: Ring, together: list[Daemon]) -> None:
        """Let nodes from the same old ring exchange its messages and deliver them, skipping any gaps."""
        nodes = {daemon.node for daemon in together}
        received = set().union(*(daemon.received for daemon in together))
        for daemon in together:
            daemon.received |= received
            self._deliver(daemon, old)
            for position in range(daemon.next_position, len(old.log)):
                if position in received and old.log[position].sender in nodes:
                    self._handle_message(daemon, *old.log[position])
            daemon.next_position = len(old.log)

    def _detect_merge(self, ring: Ring) -> None:
        """Have the first node of a ring look for other rings to merge with."""
        first = self.daemons[ring.members[0]]
        if not self._is_member(first, ring):
            return
        if first.is_responsive:
            for other in self.daemons:
                if other.is_responsive and other.ring is not ring and self.reaches[first.node][other.node]:
                    self._wake_tokens()
                    self._gather(other)
        self.after(MERGE_INTERVAL, self._detect_merge, ring)

    # --- services ---

    def _on_synchronized(self, daemon: Daemon, sender: int, service: str) -> None:
        """Record that `sender` is ready. A service only notifies its clients once all members are ready."""
        ring = daemon.ring
        ready = daemon.synchronized_nodes.setdefault(service, set())
        ready.add(sender)
        if ring is None or len(ready) < len(ring.members):
            return
        if service == "cpg":
            for client in daemon.clients:
                client.on_ring(ring.id)
            self.after(0, self._wait_for_device, daemon, daemon.generation, ring, self.now)
        else:
            daemon.is_synchronizing = False
            self._decide_quorum(daemon, ring, is_new_ring=True)

    def _wait_for_device(self, daemon: Daemon, generation: int, ring: Ring, since: float) -> None:
        """Make votequorum wait until the device has voted on the new ring."""
        if daemon.generation != generation or not self._is_member(daemon, ring):
            return
        awaits_vote = self.device > 0 and not self._device_has_voted(daemon, ring)
        if daemon.frozen or (awaits_vote and self.now < since + DEVICE_SYNC_TIMEOUT):
            self.after(DEVICE_SYNC_INTERVAL, self._wait_for_device, daemon, generation, ring, since)
        else:
            daemon.service_messages.append("votequorum")

    def _decide_quorum(self, daemon: Daemon, ring: Ring, *, is_new_ring: bool) -> None:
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
        daemon.info = _node_info(daemon.node, expected, votes, quorum, flags, self.device)
        # Within a ring, the quorum service only reports that quorum was gained or lost.
        if is_new_ring or daemon.info.quorate != was_quorate:
            for client in daemon.clients:
                client.on_quorum(ring, daemon.info)

    # --- the device ---

    def _device_has_voted(self, daemon: Daemon, ring: Ring) -> bool:
        if self.reaches_device[daemon.node]:
            return self._voted_ring == ring.id or (
                self._voted_ring is not None and daemon.node not in self._voters
            )
        return daemon.device_lost_at is not None and self.now - daemon.device_lost_at > DEVICE_VOTE_LIFETIME

    def _poll_device(self) -> None:
        """Let the device choose one ring to vote for. Unreachable nodes may still count an earlier vote."""
        reached = [
            daemon for daemon in self.daemons if daemon.is_responsive and self.reaches_device[daemon.node]
        ]
        rings: dict[RingId, list[int]] = {}
        for daemon in reached:
            self._device_contact_at[daemon.node] = self.now
            if daemon.ring is not None and daemon.gathering_since is None:
                rings.setdefault(daemon.ring.id, []).append(daemon.node)

        def rank(ring: RingId) -> tuple[int, int, RingId]:
            size = len(rings[ring]) if self.device_prefers_large else 0
            return size, len(self._voters & {*rings[ring]}), ring

        best = max(rings, key=rank, default=None)
        if best is not None and best != self._voted_ring:
            for node in self._voters - {*rings[best]}:
                silent = self.now - self._device_contact_at[node] > self.device_timeout
                if silent or self.daemons[node] in reached:
                    self._voters.discard(node)
            if self._voters <= {*rings[best]}:
                self._voted_ring, self._voters = best, {*rings[best]}
        for daemon in self.daemons:
            if daemon.is_responsive:
                self._count_device_vote(daemon)
        self.after(DEVICE_POLL_INTERVAL, self._poll_device)

    def _count_device_vote(self, daemon: Daemon) -> None:
        """Update a node's copy of the device's vote. If the device is unreachable, the vote times out."""
        if self.reaches_device[daemon.node]:
            daemon.device_lost_at = None
            has_vote = (
                daemon.node in self._voters and daemon.ring is not None and daemon.ring.id == self._voted_ring
            )
        else:
            if daemon.device_lost_at is None:
                daemon.device_lost_at = self.now
            has_vote = (
                daemon.device_vote
                and self.now - daemon.device_lost_at < DEVICE_VOTE_LIFETIME - DEVICE_POLL_INTERVAL
            )
        if has_vote != daemon.device_vote:
            daemon.device_vote = has_vote
            if daemon.ring is not None and daemon.gathering_since is None and not daemon.is_synchronizing:
                self._decide_quorum(daemon, daemon.ring, is_new_ring=False)
