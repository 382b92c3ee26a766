"""Strategies that generate valid messages, almost valid messages, and arbitrary bytes.

An almost valid message is a valid message with a single mutation. It keeps a record of that mutation, so a
shrunk counterexample shows what caused the failure:
`AlmostValid(Frame('votequorum', 'getinfo response', {...}), Lie.SIZE, 'size', 0)`.
"""

from __future__ import annotations

import functools
import itertools
import struct
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Any, Final

import construct as c
from hypothesis import strategies as st

from ..wire import SERVICES, Kind, Layout, ServiceMessages, message_id, service_messages
from ..wire.fields import MarName
from ..wire.header_names import PREFIX
from ..wire.layout import REQUEST_HEADER
from ..wire.parts import pieces
from .boundaries import integers_between, lengths
from .constructs import CACHE_SIZE
from .mutations import Lie, Site, mutation_sites, tail_sites
from .printing import Printed
from .services import Service, Services, is_built_in, resolve_services, select_names
from .values import MAX_ITEMS, RANGES, fields_of, fields_with, integers, named_fields

MESSAGES: Final = {
    (service, str(layout)): layout for service, layouts in SERVICES.items() for layout in layouts
}
"""corosync's messages, keyed by pairs such as `("votequorum", "getinfo request")`."""

_HEADER: Final = c.Struct(*REQUEST_HEADER)

_MAX_EDGES: Final = 32

_MUTATION_WEIGHTS: Final = {Lie.COUNT: 5, Lie.TERMINATOR: 5, Lie.LENGTH: 3, Lie.PADDING: 4}
"""The relative weight of each kind of mutation. The default is 1.

We mutate counts, terminators and lengths more often, because C programs often fail to check them. A message
has many places with padding, and a parser may get only one of them wrong.
"""

_TAIL_WEIGHT: Final = 4
"""The weight of a string's tail, relative to other padding."""

_OLD_DATA: Final = st.binary(min_size=1, max_size=8) | st.sampled_from([b"a", b"a\0", b"\xff"])
"""The patterns that fill a string's tail."""


@dataclass(frozen=True)
class Frame(Printed):
    """A valid message. `bytes(frame)` encodes it.

    Attributes:
        service: The name of the service. The constructor also accepts a `wire.ServiceMessages`.
        message: The message's name and kind, such as "getinfo request".
        fields: The arguments for the layout's `encode`.
        declaration: The message definitions of a custom service. This is None for corosync's built-in
            services.
    """

    service: str
    message: str
    fields: dict[str, Any]
    declaration: ServiceMessages | None = None

    def __post_init__(self) -> None:
        service: Service = self.service
        if isinstance(service, ServiceMessages):
            object.__setattr__(self, "service", service.name)
            if not is_built_in(service):
                object.__setattr__(self, "declaration", service)

    def __repr__(self) -> str:
        arguments = f"service={self.service!r}, message={self.message!r}, fields={self.fields!r}"
        if self.declaration is not None:
            arguments += f", declaration={self.declaration!r}"
        return f"Frame({arguments})"

    @property
    def layout(self) -> Layout:
        """The declaration of this message."""
        service = service_messages(self.service) if self.declaration is None else self.declaration
        for layout in service.layouts:
            if str(layout) == self.message:
                return layout
        raise KeyError((self.service, self.message))

    @property
    def data(self) -> bytes:
        """The encoded message."""
        return self.layout.encode(**self.fields)

    def __bytes__(self) -> bytes:
        return self.data


@dataclass(frozen=True)
class AlmostValid(Printed):
    """A valid message with one mutation. `bytes(message)` encodes it.

    Attributes:
        lie: The kind of mutation.
        field: The name of the mutated field, such as "ring_id.seq". If padding was mutated, this is the name
            of the field that precedes the padding. "name.tail" is the unused end of the string "name".
        value: The new value. For `Lie.LENGTH`, the new length of the message. For a tail, a pattern that is
            repeated to fill it.
    """

    frame: Frame
    lie: Lie
    field: str
    value: int | bytes

    @property
    def layout(self) -> Layout:
        """The declaration of the original message."""
        return self.frame.layout

    @property
    def data(self) -> bytes:
        """The encoded message, with the mutation applied."""
        data = self.frame.data
        if self.lie is Lie.LENGTH:
            length = int(self.value)
            header = _header(message_id(data), length)
            return (header + data[len(header) :])[:length].ljust(length, b"\0")
        return mutated(data, mutation_sites(self.layout, data), self.lie, self.field, self.value)

    def __bytes__(self) -> bytes:
        return self.data


def describe(message: Frame | AlmostValid | bytes) -> str:
    """Describe a message, for the `about` field of a `Send` step.

    The fuzzer stores these descriptions in known.json, so their wording must not change.
    """
    match message:
        case Frame():
            return f"{message.service} {message.message}"
        case AlmostValid():
            return f"{describe(message.frame)} with a false {message.lie.value} ({message.field})"
    return "arbitrary bytes"


def mutated(data: bytes, sites: Iterable[Site], lie: Lie, field: str, value: int | bytes) -> bytes:
    """Overwrite one of the sites of a message. Raises `ValueError` if there is no such site."""
    for site in sites:
        # These two lies only apply to the header, so accept "id" for "header_id", and likewise for "size".
        is_header_site = lie in (Lie.ID, Lie.SIZE) and site.name == PREFIX + field
        if site.kind is lie and (site.name == field or is_header_site):
            return data[: site.start] + _pack(site, value)[: site.size] + data[site.start + site.size :]
    raise ValueError(f"{lie} does not apply to the field {field!r}")


def layouts(
    *,
    services: Services | None = None,
    kinds: Collection[Kind] | None = None,
    messages: Collection[str] | None = None,
) -> list[tuple[ServiceMessages, Layout]]:
    """Return a `(service, layout)` pair for each matching message.

    The arguments are the same as for `valid`. Messages with fewer fields come first, because hypothesis
    shrinks towards the first choice.
    """
    selected = resolve_services(list(SERVICES) if services is None else services)
    candidates = []
    for service in selected:
        for layout in service.layouts:
            candidates.append((service, layout))
    known_names = [message for _, message in MESSAGES] + [str(layout) for _, layout in candidates]
    kinds = select_names("kind", kinds, tuple(Kind))
    messages = select_names("message", messages, list(dict.fromkeys(known_names)))
    matching = []
    for service, layout in candidates:
        if layout.kind in kinds and str(layout) in messages:
            matching.append((service, layout))
    return sorted(matching, key=lambda pair: len(named_fields(pair[1])))


def valid(
    *,
    services: Services | None = None,
    kinds: Collection[Kind] | None = None,
    messages: Collection[str] | None = None,
) -> st.SearchStrategy[Frame]:
    """Generate valid messages.

    Args:
        services: Names of corosync's services, or `wire.ServiceMessages` objects. By default, all of
            corosync's services and the connection handshake.
        kinds: Which kinds of message to generate, such as `[Kind.REQUEST]`. By default, all kinds.
        messages: Only generate messages with these names, such as "getinfo response".

    Raises:
        ValueError: If a name is unknown, or no message matches.
        TypeError: If no strategy can be derived for a field; see `register_strategy`.
    """
    return frames_among(layouts(services=services, kinds=kinds, messages=messages))


def frames_among(
    pairs: list[tuple[ServiceMessages, Layout]], max_items: int = MAX_ITEMS
) -> st.SearchStrategy[Frame]:
    """Generate valid messages for any of these layouts."""
    # Build every strategy now, so that an unsupported field is reported before the test runs.
    strategies = {}
    for service, layout in pairs:
        strategies[layout] = as_frames(service, layout, fields_with(layout, {}, max_items))
    return one_layout(pairs).flatmap(lambda pair: strategies[pair[1]])


def one_layout(
    pairs: list[tuple[ServiceMessages, Layout]],
) -> st.SearchStrategy[tuple[ServiceMessages, Layout]]:
    """Choose one of the pairs that `layouts` returned. Messages with more structure come up more often.

    Raises:
        ValueError: If `pairs` is empty.
    """
    if not pairs:
        raise ValueError("no message matches the given services, kinds and names")
    # Draw an index, because `sampled_from` computes the repr of every element, which is slow for layouts.
    return st.sampled_from(layout_indexes(pairs)).map(lambda index: pairs[index])


def layout_indexes(pairs: list[tuple[ServiceMessages, Layout]]) -> list[int]:
    """Return the indexes of `pairs`, each repeated according to the amount of structure in its layout."""
    indexes = []
    for index, (_, layout) in enumerate(pairs):
        fields = named_fields(layout).values()
        compound = sum(not isinstance(field, c.FormatField) for field in fields)
        indexes += [index] * (2 + min(len(fields), 3) + min(compound, 2))
    return indexes


def frames_of(service: Service, layout: Layout, **chosen: st.SearchStrategy[Any]) -> st.SearchStrategy[Frame]:
    """Generate valid messages for one layout. Keyword arguments are passed to `fields_of`."""
    return as_frames(service, layout, fields_of(layout, **chosen))


def as_frames(
    service: Service, layout: Layout, fields: st.SearchStrategy[dict[str, Any]]
) -> st.SearchStrategy[Frame]:
    """Turn a strategy for a layout's fields into a strategy for messages."""
    message = str(layout)
    return fields.map(lambda values: Frame(service, message, values))  # type: ignore[arg-type]


def almost_valid(frame: st.SearchStrategy[Frame] | Services | None = None) -> st.SearchStrategy[AlmostValid]:
    """Generate messages with exactly one mutation.

    Args:
        frame: A strategy that generates the messages to mutate. You can also pass one or more services, as
            you would to `valid`. By default, all of corosync's messages are used.
    """
    if not isinstance(frame, st.SearchStrategy):
        frame = valid(services=frame)
    return _almost_valid(frame)


@st.composite
def _almost_valid(draw: st.DrawFn, frames: st.SearchStrategy[Frame]) -> AlmostValid:
    frame = draw(frames)
    data = frame.data
    sites: dict[Lie, list[Site]] = {Lie.LENGTH: []}
    for site in mutation_sites(frame.layout, data, abridged=True):
        sites.setdefault(site.kind, []).append(site)

    # Choose the kind of mutation first, and then the place to apply it. Most fields are plain integers, so if
    # we chose the place first, we would rarely mutate a count, a terminator or padding.
    kinds = [kind for kind in Lie if kind in sites]
    for kind, weight in _MUTATION_WEIGHTS.items():
        if kind in sites:
            kinds += [kind] * (weight - 1)
    kind = draw(st.sampled_from(kinds))

    if kind is Lie.LENGTH:
        length = draw(st.sampled_from(_wrong_lengths(frame.layout, data)))
        if length == len(data):
            length += 1
        return AlmostValid(frame, kind, "length", length)
    site = draw(st.sampled_from(_candidates(frame.layout, data, kind, sites[kind])))
    original = data[site.start : site.start + site.size]
    value = draw(_OLD_DATA if site.is_tail else replacements(kind, site.size, site.format))
    if kind is Lie.COUNT and site.format and draw(st.booleans()):
        # A count that is only somewhat too large passes a check against the limit.
        [count] = struct.unpack(site.format, original)
        value = min(count + 1 + draw(lengths(MAX_ITEMS)), RANGES[site.format[-1]][1])
    if _pack(site, value) == original:
        value = _different(value)
    return AlmostValid(frame, kind, site.name, value)


def _candidates(layout: Layout, data: bytes, kind: Lie, abridged: list[Site]) -> list[Site]:
    """Return all sites of one kind, given the abridged ones. A site is repeated according to its weight."""
    sites = abridged
    if any(site.is_abridged for site in abridged):
        # Visiting every item of a long list is slow, so we only do that if an item can be chosen.
        sites = [site for site in mutation_sites(layout, data) if site.kind is kind and not site.is_tail]
    if kind is Lie.PADDING:
        return sites + list(tail_sites(layout, data)) * _TAIL_WEIGHT
    return sites


def arbitrary(max_size: int = 400, *, services: Services | None = None) -> st.SearchStrategy[bytes]:
    """Generate arbitrary bytes. Half of the values start with a valid header.

    Args:
        max_size: The maximum length.
        services: The services whose message ids appear in the headers. See `valid` for the accepted values.
    """
    bodies = st.binary(max_size=max_size - _HEADER.sizeof())
    return st.binary(max_size=max_size) | _with_header(one_layout(layouts(services=services)), bodies)


@st.composite
def _with_header(
    draw: st.DrawFn,
    pairs: st.SearchStrategy[tuple[ServiceMessages, Layout]],
    bodies: st.SearchStrategy[bytes],
) -> bytes:
    _, layout = draw(pairs)
    body = draw(bodies)
    return _header(layout.id or 0, _HEADER.sizeof() + len(body)) + body


def frames(
    *,
    services: Services | None = None,
    kinds: Collection[Kind] | None = None,
    messages: Collection[str] | None = None,
) -> st.SearchStrategy[Frame | AlmostValid | bytes]:
    """Generate a mix of valid messages, almost valid messages and arbitrary bytes.

    Call `bytes()` on a generated value to encode it. The arguments are the same as in `valid`.
    """
    valid_frames = valid(services=services, kinds=kinds, messages=messages)
    return st.one_of(valid_frames, almost_valid(valid_frames), arbitrary(services=services))


@functools.lru_cache(CACHE_SIZE)
def replacements(kind: Lie, size: int, integer_format: str) -> st.SearchStrategy[Any]:
    """Generate new values for a mutation site."""
    if kind is Lie.TERMINATOR and integer_format:
        # The length field of a `mar_name_t`.
        _, maximum = RANGES[integer_format[-1]]
        return integers_between(MarName.LENGTH + 1, maximum)
    if kind is Lie.TERMINATOR:
        return st.integers(1, 255).map(lambda byte: bytes([byte]) * size)
    if integer_format:
        return integers(integer_format[-1])
    # Include the value with all bits set, which is a NaN if the field is a float.
    return st.binary(min_size=size, max_size=size) | st.just(b"\xff" * size)


def _wrong_lengths(layout: Layout, data: bytes) -> list[int]:
    """Return the lengths to truncate or extend a message to. Those near the edge of a field come up often."""
    edges = {len(data)}
    for piece in itertools.islice(pieces(layout.construct, data), _MAX_EDGES):
        edges.add(piece.start)
    near_edges = [max(edge + offset, 0) for edge in edges for offset in (-1, 0, 1, 8)]
    spread = range(0, len(data) + 65, len(data) // len(near_edges) + 1)
    return sorted([*near_edges, *spread])


def _different(value: int | bytes) -> int | bytes:
    # This is cheaper than a filter, which would be a new strategy for every message.
    if isinstance(value, bytes):
        return bytes([value[0] ^ 1]) + value[1:]
    return value ^ 1


def _pack(site: Site, value: int | bytes) -> bytes:
    if isinstance(value, bytes):
        return (value * site.size)[: site.size] if site.is_tail else value
    return struct.pack(site.format, value)


def _header(id_: int, size: int) -> bytes:
    return bytes(_HEADER.build({"id": id_, "size": size}))
