"""Tests for the blocking `watch_quorum` and `cluster_status`."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.backends import LOOPS_IMPORTED, WATCH_IMPORTS
from harness.config import Config
from harness.waiting import DEADLINE, eventually
from tests.conftest import StartDaemon
from tests.ipc.programs import in_child
from tests.node.support import TOKEN_AGE
from tests.support import assert_no_leaks
from votequorum_ipc import BadHandle, QuorumState, Timeout, blocking
from votequorum_ipc._runtime.backend import BLOCKING_RUNS
from votequorum_ipc.testing import simulated_cluster_in_thread


@pytest.fixture
def watcher(threaded_cluster):
    with blocking.watch_quorum(threaded_cluster.address(1), patience=DEADLINE) as watcher:
        yield watcher


def assert_no_view(watcher):
    with pytest.raises(Timeout):
        watcher.next_view(timeout=0.05)


# --- iterating ---


def test_for_starts_after_current(watcher):
    watcher.current()
    assert_no_view(watcher)
    assert iter(watcher).next_view(timeout=DEADLINE).quorate


def test_second_for_waits_for_change(watcher):
    next(iter(watcher))
    assert_no_view(iter(watcher))


def test_next_view_after_current_waits(threaded_cluster, watcher):
    watcher.current()
    assert_no_view(watcher)
    threaded_cluster.partition({1})
    watcher.current()
    assert watcher.next_view(timeout=DEADLINE).quorate is False


def test_loop_skips_change_that_current_saw(threaded_cluster, watcher):
    watcher.next_view()
    threaded_cluster.kill(3)
    assert watcher.current().changes
    assert_no_view(watcher)


# --- timeouts ---


def test_calls_recover_from_a_timeout(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config())
    with daemon.namespace(), blocking.watch_quorum(patience=DEADLINE) as watcher:
        assert next(watcher).state is QuorumState.QUORATE
        with pytest.raises(Timeout):
            watcher.next_view(timeout=0.05)
        with daemon.frozen(), pytest.raises(Timeout):
            blocking.cluster_status(timeout=0.05)
        assert blocking.cluster_status(timeout=DEADLINE).quorate
        assert watcher.current().state is QuorumState.QUORATE


def test_watcher_can_poll_with_zero_timeout(threaded_cluster):
    def has_lost_quorum():
        try:
            return watcher.next_view(timeout=0).quorate is False
        except Timeout:
            return False

    with blocking.watch_quorum(threaded_cluster.address(1), patience=DEADLINE) as watcher:
        assert watcher.next_view().quorate
        threaded_cluster.partition({1}, {2, 3})
        eventually(has_lost_quorum)


def test_timeout_error_says_corosync_did_not_respond(threaded_cluster):
    threaded_cluster.pause(1)
    with pytest.raises(Timeout, match=r"corosync did not respond within 0\.01 s") as caught:
        blocking.cluster_status(threaded_cluster.address(1), timeout=0.01)
    assert "handle" not in str(caught.value)


@pytest.fixture
def undecided_address() -> Iterator[str]:
    with simulated_cluster_in_thread(2) as cluster:
        cluster.set_statistic(1, TOKEN_AGE, 9000)
        yield cluster.address(1)


def _assert_blames_decision(call: Callable[[], object]) -> None:
    """On a busy machine, a call can time out before the first response, so retry it."""

    def message() -> str:
        with pytest.raises(Timeout) as raised:
            call()
        return str(raised.value)

    eventually(lambda: message().startswith("timed out after 0.3 s; a quorum decision"), otherwise=message)


def test_status_blames_pending_decision(undecided_address: str) -> None:
    _assert_blames_decision(lambda: blocking.cluster_status(undecided_address, timeout=0.3))


def test_watcher_blames_pending_decision(undecided_address: str) -> None:
    with blocking.watch_quorum(undecided_address, patience=None) as watcher:
        _assert_blames_decision(lambda: watcher.current(timeout=0.3))


# --- threads and processes ---


def test_hung_query_does_not_block_other_threads(shm_daemon):
    """A timeout covers waiting for another thread's query, and `close` wakes that thread."""
    with (
        assert_no_leaks(),
        ThreadPoolExecutor(1) as pool,
        blocking.watch_quorum(patience=None) as watcher,
    ):
        assert watcher.current().state is QuorumState.QUORATE
        with shm_daemon.frozen():
            started = watcher._watcher._queries.started
            stuck = pool.submit(watcher.current)
            eventually(lambda: watcher._watcher._queries.started > started)
            with pytest.raises(Timeout):
                watcher.current(timeout=0.05)
            watcher.close()
            with pytest.raises(BadHandle):
                stuck.result(DEADLINE)


def test_close_aborts_connect_in_other_thread(shm_daemon):
    watcher = blocking.watch_quorum(patience=None)
    with assert_no_leaks(), shm_daemon.frozen(), ThreadPoolExecutor(1) as pool:
        call = pool.submit(watcher.current, timeout=DEADLINE)
        eventually(lambda: BLOCKING_RUNS and all(run.is_waiting for run in list(BLOCKING_RUNS.values())))
        watcher.close()
        assert isinstance(call.exception(), BadHandle)


@pytest.mark.parametrize("timeout", [0, 0.01])
def test_poll_in_forked_child(shm_daemon, timeout):
    """The child must not keep its parent's last view."""

    def child():
        with pytest.raises(BadHandle, match="parent process"):
            watcher.next_view(timeout=timeout)

    with blocking.watch_quorum() as watcher:
        assert watcher.next_view().quorate
        in_child(child)
        assert watcher.current().quorate


def test_watcher_imports_no_event_loop() -> None:
    code = f"{WATCH_IMPORTS}import votequorum_ipc.blocking.watch; print({LOOPS_IMPORTED})"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "set()\n"
