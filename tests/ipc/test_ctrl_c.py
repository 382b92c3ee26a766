"""Under trio, Ctrl-C at any point of a call raises only `KeyboardInterrupt`, and leaves the handle usable."""

from __future__ import annotations

import contextlib
import dis
import io
import itertools
import signal
import sys

import pytest
import trio
import trio.testing

from tests.ipc.signals import can_handle_signal, signal_while_waiting
from votequorum_ipc import BadHandle, Cfg, Cmap, Cpg, DispatchFlags, Votequorum, blocking
from votequorum_ipc._runtime.forking import close_in_child
from votequorum_ipc.ipc import wait_for_any

pytestmark = pytest.mark.sweep


def resumes_await(frame, event):
    """Whether a coroutine is continuing an `await`. A profiler sees a call, but no signal handler runs."""
    opcode, argument = frame.f_code.co_code[frame.f_lasti : frame.f_lasti + 2]
    return event == "call" and (opcode != dis.opmap["RESUME"] or argument & 3 >= 2)


class CtrlC:
    """Calls the SIGINT handler at the library's nth distinct place where a signal handler could run."""

    def __init__(self, number):
        self.number = number
        self.places = set()
        self.was_pressed = False

    def __enter__(self):
        sys.setprofile(self.profile)

    def __exit__(self, *exc_info):
        sys.setprofile(None)

    def profile(self, frame, event, argument):
        if not can_handle_signal(frame, event, argument) or resumes_await(frame, event):
            return
        self.places.add((id(frame.f_code), frame.f_lasti))
        if len(self.places) == self.number:
            sys.setprofile(None)
            self.was_pressed = True
            signal.getsignal(signal.SIGINT)(signal.SIGINT, frame)


async def is_interrupted(ctrl_c, calls, handle):
    interrupted = False
    try:
        with ctrl_c:
            await calls(handle)
        await trio.lowlevel.checkpoint()
    except* KeyboardInterrupt:
        interrupted = True
    assert interrupted == ctrl_c.was_pressed
    return interrupted


def interrupt_everywhere(client, calls, check):
    """Interrupt `calls` at each place in turn, and then `check` the same handle."""

    async def main():
        for number in itertools.count(1):
            async with client.initialize() as handle:
                if not await is_interrupted(CtrlC(number), calls, handle):
                    break
                await check(handle)
        assert number > 20

    trio.run(main)


async def single_task(vq):
    await vq.trackstart()
    await vq.next_event()
    await vq.dispatch(DispatchFlags.ALL)


async def several_tasks(vq):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(vq.getinfo)
        nursery.start_soon(vq.getinfo_all, [1, 1])
        nursery.start_soon(vq.next_event)
        nursery.start_soon(wait_for_any, [vq.connection])
        nursery.start_soon(vq.trackstart)


@pytest.mark.slow
@pytest.mark.parametrize("calls", [single_task, several_tasks])
def test_ctrl_c_in_votequorum_calls(any_daemon, calls):
    async def check(vq):
        assert (await vq.getinfo()).node_id == 1

    interrupt_everywhere(Votequorum, calls, check)


@pytest.mark.extended
@pytest.mark.slow
def test_ctrl_c_in_dependent_requests(shm_daemon):
    async def list_keys(cmap):
        assert await cmap.keys("totem.version") == ["totem.version"]

    interrupt_everywhere(Cmap, list_keys, list_keys)


@pytest.mark.slow
def test_ctrl_c_in_ordered_calls(shm_daemon):
    """An interrupted call must not keep its turn, whether it is running or waiting."""

    async def list_concurrently(cmap):
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(cmap.keys, "no.such.key")

    interrupt_everywhere(Cmap, list_concurrently, list_concurrently)


@pytest.mark.slow
def test_ctrl_c_in_optional_request(shm_daemon):
    async def calls(cfg):
        await cfg.trackstop()

    async def check(cfg):
        assert await cfg.local_get() == 1

    interrupt_everywhere(Cfg, calls, check)


@pytest.mark.slow
def test_ctrl_c_in_mcast(shm_daemon):
    async def send(cpg):
        await cpg.mcast(b"maybe")

    async def main():
        async with Cpg.initialize() as cpg:
            await cpg.join("group")
            await cpg.next_event()
            for number in itertools.count(1):
                if not await is_interrupted(CtrlC(number), send, cpg):
                    break
                await cpg.mcast(b"certainly")
                event = await cpg.next_event()
                if event.message == b"maybe":
                    event = await cpg.next_event()
                assert event.message == b"certainly"
        assert number > 20

    trio.run(main)


@pytest.mark.slow
def test_ctrl_c_in_finalize(any_shm_daemon):
    """Closing wakes the tasks that wait on the handle."""

    async def wait(vq):
        with contextlib.suppress(BadHandle):
            await vq.next_event()

    async def calls(vq):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait, vq)
            nursery.start_soon(wait, vq)
            await trio.testing.wait_all_tasks_blocked()
            await vq.finalize()

    async def check(vq):
        await vq.aclose()
        assert "closed" in repr(vq)

    interrupt_everywhere(Votequorum, calls, check)


def test_own_code_stays_interruptible(any_shm_daemon):
    protected = []

    def record(_=None):
        protected.append(trio.lowlevel.currently_ki_protected())

    async def record_later(_):
        await trio.lowlevel.checkpoint()
        record()

    async def main():
        async with Votequorum.initialize(nodelist_notify=record, quorum_notify=record_later) as vq:
            await vq.trackstart()
            await vq.dispatch(DispatchFlags.ONE)
            await vq.dispatch(DispatchFlags.ONE)
            record()

    trio.run(main)
    assert protected == [False, False, False]


def test_blocking_call_stays_interruptible(any_shm_daemon):
    """A blocking call in a trio task reaches no checkpoint, so trio must not postpone Ctrl-C."""

    def press_ctrl_c():
        assert not trio.lowlevel.currently_ki_protected()
        signal.raise_signal(signal.SIGINT)

    async def main():
        async with Votequorum.initialize() as vq:
            await single_task(vq)
        with (
            blocking.Votequorum.initialize() as vq,
            signal_while_waiting(vq, press_ctrl_c),
            pytest.raises(KeyboardInterrupt),
        ):
            vq.next_event()

    trio.run(main)


def test_freeing_a_file_cannot_lose_ctrl_c():
    """Python ignores an exception in a weak reference's callback, so that must not be a Python function."""
    file = io.BytesIO()
    close_in_child(file)
    events = []
    sys.setprofile(lambda frame, event, argument: events.append(event))
    del file
    sys.setprofile(None)
    assert "call" not in events
