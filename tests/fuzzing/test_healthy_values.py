"""A healthy server's messages satisfy their declarations."""

import ipaddress
import struct
import sys
import zlib

import construct as c
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from votequorum_ipc import Library, ipc, wire
from votequorum_ipc.fuzzing import check_client, hostile_server
from votequorum_ipc.strategies import AlmostValid, Frame, Lie, ServerScript, register_strategy
from votequorum_ipc.strategies.cases import Emit, Fault
from votequorum_ipc.strategies.mutations import mutation_sites

CURRENCY = c.OneOf(c.Int16un, [840, 978])
register_strategy(CURRENCY, st.sampled_from([840, 978]))
ADDRESS = c.ExprAdapter(c.Int32ub, lambda raw, _: ipaddress.IPv4Address(raw), lambda value, _: int(value))
CHECKED = ["body" / c.RawCopy(c.Int32un), "sum" / c.Checksum(c.Int32un, zlib.crc32, c.this.body.data)]
NOTE = "note" / c.CString("ascii")


@pytest.fixture
def bank():
    return wire.ServiceMessages("bank")


async def call(service, request, *faults):
    with hostile_server(ServerScript(services=(service,), healthy=True, faults=faults)) as address:
        async with ipc.connect(service, address=address) as connection:
            return await connection.request(request)


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (["currency" / CURRENCY, "cents" / c.Int16un], (840, 1)),
        (["price" / c.Struct("currency" / CURRENCY), NOTE], ({"currency": 840}, "b")),
        (["currencies" / CURRENCY[2]], ([840, 840],)),
        (["address" / ADDRESS, NOTE], (ipaddress.IPv4Address(0), "b")),
        (["flag" / c.Int8un, "extra" / c.If(c.this.flag, c.Int8un)], (0, None)),
    ],
    ids=["registered", "nested", "array", "adapter", "zeros"],
)
async def test_response_without_plausible_value(bank, body, expected):
    response = bank.response("get", 1, *body)
    assert response.decode(await call(bank, bank.request("get", 1).encode())) == (1, *expected)


async def test_response_passes_its_check(bank):
    response = bank.response("get", 1, "low" / c.Int8un, "high" / c.Int8un, c.Check(c.this.low < c.this.high))
    _, low, high = response.decode(await call(bank, bank.request("get", 1).encode()))
    assert low < high


async def test_checksum_needs_no_strategy(bank):
    bank.response("get", 1, "data" / c.Bytes(4), "sum" / c.Checksum(c.Int32un, zlib.crc32, c.this.data))
    data, checksum = struct.unpack("=24x4sI", await call(bank, bank.request("get", 1).encode()))
    assert checksum == zlib.crc32(data)


@pytest.mark.parametrize("field", [c.Int32sn, c.Default(c.Int32sn, 0)], ids=["plain", "default"])
async def test_body_error_reports_success(bank, field):
    bank.fuzz_hints = wire.FuzzHints(success_code=0)
    bank.response("get", 1, "error" / field)
    assert await call(bank, bank.request("get", 1).encode()) == struct.pack("=i4xi4xi4xi", 1, 28, 0, 0)


@pytest.mark.parametrize("source", ["default", "layout"])
async def test_body_error_uses_declared_value(bank, source):
    """The header reports CS_OK, but the body's `error` is an errno."""
    errno = c.Default(c.Int32sn, 0) if source == "default" else c.Int32sn
    response = bank.response("get", 1, "error" / errno)
    if source == "layout":
        register_strategy(response, st.just({"error": 0}))
    assert await call(bank, bank.request("get", 1).encode()) == struct.pack("=i4xi4xi4xi", 1, 28, 1, 0)


async def test_body_error_is_not_echoed(bank):
    request = bank.request("get", 1, "error" / c.Int32sn)
    response = bank.response("get", 1, "error" / c.Default(c.Int32sn, 0))
    assert response.decode(await call(bank, request.encode(error=6))).error == 0


async def test_registered_layout_is_used(bank):
    request = bank.request("get", None, "tag" / c.Int8un)
    response = bank.response("get", None, "tag" / c.Int8un, *CHECKED)
    register_strategy(response, st.just({"error": 5, "tag": 0, "body": {"value": 7}}))
    raw = await call(bank, request.encode(id=41, tag=3))
    assert raw == struct.pack("=i4xi4xi4xBII", 41, 33, 1, 3, 7, zlib.crc32(struct.pack("=I", 7)))


async def test_invalid_echo_is_dropped(bank):
    request = bank.request("get", 1, "cents" / c.Int8un)
    response = bank.response("get", 1, "cents" / c.Int8un, c.Check(c.this.cents == 1))
    assert response.decode(await call(bank, request.encode(cents=9))).cents == 1


async def test_event_uses_registered_strategy(bank):
    event = bank.event("rate", 2, "currency" / CURRENCY)
    fault = Fault("bank", "connection response", Emit("rate event", {}, 1))
    with hostile_server(ServerScript(services=(bank,), healthy=True, faults=(fault,))) as address:
        async with ipc.connect(bank, address=address) as connection:
            assert event.decode(await connection.next_event()).currency == 840


@pytest.mark.parametrize(
    ("body", "field"), [(CHECKED, "body"), (["code" / c.OneOf(c.Int8un, [7])], "code")], ids=["sum", "one_of"]
)
async def test_missing_strategy_names_the_field(bank, body, field):
    bank.response("get", 1, *body)
    with pytest.raises(TypeError, match=rf"get response\.{field} .*register_strategy") as caught:
        await call(bank, bank.request("get", 1).encode())
    assert isinstance(caught.value.__context__, Library)


async def test_invalid_strategy_names_the_field(bank):
    code = c.OneOf(c.Int8un, [7])
    register_strategy(code, st.just(8))
    bank.response("get", 1, "code" / code)
    with pytest.raises(TypeError, match=r"get response\.code"):
        await call(bank, bank.request("get", 1).encode())


async def test_unused_response_needs_no_strategy(bank):
    bank.response("other", 2, *CHECKED)
    response = bank.response("get", 1)
    assert response.decode(await call(bank, bank.request("get", 1).encode())) == (1,)


CLIENT = """
import struct, sys, trio
from votequorum_ipc import ipc, wire

async def main():
    async with ipc.connect(wire.ServiceMessages("bank"), address=sys.argv[1]) as connection:
        print((await connection.request(struct.pack("=i4xi4x", 1, 16)))[24:].hex())

trio.run(main)
"""


@pytest.mark.slow
def test_check_client_does_not_blame_client(bank, tmp_path):
    bank.request("get", 1)
    bank.response("get", 1, *CHECKED)
    address = f"{tmp_path}/{{service}}"
    script = ServerScript(services=(bank,), healthy=True)
    with pytest.raises(TypeError, match=r"get response\.body"):
        check_client(
            [sys.executable, "-c", CLIENT, address], script, address=address, exit_codes=[0], timeout=60
        )


@pytest.mark.slow
def test_strategy_is_used_inside_given(bank, tmp_path):
    bank.request("get", 1)
    bank.response("get", 1, "currency" / CURRENCY)
    address = f"{tmp_path}/{{service}}"

    @settings(max_examples=1, deadline=None, database=None)
    @given(st.just(ServerScript(services=(bank,), healthy=True)))
    def check(script):
        run = check_client([sys.executable, "-c", CLIENT, address], script, address=address, timeout=60)
        assert run.stdout.strip() == struct.pack("=H", 840).hex()

    check()


async def test_request_body_stays_out_of_header(bank):
    request = bank.request("get", None, "id" / c.Int32un, "error" / c.Int32sn)
    bank.response("get", None, "size" / c.Int32un)
    raw = await call(bank, request.encode(header_id=41, id=5, error=6))
    assert raw == struct.pack("=i4xi4xi4xI", 41, 28, 1, 1)


@pytest.mark.parametrize(("name", "errors"), [("error", (1, 6)), ("header_error", (6, 1))])
async def test_fault_changes_one_error_field(bank, name, errors):
    bank.response("get", 1, "error" / c.Int32sn)
    raw = await call(bank, bank.request("get", 1).encode(), Fault("bank", "get response", {name: 6}))
    assert raw == struct.pack("=i4xi4xi4xi", 1, 28, *errors)


def test_body_size_is_mutated_as_a_count(bank):
    layout = bank.request("put", 1, "id" / c.Int32un, "size" / c.Int32un, "data" / c.Bytes(c.this.size))
    sites = mutation_sites(layout, layout.encode(id=1, size=1, data=b"a"))
    kinds = {site.start: site.kind for site in sites if site.kind is not Lie.PADDING}
    assert kinds == {0: Lie.ID, 8: Lie.SIZE, 16: Lie.FIELD, 20: Lie.COUNT}


@pytest.mark.parametrize("name", ["size", "header_size"])
def test_size_lie_changes_the_header(bank, name):
    bank.request("read", 1, "size" / c.Int32un)
    message = AlmostValid(Frame("bank", "read request", {"size": 9}, declaration=bank), Lie.SIZE, name, 99)
    assert bytes(message) == struct.pack("=i4xi4xI", 1, 99, 9)


@pytest.mark.parametrize("name", ["id", "header_id"])
def test_id_lie_changes_the_header(bank, name):
    bank.request("read", 1, "id" / c.Int32un)
    message = AlmostValid(Frame("bank", "read request", {"id": 9}, declaration=bank), Lie.ID, name, 99)
    assert bytes(message) == struct.pack("=i4xi4xI", 99, 20, 9)
