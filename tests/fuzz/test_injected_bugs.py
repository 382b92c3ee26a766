"""Check that the fuzz targets can find bugs, by deliberately breaking the code that they test."""

from __future__ import annotations

import gc
import struct
import sys
import tracemalloc
from collections.abc import Callable
from dataclasses import replace
from types import FrameType
from typing import Any

import construct as c
import pytest
from hypothesis import strategies as st

from fuzz.runner import run_examples
from fuzz.targets import client, codec, hostile_server, ring
from votequorum_ipc._util.exception_groups import leaf_exceptions
from votequorum_ipc.errors import MessageError
from votequorum_ipc.ipc import exchange
from votequorum_ipc.ring import buffer as ring_module
from votequorum_ipc.strategies.actions import Act, Damage
from votequorum_ipc.strategies.bursts import FrameBurst, RingBurst
from votequorum_ipc.strategies.handshakes import ServerScript
from votequorum_ipc.strategies.messages import MESSAGES, almost_valid, frames_of
from votequorum_ipc.strategies.rings import RingLie, ring_scripts
from votequorum_ipc.strategies.values import named_fields
from votequorum_ipc.wire import Layout
from votequorum_ipc.wire.fields import BytesOf, CharArray, ListOf, MarName, RestOfMessage, Tupled
from votequorum_ipc.wire.setup import CONNECTION_RESPONSE

pytestmark = pytest.mark.extended

SEED = 1


def failure_of(module: Any, examples: int = 400, seed: int = SEED) -> BaseException:
    """Run a target, and return the exception that it raises. The tests choose seeds that fail quickly."""
    [target] = module.TARGETS
    with target.session() as session, pytest.raises(BaseException) as caught:  # noqa: PT011
        run_examples(replace(target, shrinks=False), session, examples, seed)
    return caught.value


def test_codec_fuzzer_finds_unvalidated_string(monkeypatch: pytest.MonkeyPatch) -> None:
    getinfo = MESSAGES["votequorum", "getinfo response"]
    decode = getinfo.decode

    def careless(data: bytes) -> Any:
        return decode(data[:-6] + bytes(6))

    monkeypatch.setitem(getinfo.__dict__, "decode", careless)
    monkeypatch.setattr(codec, "TARGETS", [_of_one_message(getinfo)])
    assert isinstance(failure_of(codec), AssertionError)


def _of_one_message(layout: Layout) -> Any:
    [target] = codec.TARGETS
    return replace(target, cases=almost_valid(frames_of("votequorum", layout)))


def test_fuzzer_finds_ring_buffer_capacity_bug(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ring_module, "_MARGIN", ring_module._MARGIN - 4)
    monkeypatch.setattr(ring, "TARGETS", [replace(ring.TARGETS[0], cases=ring_scripts())])
    assert isinstance(failure_of(ring, seed=7), AssertionError | MessageError)


def test_ring_fuzzer_finds_unchecked_length(monkeypatch: pytest.MonkeyPatch) -> None:
    read = ring_module.Ring.read

    def credulous(self: ring_module.Ring) -> bytes | None:
        try:
            return read(self)
        except MessageError:
            raise IndexError("read what is not there") from None

    monkeypatch.setattr(ring_module.Ring, "read", credulous)
    assert isinstance(failure_of(ring, seed=8), IndexError)


def test_client_fuzzer_finds_injected_crash(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The injected bug is a crash on an unsolicited response."""

    class Unexpected(Exception):
        pass

    deliver = exchange.Exchange._deliver

    def careless(self: exchange.Exchange, response: bytes) -> None:
        if not self._unanswered:
            raise Unexpected
        deliver(self, response)

    monkeypatch.setattr(exchange.Exchange, "_deliver", careless)
    scripts = st.builds(ServerScript, actions=st.tuples(st.sampled_from(Act)))
    monkeypatch.setattr(hostile_server, "TARGETS", [replace(hostile_server.TARGETS[0], cases=scripts)])
    assert {type(error) for error in leaf_exceptions(failure_of(hostile_server, seed=6))} == {Unexpected}


def bursts_of_nodelists(monkeypatch: pytest.MonkeyPatch, decode: Callable[[bytes], Any]) -> BaseException:
    """Run the `client` target with `decode` as the decoder for nodelist events, and return the exception."""
    layout = MESSAGES["votequorum", "nodelist_notification event"]
    bursts = st.builds(FrameBurst, frames_of("votequorum", layout), st.integers(0, 99))
    monkeypatch.setattr(client, "TARGETS", [replace(client.TARGETS[0], cases=bursts)])
    monkeypatch.setitem(client.EVENT_DECODERS["votequorum"], layout.id, decode)
    return failure_of(client, examples=3)


def test_client_fuzzer_finds_unexpected_exception(monkeypatch: pytest.MonkeyPatch) -> None:
    def unchecked(data: bytes) -> Any:
        return struct.unpack_from("=I", data, struct.unpack_from("=I", data, 48)[0])

    assert "error: unpack_from requires" in str(bursts_of_nodelists(monkeypatch, unchecked))


def test_client_fuzzer_finds_huge_allocation(monkeypatch: pytest.MonkeyPatch) -> None:
    """The injected bug is a decoder that trusts the node count of a nodelist event."""

    def believing(data: bytes) -> Any:
        return bytes(min(int.from_bytes(data[48:52], sys.byteorder), 1 << 24))

    assert "bytes were allocated for" in str(bursts_of_nodelists(monkeypatch, believing))


def test_client_fuzzer_finds_memory_leak(monkeypatch: pytest.MonkeyPatch) -> None:
    kept: list[bytes] = []
    caught = bursts_of_nodelists(monkeypatch, lambda data: kept.append(bytes(200)))
    assert "bytes are still allocated after the burst" in str(caught)


def test_client_fuzzer_finds_unchecked_chunk_size(monkeypatch: pytest.MonkeyPatch) -> None:
    bursts = st.builds(RingBurst, st.just(4083), st.just((24,)), st.integers(0, 99))
    monkeypatch.setattr(client, "TARGETS", [replace(client.TARGETS[0], cases=bursts)])

    def believing(ring: ring_module.Ring) -> Any:
        return bytes(8)[ring._data[0]]

    monkeypatch.setattr(client, "use", believing)
    assert "IndexError" in str(failure_of(client, examples=3))


@pytest.mark.parametrize("transport", ["shm", "socket"])
def test_server_without_faults_responds_normally(transport: Any) -> None:
    for service in hostile_server.USES:
        outcomes = hostile_server.run_client(ServerScript(transport), service)
        # This server sends no events, so each call to `next_event` times out.
        assert set(outcomes) == {"done", "deadline"}
        assert outcomes.count("deadline") == (2 if service == "votequorum" else 1)


@pytest.mark.parametrize("transport", ["shm", "socket"])
def test_silent_server_causes_timeout(transport: Any) -> None:
    outcomes = hostile_server.run_client(ServerScript(transport, actions=(Act.NEVER,)), "votequorum")
    assert outcomes[0] == "deadline"


@pytest.mark.parametrize("transport", ["shm", "socket"])
def test_calls_fail_if_server_quits_after_handshake(transport: Any) -> None:
    script = ServerScript(transport, cut=CONNECTION_RESPONSE.fixed_size)
    runs = (hostile_server.run_client(script, "votequorum") for _ in range(30))
    # In about a quarter of the runs, the files are gone before the client opens them, so it makes no calls.
    assert set(next(filter(None, runs))) == {"Library"}


@pytest.mark.parametrize("transport", ["shm", "socket"])
@pytest.mark.parametrize("way", ["request", "response", "event"])
def test_client_detects_a_truncated_ring_buffer_file(transport: Any, way: str) -> None:
    [target] = hostile_server.TARGETS
    cut = Damage(way, RingLie("length", "data", 0))
    with target.session():
        outcomes = hostile_server.run_client(ServerScript(transport, actions=(cut,)), "votequorum")
    assert set(outcomes) == {"MessageError"}


# --- Decoding takes linear time and memory ---


def opcodes(layout: Layout, data: bytes) -> int:
    """Count the interpreter's trace events while it decodes a message."""
    count = 0

    def trace(frame: FrameType, event: str, argument: Any) -> Any:
        nonlocal count
        frame.f_trace_opcodes = True
        count += 1
        return trace

    decode = layout.decode
    decode(data)  # Fill any caches before we measure.
    gc.collect()
    # Disable garbage collection, or we would also trace the finalizers of objects from earlier tests.
    gc.disable()
    previous = sys.gettrace()  # `make coverage` has one.
    sys.settrace(trace)
    try:
        decode(data)
    finally:
        sys.settrace(previous)
        gc.enable()
    return count


def peak_memory(layout: Layout, data: bytes) -> int:
    """Return the peak memory use in bytes while decoding a message, including the result."""
    decode = layout.decode
    decode(data)  # Fill any caches before we measure.
    gc.collect()  # Garbage and free lists from earlier tests would affect the peak.
    tracemalloc.start()
    try:
        result = decode(data)
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
        del result


def message(layout: Layout, size: int) -> bytes:
    return layout.encode(**{name: filled(bare, size) for name, bare in named_fields(layout).items()})


of_any_length = pytest.mark.parametrize(
    "layout", [layout for layout in MESSAGES.values() if layout.fixed_size is None], ids=str
)


@of_any_length
def test_decode_time_is_linear(layout: Layout) -> None:
    steps = {size: opcodes(layout, message(layout, size)) for size in (30, 60, 120)}
    assert steps[120] - steps[60] <= 2 * (steps[60] - steps[30]) + 10


@of_any_length
def test_decoder_uses_memory_linear_in_message_size(layout: Layout) -> None:
    held = {size: peak_memory(layout, message(layout, size)) for size in (30, 60, 120)}
    assert held[120] - held[60] <= 2 * (held[60] - held[30]) + 100


def filled(bare: c.Construct, size: int) -> Any:
    """Return a value for a field. If the field has a variable length, the value has `size` items."""
    match bare:
        case ListOf():
            return [filled(bare.subcon, size)] * size
        case Tupled():
            return (0,) * sum(bool(field.name) for field in bare.subcon.subcons)
        case BytesOf() | RestOfMessage():
            return bytes(size)
        case CharArray() | MarName():
            return ""
    return 0
