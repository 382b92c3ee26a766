"""A simulated cluster in a thread or a process, for tests under asyncio or without an event loop.

Strategy: the cluster is the one in `cluster`, in its own trio run. A proxy has the same methods, sends each
call through a connection, and waits for the answer. When either end closes or dies, the other ends too.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import functools
import itertools
import os
import pickle
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Concatenate, Final, ParamSpec, Unpack

import trio

from ..cluster import ClusterConfig
from .cluster import ClusterOptions, SimulatedCluster, simulated_cluster

P = ParamSpec("P")

_PROGRAM: Final = """
import socket, sys
from votequorum_ipc.testing.proxy import serve_proxy
serve_proxy(socket.socket(fileno=int(sys.argv[1])))
"""

_MOST_BYTES: Final = 1 << 20
"""The most bytes of a message between a proxy and its cluster. Linux allows less by default."""


def _passed_on(
    method: Callable[Concatenate[SimulatedCluster, P], None],
) -> Callable[Concatenate[SimulatedClusterProxy, P], None]:
    """Return a method of the proxy that calls this one on the cluster."""

    @functools.wraps(method)
    def call(proxy: SimulatedClusterProxy, /, *args: P.args, **kwargs: P.kwargs) -> None:
        proxy._call(method.__name__, *args, **kwargs)

    return call


class SimulatedClusterProxy:
    """A simulated cluster that runs elsewhere; made by `simulated_cluster_in_thread` or `..._in_process`.

    The methods are those of `SimulatedCluster`. Each takes effect before it returns, and may be called from
    any thread. Programs connect to `address(node)`. Calls raise `RuntimeError` once the cluster has ended.
    """

    def __init__(self, connection: socket.socket) -> None:
        """Not public: use `simulated_cluster_in_thread` or `simulated_cluster_in_process`."""
        self._connection = connection
        self._lock = threading.Lock()
        self._numbers = itertools.count()

    def _call(self, name: str, /, *args: Any, **options: Any) -> Any:
        """Call a method of the cluster, or read an attribute. Return its result, or raise its error."""
        with self._lock:
            number = next(self._numbers)
            try:
                self._connection.send(pickle.dumps((number, name, args, options)))
                answered = -1
                # If a signal handler has raised in here, as a test's time limit does, the answer to that call
                # comes first.
                while answered not in (number, None):
                    answered, result, error = pickle.loads(self._connection.recv(_MOST_BYTES))
            except (OSError, EOFError) as ended:
                raise RuntimeError("the simulated cluster has ended") from ended
        if error is not None:
            raise error
        return result

    @property
    def config(self) -> ClusterConfig:
        """The configuration that is in force."""
        config: ClusterConfig = self._call("config")
        return config

    def address(self, nodeid: int = 1) -> str:
        """Return the address of a node's services, as `SimulatedCluster.address` does."""
        return str(self._call("address", nodeid))

    up = _passed_on(SimulatedCluster.up)
    kill = _passed_on(SimulatedCluster.kill)
    leave = _passed_on(SimulatedCluster.leave)
    partition = _passed_on(SimulatedCluster.partition)
    heal = _passed_on(SimulatedCluster.heal)
    link = _passed_on(SimulatedCluster.link)
    set_statistic = _passed_on(SimulatedCluster.set_statistic)
    schedule_miss = _passed_on(SimulatedCluster.schedule_miss)
    qdevice = _passed_on(SimulatedCluster.qdevice)
    reform = _passed_on(SimulatedCluster.reform)
    reload = _passed_on(SimulatedCluster.reload)
    write_config = _passed_on(SimulatedCluster.write_config)
    reload_from_file = _passed_on(SimulatedCluster.reload_from_file)
    cancel_wait_for_all = _passed_on(SimulatedCluster.cancel_wait_for_all)
    advance = _passed_on(SimulatedCluster.advance)
    settle = _passed_on(SimulatedCluster.settle)


@contextlib.contextmanager
def simulated_cluster_in_thread(
    nodes: int | Iterable[int] = 3, *, keep_time: bool = False, **options: Unpack[ClusterOptions]
) -> Iterator[SimulatedClusterProxy]:
    """Run a cluster in a thread of this process during the block, in any kind of program.

    With `keep_time`, the cluster's time passes in real time, in addition to `advance`. A call that waits for
    the cluster, such as `qdevice_register` with a `latency`, needs that here. The other arguments and the
    errors are those of `simulated_cluster`.
    """
    ours, theirs = _pair()
    opened = _opened(ours, nodes, keep_time, options)
    with concurrent.futures.ThreadPoolExecutor(1, "simulated-cluster") as executor:
        executor.submit(serve_proxy, theirs)
        with opened as cluster:
            yield cluster


@contextlib.contextmanager
def simulated_cluster_in_process(
    nodes: int | Iterable[int] = 3, *, keep_time: bool = False, **options: Unpack[ClusterOptions]
) -> Iterator[SimulatedClusterProxy]:
    """Run a cluster in a child process during the block, in any kind of program.

    For a test that holds Python's lock for long, or forks. It starts about as fast as Python starts and
    imports trio. The child also ends if this process is killed. Arguments and errors are those of
    `simulated_cluster_in_thread`.
    """
    ours, theirs = _pair()
    opened = _opened(ours, nodes, keep_time, options)
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-c", _PROGRAM, str(theirs.fileno())],
            pass_fds=[theirs.fileno()],
            # The child finds the same modules as this process.
            env={**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
            # Ctrl-C goes to the program, which then ends the block.
            start_new_session=True,
        )
    with process, opened as cluster:
        yield cluster


def _pair() -> tuple[socket.socket, socket.socket]:
    """Return two connected sockets. Each message takes one system call, which no signal can interrupt in the
    middle."""
    return socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)


@contextlib.contextmanager
def _opened(
    connection: socket.socket, nodes: int | Iterable[int], keep_time: bool, options: ClusterOptions
) -> Iterator[SimulatedClusterProxy]:
    """Let `serve_proxy` at the other end run a cluster during the block. Yields its proxy."""
    with connection:
        cluster = SimulatedClusterProxy(connection)
        cluster._call("", nodes if isinstance(nodes, int) else tuple(nodes), keep_time, **options)
        try:
            yield cluster
        finally:
            with contextlib.suppress(RuntimeError):  # it has ended before
                cluster._call("")


def serve_proxy(connection: socket.socket) -> None:
    """Run a cluster for the proxy at the other end.

    The first message has the cluster's arguments, the next ones are calls, and the last is a call without a
    name. An answer has the number of its call, the result, and the error if there was one. The last answer
    has no number, because it is for any call that waits.
    """
    with connection, contextlib.suppress(OSError):
        error = None
        try:
            trio.run(_serve, connection)
        except Exception as raised:  # whatever it is, it is the caller's
            error = raised
        connection.send(pickle.dumps((None, None, error)))


async def _serve(connection: socket.socket) -> None:
    number, _, (nodes, keep_time), options = pickle.loads(connection.recv(_MOST_BYTES))
    async with simulated_cluster(nodes, **options) as cluster, trio.open_nursery() as nursery:
        connection.send(pickle.dumps((number, None, None)))
        nursery.start_soon(cluster.keep_time if keep_time else trio.sleep_forever)
        with contextlib.suppress(EOFError):
            while True:
                await trio.lowlevel.wait_readable(connection)
                number, name, args, options = pickle.loads(connection.recv(_MOST_BYTES))
                if not name:
                    break
                connection.send(pickle.dumps((number, *_outcome(cluster, name, args, options))))
        nursery.cancel_scope.cancel()


def _outcome(cluster: SimulatedCluster, name: str, args: Any, options: Any) -> tuple[Any, Exception | None]:
    try:
        found = getattr(cluster, name)
        return (found(*args, **options) if callable(found) else found), None
    except Exception as error:  # whatever it is, it is the caller's
        return None, error
