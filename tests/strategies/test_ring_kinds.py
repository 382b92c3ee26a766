"""The strategies for rings and bursts generate each kind of input that they promise."""

import struct

import pytest

from tests.strategies.kinds import missing_kinds, missing_values, shaped
from tests.strategies.sampling import sample
from votequorum_ipc.strategies import (
    ControlLie,
    Fill,
    Frame,
    FrameBurst,
    Publish,
    Put,
    Read,
    RingBurst,
    RingLie,
    RingScript,
    Write,
    control_lies,
    damaged_ring_scripts,
    frame_bursts,
    ring_bursts,
    ring_cuts,
    ring_lies,
    ring_scripts,
)
from votequorum_ipc.wire import Kind
from votequorum_ipc.wire.setup import CHUNK_COMMITTED

pytestmark = pytest.mark.extended


def writes(script):
    return [step.size for step in script.steps if isinstance(step, Write)]


@pytest.mark.parametrize("scripts", [ring_scripts, damaged_ring_scripts])
def test_script_reaches_its_limit(scripts):
    assert not missing_kinds(scripts(100), {"100 steps": lambda script: len(script.steps) == 100}, limit=1000)


def test_kinds_of_ring_step():
    kinds = {cls.__name__: shaped(cls) for cls in (Read, Write, Put, Publish)}
    kinds["exact fit"] = shaped(Fill, slack=0)
    kinds["no fit"] = shaped(Fill, slack=lambda slack: slack < 0)
    assert not missing_kinds(ring_scripts(), kinds, parts=lambda script: script.steps)


def test_kinds_of_ring_script():
    kinds = {
        "tiny messages": shaped(RingScript, max_msg_size=1),
        "one page": shaped(RingScript, max_msg_size=4083),
        "two pages": shaped(RingScript, max_msg_size=4084),
        "late start": shaped(RingScript, start=lambda start: start > 1000),
        "almost largest message": lambda script: script.max_msg_size == 8192 and 8191 in writes(script),
        "oversized message": lambda script: max(writes(script), default=0) > script.max_msg_size,
    }
    assert not missing_kinds(ring_scripts(), kinds)


def test_damaged_ring_is_used_before_and_after():
    kinds = {"used": shaped(RingScript, start=bool, steps=bool, lies=lambda lies: len(lies) > 1, after=bool)}
    assert not missing_kinds(damaged_ring_scripts(), kinds)


def test_damaged_ring_always_has_corruption():
    assert all(script.lies for script in sample(damaged_ring_scripts(), 20))


def test_kinds_of_ring_corruption():
    header_fields = ["write_pt", "read_pt", "word_size", "ref_count", "posted_sem"]
    kinds = {name: shaped(RingLie, part="header", where=name) for name in header_fields}
    kinds["first chunk"] = shaped(RingLie, part="data", where=1)
    kinds["later word"] = shaped(RingLie, part="data", where=lambda index: index > 7)
    kinds["just outside the ring"] = shaped(RingLie, value=3001)
    kinds["chunk magic"] = shaped(RingLie, value=CHUNK_COMMITTED)
    kinds["largest value"] = shaped(RingLie, value=2**32 - 1)
    assert not missing_kinds(ring_lies(3000), kinds)


def test_both_files_are_emptied_and_extended():
    cuts = [RingLie("length", file, size) for file in ("header", "data") for size in (0, 4096, 1 << 20)]
    assert not missing_values(ring_cuts(), cuts)


def test_kinds_of_control_corruption():
    kinds = {way: shaped(ControlLie, way=way) for way in ("request", "response", "event")}
    kinds |= {field: shaped(ControlLie, field=field) for field in ("sent", "flow_control")}
    kinds["negative"] = shaped(ControlLie, value=lambda value: value < 0)
    assert not missing_kinds(control_lies(), kinds)


# --- bursts ---


def test_bursts_cover_responses_and_events():
    assert not missing_values(
        frame_bursts().map(lambda burst: burst.frame.layout.kind), [Kind.RESPONSE, Kind.EVENT]
    )


def test_bursts_start_from_success():
    for burst in sample(frame_bursts(), 60):
        assert burst.frame.fields.get("error", 1) == (0 if burst.frame.service == "setup" else 1)


def test_kinds_of_ring_burst():
    kinds = {
        "empty": shaped(RingBurst, sizes=()),
        "several messages": shaped(RingBurst, sizes=lambda sizes: len(sizes) > 1 and any(sizes)),
        "small": shaped(RingBurst, max_msg_size=1),
        "large": shaped(RingBurst, max_msg_size=8192),
    }
    assert not missing_kinds(ring_bursts(), kinds)


@pytest.mark.parametrize("bursts", [frame_bursts(), ring_bursts()], ids=["frames", "rings"])
def test_bursts_have_different_seeds(bursts):
    assert len({burst.seed for burst in sample(bursts, 40)}) > 1


MEMBERS = Frame(
    "quorum", "notification event", {"error": 1, "quorate": 1, "ring_seq": 4, "view_list": (5,) * 40}
)
ORIGINAL = bytes(MEMBERS)


def size_field(data):
    return struct.unpack_from("=I", data, 8)[0]


def changed_offsets(data):
    if len(data) != len(ORIGINAL):
        return []
    return [offset for offset, byte in enumerate(data) if byte != ORIGINAL[offset]]


def has_one_random_byte(data):
    """A boundary value such as 8192 can change a single byte too."""
    offsets = changed_offsets(data)
    return len(offsets) == 1 and offsets[0] % 4 == 1 and data[offsets[0]] > 0x20


MESSAGE_VARIANTS = {
    "empty": lambda data: not data,
    "truncated": lambda data: 64 < len(data) < len(ORIGINAL) and size_field(data) == len(data),
    "extended": lambda data: len(data) == 65536 and size_field(data) == len(data),
    "resized with old size": lambda data: len(data) > len(ORIGINAL) == size_field(data),
    "boundary value": lambda data: struct.pack("=I", 0x7FFFFFFF) in data,
    "late word": lambda data: len(changed_offsets(data)) == 4 and changed_offsets(data)[0] > 64,
    "single byte": has_one_random_byte,
}


@pytest.mark.parametrize("kind", MESSAGE_VARIANTS)
def test_burst_has_message_variant(kind):
    assert any(map(MESSAGE_VARIANTS[kind], FrameBurst(MEMBERS, seed=0, count=5000).variants()))


RING_VARIANTS = {
    "ring length": lambda part, index, value: (part, index) == ("header", 2),
    "semaphore": lambda part, index, value: part == "semaphore",
    "first chunk": lambda part, index, value: (part, index, value) == ("data", 1, CHUNK_COMMITTED),
    "later word": lambda part, index, value: part == "data" and index >= 8,
    "just outside the ring": lambda part, index, value: value == 3001,
    "arbitrary value": lambda part, index, value: 2**24 < value < 2**30,
}


@pytest.mark.parametrize("kind", RING_VARIANTS)
def test_burst_has_ring_variant(kind):
    variants = RingBurst(100, (), seed=0, count=10_000).variants(3000)
    assert any(RING_VARIANTS[kind](*change) for changes in variants for change in changes)


def test_variants_follow_from_seed():
    def variants(seed):
        return list(FrameBurst(MEMBERS, seed).variants()), list(RingBurst(100, (), seed).variants(3000))

    messages, rings = variants(1)
    other_messages, other_rings = variants(2)
    assert (messages, rings) == variants(1)
    assert messages != other_messages
    assert rings != other_rings
    assert len(messages) == len(rings) == 1000
