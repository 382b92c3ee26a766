"""`watch_quorum` and `cluster_status` under asyncio and without an event loop, on a real daemon."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterator

import pytest

from harness.config import Config, Node
from harness.cref import CS_OK, CVotequorum
from harness.waiting import DEADLINE
from tests.conftest import StartDaemon
from tests.support import assert_no_leaks
from votequorum_ipc import (
    Connected,
    ExpectedVotesChanged,
    Lost,
    QuorumState,
    QuorumView,
    blocking,
    cluster_status,
    watch_quorum,
)

Ask = Callable[[], QuorumView]


@contextlib.contextmanager
def without_a_loop() -> Iterator[tuple[Ask, Ask]]:
    with blocking.watch_quorum(patience=DEADLINE) as watcher:
        yield lambda: watcher.next_view(timeout=DEADLINE), watcher.current


@contextlib.contextmanager
def under_asyncio() -> Iterator[tuple[Ask, Ask]]:
    with asyncio.Runner() as runner:
        watcher = watch_quorum(patience=DEADLINE)
        try:
            yield (
                lambda: runner.run(asyncio.wait_for(watcher.__anext__(), DEADLINE)),
                lambda: runner.run(watcher.current()),
            )
        finally:
            runner.run(watcher.aclose())


@pytest.mark.parametrize("watching", [without_a_loop, under_asyncio])
def test_watcher_reconnects_after_daemon_restart(
    start_daemon: StartDaemon, watching: Callable[[], contextlib.AbstractContextManager[tuple[Ask, Ask]]]
) -> None:
    """The watcher reports a change of expected votes, the lost connection and the reconnection."""
    daemon = start_daemon(Config(nodes=(Node(1, votes=5),)))
    with assert_no_leaks(), daemon.namespace(), watching() as (next_view, current):
        first = next_view()
        assert (first.state, first.changes) == (QuorumState.QUORATE, (Connected(),))
        assert current().status == first.status
        with CVotequorum() as votequorum:
            assert votequorum.setexpected(6) == CS_OK
        assert next_view().changes[0] == ExpectedVotesChanged(6)
        daemon.kill()
        lost = next_view()
        assert (lost.state, [type(change) for change in lost.changes]) == (QuorumState.UNKNOWN, [Lost])
        assert current().state is QuorumState.UNKNOWN
        daemon.start()
        while (back := next_view()).state is QuorumState.UNKNOWN:
            assert [type(change) for change in back.changes] == [Lost]  # `TryAgain` while the daemon starts
        assert back.changes == (Connected(),)


def test_asyncio_and_blocking_status_match(start_daemon: StartDaemon) -> None:
    with start_daemon(Config()).namespace():
        assert asyncio.run(cluster_status()) == blocking.cluster_status()
