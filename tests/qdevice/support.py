"""Helpers for running quorum devices, and for checking how corosync sees them."""

from __future__ import annotations

import contextlib
import datetime
import re
import shutil
import socket
import subprocess
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import trio

from harness.daemon import Daemon
from harness.skipping import skip_unavailable
from harness.waiting import DEADLINE, eventually
from votequorum_ipc import (
    Cpg,
    CpgConfchg,
    InfoFlags,
    NodeInfo,
    Quorum,
    QuorumV1Notification,
    TrackFlags,
    Votequorum,
)
from votequorum_ipc.qdevice import QuorumDevice, View, Vote, run_qdevice

NONE = InfoFlags(0)
ALIVE = InfoFlags.QDEVICE_ALIVE
CAST = InfoFlags.QDEVICE_CAST_VOTE
REGISTERED = InfoFlags.QDEVICE_REGISTERED
MASTER_WINS = InfoFlags.QDEVICE_MASTER_WINS

REDIS_PASSWORD = "made-up"

_STAMP = re.compile(r"^(\w{3} \d{2} \d{2}:\d{2}:\d{2}\.\d{3})")


def require_program(program: str, package: str) -> None:
    """Skip unless a program is installed, or fail if REQUIRE_COROSYNC=1."""
    if shutil.which(program) is None:
        skip_unavailable(f"{program} is not installed (Debian's package {package})")


@contextlib.contextmanager
def redis_server(directory: Path, settings: list[str], address: str = "127.0.0.1") -> Iterator[int]:
    """Start a Redis server, yield its port, and then kill it."""
    require_program("redis-server", "redis-server")
    with socket.create_server((address, 0)) as probe:
        port: int = probe.getsockname()[1]
    options = ["--port", str(port), "--bind", address, "--dir", str(directory), *settings]
    with subprocess.Popen(["redis-server", *options], stdout=subprocess.DEVNULL) as server:

        def answers() -> bool:
            with contextlib.suppress(OSError), socket.create_connection((address, port), 1) as connection:
                connection.sendall(f"AUTH {REDIS_PASSWORD}\r\nPING\r\n".encode())
                with connection.makefile("rb") as replies:
                    return replies.readline().startswith(b"-DENIED") or replies.readline() == b"+PONG\r\n"
            return False

        try:
            eventually(answers, otherwise="redis-server answers")
            yield port
        finally:
            server.kill()


async def yes(_: View) -> bool:
    """A vote callback that always returns True."""
    return True


async def no(_: View) -> bool:
    """A vote callback that always returns False."""
    return False


CONFIRMED = b'{"format": 1, "holder": 1, "since": 1, "age": 0}'
"""The content of a lease's second record, with which another node has confirmed the store."""


@dataclass
class Store:
    """One node's connection to a lease's records. The faults occur after a write has taken effect."""

    records: dict[int, bytes]
    read_delay: float = 0
    write_delay: float = 0
    loses_response: bool = False
    is_full: bool = False

    async def read(self):
        newest = max(self.records.items(), default=None)
        await trio.sleep(self.read_delay)
        return newest

    async def write(self, number, record):
        if self.is_full:
            raise OSError("the store is full")
        is_newest = number > max(self.records, default=0)
        if is_newest:
            self.records[number] = record
        await trio.sleep(self.write_delay)
        if self.loses_response:
            raise OSError("the response was lost")
        return is_newest


@contextlib.asynccontextmanager
async def devices(*nodes: Daemon, vote: Callable[[Daemon], Vote], **options: Any) -> AsyncIterator[None]:
    """Run a device named "device" on each node, using `vote(node)` as its callback."""
    async with trio.open_nursery() as nursery:
        for node in nodes:
            await start_device(nursery, node, vote(node), **options)
        yield
        nursery.cancel_scope.cancel()


async def start_device(
    nursery: trio.Nursery,
    node: Daemon,
    vote: Vote,
    interval: float = 0.2,
    **options: Any,
) -> QuorumDevice:
    """Start `run_qdevice` in a new task, and let it connect from the node's namespace."""
    with node.namespace():
        started: QuorumDevice = await nursery.start(partial(run_qdevice, "device", vote, interval, **options))
    return started


class Watch:
    """Queries a node asynchronously, so that a device running in the same thread isn't blocked."""

    def __init__(self, node: Daemon, quorum: Quorum, votequorum: Votequorum) -> None:
        self.node = node
        self._quorum = quorum
        self._votequorum = votequorum

    async def info(self) -> NodeInfo:
        """Return the node's `getinfo` result. This works even while the nodes are synchronizing."""
        return await self._votequorum.getinfo()

    async def settled(self, *members: int) -> bool:
        """Wait until exactly these nodes have formed a membership, and return whether it is quorate."""
        with trio.fail_after(DEADLINE):
            async for event in self._quorum.events():
                if isinstance(event, QuorumV1Notification) and event.members == members:
                    return event.quorate
        raise AssertionError("the event stream ended unexpectedly")

    async def quorate(self) -> bool:
        """Return whether the node is quorate. This waits for any membership change to complete."""
        with trio.fail_after(DEADLINE):
            return await self._quorum.getquorate()

    async def until_flags(self, set_: InfoFlags, unset: InfoFlags = NONE) -> NodeInfo:
        """Wait until all the flags in `set_` are set, and all those in `unset` are clear."""
        with trio.move_on_after(DEADLINE):
            while True:
                info = await self.info()
                if info.flags & (set_ | unset) == set_:
                    return info
                await trio.sleep(0.005)
        raise AssertionError(
            f"expected {set_!r} set and {unset!r} clear, got {await self.info()}{self.node.log_tail()}"
        )


@contextlib.asynccontextmanager
async def watch(*nodes: Daemon) -> AsyncIterator[tuple[Watch, ...]]:
    """Open a `Watch` for each node."""
    async with contextlib.AsyncExitStack() as stack:
        watches = []
        for node in nodes:
            with node.namespace():
                quorum = await stack.enter_async_context(Quorum.initialize())
                votequorum = await stack.enter_async_context(Votequorum.initialize())
            await quorum.trackstart(TrackFlags.CHANGES_ONLY)
            watches.append(Watch(node, quorum, votequorum))
        yield tuple(watches)


async def flush_totem_queue() -> None:
    """Wait until the node of the current namespace has delivered the messages that it has queued."""
    async with Cpg.initialize() as cpg:
        with trio.fail_after(DEADLINE):
            await cpg.join("flush")
            while not isinstance(await cpg.next_event(), CpgConfchg):
                pass


def log_times(node: Daemon, text: str) -> list[float]:
    """Return the timestamps of the log lines that contain `text`, in seconds since the epoch."""
    return [_seconds(line) for line in node.log.read_text().splitlines() if text in line]


def _seconds(line: str) -> float:
    stamp = _STAMP.match(line)
    assert stamp, line
    now = datetime.datetime.now().astimezone()
    when = datetime.datetime.strptime(f"{now.year} {stamp[1]}", "%Y %b %d %H:%M:%S.%f").astimezone()
    return when.timestamp()
