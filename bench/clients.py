"""A benchmark client: `python bench/clients.py BACKEND`, for one way of calling corosync.

BACKEND is trio, asyncio, blocking, logging, unlocked or ctypes.

The client reads commands such as "getinfo 500" from standard input, and prints an empty line after each.
With `once` as the second argument, it makes one call and exits. Each backend imports only what it uses, as a
user's program would. The same file also measures earlier commits, so it sticks to released names.
"""

from __future__ import annotations

import ctypes
import os
import sys
from collections.abc import Callable, Mapping
from typing import Any, Final

TASKS: Final = 32
"""The number of concurrent tasks, and of requests or messages in a batch."""
MAX_NODES: Final = 384
DEVICE: Final = "bench"
PAYLOAD: Final = bytes(100)
EVENT_BATCH: Final = 100
"""The maximum number of `next_event_nowait` calls per iteration, as in docs/library/groups.md."""

Commands = Mapping[str, Callable[[int], object]]


def serve(commands: Commands) -> None:
    """Run the commands on standard input."""
    for line in sys.stdin:
        name, count = line.split()
        commands[name](int(count))
        print(flush=True)


# --- This library, blocking ---


def blocking() -> Commands:
    from votequorum_ipc.blocking import Votequorum

    vq = Votequorum.initialize()

    def getinfo(count: int) -> None:
        for _ in range(count):
            vq.getinfo()

    def batch(count: int) -> None:
        for _ in range(count // TASKS):
            vq.getinfo_all([0] * TASKS)

    def connect(count: int) -> None:
        for _ in range(count):
            Votequorum.initialize().finalize()

    def trackstart(count: int) -> None:
        for _ in range(count):
            vq.trackstart()
            vq.next_event()
            vq.next_event()
            vq.trackstop()

    return {"getinfo": getinfo, "batch": batch, "connect": connect, "trackstart": trackstart}


def unlocked() -> Commands:
    """The blocking client's coroutines, without the lock that makes it thread-safe."""
    from votequorum_ipc import Votequorum
    from votequorum_ipc._runtime.blocking_backend import run_blocking

    vq = run_blocking(Votequorum.initialize())

    def getinfo(count: int) -> None:
        for _ in range(count):
            run_blocking(vq.getinfo())

    return {"getinfo": getinfo}


def device_and_events() -> Commands:
    from votequorum_ipc import DispatchFlags, TrackFlags
    from votequorum_ipc.blocking import Votequorum

    rings = []
    vq = Votequorum.initialize(nodelist_notify=lambda event: rings.append(event.ring_id))

    def dispatch(count: int) -> None:
        for _ in range(count // 2):
            rings.clear()
            vq.trackstart(flags=TrackFlags.CURRENT)
            vq.dispatch(DispatchFlags.ONE)
            vq.dispatch(DispatchFlags.ONE)

    def poll(count: int) -> None:
        for _ in range(count):
            vq.qdevice_poll(DEVICE, True, rings[0])

    vq.qdevice_register(DEVICE)
    dispatch(2)
    return {"dispatch": dispatch, "poll": poll}


def process_group() -> Commands:
    from votequorum_ipc.blocking import Cpg

    cpg = Cpg.initialize()
    cpg.join(f"bench-{os.getpid()}")
    cpg.next_event()

    def mcast(count: int) -> None:
        for _ in range(count // TASKS):
            for _ in range(TASKS):
                cpg.mcast(PAYLOAD)
            for _ in range(TASKS):
                cpg.next_event()

    return {"mcast": mcast}


def decoding() -> Commands:
    from votequorum_ipc.wire import votequorum

    nodeids = range(1, MAX_NODES + 1)
    nodes = [(nodeid, 1) for nodeid in nodeids]
    quorum = votequorum.QUORUM_NOTIFICATION.encode(quorate=1, context=0, node_list=nodes)
    nodelist = votequorum.NODELIST_NOTIFICATION.encode(context=0, ring_id=(1, 4), node_list=nodeids)

    def decode_quorum(count: int) -> None:
        for _ in range(count):
            votequorum.QUORUM_NOTIFICATION.decode(quorum)

    def decode_nodelist(count: int) -> None:
        for _ in range(count):
            votequorum.NODELIST_NOTIFICATION.decode(nodelist)

    def parse_nodelist(count: int) -> None:
        for _ in range(count):
            votequorum.NODELIST_NOTIFICATION.construct.parse(nodelist)

    return {
        "decode_quorum": decode_quorum,
        "decode_nodelist": decode_nodelist,
        "parse_nodelist": parse_nodelist,
    }


# --- This library, async ---


async def receive(cpg: Any, count: int) -> None:
    from votequorum_ipc import CpgMessage

    async for event in cpg:
        if isinstance(event, CpgMessage):
            count -= 1
        if count == 0:
            return


async def receive_batches(cpg: Any, count: int) -> None:
    from votequorum_ipc import CpgMessage

    async for first in cpg:
        if isinstance(first, CpgMessage):
            count -= 1
        for _ in range(EVENT_BATCH):
            event = cpg.next_event_nowait()
            if event is None:
                break
            if isinstance(event, CpgMessage):
                count -= 1
        if count == 0:
            return


async def send_and_receive(cpg: Any, count: int, run: Callable[[Callable[[int], Any]], Any]) -> None:
    """Send messages in batches, and receive each batch. `run` sends `TASKS` messages with its argument."""

    async def send(count: int) -> None:
        for _ in range(count):
            await cpg.mcast(PAYLOAD)

    for _ in range(count // TASKS):
        await run(send)
        await receive_batches(cpg, TASKS)


async def serve_in_loop(run_tasks: Callable[[Callable[[int], Any], int], Any]) -> None:
    """Run the commands on standard input. `run_tasks` runs a function in `TASKS` concurrent tasks.

    Reading a command blocks the event loop, which is idle at that time.
    """
    from votequorum_ipc import Cpg, Votequorum

    async with Votequorum.initialize() as vq, Cpg.initialize() as cpg:
        await cpg.join(f"bench-{os.getpid()}")
        await cpg.next_event()

        async def getinfo(count: int) -> None:
            for _ in range(count):
                await vq.getinfo()

        for line in sys.stdin:
            name, count = line.split()
            if name == "mcast":
                await send_and_receive(cpg, int(count), lambda send: send(TASKS))
            elif name == "mcast_tasks":
                await send_and_receive(cpg, int(count), lambda send: run_tasks(send, 1))
            elif name == "tasks":
                await run_tasks(getinfo, int(count) // TASKS)
            elif name == "receive":
                await receive(cpg, int(count))
            elif name == "receive_batches":
                await receive_batches(cpg, int(count))
            else:
                await getinfo(int(count))
            print(flush=True)


def run_trio() -> None:
    import trio

    async def run_tasks(function: Callable[[int], Any], count: int) -> None:
        async with trio.open_nursery() as nursery:
            for _ in range(TASKS):
                nursery.start_soon(function, count)

    trio.run(serve_in_loop, run_tasks)


def run_asyncio() -> None:
    import asyncio

    async def run_tasks(function: Callable[[int], Any], count: int) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(TASKS):
                group.create_task(function(count))

    asyncio.run(serve_in_loop(run_tasks))


# --- ctypes ---


class Info(ctypes.Structure):
    """struct votequorum_info (votequorum.h)."""

    _fields_ = (
        ("node_id", ctypes.c_uint32),
        ("node_state", ctypes.c_uint32),
        ("node_votes", ctypes.c_uint32),
        ("node_expected_votes", ctypes.c_uint32),
        ("highest_expected", ctypes.c_uint32),
        ("total_votes", ctypes.c_uint32),
        ("quorum", ctypes.c_uint32),
        ("flags", ctypes.c_uint32),
        ("qdevice_votes", ctypes.c_uint32),
        ("qdevice_name", ctypes.c_char * 255),
    )


def with_ctypes() -> Commands:
    library = ctypes.CDLL("libvotequorum.so.8")

    def initialize() -> ctypes.c_uint64:
        handle = ctypes.c_uint64()
        check(library.votequorum_initialize(ctypes.byref(handle), None))
        return handle

    def check(error: int) -> None:
        if error != 1:
            raise RuntimeError(f"cs_error_t {error}")

    def getinfo(count: int) -> None:
        for _ in range(count):
            info = Info()
            check(library.votequorum_getinfo(handle, 0, ctypes.byref(info)))

    def connect(count: int) -> None:
        for _ in range(count):
            check(library.votequorum_finalize(initialize()))

    handle = initialize()
    return {"getinfo": getinfo, "connect": connect}


def main(backend: str, *once: str) -> None:
    """Run a client."""
    if backend == "trio":
        run_trio()
    elif backend == "asyncio":
        run_asyncio()
    elif backend == "unlocked":
        serve(unlocked())
    else:
        if backend == "logging":
            import logging

            logging.basicConfig(level=logging.INFO)
        commands = with_ctypes() if backend == "ctypes" else blocking()
        if once:
            commands["getinfo"](1)
        elif backend == "blocking":
            serve({**commands, **device_and_events(), **process_group(), **decoding()})
        else:
            serve(commands)


if __name__ == "__main__":
    main(*sys.argv[1:])
