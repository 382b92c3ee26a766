"""Fixtures for all tests: real corosync daemons, started when a test first asks for one.

  shm_daemon, socket_daemon   a one-node corosync, shared between tests, in its configured state; the test
                              runs in its network namespace, so that default addresses reach it
  daemon                      each of the two in turn: the test runs once for each transport
  knet_daemon                 as `shm_daemon`, with a link, which `cfg` and the statistics describe
  many_votes_daemon           as `daemon`, on a node with `MANY_VOTES` votes: for changes of expected votes
  cluster3                    three nodes, shared between tests: healed, running, quorate, as configured
  host                        a host without a daemon; the test runs in its network namespace
  start_daemon                a function that starts one node from a `Config`, for this test alone
  start_cluster               the same for a cluster

Tests marked `thorough` run only with --thorough, as in `make model-check`: they repeat another test with a
larger bound, or explore.

A test that leaves shared daemons changed costs the next one a restart of half a second, nothing else. On a
machine that cannot run a daemon, these tests are skipped with the reason, or fail with it if
REQUIRE_COROSYNC=1.
"""

from __future__ import annotations

import tests.dependencies  # noqa: F401

# isort: split
import contextlib
import gc
import os
import signal
from collections.abc import Callable, Generator, Iterator, Sequence
from pathlib import Path
from typing import Literal

import pytest
from hypothesis import settings

from tests.real import installation, leftovers, requirements
from tests.real.cluster import Cluster, cluster
from tests.real.config import MANY_VOTES, Config
from tests.real.daemon import Daemon, one_node
from tests.real.host import Host
from tests.real.pool import DaemonPool
from tests.real.switch import SwitchError
from tests.skipping import cannot, require_real_root, write_summary

StartDaemon = Callable[[Config], Daemon]
StartCluster = Callable[[Config], Cluster]


def pytest_configure(config: pytest.Config) -> None:
    # By default, an example that takes 0.2 s fails. On a busy machine any example may.
    settings.register_profile("quick", deadline=None, max_examples=40, derandomize=True)
    settings.register_profile("exploring", deadline=None, max_examples=200)
    settings.load_profile("exploring" if config.getoption("--thorough") else "quick")
    _take_usual_signals()
    installation.put_on_path()


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("real_root"):
        require_real_root()


def pytest_terminal_summary(terminalreporter) -> None:
    write_summary(terminalreporter)


def _take_usual_signals() -> None:
    """Give all that the tests start the usual signals, whatever pytest was started with.

    Programs inherit ignored and blocked signals: SIGHUP from nohup, SIGINT from a shell's background job.
    """
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    for number in signal.valid_signals() - {signal.SIGPIPE, signal.SIGXFSZ}:  # Python ignores these two
        if signal.getsignal(number) is signal.SIG_IGN:
            usual = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
            signal.signal(number, usual)


def pytest_collection_finish() -> None:
    # Otherwise each collection that a test asks for examines thousands of collected tests.
    gc.collect()
    gc.freeze()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--thorough", action="store_true", help="run the tests marked `thorough` too")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not config.getoption("--thorough"):
        config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("thorough")])
        items[:] = [item for item in items if not item.get_closest_marker("thorough")]
    items[:] = _for_workers(items, int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")))


def _for_workers(items: Sequence[pytest.Item], workers: int) -> list[pytest.Item]:
    """Return the tests in an order that leaves no worker alone with some that wait, while a processor idles.

    Each worker begins with an equal part of the list. In each part, tests with real daemons come first: they
    wait more than they compute. Those with the shared cluster are in one part, as each worker would start its
    own.
    """

    def rank(item: pytest.Item) -> int:
        return sum(name not in getattr(item, "fixturenames", ()) for name in ("cluster3", "real_corosync"))

    waiting = sorted((item for item in items if rank(item) < 2), key=rank)
    computing = [item for item in items if rank(item) == 2]
    return [
        item
        for worker in range(workers)
        for kind in (waiting, computing)
        for item in kind[len(kind) * worker // workers : len(kind) * (worker + 1) // workers]
    ]


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call() -> Generator[None, object, object]:
    """Let Ctrl-C end the run also in a test under trio, which puts the exception into a group."""
    try:
        return (yield)
    except BaseExceptionGroup as group:
        if group.subgroup(KeyboardInterrupt):
            raise KeyboardInterrupt from None
        raise


@pytest.fixture(scope="session")
def real_corosync() -> None:
    """Real daemons can be started here, and leftovers of earlier runs are removed."""
    if reason := requirements.missing():
        cannot(reason)
    leftovers.reap()


@pytest.fixture(scope="session")
def daemon_pool(real_corosync: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DaemonPool]:
    """The daemons that tests share."""
    with DaemonPool(lambda name: tmp_path_factory.mktemp(name)) as pool:
        yield pool


def _unless_unbuildable(build: Callable[[], Cluster]) -> Cluster:
    """Skip if the kernel has no bridges or veth pairs: that is no defect of the code under test."""
    try:
        return build()
    except SwitchError as error:
        cannot(f"no network can be built between hosts: {error}")


def _visited(
    pool: DaemonPool, transport: Literal["shm", "socket"], votes: int | None = None, *, knet: bool = False
) -> Iterator[Daemon]:
    daemon = pool.one_node(transport, votes, knet=knet)
    with daemon.namespace():
        yield daemon


@pytest.fixture
def shm_daemon(daemon_pool: DaemonPool) -> Iterator[Daemon]:
    """A one-node daemon with corosync's default transport; the test runs in its network namespace."""
    yield from _visited(daemon_pool, "shm")


@pytest.fixture
def knet_daemon(daemon_pool: DaemonPool) -> Iterator[Daemon]:
    """As `shm_daemon`, with corosync's default way between nodes: it has a link, also to itself."""
    yield from _visited(daemon_pool, "shm", knet=True)


@pytest.fixture
def socket_daemon(daemon_pool: DaemonPool) -> Iterator[Daemon]:
    """A one-node daemon with the socket transport; the test runs in its network namespace."""
    yield from _visited(daemon_pool, "socket")


@pytest.fixture(params=["shm", "socket"])
def daemon(request: pytest.FixtureRequest, daemon_pool: DaemonPool) -> Iterator[Daemon]:
    """A one-node daemon, of each transport in turn; the test runs in its network namespace."""
    yield from _visited(daemon_pool, request.param)


@pytest.fixture(params=["shm", "socket"])
def many_votes_daemon(request: pytest.FixtureRequest, daemon_pool: DaemonPool) -> Iterator[Daemon]:
    """As `daemon`, but its node has `MANY_VOTES` votes, so that a test can change expected votes freely.

    The next test gets the configured expected votes back; a node's votes could not be restored.
    """
    yield from _visited(daemon_pool, request.param, MANY_VOTES)


@pytest.fixture
def start_daemon(real_corosync: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[StartDaemon]:
    """Start a ready one-node daemon from a configuration; it ends with the test."""
    with contextlib.ExitStack() as daemons:

        def start(config: Config) -> Daemon:
            return daemons.enter_context(one_node(config, tmp_path_factory.mktemp("daemon")))

        yield start


@pytest.fixture
def host(real_corosync: None, tmp_path: Path) -> Iterator[Host]:
    """A separate host, with the test in its network namespace."""
    host = Host(tmp_path)
    try:
        with host.namespace():
            yield host
    finally:
        host.close()


@pytest.fixture
def cluster3(daemon_pool: DaemonPool) -> Cluster:
    """Three nodes in one quorate membership. A test enters a node's namespace to connect to it."""
    return _unless_unbuildable(daemon_pool.cluster3)


@pytest.fixture
def start_cluster(real_corosync: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[StartCluster]:
    """Start a cluster from a configuration, all nodes in one membership; it ends with the test."""
    with contextlib.ExitStack() as clusters:

        def start(config: Config) -> Cluster:
            whole = cluster(config, tmp_path_factory.mktemp("cluster"))
            return _unless_unbuildable(lambda: clusters.enter_context(whole))

        yield start
