"""Generate the steps of a client that leaves the transport intact, and attacks only with its requests.

hypothesis takes as long to draw one request as a server takes to handle dozens, and starting a server takes
as long as hundreds. So hypothesis only draws the outline of an attack: a dozen *episodes*, each with a
seed. The seed selects a few *moves*, such as a request, a disconnect or a pause, and the episode repeats
these in a random order.

This is "swarm testing": an episode leaves most moves out, so that nothing undoes the effect of the others.
Depending on its moves, it repeats a life cycle, fills a table, or floods a client with events. It leaves its
connections and the server's state to the next episode. A new kind of move combines with all the others, so
prefer that to a new kind of sequence.

Stored failures contain the seeds, so any change to the calls to `rng` changes their meaning.
"""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from hypothesis import strategies as st

from ..wire import ServiceMessages
from .combinators import Unprinted, prunable_lists, sampled_late
from .requests import Request
from .steps import Close, Connect, Pause, ReadEvents, Send, Step

_MAX_EPISODES: Final = 8
"""How many harmless episodes an attack can have, and how many hostile ones, which have unusual requests."""

_MAX_UNUSUAL: Final = 2
"""How many requests hypothesis draws for one episode."""

_MAX_MOVES: Final = 24
"""How many plausible requests an episode can repeat."""

_LENGTHS: Final = sampled_late(
    [1] + [10] * 23 + [20] * 14 + [40] * 8 + [80] * 5 + [160] * 3 + [320, 320, 640]
)
"""An episode's cost, in requests. Short episodes try more combinations, and long ones reach more limits."""

_CLIENTS: Final = sampled_late([[0]] * 30 + [list(range(33))] + [[1], [1], [0, 1], [0, 1, 2]] * 8)
"""The clients that take turns in an episode."""

_USUAL_LENGTH: Final = 50
"""About the average number of steps in an episode."""

_SEEDS: Final = st.binary(min_size=8, max_size=8)

_MASKS: Final = st.binary(min_size=_MAX_MOVES, max_size=_MAX_MOVES)
"""hypothesis can't shrink a seed. It can lower these bytes, and a zero removes its move or round."""

_TYPE_SHARES: Final = [0.5, 0.7, 0.85]
"""The share of the request types that the harmless episodes of an attack use."""

# Each episode chooses from these.
_SWEPT_TYPES: Final[list[tuple[type, ...]]] = [(), (int,), (str, bytes, list, tuple)]
_PAUSES: Final = [0.003, 0.003, 0.03, 0.03, 0.12, 0.25]

# The share of the episodes that have each move.
_OPENING_SHARE: Final = 0.25
_RECONNECT_SHARE: Final = 0.4
_CLOSE_SHARE: Final = 0.25
_READ_SHARE: Final = 0.15
_PAUSE_SHARE: Final = 0.1

_OPENED_TYPE_SHARE: Final = 0.75
"""The share of the request types that an opening has. One request can need several others."""

_ONE_SERVICE_SHARE: Final = 0.6
"""The share of the episodes whose plausible requests all have the same service."""

_SWEPT_SHARE: Final = 0.5
"""The share of a hostile episode's requests that take part in its sweep."""

_MAX_CONNECTIONS: Final = 35
"""Each connection takes up to seven of our file descriptors."""

# Slow moves get fewer rounds.
_CONNECTION_COST: Final = 12
_REQUESTS_PER_SECOND: Final = 1000

_MoveStep = Send | Close | ReadEvents | Pause


@dataclass(frozen=True)
class Target:
    """What we know about the server."""

    services: Sequence[ServiceMessages]
    plausible: Sequence[Request]
    """A plausible request of each type."""
    buffer_size: int


@dataclass(frozen=True)
class _Episode:
    seed: bytes
    length: int
    clients: Sequence[int]
    move_mask: bytes
    round_mask: bytes
    unusual: Sequence[Request | Send]


@dataclass(frozen=True)
class _Sweep:
    """The hostile values that an episode tries. In each round, similar fields get the same value."""

    types: tuple[type, ...]
    """The types of the fields that get extreme values. Without any, the requests get mutations."""
    seed: float


@dataclass(frozen=True, eq=False)
class _Move:
    """Something that a client of one service does in each round. The steps have yet to get a connection."""

    service: str
    steps: Iterator[_MoveStep]
    cost: float = 1


def intact_attacks(
    starts: st.SearchStrategy[tuple[Step, ...]],
    unusual: st.SearchStrategy[Request | Send],
    target: Target,
    max_steps: int,
) -> st.SearchStrategy[tuple[Step, ...]]:
    """Generate attacks that consist of a start, which opens connection 0, and up to `max_steps` steps."""
    count = min(_MAX_EPISODES, 1 + max_steps // _USUAL_LENGTH)
    harmless = prunable_lists(_episodes(Unprinted(st.just(()))), count)
    hostile = prunable_lists(_episodes(Unprinted(prunable_lists(unusual, _MAX_UNUSUAL))), count)
    return _attacks(Unprinted(starts), Unprinted(harmless), Unprinted(hostile), Unprinted(target), max_steps)


@st.composite
def _episodes(draw: st.DrawFn, unusual: Unprinted[st.SearchStrategy[Sequence[Request | Send]]]) -> _Episode:
    return _Episode(
        draw(_SEEDS), draw(_LENGTHS), draw(_CLIENTS), draw(_MASKS), draw(_MASKS), draw(unusual.value)
    )


@st.composite
def _attacks(
    draw: st.DrawFn,
    starts: Unprinted[st.SearchStrategy[tuple[Step, ...]]],
    harmless: Unprinted[st.SearchStrategy[Sequence[_Episode]]],
    hostile: Unprinted[st.SearchStrategy[Sequence[_Episode]]],
    target: Unprinted[Target],
    max_steps: int,
) -> tuple[Step, ...]:
    all_leave = draw(st.booleans())
    start = draw(starts.value)
    # Connection 0 continues with the service of the start.
    first_service = getattr(start[0], "service", None)
    services = sorted(target.value.services, key=lambda service: service.name != first_service)
    server = replace(target.value, services=services)
    # The effect of some requests lasts, so each attack leaves out some types altogether.
    rng = random.Random(draw(_SEEDS))
    share = rng.choice(_TYPE_SHARES)
    fewer_types = replace(server, plausible=[request for request in server.plausible if rng.random() < share])
    # After an unusual request, a server may reject every plausible one. So those episodes come last.
    early = [step for episode in draw(harmless.value) for step in _expanded(episode, fewer_types)]
    late = [step for episode in draw(hostile.value) for step in _expanded(episode, server)]
    if all_leave:
        # The check would stop the server before the timers that these clients leave behind.
        numbers = {step.connection for step in early + late if isinstance(step, Send)}
        late += [*map(Close, sorted(numbers)), Pause(rng.choice(_PAUSES))]
    max_early_steps = max(max_steps - len(late), max_steps // 2)
    return _with_connects(start, early[:max_early_steps] + late, server)[: len(start) + max_steps]


def _expanded(episode: _Episode, target: Target) -> Iterator[Step]:
    """Yield an episode's steps. The number of a connection determines its service."""
    rng = random.Random(episode.seed)
    names = [service.name for service in target.services]
    clients = itertools.cycle(episode.clients)
    moves = _moves(rng, episode.unusual, target)
    opening = []
    if episode.unusual and rng.random() < _RECONNECT_SHARE:
        # A server may have dropped the connection after the previous episode's requests.
        opening = [_Move(moves[-1].service, iter([Close(0)])), *_opening(rng, target)]
    elif rng.random() < _OPENING_SHARE:
        opening = _opening(rng, target)
    round_count = max(1, round(episode.length / sum(move.cost for move in moves)))
    rounds = [opening, *[rng.sample(moves, len(moves)) for _ in range(round_count)]]

    kept_moves = set(itertools.compress(moves + opening, itertools.cycle(episode.move_mask)))
    for round_moves, keeps_round in zip(rounds, itertools.cycle(episode.round_mask)):
        for move in round_moves:
            # A removed move still takes its turn, so that the other steps stay the same.
            step = next(move.steps)
            connection = next(clients) * len(names) + names.index(move.service)
            if keeps_round and move in kept_moves:
                yield _on_connection(step, connection)


def _on_connection(step: _MoveStep, connection: int) -> Step:
    if isinstance(step, Pause) or connection == step.connection:
        return step
    return replace(step, connection=connection)


def _opening(rng: random.Random, target: Target) -> list[_Move]:
    """Create many things. We go backwards, because what destroys one is usually declared later."""
    requests = [
        request.similar(rng) for request in reversed(target.plausible) if rng.random() < _OPENED_TYPE_SHARE
    ]
    return [_Move(request.frame.service, iter([request.step])) for request in requests]


def _moves(rng: random.Random, unusual: Sequence[Request | Send], target: Target) -> list[_Move]:
    drawn = [request for request in unusual if isinstance(request, Request)]
    requests = drawn + _plausible_requests(rng, drawn, target)
    sweep = _Sweep(rng.choice(_SWEPT_TYPES), rng.random()) if unusual else None
    moves = [_Move(request.frame.service, _repetitions(rng, request, sweep)) for request in requests]

    services = [move.service for move in moves] or [service.name for service in target.services]
    others = [
        _Move(rng.choice(services), itertools.repeat(each)) for each in unusual if isinstance(each, Send)
    ]
    if rng.random() < _CLOSE_SHARE or not moves:
        others.append(_Move(rng.choice(services), itertools.repeat(Close(0)), _CONNECTION_COST))
    if rng.random() < _READ_SHARE:
        others.append(_Move(rng.choice(services), itertools.repeat(ReadEvents(0))))
    if rng.random() < _PAUSE_SHARE:
        seconds = rng.choice(_PAUSES)
        others.append(_Move(services[0], itertools.repeat(Pause(seconds)), seconds * _REQUESTS_PER_SECOND))
    return others + moves


def _plausible_requests(rng: random.Random, drawn: Sequence[Request], target: Target) -> list[Request]:
    """Choose a few requests. They often have the same service as each other, and as a `drawn` one."""
    candidates = target.plausible
    if candidates and rng.random() < _ONE_SERVICE_SHARE:
        service = rng.choice(drawn or candidates).frame.service
        candidates = [request for request in candidates if request.frame.service == service]
    if not candidates:
        return []
    # The logarithm of the count is uniform, so most episodes have few requests.
    count = round(min(1.5 * len(candidates) + 1, _MAX_MOVES) ** rng.random())
    return [request.similar(rng) for request in rng.choices(candidates, k=count)]


def _repetitions(rng: random.Random, request: Request, sweep: _Sweep | None) -> Iterator[Send]:
    """Repeat a request. It may be part of the sweep, or one of its fields may alternate or count up."""
    if sweep is not None and rng.random() < _SWEPT_SHARE:
        values_rng = random.Random(sweep.seed)
        if not sweep.types:
            return (request.malformed(values_rng).step for _ in itertools.count())
        if swept := [name for name, value in request.frame.fields.items() if isinstance(value, sweep.types)]:
            name = rng.choice(swept)
            return (request.extreme(name, values_rng).step for _ in itertools.count())
    fields = list(request.frame.fields)
    kind = rng.choice(["same", "same", "alternating", "alternating", "counting"])
    if kind == "same" or not fields:
        return itertools.repeat(request.step)
    if kind == "counting":
        name = rng.choice(fields)
        first = rng.choice([0, rng.randrange(1000)])
        return (request.numbered(name, number).step for number in itertools.count(first))
    return itertools.cycle([request.step, *[request.changed(rng).step for _ in range(rng.choice([1, 3]))]])


def _with_connects(start: Sequence[Step], steps: Sequence[Step], target: Target) -> tuple[Step, ...]:
    """Open each connection when a step needs it."""
    result: list[Step] = []
    connected: set[int] = set()
    for step in [*start, *steps]:
        if isinstance(step, Send) and step.connection not in connected and len(connected) < _MAX_CONNECTIONS:
            service = target.services[step.connection % len(target.services)]
            result.append(Connect(step.connection, service, target.buffer_size))  # type: ignore[arg-type]
            connected.add(step.connection)
        if isinstance(step, Connect):
            connected.add(step.connection)
        elif isinstance(step, Send | Close | ReadEvents) and step.connection not in connected:
            continue
        elif isinstance(step, Close):
            connected.remove(step.connection)
        result.append(step)
    return tuple(result)
