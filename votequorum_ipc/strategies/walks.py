"""Generate long random walks through a server's states.

Drawing a request costs several times as much as sending it, and few drawn requests agree with each other. A
walk instead picks a few types, and sends hundreds of their plausible requests in a random order, each with at
most one field changed. So it creates, uses and destroys the same things many times, and the clients of one
service affect those of another.

One seed determines a walk. Stored failures contain that seed, so any change to the calls to `rng` changes
their meaning.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Final

from hypothesis import strategies as st

from .combinators import Unprinted
from .requests import Request
from .steps import Connect, Send, Step

_FIRST_CONNECTION: Final = 2
"""A walk has its own clients, so that it doesn't disconnect those of the other steps."""

_OPENING_ATTEMPTS: Final = 3
"""How many requests of one type an opening has. A server may only accept, or act on, some of the values."""

_OPENING_SHARE: Final = 0.75
"""The share of the request types that a walk opens with. One request can need several others."""

# Each walk chooses from these.
_CLIENT_COUNTS: Final = (1, 1, 2, 3)
_RECONNECT_RATES: Final = (0.0, 0.0, 0.05)

_HAS_WALK: Final = st.sampled_from([False, False, True])
_SEEDS: Final = st.binary(min_size=8, max_size=8)

_MAX_LENGTH: Final = 300
_KEEPS: Final = st.binary(min_size=_MAX_LENGTH, max_size=_MAX_LENGTH)
"""hypothesis can't shrink a seed. It can lower these bytes, and a zero removes its step."""


@st.composite
def after_walk(
    draw: st.DrawFn,
    later_steps: Unprinted[st.SearchStrategy[list[Step]]],
    plausible: Unprinted[list[Request]],
    max_steps: int,
    buffer_size: int,
) -> list[Step]:
    """Sometimes precede `later_steps` with a walk that fills them up to `max_steps`.

    The walk comes first, because after an extreme value, a server may reject every plausible request.
    """
    later = draw(later_steps.value)
    length = min(max_steps - len(later), _MAX_LENGTH)
    if not plausible.value or length <= 0 or not draw(_HAS_WALK):
        return later
    walk = _walk(random.Random(draw(_SEEDS)), plausible.value, length, buffer_size)
    return [step for step, keep in zip(walk, draw(_KEEPS), strict=False) if keep] + later


def _walk(rng: random.Random, plausible: Sequence[Request], length: int, buffer_size: int) -> list[Step]:
    # As in "swarm testing", leaving out most types lets the others go further.
    type_count = min(rng.randint(1, len(plausible)), rng.randint(1, len(plausible)))
    repeated = rng.sample(plausible, type_count)
    clients = _clients(rng, repeated, buffer_size)

    def send(request: Request) -> Send:
        client = rng.choice(clients[request.frame.service])
        return rng.choice(rng.choice([[request], *request.neighbors])).sent_on(client.connection)

    connects = {connect.connection: connect for group in clients.values() for connect in group}
    steps: list[Step] = list(connects.values())
    # Open as `intact_steps` does, so that the repeated requests find some state.
    for request in reversed(plausible):
        if request.frame.service in clients and rng.random() < _OPENING_SHARE:
            steps += [send(request) for _ in range(_OPENING_ATTEMPTS)]

    reconnect_rate = rng.choice(_RECONNECT_RATES)
    while len(steps) < length:
        step = send(rng.choice(repeated))
        steps.append(step)
        if rng.random() < reconnect_rate:
            steps.append(connects[step.connection])  # This client doesn't wait for its response.
    return steps[:length]


def _clients(rng: random.Random, requests: Sequence[Request], buffer_size: int) -> dict[str, list[Connect]]:
    """Return the clients of each service that the requests use."""
    clients: dict[str, list[Connect]] = {}
    number = _FIRST_CONNECTION
    for request in requests:
        frame = request.frame
        if frame.service not in clients:
            numbers = range(number, number + rng.choice(_CLIENT_COUNTS))
            clients[frame.service] = [
                Connect(each, frame.service, buffer_size, frame.declaration) for each in numbers
            ]
            number = numbers.stop
    return clients
