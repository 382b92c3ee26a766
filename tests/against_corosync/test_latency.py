"""With a latency configured, the simulator has the same delays as corosync. Each test runs on both."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest
import trio
import trio.testing

from harness.config import Config, Device, Node
from harness.daemon import Daemon
from harness.waiting import DEADLINE
from tests.against_corosync.simulator import as_model, served
from tests.conftest import StartDaemon
from tests.daemon.hostile import GETINFO
from votequorum_ipc import CsError, CsErrorCode, Votequorum
from votequorum_ipc.cluster import Latency
from votequorum_ipc.ipc import connect
from votequorum_ipc.wire import votequorum as wire

CONFIG = Config(nodes=(Node(1), Node(2, address="127.0.0.2")), device=Device(votes=1))


@pytest.fixture(params=["corosync", "simulator"])
def kind(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def clock(kind: str) -> trio.testing.MockClock | None:
    """A mock clock for the simulator, so that its latency can't elapse in the middle of a batch."""
    if kind == "simulator":
        return trio.testing.MockClock(autojump_threshold=0)
    return None


@pytest.fixture
async def daemon(kind: str, start_daemon: StartDaemon, host: object) -> AsyncIterator[Daemon | None]:
    """Serve each kind of daemon on the standard socket names. Yields None for the simulator."""
    if kind == "corosync":
        real = start_daemon(CONFIG)
        with real.namespace():
            yield real
        return
    async with (
        served(as_model(CONFIG), "shm", up=[1], latency=Latency(0.05, 0.1)) as simulation,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(simulation.keep_time)
        await simulation.settled()
        yield None
        nursery.cancel_scope.cancel()


def name_in(answer: bytes | CsError) -> str:
    assert isinstance(answer, bytes)
    return str(wire.GETINFO_RESPONSE.decode(answer).qdevice_name)


async def send_batch(*requests: bytes) -> list[bytes]:
    """Send requests as one batch, so that the daemon handles them all before it delivers any multicast."""
    async with await connect("votequorum") as connection:
        answers = await connection.request_all(requests, response_size=_ANSWER_SIZE)
    assert all(isinstance(answer, bytes) for answer in answers)
    return [answer for answer in answers if isinstance(answer, bytes)]


async def until_device_name(handle: Votequorum, name: str) -> None:
    """Wait until the device has this name."""
    with trio.fail_after(DEADLINE):
        while (await handle.getinfo()).qdevice_name != name:
            await trio.sleep(0.001)


_ANSWER_SIZE = 512
"""A size in bytes that is larger than any response in these tests."""


@pytest.mark.parametrize(
    ("request_", "after"),
    [
        (wire.QDEVICE_UPDATE.encode(oldname="one", newname="two"), "two"),
        (wire.QDEVICE_UNREGISTER.encode(name="one"), ""),
    ],
)
async def test_renaming_qdevice_is_not_visible_immediately(
    clock: object, daemon: Daemon | None, request_: bytes, after: str
) -> None:
    """getinfo still returns the old name immediately after an update or unregistration."""
    async with Votequorum.initialize() as handle:
        await handle.qdevice_register("one")
        done, answer = await send_batch(request_, GETINFO)
        assert wire.STATUS_RESPONSE.decode(done).error == CsErrorCode.OK
        assert name_in(answer) == "one"
        await until_device_name(handle, after)


async def test_concurrent_qdevice_register_gets_try_again(clock: object, daemon: Daemon | None) -> None:
    """The registration that has to wait for the cluster gets its response last."""
    answers = await send_batch(*(wire.QDEVICE_REGISTER.encode(name=name) for name in ("one", "two")))
    errors = [wire.STATUS_RESPONSE.decode(answer).error for answer in answers]
    assert errors == [CsErrorCode.TRY_AGAIN, CsErrorCode.OK]
    async with Votequorum.initialize() as handle:
        assert (await handle.getinfo()).qdevice_name == "one"
