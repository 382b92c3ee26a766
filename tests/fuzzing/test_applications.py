"""`check_application`."""

from __future__ import annotations

import contextlib
import functools
import itertools
import math
import random
import subprocess
import sys
import threading
import time
import traceback

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support import assert_no_leaks
from votequorum_ipc import (
    Cmap,
    Cpg,
    CpgConfchg,
    CpgMessage,
    CsError,
    Quorum,
    blocking,
    cluster_status,
    run_while_quorate,
)
from votequorum_ipc.fuzzing import applications, check_application
from votequorum_ipc.fuzzing._check_application import blocking_calls, virtual_loop
from votequorum_ipc.qdevice import run_qdevice
from votequorum_ipc.strategies import Happening
from votequorum_ipc.testing import DeviceConfig, configuration

CONFIG = configuration(3)


def event(name, *arguments):
    return Happening(name, arguments)


async def write_while_quorate(node, address, writers):
    while True:
        with contextlib.suppress(CsError):
            async with Quorum.initialize(address=address, model=0) as quorum:
                await quorum.trackstart()
                async for notification in quorum:
                    if notification.quorate:
                        writers.add(node)
                    else:
                        writers.discard(node)
        writers.discard(node)
        await trio.sleep(1)


async def idle(node, address, state):
    await trio.sleep_forever()


def anything(state, cluster):
    pass


def all_write(writers, cluster):
    if trio.current_time() > 0:
        assert writers == {1, 2, 3}


def quorate_nodes_write(writers, cluster):
    assert writers == {node for node in cluster.config.nodeids if cluster.has_quorum(node)}


def check(*schedule, application=write_while_quorate, config=CONFIG, **options):
    options = {"state_factory": set, "always": anything, **options}
    check_application(application, config, schedule, **options)


def test_violation_stops_run():
    schedule = [event("partition", (3,)), event("advance", 60), event("kill", 1)]
    with pytest.raises(AssertionError) as failure:
        check(*schedule, always=all_write, settle_time=2)
    assert failure.traceback[-1].name == "all_write"
    assert failure.value.__notes__ == [
        "`always` failed at 10.0 s, after these events:\n"
        "    2.0 s  Happening('partition', ((3,),))\n"
        "    2.0 s  Happening('advance', (60,))"
    ]


def test_short_partition_costs_quorum():
    """The isolated node is only inquorate for 0.2 s, which sampling would miss."""
    check(event("partition", (3,)), event("advance", 4.5), event("heal"), always=all_write)
    with pytest.raises(AssertionError, match="`always` failed"):
        check(event("partition", (3,)), event("advance", 5.5), event("heal"), always=all_write)


def test_sleep_reveals_overlapping_sections():
    """The guide advises this sleep."""

    async def enter_section(duration, node, address, state):
        async with Quorum.initialize(address=address) as quorum:
            state[node] = True
            await quorum.getquorate()
            await trio.sleep(duration)
            state[node] = False

    def one_inside(state, cluster):
        assert sum(state.values()) <= 1

    options = {"state_factory": dict, "always": one_inside, "settle_time": 1}
    check(application=functools.partial(enter_section, 0), **options)
    with pytest.raises(AssertionError, match="assert 3 <= 1"):
        check(application=functools.partial(enter_section, 0.1), **options)


def test_instant_handover_is_no_violation():
    async def take_turns(node, address, holders):
        await cluster_status(address)
        await trio.sleep(node)
        holders.add(node)
        await trio.sleep(1)
        await trio.lowlevel.checkpoint()
        holders.discard(node)

    def one_holder(holders, cluster):
        assert len(holders) <= 1

    check(application=take_turns, always=one_holder)


def test_eventually_waits_for_cluster():
    """The application reacts immediately, but the nodes take longer than `settle_time` to notice."""
    schedule = [event("partition", (1,)), event("advance", 20), event("heal"), event("kill", 2, 3)]
    check(*schedule, eventually=quorate_nodes_write, settle_time=1.5)


def test_eventually_waits_for_last_man_standing():
    def expects_two(writers, cluster):
        assert writers
        assert cluster.model.node(1).votequorum.quorum == len(cluster.model.nodes) // 2 + 1

    config = configuration(5, {"last_man_standing": True})
    check(event("kill", 4, 5), config=config, eventually=expects_two, settle_time=1.5)


def test_eventually_is_checked_between_faults():
    """The restart at the end would repair the application."""
    schedule = [event("pause", 1), event("advance", 40), event("kill", 1), event("up", 1)]
    with pytest.raises(AssertionError) as failure:
        check(*schedule, eventually=quorate_nodes_write)
    assert failure.value.__notes__[0].startswith("`eventually` (with settle_time=25) failed at 33.0 s")


@pytest.mark.parametrize("refusal", ["set_busy", "deny_access"])
def test_refusal_is_lifted_for_eventually(refusal):
    schedule = [event(refusal, 1), event("kill", 1), event("up", 1), event("advance", 10)]
    check(*schedule, eventually=quorate_nodes_write, settle_time=2)

    def fails_once_lifted(writers, cluster):
        assert writers
        assert trio.current_time() < 1

    with pytest.raises(AssertionError) as failure:
        check(*schedule, eventually=fails_once_lifted, settle_time=2)
    assert failure.value.__notes__[0].endswith(f"Happening({refusal!r}, (1, False))")


@pytest.mark.parametrize("eventually", [None, anything])
def test_idle_application_fails(eventually):
    with pytest.raises(RuntimeError, match="did not change its state in 25 s"):
        check(application=idle, eventually=eventually)


def test_records_of_invariant_are_no_activity():
    def record(state, cluster):
        state.add(trio.current_time())

    with pytest.raises(RuntimeError, match="did not change its state"):
        check(application=idle, always=record)


def test_idle_application_fails_eventually():
    with pytest.raises(AssertionError) as failure:
        check(event("kill", 1, 2), application=idle, eventually=quorate_nodes_write)
    assert "before the first event" in failure.value.__notes__[0]


def test_initializing_state_is_no_activity():
    async def follow(node, address, roles):
        roles[node] = "follower"

    with pytest.raises(RuntimeError, match="did not connect"):
        check(application=follow, state_factory=dict)


def test_pytest_fail_in_invariant_has_events():
    def no_crash(writers, cluster):
        if not cluster.has_quorum(1):
            pytest.fail("node 1 is down")

    with pytest.raises(pytest.fail.Exception) as failure:
        check(event("kill", 1), always=no_crash, settle_time=1)
    assert "Happening('kill', (1,))" in failure.value.__notes__[0]


def test_state_is_created_in_virtual_time():
    def is_young(state, cluster):
        assert 0 <= time.monotonic() - state["created_at"] < 3

    async def write(node, address, state):
        await write_while_quorate(node, address, state["writers"])

    def new_state():
        return {"created_at": time.monotonic(), "writers": set()}

    check(application=write, state_factory=new_state, always=is_young, settle_time=1)


def test_kept_clock_is_real_after_run():
    clocks = []
    check(always=lambda writers, cluster: clocks.append(time.monotonic), settle_time=1)
    assert time.monotonic() <= clocks[0]() <= time.monotonic()


@pytest.mark.extended
@pytest.mark.parametrize(
    "config",
    [configuration(6), configuration(2, {"device": DeviceConfig(votes=1)})],
    ids=["six-nodes", "device"],
)
def test_default_settle_time_fits_lock(config):
    async def serve(node, address, holders):
        async def work():
            holders.add(node)
            await trio.sleep_forever()

        async with trio.open_nursery() as nursery:
            if config.device is not None:
                await nursery.start(functools.partial(run_qdevice, "yes", lambda view: True, address=address))
            await run_while_quorate(work, lock="lock", address=address)

    def has_holder(holders, cluster):
        assert len(holders) == 1

    check(application=serve, config=config, eventually=has_holder)


def test_application_error_is_unwrapped():
    async def crash(node, address, state):
        async with trio.open_nursery():
            await trio.sleep(node)
            raise KeyError(node)

    with pytest.raises(KeyError) as failure:
        check(application=crash)
    assert failure.value.__notes__ == ["The application on node 1 failed at 1.0 s, before the first event."]


def test_cleanup_error_hides_no_violation():
    async def fail_in_cleanup(node, address, state):
        await cluster_status(address)
        state.add(node)
        try:
            await trio.sleep_forever()
        finally:
            with trio.CancelScope(shield=True):
                await trio.sleep(60)
            raise KeyError(node)

    def nobody(state, cluster):
        assert not state

    with pytest.raises(AssertionError, match=r"`always` failed .* before the first event"):
        check(application=fail_in_cleanup, always=nobody)
    with pytest.raises(KeyError):
        check(application=fail_in_cleanup)


def test_pytest_outcome_is_unwrapped():
    with pytest.raises(pytest.fail.Exception):
        check(always=lambda state, cluster: pytest.fail("no"))


@pytest.mark.slow
def test_busy_loop_fails():
    async def spin(node, address, state):
        while node == 1:
            await trio.lowlevel.checkpoint()

    with pytest.raises(RuntimeError, match="busy loop"):
        check(application=spin)


@pytest.fixture
def short_limits(monkeypatch):
    monkeypatch.setattr(virtual_loop, "_MAX_ITERATIONS", 2000)
    monkeypatch.setattr(blocking_calls, "_MAX_SLEEP", 0.05)
    monkeypatch.setattr(applications, "_MAX_REAL_CLEANUP_TIME", 0.05)


async def reconnect_without_sleep(node, address, state):
    while True:
        with contextlib.suppress(CsError):
            async with Quorum.initialize(address=address) as quorum:
                state.add(node)
                await quorum.dispatch()


async def retry_without_sleep(node, address, state):
    async with Quorum.initialize(address=address) as quorum:
        while True:
            with contextlib.suppress(CsError):
                state.add(await quorum.getquorate())
                await trio.sleep(1)


async def echo_forever(node, address, state):
    async with Cpg.initialize(address=address) as cpg:
        await cpg.join(str(node))
        async for _ in cpg:
            await cpg.mcast(b"again")


@pytest.mark.extended
@pytest.mark.usefixtures("short_limits")
@pytest.mark.parametrize("application", [reconnect_without_sleep, retry_without_sleep, echo_forever])
def test_loop_without_sleep_fails(application):
    with assert_no_leaks(), pytest.raises(RuntimeError, match="busy loop"):
        check(event("kill", 1), application=application, settle_time=2)


@pytest.mark.extended
def test_slow_busy_loop_fails(monkeypatch):
    monkeypatch.setattr(virtual_loop, "_MAX_ITERATIONS", math.inf)
    monkeypatch.setattr(virtual_loop, "_MAX_CPU_TIME", 0.05)
    with pytest.raises(RuntimeError, match="busy loop"):
        check(event("kill", 1), application=reconnect_without_sleep, settle_time=2)


def cleaning_up_with(cleanup):
    async def application(node, address, state):
        async with Cmap.initialize(address=address) as cmap:
            state.add(node)
            try:
                await trio.sleep_forever()
            finally:
                with trio.CancelScope(shield=True):
                    await cleanup(cmap)

    return application


async def write_once(cmap):
    await cmap.set("app.running", "no")


async def sleep_a_day(cmap):
    await trio.sleep(86400)


async def wait_for_thread(cmap):
    await trio.to_thread.run_sync(time.sleep, 0.05)


async def run_script(cmap):
    await trio.run_process(["sleep", "0.5"])
    await trio.sleep(1)


def keeps_quorum(state, cluster):
    assert cluster.has_quorum(1)


@pytest.mark.usefixtures("short_limits")
def test_stuck_cleanup_fails():
    application = cleaning_up_with(write_once)
    with assert_no_leaks(), pytest.raises(RuntimeError, match=r"node 1 did not exit.*shielded cleanup"):
        check(event("pause", 1), application=application, settle_time=1)


@pytest.mark.usefixtures("short_limits")
def test_stuck_cleanup_hides_no_violation():
    with assert_no_leaks(), pytest.raises(AssertionError, match="has_quorum"):
        check(event("pause", 1), application=cleaning_up_with(write_once), always=keeps_quorum)


@pytest.mark.parametrize(
    "cleanup",
    [write_once, sleep_a_day, wait_for_thread, run_script],
)
def test_finite_cleanup_is_no_error(cleanup):
    finished = []

    async def record(cmap):
        await cleanup(cmap)
        finished.append(cmap)

    check(application=cleaning_up_with(record), settle_time=1)
    assert len(finished) == 3


def test_generator_can_sleep_after_run():
    """trio finalizes an unfinished async generator after the application has exited."""
    generators = []
    finished = []

    async def generate():
        try:
            yield
        finally:
            with trio.CancelScope(shield=True):
                await trio.sleep(1)
            finished.append(True)

    async def leave_unfinished(node, address, state):
        state.add((await cluster_status(address)).quorate)
        generators.append(generate())
        await anext(generators[0])

    check(application=leave_unfinished, config=configuration(1), settle_time=1)
    assert finished == [True]


NEVER_EXITS = """
import gc, threading, trio
from votequorum_ipc import cluster_status
from votequorum_ipc.fuzzing import applications, check_application
from votequorum_ipc.fuzzing._check_application import virtual_loop
from votequorum_ipc.testing import configuration

applications._MAX_REAL_CLEANUP_TIME = 0.05
virtual_loop._MAX_ITERATIONS = 2000

async def retry_forever():
    with trio.CancelScope(shield=True):
        while True:
            await trio.sleep(10)

async def ignore_cancellation():
    while True:
        try:
            await trio.sleep(1)
        except BaseException:
            pass

async def wait_for_thread():
    await trio.to_thread.run_sync(threading.Event().wait)

for mistake in retry_forever, ignore_cancellation, wait_for_thread:
    async def application(node, address, state):
        state.add((await cluster_status(address)).quorate)
        await mistake()

    try:
        check_application(application, configuration(1), [], state_factory=set, always=lambda *_: None)
    except RuntimeError as error:
        print(error)
    gc.collect()
"""


@pytest.mark.extended
@pytest.mark.slow
def test_application_that_never_exits_fails():
    """The tasks stay suspended, which must disturb neither later runs nor the interpreter's exit."""
    result = subprocess.run([sys.executable, "-c", NEVER_EXITS], capture_output=True, text=True, check=True)
    errors = result.stdout.splitlines()
    assert len(errors) == 3
    assert all("did not exit when it was cancelled" in error for error in errors)
    assert result.stderr == ""


async def query_blocking(node, address, state):
    while True:
        with contextlib.suppress(Exception), blocking.Quorum.initialize(address=address, timeout=2) as quorum:
            state.add(quorum.getquorate(timeout=2))


async def watch_blocking(node, address, state):
    with blocking.watch_quorum(address) as watcher:
        state.update(view.quorate for view in watcher)


async def block_in_two_tasks(node, address, state):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(query_blocking, node, address, state)
        nursery.start_soon(watch_blocking, node, address, state)


@pytest.mark.parametrize("application", [query_blocking, watch_blocking, block_in_two_tasks])
def test_blocking_client_fails(application):
    with assert_no_leaks(), pytest.raises(RuntimeError, match=r"blocking client.*use the async") as failure:
        check(application=application)
    assert "_blocking" in "".join(traceback.format_exception(failure.value))


@pytest.mark.usefixtures("short_limits")
def test_loop_with_time_sleep_fails():
    async def wait_a_second(node, address, state):
        end = time.monotonic() + 1
        while time.monotonic() < end:
            time.sleep(0.01)  # noqa: ASYNC251

    with pytest.raises(RuntimeError, match=r"time\.sleep.*trio\.sleep"):
        check(application=wait_a_second)


@pytest.mark.usefixtures("short_limits")
def test_short_time_sleep_is_no_error():
    async def work(node, address, state):
        await cluster_status(address)
        while True:
            state.add(trio.current_time())
            time.sleep(0.02)  # noqa: ASYNC251
            await trio.sleep(1)

    check(application=work, config=configuration(1), settle_time=4)


def test_error_keeps_its_context():
    """Neither unwrapping it nor raising it in an `except` block may replace the first error."""

    async def fail_twice(node, address, state):
        try:
            raise KeyError(node)
        finally:
            raise ValueError(node)

    try:
        raise OSError
    except OSError:
        with pytest.raises(ValueError, match="1") as failure:
            check(application=fail_twice, config=configuration(1))
    assert isinstance(failure.value.__context__, KeyError)
    assert failure.value.__cause__ is None
    assert not failure.value.__suppress_context__


class Counter:
    """A replicated counter. After each change of the group, the other members ask the first for its value."""

    def __init__(self, cpg, node, drops_increments):
        self.cpg = cpg
        self.drops_increments = drops_increments
        self.tags = (f"{node}:{number}" for number in itertools.count())
        self.is_first = False
        self.request = None
        self.value = 0
        self.value_at_request = 0
        self.latest_increment = None

    async def count(self):
        while True:
            await trio.sleep(1)
            await self.cpg.mcast(f"add {next(self.tags)}".encode())

    async def on_change(self, members):
        self.is_first = members[0] == self.cpg.member
        self.request = None
        if not self.is_first:
            self.request = next(self.tags)
            await self.cpg.mcast(f"ask {self.request}".encode())

    async def on_message(self, kind, tag, value=None):
        if kind == "add":
            self.value += 1
            self.latest_increment = tag
        elif kind == "ask" and self.is_first:
            await self.cpg.mcast(f"tell {tag} {self.value}".encode())
        elif kind == "ask" and tag == self.request:
            self.value_at_request = self.value
        elif kind == "tell" and tag == self.request:
            increments = 0 if self.drops_increments else self.value - self.value_at_request
            self.value = int(value) + increments


async def replicate(node, address, replicas, *, drops_increments):
    async with Cpg.initialize(address=address) as cpg, trio.open_nursery() as nursery:
        counter = Counter(cpg, node, drops_increments)
        await cpg.join("counter")
        nursery.start_soon(counter.count)
        async for notification in cpg:
            if isinstance(notification, CpgConfchg):
                await counter.on_change(notification.members)
            elif isinstance(notification, CpgMessage):
                await counter.on_message(*notification.message.decode().split())
                replicas[node] = counter.latest_increment, counter.value


@pytest.mark.slow
def test_race_between_cpg_messages():
    """On real nodes, node 3's backlog can arrive between node 2's request and the response."""

    def replicas_agree(replicas, cluster):
        assert len(dict(replicas.values())) == len(set(replicas.values()))

    schedule = []
    for seconds in 9.5, 10.5, 11.5, 12.5:
        schedule += [event("pause", 3), event("advance", seconds), event("resume", 3), event("advance", 8)]
    options = {"state_factory": dict, "eventually": replicas_agree, "settle_time": 3}
    check(*schedule, application=functools.partial(replicate, drops_increments=False), **options)
    with pytest.raises(AssertionError, match=r"`eventually` .* failed"):
        check(*schedule, application=functools.partial(replicate, drops_increments=True), **options)


@pytest.mark.parametrize("spins", [False, True])
def test_cpg_message_takes_no_time(spins):
    received_at = []

    async def send(node, address, state):
        async with Cpg.initialize(address=address) as cpg:
            await cpg.join("group")
            await cpg.mcast(b"hello")
            while not isinstance(cpg.next_event_nowait() if spins else await cpg.next_event(), CpgMessage):
                await trio.lowlevel.checkpoint()
            state.add(node)
            received_at.append(trio.current_time())

    check(application=send, config=configuration(1), settle_time=1)
    assert received_at == [0]


@pytest.mark.extended
def test_replay_matches_hypothesis():
    def record():
        log = []

        async def race(node, address, state):
            await cluster_status(address)
            state.add(node)
            for _ in range(10):
                await trio.sleep(0.5)
                log.append((node, random.random()))

        check(application=race, settle_time=6)
        return log

    generated = []

    @settings(max_examples=3, deadline=None)
    @given(st.integers())
    def search(_):
        generated.append(record())

    search()
    assert generated == [record()] * len(generated)


def test_time_module_is_virtual_in_one_thread():
    elapsed = []

    async def measure(node, address, state):
        await cluster_status(address)
        state.add(node)
        before = time.monotonic(), time.time()
        await trio.sleep(5)
        elapsed.extend([time.monotonic() - before[0], time.time() - before[1]])
        other = threading.Thread(target=lambda: in_thread.append(time.monotonic()))
        other.start()
        other.join()

    in_thread = []
    start = time.monotonic()
    check(application=measure, config=configuration(1), settle_time=6)
    assert elapsed == [5, 5]
    assert start <= in_thread[0] <= time.monotonic()


@pytest.mark.extended
@pytest.mark.slow
def test_lock_moves_in_virtual_time():
    async def serve(node, address, holders):
        async def work():
            holders.add(node)
            try:
                await trio.sleep_forever()
            finally:
                holders.discard(node)

        # Node 1 gets the lock first.
        await trio.sleep(0 if node == 1 else 3)
        await run_while_quorate(work, lock="service", address=address)

    seen = set()

    def one_holder(holders, cluster):
        assert len(holders) <= 1
        seen.update(holders)

    def has_holder(holders, cluster):
        assert any(cluster.has_quorum(node) for node in holders)

    check(event("pause", 1), application=serve, always=one_holder, eventually=has_holder)
    assert 1 in seen


@pytest.mark.slow
def test_device_decides_partition():
    async def vote(node, address, voters):
        async def prefer_node_1(view):
            voters.add(node)
            return 1 in view.members

        await run_qdevice("device", prefer_node_1, address=address)

    def no_split_brain(voters, cluster):
        if cluster.model.partitions() != [(1, 2)]:
            assert not cluster.has_quorum(2)

    def node_1_has_quorum(voters, cluster):
        assert voters
        assert cluster.has_quorum(1)

    config = configuration(2, {"device": DeviceConfig()})
    invariants = {"always": no_split_brain, "eventually": node_1_has_quorum}
    check(event("partition", (1,)), application=vote, config=config, settle_time=5, **invariants)


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"application": None}, TypeError, "application must be an async function"),
        ({"application": lambda *_: None}, TypeError, "application must be an async function"),
        ({"config": 3}, TypeError, r"configuration\(3\)"),
        ({"state_factory": set()}, TypeError, "state_factory must be a callable"),
        ({"state_factory": object}, TypeError, "compares by value"),
        ({"always": idle}, TypeError, "always must be a plain function"),
        ({"always": lambda *_: False}, TypeError, "always must use assert"),
        ({"eventually": lambda *_: True}, TypeError, "eventually must use assert"),
        ({"settle_time": 0}, ValueError, "settle_time must be a positive number"),
    ],
)
def test_invalid_argument(options, error, message):
    with pytest.raises(error, match=message):
        check(**options)


@pytest.mark.parametrize(
    ("invalid", "error", "message"),
    [
        (("kill", 1), TypeError, "consists of events"),
        (Happening("kill", 1), TypeError, "consists of events"),
        (event("crash", 1), ValueError, "unknown event 'crash'"),
        (event("advance", -1), ValueError, "non-negative number"),
        (event("settle"), ValueError, "use 'advance'"),
        (event("kill", 4), ValueError, "no such node: 4"),
    ],
)
def test_invalid_event(invalid, error, message):
    with pytest.raises(error, match=message):
        check(invalid, settle_time=1)
