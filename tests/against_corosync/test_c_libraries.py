"""corosync's unmodified C libraries get the same results from the simulator as from corosync.

A script makes the same calls on both daemons and records each response, including error codes and events. We
record only the increase in the ring sequence number, because its absolute value depends on how many
memberships have formed.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
import trio

from harness.config import Config, Device, Node
from harness.cref import CS_OK, CMap, CQuorum, CVotequorum
from harness.host import Host
from harness.waiting import eventually
from tests.against_corosync.simulator import as_model, each_transport, served
from tests.conftest import StartDaemon
from votequorum_ipc.cluster import ClusterConfig
from votequorum_ipc.types import TransportName

Results = list[Any]
Script = Callable[[], Results]

CURRENT, CHANGES, CHANGES_ONLY = 1, 2, 4
TRY_AGAIN = 6

VOTED = 256 | 2
"""A device that casts its vote, and the resulting quorum (VOTEQUORUM_INFO_*)."""

DEVICE = Config(nodes=(Node(1), Node(2, address="127.0.0.2")), device=Device(votes=1))


def in_host(host: Host, script: Script) -> Results:
    """Run a script in the calling thread, inside the host's network namespace."""
    with host.namespace():
        return script()


async def run_on_both(
    start_daemon: StartDaemon, host: Host, config: Config, transport: TransportName, script: Script
) -> tuple[Results, Results]:
    """Return a script's results from the simulator and from a real daemon."""
    real = start_daemon(config)
    theirs = await trio.to_thread.run_sync(in_host, real.host, script)
    async with served(as_model(config), transport, up=(1,)):
        ours = await trio.to_thread.run_sync(in_host, host, script)
    return ours, theirs


def wait_for_events(handle: CVotequorum | CQuorum, number: int) -> list[tuple[Any, ...]]:
    """Wait for exactly `number` events, and return them."""
    events: list[tuple[Any, ...]] = []

    def enough() -> bool:
        events.extend(handle.take())
        return len(events) >= number

    eventually(enough, otherwise=lambda: f"{number} events arrive; received {events}")
    return [_without_sequence(event) for event in events]


def until_expected(vq: CVotequorum, expected_votes: int) -> Results:
    """Wait until the whole cluster has the new expected votes. Return getinfo and the events."""
    events: list[tuple[Any, ...]] = []

    def said() -> bool:
        events.extend(vq.take())
        return ("expectedvotes", 7, expected_votes) in events

    eventually(said, otherwise=lambda: f"expected votes change to {expected_votes}; received {events}")
    info = vq.getinfo()
    return [info, *events, *vq.take()]


def _without_sequence(event: tuple[Any, ...]) -> tuple[Any, ...]:
    kind, *values = event
    if kind == "nodelist":
        at = 1 if isinstance(values[0], int) else 0
        values[at] = values[at][0]
    elif kind == "quorum" and isinstance(values[0], tuple):
        values[0] = values[0][0]
    elif kind == "quorum" and len(values) == 3 and isinstance(values[2], tuple) and values[1] > 1:
        # Model 0 reports only the sequence number.
        values[1] = "sequence"
    return (kind, *values)


def votes_and_tracking() -> Results:
    with CVotequorum() as vq:
        answers: Results = [vq.getinfo(), vq.getinfo(1), vq.getinfo(9)[0]]
        answers += [vq.trackstop(), vq.trackstart(7, CHANGES), wait_for_events(vq, 2)]
        answers += [vq.trackstart(8, CURRENT), wait_for_events(vq, 2)]
        answers += [vq.setvotes(1, 3), until_expected(vq, 3)]
        answers += [vq.setvotes(9, 1), vq.setvotes(1, 0), vq.setexpected(1)]
        answers += [vq.setexpected(5), until_expected(vq, 5)]
        answers += [vq.setexpected(3), until_expected(vq, 3)]
        answers += [vq.trackstop(), vq.trackstop(), vq.trackstart(9, CHANGES_ONLY), vq.take()]
        return answers


def device_calls() -> Results:
    with CVotequorum() as vq:
        answers: Results = [vq.qdevice_unregister(b"D"), vq.qdevice_poll(b"D", 1, (1, 1))]
        answers += [vq.qdevice_master_wins(b"D", 1), vq.qdevice_update(b"D", b"E")]
        answers += [vq.qdevice_register(b"D"), vq.qdevice_register(b"D"), vq.qdevice_register(b"E")]
        vq.trackstart(3, CURRENT)
        events = vq.take()
        ring = next(event[2] for event in events if event[0] == "nodelist")
        answers += [[_without_sequence(event) for event in events], vq.getinfo()]
        answers += [vq.qdevice_poll(b"D", 1, (ring[0], ring[1] + 1)), vq.qdevice_poll(b"E", 1, ring)]
        answers += [vq.qdevice_poll(b"D", 1, ring), settled(vq, lambda info: info["flags"] & VOTED == VOTED)]
        answers += [vq.qdevice_master_wins(b"D", 1), settled(vq, lambda info: info["flags"] & 512)]
        answers += [vq.qdevice_update(b"X", b"E"), vq.qdevice_update(b"D", b"E")]
        answers += [settled(vq, lambda info: info["qdevice_name"] == b"E")]
        answers += [vq.qdevice_poll(b"E", 0, ring), settled(vq, lambda info: not info["flags"] & VOTED)]
        answers += [vq.qdevice_unregister(b"D"), vq.qdevice_unregister(b"E"), vq.qdevice_unregister(b"E")]
        answers += [settled(vq, lambda info: not info["flags"] & 64 and not info["qdevice_name"])]
        return answers


def settled(vq: CVotequorum, condition: Callable[[dict[str, Any]], object]) -> object:
    """Wait until getinfo satisfies `condition`, and return its result."""
    eventually(
        lambda: condition(vq.getinfo()[1]),
        otherwise=lambda: f"getinfo has the expected values; got {vq.getinfo()}",
    )
    return vq.getinfo()


def quorum_models() -> Results:
    answers: Results = []
    for model in (0, 1):
        with CQuorum(model) as quorum:
            answers += [quorum.quorum_type, quorum.getquorate()]
            answers += [quorum.trackstart(CHANGES), wait_for_events(quorum, 1 + model)]
            answers += [quorum.trackstart(CURRENT), wait_for_events(quorum, 1 + model)]
            answers += [
                quorum.trackstop(),
                quorum.trackstop(),
                quorum.trackstart(CHANGES_ONLY),
                quorum.take(),
            ]
    return answers


def keys() -> Results:
    with CMap() as cmap:
        answers: Results = []
        for prefix in (
            "quorum.",
            "nodelist.",
            "runtime.votequorum.",
            "runtime.members.",
            "totem.cluster",
            "x",
        ):
            error, found = cmap.items(prefix)
            answers += [error, list(found.items()), {key: cmap.get(key) for key in found}]
        return [*answers, cmap.get("no.such.key"), cmap.get("")]


SCRIPTS = [
    pytest.param(Config(), votes_and_tracking, id="votes"),
    pytest.param(Config(quorum={"two_node": 1, "expected_votes": 2}), votes_and_tracking, id="two_node"),
    pytest.param(DEVICE, device_calls, id="device"),
    pytest.param(Config(), quorum_models, id="quorum"),
    pytest.param(Config(), keys, id="keys"),
    pytest.param(DEVICE, keys, id="keys_with_device"),
]


@each_transport
@pytest.mark.parametrize(("config", "script"), SCRIPTS)
async def test_c_clients_get_same_results_from_simulator(
    start_daemon: StartDaemon, host: Host, config: Config, script: Script, transport: TransportName
) -> None:
    ours, theirs = await run_on_both(start_daemon, host, config, transport, script)
    assert ours == theirs


def connected(number: int) -> Results:
    """Check that `number` handles per service can be used concurrently."""
    handles = [make() for _ in range(number) for make in (CVotequorum, CQuorum, CMap)]
    answers = [handle.error for handle in handles]
    answers += [handle.getinfo()[0] for handle in handles if isinstance(handle, CVotequorum)]
    return [*answers, *(handle.finalize() for handle in handles)]


@pytest.mark.parametrize("transport", ["shm", "socket"])
async def test_simulator_serves_many_c_clients(host: Host, transport: TransportName) -> None:
    async with served(ClusterConfig.of(3), transport):
        assert set(await trio.to_thread.run_sync(in_host, host, lambda: connected(10))) == {CS_OK}


@pytest.mark.parametrize("transport", ["shm", "socket"])
async def test_events_are_in_order_after_partition(host: Host, transport: TransportName) -> None:
    """C clients receive the events of a partition in the same order as from a real cluster."""

    def start() -> tuple[CVotequorum, CQuorum]:
        with host.namespace():
            handles = CVotequorum(), CQuorum()
        for handle in handles:
            assert handle.error == handle.trackstart() == CS_OK
            handle.take()
        return handles

    def finish() -> Results:
        with host.namespace():
            return [[_without_sequence(event) for event in handle.take()] for handle in handles]

    async with served(ClusterConfig.of(3), transport) as simulation:
        handles = await trio.to_thread.run_sync(start)
        simulation.partition({1}, {2, 3})
        assert await trio.to_thread.run_sync(finish) == [
            [("nodelist", 0, 1, (1,)), ("quorum", 0, 0, ((2, 2), (3, 2), (1, 1)))],
            [("nodelist", 1, (1,), (), (2, 3)), ("quorum", 1, 0, (1,))],
        ]
        await trio.to_thread.run_sync(lambda: [handle.finalize() for handle in handles])


async def test_c_call_fails_after_node_kill(host: Host) -> None:
    def start() -> CVotequorum:
        with host.namespace():
            return CVotequorum()

    async with served(ClusterConfig.of(3), "shm") as simulation:
        vq = await trio.to_thread.run_sync(start)
        assert (await trio.to_thread.run_sync(vq.getinfo))[0] == CS_OK
        simulation.kill(1)
        error, _ = await trio.to_thread.run_sync(vq.getinfo)
        assert error not in (CS_OK, TRY_AGAIN)
        await trio.to_thread.run_sync(vq.finalize)
