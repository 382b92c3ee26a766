"""Helpers for the client tests: leak checks, and conversions for comparing results with the C libraries."""

from __future__ import annotations

import contextlib
import gc
import os
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import trio
from trio._core._run import SystemClock

from harness.config import MANY_VOTES
from harness.cref import CS_OK
from harness.waiting import DEADLINE, DeadlineError, eventually_async
from votequorum_ipc import Cmap, CsError, NodeInfo, Quorum, Votequorum
from votequorum_ipc._runtime.backend import move_on_after, sleep

both_transports = pytest.mark.usefixtures("transport")
"""Run a test once for each transport. The `cluster` and `pair` fixtures then use that transport."""


@dataclass(frozen=True)
class OpenResources:
    """Descriptors, shared mappings and daemon-side files that belong to this process's connections."""

    descriptors: int
    mappings: int
    files: frozenset[str]


_OLD_FILES = frozenset(Path("/dev/shm").glob("qb-*"))
"""A killed process may have left files that contain our pid."""


def open_resources() -> OpenResources:
    """Run the garbage collector, then return the resources that this process holds."""
    gc.collect()
    maps = Path("/proc/self/maps").read_text().splitlines()
    # A killed daemon's files may remain, because its client only waits briefly for the daemon to exit.
    files = {
        path.name
        for path in Path("/dev/shm").glob(f"qb-*-{os.getpid()}-*-*")  # qb-SERVER-CLIENT-FD-RANDOM
        if path not in _OLD_FILES and Path("/proc", path.name.split("-")[1]).exists()
    }
    return OpenResources(
        descriptors=sum(_is_ours(path) for path in Path("/proc/self/fd").iterdir()),
        mappings=sum("/dev/shm/qb-" in line for line in maps),
        files=frozenset(files),
    )


def _is_ours(descriptor: Path) -> bool:
    """Whether a descriptor is of a kind that connections use; the tests' own daemons use other kinds."""
    try:
        target = str(descriptor.readlink())
    except FileNotFoundError:
        return False
    return target.startswith(("socket:", "/dev/shm/qb-")) or target.endswith(("[eventpoll]", "[eventfd]"))


async def error_code_of(call: Awaitable[Any]) -> int:
    """The `cs_error_t` of a call's outcome."""
    try:
        await call
    except CsError as error:
        return int(error.code)
    return CS_OK


def as_c(info: NodeInfo) -> dict[str, int | bytes]:
    """A `NodeInfo` in the form of the C struct."""
    values = {name: getattr(info, name) for name in NodeInfo._fields}
    values["qdevice_name"] = info.qdevice_name.encode()
    return {name: value if isinstance(value, bytes) else int(value) for name, value in values.items()}


async def give_many_votes(handle: Votequorum) -> None:
    """Give the one node `MANY_VOTES` votes, so that a test can change expected votes freely."""
    await handle.setvotes(1, MANY_VOTES)
    with move_on_after(DEADLINE):
        while (await handle.getinfo()).node_expected_votes != MANY_VOTES:
            await sleep(0.001)
        return
    raise DeadlineError(f"timed out waiting for node 1 to expect {MANY_VOTES} votes")


async def wait_for_queued_events(handle: Votequorum | Quorum | Cmap, count: int) -> None:
    """Wait until `count` events have arrived.

    corosync sends events after the response to the call that caused them.
    """
    await eventually_async(
        lambda: handle.connection.queued_events() >= count,
        otherwise=lambda: f"{count} events are queued; got {handle.connection.queued_events()}",
    )


@contextlib.contextmanager
def assert_no_leaks() -> Iterator[None]:
    """Check that the block leaks no file descriptors or mappings.

    The daemon's files may take a moment to disappear.
    """
    before = open_resources()
    yield
    after = open_resources()
    assert (after.descriptors, after.mappings) == (before.descriptors, before.mappings)


def trio_run_with_offset(offset: float, function: Callable[..., Awaitable[Any]], *args: Any) -> Any:
    """Like `trio.run`, but choose the offset of the clock, which is normally random."""
    return trio.run(function, *args, clock=SystemClock(offset=1_000_000 + offset))
