"""Strategies that generate scripts for hostile servers.

A script tells a server how to misbehave during and after the handshake. It lists only the ways in which the
server differs from a correct one. A script can replace or truncate the connection response, or change the
file paths in that response. After the handshake, the server applies one of the script's actions to each
request, and behaves correctly when there are no actions left. A counterexample therefore shrinks to the one
action that matters.
"""

from __future__ import annotations

import enum
import errno
import functools
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final, get_args

from hypothesis import strategies as st

from ..types import TransportName
from ..wire import Kind, Layout, ServiceMessages
from ..wire.setup import CONNECTION_RESPONSE
from .messages import AlmostValid, Frame, almost_valid, arbitrary, frames_among, frames_of, layouts
from .mutations import Lie
from .printing import Printed
from .rings import ControlLie, RingLie, control_lies, ring_cuts, ring_lies
from .services import Services, is_built_in, resolve_services, select_names
from .steps import WAYS
from .values import as_tuples, weighted

_MAX_ACTIONS: Final = 6


class Path(enum.Enum):
    """What a path in the connection response refers to."""

    GOOD = "good"
    """The file that the server created."""
    MISSING = "missing"
    """A file that does not exist, although its directory does."""
    OUTSIDE = "outside"
    """A location outside /dev/shm."""
    DIRECTORY = "directory"
    LINK = "link"
    PIPE = "pipe"
    SHORT = "short"
    """A file that is smaller than the client expects."""
    LONG = "long"
    """A file that is larger than the client expects."""

    __repr__ = enum.Enum.__str__


class Act(enum.Enum):
    """How a server handles one request."""

    ANSWER = "answer"
    """Send a success response in which all other fields are zero. This is the default."""
    LATE = "late"
    """Delay the response until the next request arrives."""
    NEVER = "never"
    """Do not respond."""
    TWICE = "twice"
    """Respond twice."""
    SWAP = "swap"
    """Send a response of the wrong type."""
    FLOOD = "flood"
    """Send hundreds of events, then respond."""
    CLOSE = "close"
    """Disconnect without responding."""
    ANSWER_AND_CLOSE = "answer and close"
    """Respond, then disconnect immediately. The disconnect races with the client's next action."""
    FLOW_CONTROL = "flow control"
    """Set flow control to level 2, then respond."""
    ANSWER_LAST = "answer last"
    """Respond, then stop accepting requests, so that the next call fails. Queued events can still be read."""

    __repr__ = enum.Enum.__str__


@dataclass(frozen=True)
class Say(Printed):
    """Respond with this message, whatever the request is."""

    message: Frame | AlmostValid | bytes


@dataclass(frozen=True)
class Reply(Printed):
    """Send this message as the response to the next request of the matching type.

    For example, a "getinfo response" is only sent for a `getinfo` request. For any other request, the server
    leaves this action in the queue and uses a later one. We match the types because a response of the wrong
    type could overflow the client's buffer.
    """

    message: Frame | AlmostValid


@dataclass(frozen=True)
class SendEvent(Printed):
    """Send this message as an event, then respond normally."""

    message: Frame | AlmostValid | bytes


@dataclass(frozen=True)
class Damage:
    """Corrupt the memory that is shared with the client, then respond normally."""

    way: str
    lie: RingLie | ControlLie


Action = Act | Say | Reply | SendEvent | Damage


@dataclass(frozen=True)
class ServerScript(Printed):
    """Describes how a hostile server deviates from the protocol."""

    transport: TransportName = "shm"
    response: Frame | AlmostValid | bytes | None = None
    """The response to the connection request, or None to send a valid response."""
    paths: tuple[Path, Path, Path] = (Path.GOOD, Path.GOOD, Path.GOOD)
    """What the paths in the connection response point to, for the request, response and event channels."""
    cut: int | None = None
    """Disconnect after sending this many bytes of the connection response. None sends all of it."""
    actions: tuple[Action, ...] = ()
    """One action for each request, in order."""
    services: tuple[ServiceMessages, ...] = ()
    """The services to provide. An empty tuple means all of corosync's services."""


def server_scripts(
    transport: TransportName | None = None,
    *,
    services: Services = ("votequorum", "quorum"),
    messages: Collection[str] = (),
    damage: bool = True,
) -> st.SearchStrategy[ServerScript]:
    """Generate scripts for a hostile server, to pass to `fuzzing.check_client` or `fuzzing.hostile_server`.

    Args:
        transport: "shm" or "socket". By default, scripts are generated for both transports.
        services: Names of corosync's services, or `wire.ServiceMessages` objects.
        messages: The responses and events that the client handles, such as "getinfo response". Listing
            them helps the fuzzer find bugs faster. If the list has no responses, all responses are used, and
            likewise for events.
        damage: Whether to attack the transport too. If False, messages can still be invalid, but shared
            memory stays intact and each response has the expected type and length. Use False for a client
            that is built on libqb, because it would otherwise crash inside libqb.

    Raises:
        ValueError: If the transport, a service or a message is unknown.
    """
    transports = select_names("transport", transport, get_args(TransportName))
    if transport is None:
        return st.one_of(
            [server_scripts(each, services=services, messages=messages, damage=damage) for each in transports]
        )

    declarations = resolve_services(services)
    listening: tuple[ServiceMessages, ...] = ()
    if not all(is_built_in(service) for service in declarations):
        listening = tuple(declarations)
    scripts = functools.partial(st.builds, ServerScript, st.just(transport), services=st.just(listening))
    responses, events = _responses_and_events(declarations, messages)

    if not damage:
        actions = _intact_actions(responses, events)
        errors = st.sampled_from([-errno.EACCES, -errno.EAGAIN, -errno.ENOMEM])
        return weighted(
            (15, scripts(actions=as_tuples(st.lists(actions, min_size=1, max_size=_MAX_ACTIONS)))),
            (1, scripts(response=_refusals(errors))),
        )

    actions = _damaging_actions(transport, responses, events, arbitrary(services=declarations))
    paths = st.sampled_from(Path)
    bad_handshakes = st.one_of(
        scripts(response=handshake_responses()),
        scripts(cut=st.integers(0, CONNECTION_RESPONSE.least_size - 1)),
        scripts(paths=st.tuples(paths, paths, paths), actions=as_tuples(st.lists(actions, max_size=2))),
    )
    return weighted(
        (1, scripts(actions=as_tuples(st.lists(actions, min_size=1, max_size=_MAX_ACTIONS)))),
        (1, bad_handshakes),
    )


def handshake_responses() -> st.SearchStrategy[Frame | AlmostValid | bytes]:
    """Generate responses to a connection request: refusals, random fields, mutations and arbitrary bytes."""
    responses = frames_of("setup", CONNECTION_RESPONSE)
    refusals = _refusals(st.integers(-150, 150).filter(bool))
    return st.one_of(refusals, responses, almost_valid(responses), arbitrary(100))


def _refusals(errors: st.SearchStrategy[int]) -> st.SearchStrategy[Frame]:
    fields = dict.fromkeys(CONNECTION_RESPONSE.fields, st.just(0)) | dict.fromkeys(WAYS, st.just(""))
    return frames_of("setup", CONNECTION_RESPONSE, **fields | {"error": errors})


def _responses_and_events(
    services: list[ServiceMessages], messages: Collection[str]
) -> tuple[st.SearchStrategy[Frame] | None, st.SearchStrategy[Frame] | None]:
    """Return one strategy for the selected responses, and one for the selected events.

    Either strategy is None if the services have no messages of that kind.
    """
    responses = layouts(services=services, kinds=[Kind.RESPONSE])
    events = layouts(services=services, kinds=[Kind.EVENT])
    names = select_names("message", messages or None, [str(layout) for _, layout in responses + events])

    def select(pairs: list[tuple[ServiceMessages, Layout]]) -> st.SearchStrategy[Frame] | None:
        if not pairs:
            return None
        listed = [pair for pair in pairs if str(pair[1]) in names]
        return frames_among(listed or pairs)

    return select(responses), select(events)


def _intact_actions(
    responses: st.SearchStrategy[Frame] | None, events: st.SearchStrategy[Frame] | None
) -> st.SearchStrategy[Action]:
    # With these actions, every response still matches its request. We use ANSWER_LAST instead of CLOSE,
    # because it is faster. A libqb client sees the same error either way, but it takes two seconds to notice
    # CLOSE.
    acts = weighted(
        (4, st.just(Act.ANSWER)),
        (12, st.just(Act.ANSWER_LAST)),
        (1, st.just(Act.FLOOD)),
        (1, st.just(Act.FLOW_CONTROL)),
    )
    choices: list[tuple[int, st.SearchStrategy[Action]]] = [(1, acts)]
    if responses is not None:
        mutated = almost_valid(responses).filter(_keeps_length)
        choices.append((2, st.builds(Reply, weighted((1, responses), (2, mutated)))))
    if events is not None:
        mutated = almost_valid(events).filter(_keeps_length)
        choices.append((2, st.builds(SendEvent, weighted((1, events), (2, mutated)))))
    return weighted(*choices)


def _keeps_length(message: AlmostValid) -> bool:
    # With the socket transport, libqb writes an oversized response past the end of the client's buffer. An
    # undersized response leaves the rest of the buffer uninitialized, so the same case could give different
    # results each time.
    return message.lie not in (Lie.LENGTH, Lie.SIZE)


def _damaging_actions(
    transport: TransportName,
    responses: st.SearchStrategy[Frame] | None,
    events: st.SearchStrategy[Frame] | None,
    garbage: st.SearchStrategy[bytes],
) -> st.SearchStrategy[Action]:
    def variants(frames: st.SearchStrategy[Frame] | None) -> st.SearchStrategy[Frame | AlmostValid | bytes]:
        if frames is None:
            return garbage
        return st.one_of(frames, almost_valid(frames), garbage)

    overwrites = ring_lies() if transport == "shm" else control_lies()
    return weighted(
        (2, st.sampled_from(Act)),
        (4, st.builds(Say, variants(responses))),
        (1, st.builds(SendEvent, variants(events))),
        (1, st.builds(Damage, st.sampled_from(WAYS), overwrites | ring_cuts())),
    )
