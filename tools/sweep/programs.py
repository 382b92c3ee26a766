"""The programs under test. Each runs in a forked process, and logs its transitions."""

from __future__ import annotations

import asyncio
import fcntl
import json
import os
import sys
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import IO

import trio

from votequorum_ipc import cli, run_while_quorate, watch_quorum
from votequorum_ipc.cli import app, run  # noqa: F401 - imported once, instead of in each forked process
from votequorum_ipc.qdevice import Ballot, Lease, LeaseDirectory, View, run_qdevice

from .forking import log
from .plan import Callback, Runner
from .timing import INTERVAL, SILENCE, STOP_WITHIN

HUNG_STORE = "hung"
"""A store hangs while its symbolic link has this target."""

# The worst command, which only SIGKILL ends. The kernel's lock on a shared file shows any overlap.
_COMMAND = """
trap '' TERM
exec 9>"$0"
log() { echo "${EPOCHREALTIME/,/.} $*"; }
flock --nonblock 9 || { log overlap begins; flock 9; log overlap ends; }
log granted $$
exec sleep 1000
"""


def run_device(callback: Callback, store: Path, *, latency: float, holder: int) -> None:
    """Run a quorum device. `store` is a symbolic link, through which a trial makes the store fail."""
    if callback == "lease":
        vote = _LoggingLease(_LoggingStore(store, latency), silence=SILENCE)
    else:
        vote = partial(_vote_for_holder, store, latency, holder)
    _run_trio(partial(run_qdevice, "sweep", vote, INTERVAL, report=_log_ballot, task_status=_LoggingStatus()))


def run_lock(runner: Runner, mutex: Path) -> None:
    """Compete for the lock. The work holds a lock on the file `mutex`, which all nodes share."""
    if runner == "command":
        options = ["--lock=job", f"--stop-within={STOP_WITHIN}"]
        sys.argv[1:] = ["run", *options, "--", "bash", "-c", _COMMAND, str(mutex)]
        cli.main()
    elif runner == "trio":
        _run_trio(partial(_work_under_lock, mutex, trio.sleep))
    else:
        asyncio.run(_work_under_lock(mutex, asyncio.sleep))


def run_watcher() -> None:
    """Log each view of a watcher."""
    _run_trio(_watch)


def _run_trio(main: Callable[[], Awaitable[object]]) -> None:
    trio.run(main, restrict_keyboard_interrupt_to_checkpoints=True)


async def _reach(store: Path, latency: float) -> None:
    if latency:
        await trio.sleep(latency)
    while store.readlink().name == HUNG_STORE:
        await trio.sleep(0.2)


async def _vote_for_holder(store: Path, latency: float, holder: int, view: View) -> bool:
    """Vote for the partition of a fixed node, as long as the store is reachable."""
    await _reach(store, latency)
    return _log_decision(store.exists() and holder in view.members, view)


class _LoggingLease(Lease):
    async def __call__(self, view: View) -> bool:
        return _log_decision(await super().__call__(view), view)


class _LoggingStore(LeaseDirectory):
    def __init__(self, link: Path, latency: float) -> None:
        super().__init__(link)
        self._link = link
        self._latency = latency

    async def read(self) -> tuple[int, bytes] | None:
        await _reach(self._link, self._latency)
        return await super().read()

    async def write(self, number: int, record: bytes) -> bool:
        is_stored = await super().write(number, record)
        if is_stored:
            log("took over" if json.loads(record)["since"] == number else "renewed", number)
        return is_stored


class _LoggingStatus:
    def started(self, _: object, /) -> None:
        log("registered")


def _log_decision(vote: bool, view: View) -> bool:
    log("decided", vote, "in", view.ring_id)
    return vote


def _log_ballot(ballot: Ballot) -> None:
    log("vote", ballot.vote, ballot.reason)


async def _work_under_lock(mutex: Path, sleep: Callable[[float], Awaitable[None]]) -> None:
    await run_while_quorate(partial(_work, mutex, sleep), lock="job", stop_within=STOP_WITHIN)


async def _work(mutex: Path, sleep: Callable[[float], Awaitable[None]]) -> None:
    with mutex.open("w") as file:
        if not _try_lock(file):
            log("overlap begins")
            while not _try_lock(file):
                await sleep(0.02)
            log("overlap ends")
        log("granted", os.getpid())
        try:
            await sleep(1000)
        finally:
            time.sleep(0.7 * STOP_WITHIN)  # noqa: ASYNC251 - the slowest cleanup blocks the event loop
            log("released")


def _try_lock(file: IO[str]) -> bool:
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


async def _watch() -> None:
    async with watch_quorum() as watcher:
        async for view in watcher:
            log("view", view.state.name, *sorted(member.node_id for member in view.members))
