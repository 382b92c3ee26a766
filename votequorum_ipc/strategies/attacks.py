"""Sequences of the steps of a hostile client. `votequorum_ipc.strategies.steps` has the steps.

Strategy: a sequence begins with a connection, because most steps need one. Then come requests, most of them
valid or nearly valid, between steps that damage what both sides share.

Requests that legitimately end a daemon (cfg's requests to shut down or to kill a node) are never drawn, nor
message sizes beyond 1 MiB, which fill /dev/shm for the whole machine.
"""

from __future__ import annotations

import itertools
import sys
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Final

import construct as c
from hypothesis import strategies as st

from ..addresses import KNOWN_SERVICES
from ..wire import Kind
from ..wire.setup import CONNECTION_REQUEST
from .anatomy import Lie
from .messages import AlmostValid, Frame, almost_valid, arbitrary, chosen, valid
from .rings import HEADER_WORDS
from .steps import WAYS, Bell, Close, Connect, Handshake, Poke, PokeData, Post, Send, Step, Truncate
from .values import integers

_ORDERS: Final = tuple(id_.to_bytes(4, sys.byteorder) for id_ in (2, 3))
"""The ids of cfg's killnode and tryshutdown, which legitimately end a daemon."""

_KNOWN_KEYS: Final = (
    "totem.cluster_name", "quorum.provider", "nodelist.node.0.nodeid", "runtime.votequorum.this_node_id",
    "runtime.services.cmap.service_id", "system.qb_ipc_type", "fuzz.key", "fuzz.", "quorum.expected_votes",
    "stats.ipcs.global.active", "totem.config_version", "logging.debug",
)  # fmt: skip

_numbers = st.sampled_from([0, 0, 0, 1])
_ways = st.sampled_from(WAYS)
_words = integers("L")


def connects(services: Collection[str], damage: bool) -> st.SearchStrategy[Connect]:
    """Draw connections with corosync's smallest message size. With `damage`, some have another one."""
    sizes = st.sampled_from([8192, 8192, 8192, 1, 1 << 20] if damage else [8192])
    return st.builds(Connect, _numbers, st.sampled_from([*services]), sizes)


def handshakes(services: Collection[str]) -> st.SearchStrategy[Handshake]:
    """Draw bytes to send instead of a connection request: wrong, too short, or too long."""
    request = st.integers(0, 8192).map(
        lambda size: Frame("setup", str(CONNECTION_REQUEST), {"max_msg_size": size})
    )
    data = st.one_of(almost_valid(request), request, arbitrary(64)).map(bytes).filter(_is_small)
    return st.builds(Handshake, st.sampled_from([*services]), data, st.booleans())


def _is_small(data: bytes) -> bool:
    """Whether the daemon would grant at most 1 MiB if it accepted this handshake."""
    padded = data.ljust(CONNECTION_REQUEST.fixed_size or 0, b"\0")[: CONNECTION_REQUEST.fixed_size]
    unchecked = c.Struct(*CONNECTION_REQUEST.construct.subcons)  # The id and size may be wrong.
    return int(unchecked.parse(padded).max_msg_size) <= 1 << 20


def _correct(services: Collection[str]) -> st.SearchStrategy[Frame]:
    """Draw valid requests. Those for cmap are often about existing keys."""
    requests = valid(services=services, kinds=(Kind.REQUEST,))
    if "cmap" not in services:
        return requests
    about_keys = valid(services=("cmap",), kinds=(Kind.REQUEST,)).filter(lambda f: "key_name" in f.fields)
    with_known_keys = st.builds(
        lambda frame, key: replace(frame, fields={**frame.fields, "key_name": key}),
        about_keys,
        st.sampled_from(_KNOWN_KEYS),
    )
    return requests | with_known_keys


def about(message: Frame | AlmostValid | bytes) -> str:
    match message:
        case Frame():
            return f"{message.service} {message.message}"
        case AlmostValid():
            return f"{about(message.frame)} with a false {message.lie.value} ({message.field})"
    return "arbitrary bytes"


@st.composite
def sends(draw: st.DrawFn, messages: st.SearchStrategy[Frame | AlmostValid | bytes], damage: bool) -> Send:
    """Draw requests. With `damage`, some are announced wrongly."""
    message, number = draw(messages), draw(_numbers)
    if not damage:
        return Send(number, bytes(message), about=about(message))
    posts, bells = draw(st.sampled_from([(1, 1), (1, 1), (1, 1), (2, 1), (1, 0), (0, 1), (3, 3)]))
    chunk_size = draw(st.none() | st.none() | integers("L"))
    return Send(number, bytes(message), posts, bells, chunk_size, about(message))


def damages() -> st.SearchStrategy[Step]:
    """Draw steps that damage what the client and the daemon share."""
    pages = st.sampled_from([0, 1, 4096, 8192, 12288])
    strategies: list[st.SearchStrategy[Step]] = [
        st.builds(Bell, _numbers, st.integers(1, 300)),
        st.builds(Post, _numbers, _ways, st.integers(1, 60)),
        st.builds(Poke, _numbers, _ways, st.sampled_from([*HEADER_WORDS, "sent"]), _words),
        st.builds(PokeData, _numbers, _ways, st.integers(0, 3071), _words),
        st.builds(Truncate, _numbers, _ways, st.sampled_from(["header", "data"]), pages),
        st.builds(Close, _numbers),
    ]
    return st.one_of(strategies)


def attacks(
    most_steps: int = 12,
    *,
    services: Collection[str] = KNOWN_SERVICES,
    conversations: Sequence[tuple[Step, ...]] | None = None,
    damage: bool = True,
) -> st.SearchStrategy[tuple[Step, ...]]:
    """Draw sequences of steps against these services. The first step connects. `fuzzing.attack` takes them.
    With the `conversations` of real programs, half of the sequences begin with a part of one of them. Without
    `damage`, only requests are invalid, and all else is done as libqb's own clients do it."""
    services = chosen("service", services, KNOWN_SERVICES)
    if conversations is not None and not conversations:
        raise ValueError("there are no conversations to begin with")
    conversations = conversations or ()
    # Most sequences are about one service. In the others, requests go to services that do not know them.
    together = _attacks(most_steps, services, conversations, damage)
    if len(services) == 1:
        return together
    alone = [
        _attacks(most_steps, (service,), [s for s in conversations if Connect(0, service) in s], damage)
        for service in services
    ]
    return st.one_of(*alone, together)


def _attacks(
    most_steps: int, services: Collection[str], conversations: Sequence[tuple[Step, ...]], damage: bool
) -> st.SearchStrategy[tuple[Step, ...]]:
    correct = _correct(services)
    lengths = st.integers(0, 2 * 8192 if damage else 8192)
    resized = st.builds(AlmostValid, correct, st.just(Lie.LENGTH), st.just("length"), lengths)
    kinds: list[st.SearchStrategy[Step]] = [
        sends(correct, False),
        sends(st.one_of(correct, almost_valid(correct), resized, arbitrary()), damage),
        damages(),
        connects(services, damage),
        handshakes(services),
    ]
    # `one_of` would draw each kind of damage as often as all requests together.
    often = [0, 0, 0, 1, 1, 1, 2, 2, 3, 4] if damage else [0, 0, 0, 1, 1, 1, 3]
    step = st.sampled_from(often).flatmap(lambda index: kinds[index])
    beginnings: st.SearchStrategy[tuple[Step, ...]] = connects(services, damage).map(lambda first: (first,))
    if conversations:
        beginnings |= st.integers(0, len(conversations) - 1).flatmap(
            lambda number: st.integers(1, len(conversations[number])).map(
                lambda end: conversations[number][:end]
            )
        )
    # Some clients leave at once, and do not wait until what they sent is done.
    ends = st.sampled_from([(), (), (), (Close(0),)])
    parts = st.tuples(beginnings, st.lists(step, min_size=1, max_size=most_steps), ends)
    # With `map`, hypothesis would print the name of a function.
    return parts.flatmap(lambda drawn: st.just(without_orders_to_end(tuple(itertools.chain(*drawn)))))


def without_orders_to_end(steps: tuple[Step, ...]) -> tuple[Step, ...]:
    """Remove the requests that tell the daemon to end, and steps on connections that are not open."""
    opened: dict[int, str] = {}
    kept: list[Step] = []
    for step in steps:
        if isinstance(step, Connect):
            opened[step.connection] = step.service
        elif not isinstance(step, Handshake):
            service = opened.get(step.connection)
            if service is None:
                continue
            if isinstance(step, Send) and service == "cfg" and step.data.startswith(_ORDERS):
                continue
            if isinstance(step, Close):
                del opened[step.connection]
        kept.append(step)
    return tuple(kept)
