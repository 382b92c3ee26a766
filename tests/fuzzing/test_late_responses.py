"""An attack waits for a response that the server sends from a timer, but not for one that never comes."""

import contextlib
import os
import sys

import construct as c
import pytest
import trio
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from harness.waiting import DEADLINE
from tests.support import both_transports
from votequorum_ipc import CsErrorCode, wire
from votequorum_ipc.daemon import Service, open_server, routes
from votequorum_ipc.fuzzing import check_server
from votequorum_ipc.fuzzing._hostile_client import late_responses
from votequorum_ipc.fuzzing._hostile_client.late_responses import LateResponses
from votequorum_ipc.fuzzing._hostile_client.reused_values import Handles
from votequorum_ipc.fuzzing._programs.memory import ResponseHistory
from votequorum_ipc.fuzzing.attacker import Attacker
from votequorum_ipc.strategies import fuzz_settings
from votequorum_ipc.strategies.cases import Close, Connect, Send

ADDRESS = f"@oven-{os.getpid()}"

OVEN = wire.ServiceMessages("oven")
BAKE = OVEN.request("bake", 0)
BAKE_RESPONSE = OVEN.response("bake", 0)
LOOK = OVEN.request("look", 1, "shelf" / c.Int32un)
LOOK_RESPONSE = OVEN.response("look", 1)
CLEAN = OVEN.request("clean", 2)
UNPLUG = OVEN.request("unplug", 3)

CONNECT = Connect(0, OVEN)
LATE = Send(0, BAKE.encode())
IMMEDIATE = Send(0, LOOK.encode(shelf=1))
SILENT = Send(0, CLEAN.encode())


class Oven(Service):
    name = "oven"

    def __init__(self, nursery):
        super().__init__()
        self.nursery = nursery
        self.log = []

    def bake(self, client, request):
        self.nursery.start_soon(self.finish_baking, client)

    async def finish_baking(self, client):
        await trio.sleep(0.02)
        self.log.append("baked")
        client.respond(BAKE_RESPONSE.encode())

    def look(self, client, request):
        self.log.append("looked")
        client.respond(LOOK_RESPONSE.encode())

    def clean(self, client, request):
        pass

    def unplug(self, client, request):
        client.close()

    routes = routes((BAKE, bake), (LOOK, look), (CLEAN, clean), (UNPLUG, unplug))


async def perform(steps, *, transport="shm", history=None, step_timeout=DEADLINE):
    """Attack an oven, and return its log."""

    def run():
        with contextlib.closing(Attacker(ADDRESS, step_timeout=step_timeout, history=history)) as attacker:
            attacker.perform(steps)

    async with open_server(transport=transport) as server, trio.open_nursery() as nursery:
        oven = Oven(nursery)
        server.listen(oven, ADDRESS)
        await trio.to_thread.run_sync(run)
        nursery.cancel_scope.cancel()
    return oven.log


@pytest.fixture
def long_timeout(monkeypatch):
    monkeypatch.setattr(late_responses, "RESPONSE_TIMEOUT", DEADLINE)
    monkeypatch.setattr(late_responses, "_TOTAL_TIMEOUT", DEADLINE)


@pytest.fixture
def waits(monkeypatch):
    """Record the waits, and skip those that follow a disconnect."""
    waits = []
    wait = LateResponses.wait

    def recorded_wait(self, connection, request):
        waits.append(request[1])
        wait(self, connection, request)

    monkeypatch.setattr(late_responses, "RESPONSE_TIMEOUT", 0.01)
    monkeypatch.setattr(LateResponses, "wait", recorded_wait)
    monkeypatch.setattr(late_responses, "sleep", lambda _: waits.append("after leaving"))
    return waits


@both_transports
@pytest.mark.parametrize("reuse", [(), ("shelf",)], ids=["unread", "read"])
async def test_step_follows_late_response(transport, reuse, long_timeout):
    """Unless a step reuses a value, the earlier responses stay unread."""
    look = Send(0, IMMEDIATE.data, reuse=reuse)
    log = await perform([CONNECT, look, LATE, look, LATE, look], transport=transport)
    assert log == ["looked", "baked", "looked", "baked", "looked"]


def test_corosync_registers_before_next_step(daemon, long_timeout, monkeypatch):
    """Without the wait, some unregister requests overtake their registration."""
    responses = []
    monkeypatch.setattr(Handles, "learn", lambda _, response: responses.append(wire.reply_error(response)))
    register = Send(0, wire.votequorum.QDEVICE_REGISTER.encode(name="a"), reuse=("nothing",))
    unregister = Send(0, wire.votequorum.QDEVICE_UNREGISTER.encode(name="a"))
    with contextlib.closing(Attacker(step_timeout=DEADLINE)) as attacker:
        attacker.perform([Connect(0, "votequorum"), *[register, unregister] * 30])
    assert responses == [CsErrorCode.OK] * 60


async def test_undeclared_service_is_awaited(long_timeout):
    assert await perform([Connect(0, "oven"), LATE, IMMEDIATE]) == ["baked", "looked"]


async def test_last_step_is_awaited(long_timeout):
    assert await perform([CONNECT, LATE]) == ["baked"]


@both_transports
async def test_disconnect_ends_wait(transport, long_timeout):
    history = ResponseHistory()
    await perform([CONNECT, Send(0, UNPLUG.encode()), LATE], transport=transport, history=history)
    assert history == ResponseHistory()


@pytest.mark.parametrize("leave", [Close(0), CONNECT])
async def test_client_leaves_busy_server(leave, waits):
    await perform([CONNECT, SILENT, leave])
    assert waits == ["after leaving"]


async def test_closing_other_connection_waits(waits):
    await perform([CONNECT, Connect(1, OVEN), SILENT, Close(1)])
    assert waits == ["clean request"]


async def test_silent_request_is_awaited_once(waits):
    await perform([CONNECT, SILENT, CONNECT, SILENT, CONNECT, SILENT, SILENT, SILENT])
    assert waits == ["after leaving", "clean request"]


@pytest.mark.parametrize("service", [OVEN, "oven"])
async def test_malformed_request_is_not_awaited(service, waits):
    await perform([Connect(0, service), Send(0, CLEAN.encode() + b"more"), Send(0, b"1")])
    assert not waits


async def test_unsynchronized_attack_never_waits(waits):
    await perform([CONNECT, SILENT, SILENT, Close(0)], step_timeout=None)
    assert not waits


async def test_total_wait_is_limited(waits, monkeypatch):
    monkeypatch.setattr(late_responses, "_TOTAL_TIMEOUT", 0.001)
    await perform([CONNECT, SILENT, LATE])
    assert waits == ["clean request"]


async def test_late_request_survives_timeouts(waits):
    """A busy machine can delay a response, and a request may only get one in some states."""
    history = ResponseHistory(late={("oven", "clean request")})
    for _ in range(5):
        await perform([CONNECT, SILENT], history=history)
    assert len(waits) == 5


SILENT_SERVER = """
import sys, trio
from votequorum_ipc.daemon import Service, open_server

class Oven(Service):
    name = "oven"

    def process(self, client, message):
        pass

async def serve():
    async with open_server() as server:
        server.listen(Oven(), sys.argv[1])
        await trio.sleep_forever()

trio.run(serve)
"""


@pytest.mark.extended
@pytest.mark.slow
def test_later_cases_skip_silent_request(waits):
    @settings(fuzz_settings, database=None, phases=[Phase.generate])
    @given(st.integers(1, 5))
    def check(count):
        check_server([sys.executable, "-c", SILENT_SERVER, ADDRESS], ADDRESS, [CONNECT, *count * [SILENT]])

    check()
    assert len(waits) == 3
