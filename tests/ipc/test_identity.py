"""The client decides whether to trust a server by its credentials, not by the name of its socket.

The impostors in these tests run as another user, and listen on corosync's socket names in a separate network
namespace.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import trio

import votequorum_ipc.ipc.identity as identity
from harness.host import Host
from harness.skipping import NOBODY, require_python_in_user_namespace
from tests.cli.command import AS_NOBODY, COMMAND, ENVIRONMENT
from tests.cli.served import Served
from tests.support import assert_no_leaks
from votequorum_ipc import Cmap, Library, NotSupported, Quorum, Security, Votequorum, cluster_status
from votequorum_ipc._addresses import abstract
from votequorum_ipc.cfg import Cfg
from votequorum_ipc.ipc import Connection, connect
from votequorum_ipc.ipc.identity import check_server
from votequorum_ipc.ring.sockets import Credentials
from votequorum_ipc.testing import simulated_cluster
from votequorum_ipc.wire.setup import CONNECTION_RESPONSE

WHERE = "the abstract socket 'votequorum'"


@pytest.fixture
def host(real_corosync: None, tmp_path: Path) -> Iterator[Host]:
    """A separate network namespace, in which corosync's socket names are unused."""
    host = Host(tmp_path)
    yield host
    host.close()


@pytest.fixture(scope="module", params=["shm", "socket"])
def occupied(
    request: pytest.FixtureRequest, real_corosync: None, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Host]:
    """A host where `serve` listens on corosync's socket names as uid 65534."""
    directory = tmp_path_factory.mktemp("impostor")
    with (
        contextlib.closing(Host(directory)) as host,
        Served(directory, "--ipc", request.param, host=host, uid=NOBODY),
    ):
        yield host


@pytest.fixture
def impostor(occupied: Host) -> Iterator[Host]:
    """Like `occupied`, but the test runs in the host's network namespace."""
    with occupied.namespace():
        yield occupied


@pytest.mark.parametrize(
    "ask",
    [Votequorum.initialize, Quorum.initialize, Cmap.initialize, Cfg.initialize, cluster_status],
    ids=lambda ask: getattr(ask, "__qualname__", ""),
)
async def test_impostor_on_default_address_is_rejected(
    impostor: Host, ask: Callable[[], Awaitable[Any]]
) -> None:
    with assert_no_leaks(), pytest.raises(Security) as caught:
        await ask()
    pid = re.search(r"abstract socket .* \(pid (\d+)\) runs as uid 65534 \(nobody\)", str(caught.value))
    assert pid
    assert Path(f"/proc/{pid[1]}").stat().st_uid == NOBODY
    assert "server_uids={65534}" in str(caught.value)


async def test_user_in_server_uids_is_trusted(impostor: Host) -> None:
    async with Votequorum.initialize(server_uids={NOBODY}) as handle:
        assert handle.connection.server_uid == NOBODY
        assert (await handle.getinfo()).node_id == 1
    status = await cluster_status(server_uids={0, NOBODY})
    assert status.quorate


async def test_explicit_address_skips_server_uid_check(impostor: Host) -> None:
    async with Votequorum.initialize(address="@{service}") as handle:
        assert handle.connection.server_uid == NOBODY
        assert (await handle.getinfo()).node_id == 1


async def test_server_uid_is_checked_at_custom_address() -> None:
    async with simulated_cluster(1) as cluster:
        with pytest.raises(Security, match=r"server_uids: 1, 2$"):
            await Votequorum.initialize(address=cluster.address(1), server_uids={1, 2})
        async with Votequorum.initialize(address=cluster.address(1), server_uids={os.getuid()}) as handle:
            assert (handle.connection.server_uid, handle.connection.server_pid) == (os.getuid(), os.getpid())


def test_unprivileged_user_trusts_own_server(host: Host, tmp_path: Path) -> None:
    with Served(tmp_path, host=host, uid=NOBODY):
        done = host.run([*AS_NOBODY, "status"], env=ENVIRONMENT)
        assert (done.returncode, done.stderr) == (0, "")


def test_error_shows_uid_of_untrusted_server(impostor: Host) -> None:
    done = impostor.run([*COMMAND, "status"], env=ENVIRONMENT)
    assert done.returncode == 1
    assert "uid 65534 (nobody)" in done.stderr


@pytest.fixture
async def eager() -> AsyncIterator[tuple[socket.socket, Callable[[], Awaitable[Connection]]]]:
    """Yield a server socket whose messages carry no credentials, and a function that connects to it."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_STREAM)
    with ours, theirs:
        yield theirs, lambda: connect("votequorum", address=ours, server_uids={os.getuid()})


@pytest.mark.skipif(os.geteuid() == NOBODY, reason="missing credentials read as nobody; run as another user")
async def test_response_without_credentials_is_rejected(
    eager: tuple[socket.socket, Callable[[], Awaitable[Connection]]],
) -> None:
    """A response that is sent before the client sets SO_PASSCRED carries no credentials."""
    theirs, connect_to_it = eager
    theirs.send(
        CONNECTION_RESPONSE.encode(
            error=-1, connection_type=0, max_msg_size=0, connection=0, request="", response="", event=""
        )
    )
    with pytest.raises(Security, match="uid 65534"):
        await connect_to_it()


async def test_client_sets_so_passcred_before_connecting(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    class Watched(socket.socket):
        def connect(self, address: Any) -> None:
            asked.append(self.getsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED))
            super().connect(address)

    monkeypatch.setattr(socket, "socket", Watched)
    with pytest.raises(Library):
        await connect("votequorum", address="@nobody-is-here")
    assert asked == [1]


@contextlib.contextmanager
def as_nobody() -> Iterator[None]:
    """Create sockets and listen on them as another user. The tests later send on these sockets as root."""
    os.seteuid(NOBODY)
    try:
        yield
    finally:
        os.seteuid(0)


REFUSAL = CONNECTION_RESPONSE.encode(
    error=-errno.ENOTSUP, connection_type=0, max_msg_size=0, connection=0, request="", response="", event=""
)


@pytest.mark.parametrize(
    "arguments",
    [{}, {"server_uids": {0}}, {"address": "@votequorum", "server_uids": {0}}],
    ids=["default", "server_uids", "address"],
)
@pytest.mark.real_root
async def test_untrusted_listener_cannot_pose_as_root(host: Host, arguments: dict[str, Any]) -> None:
    """For example, another user could start a setuid program with the accepted socket as its stdout."""
    with host.namespace(), trio.socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener:
        await listener.bind(abstract("votequorum"))
        with as_nobody():
            listener.listen()

        async def answer() -> None:
            accepted, _ = await listener.accept()
            with accepted:
                await accepted.send(REFUSAL)
                await accepted.recv(1)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(answer)
            with pytest.raises(Security, match=r"uid 65534 \(nobody\)"):
                await connect("votequorum", **arguments)


@pytest.mark.usefixtures("real_corosync")
@pytest.mark.real_root
async def test_client_accepts_socket_created_by_other_user() -> None:
    """If `address` is a connected socket, only the sender of the response must be trusted."""
    with as_nobody():
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_STREAM)
    with ours, theirs:
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        theirs.send(REFUSAL)
        with pytest.raises(NotSupported):
            await connect("votequorum", address=ours, server_uids={0})


def test_client_trusts_socket_created_by_root() -> None:
    """Root may create the listening socket for the server of a trusted user."""
    check_server(Credentials(7, 0, 0), WHERE, {1000}, is_default_address=True, is_listener=True)
    with pytest.raises(Security):
        check_server(Credentials(7, 1001, 1001), WHERE, {1000}, is_default_address=True, is_listener=True)


IN_A_USER_NAMESPACE = """
from votequorum_ipc import CsError
from votequorum_ipc.ipc.identity import check_server
from votequorum_ipc.ring.sockets import Credentials
from votequorum_ipc import cluster_status
for arguments in ({}, {"server_uids": {65534}}):
    try:
        server = Credentials(7, 65534, 65534)
        check_server(server, "it", arguments.get("server_uids"), is_default_address=True)
        print("believed")
    except CsError as error:
        print(type(error).__name__, error)
"""


@pytest.mark.parametrize("caller", [0, NOBODY])
@pytest.mark.slow
def test_server_with_unmapped_uid_is_rejected(caller: int) -> None:
    """In such a namespace, 65534 could be the host's root or any other user.

    Even if the caller is also 65534, that doesn't mean that they are the same user.
    """
    identity = "--map-root-user" if caller == 0 else "--user"
    require_python_in_user_namespace()
    done = subprocess.run(
        ["unshare", "--user", identity, sys.executable, "-c", IN_A_USER_NAMESPACE],
        env=ENVIRONMENT,
        capture_output=True,
        text=True,
        check=True,
    )
    refused, allowed = done.stdout.splitlines()
    assert refused.startswith("Security the server on it (pid 7) runs as an unknown user")
    assert "server_uids={65534}" in refused
    assert allowed == "believed"


def test_setuid_root_client_rejects_non_root_server(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The server is not trusted even though it runs as the client's real uid."""
    monkeypatch.setattr(os, "getuid", lambda: 1000)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    with pytest.raises(Security):
        check_server(Credentials(7, 1000, 1000), WHERE, None, is_default_address=True)


def test_server_of_unknown_user_is_rejected_without_procfs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Without /proc, the overflow uid might stand for any unmapped user."""

    def missing(path: str) -> str:
        raise FileNotFoundError(errno.ENOENT, "No such file or directory", path)

    monkeypatch.setattr(identity, "proc_text", missing)
    monkeypatch.setattr(os, "geteuid", lambda: NOBODY)
    assert identity.is_unmapped(NOBODY)
    with pytest.raises(Security, match="an unknown user"):
        check_server(Credentials(7, NOBODY, NOBODY), WHERE, None, is_default_address=True)


@pytest.mark.parametrize("interrupted_path", ["/proc/sys/kernel/overflowuid", "/proc/self/uid_map"])
def test_alarm_is_not_taken_for_missing_procfs(monkeypatch, interrupted_path):
    """A signal handler may raise `TimeoutError`, which is an `OSError`."""

    def read(path):
        if path == interrupted_path:
            raise TimeoutError
        return f"{NOBODY}\n"

    monkeypatch.setattr(identity, "proc_text", read)
    monkeypatch.setattr(os, "geteuid", lambda: NOBODY)
    with pytest.raises(TimeoutError):
        check_server(Credentials(7, NOBODY, NOBODY), WHERE, None, is_default_address=True)


@pytest.mark.parametrize(("uid", "is_trusted"), [(0, True), (1000, True), (1, False), (1001, False)])
def test_default_is_root_and_own_user(monkeypatch, uid, is_trusted):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with contextlib.nullcontext() if is_trusted else pytest.raises(Security):
        check_server(Credentials(7, uid, 0), WHERE, None, is_default_address=True)


@pytest.mark.parametrize(
    ("uid_map", "uid", "is_unmapped"),
    [("0 0 4294967295", 5000, False), ("0 1000 1", 5000, True), ("0 1000 1", NOBODY, False)],
    ids=["initial namespace", "user namespace", "other uid"],
)
def test_only_overflow_uid_can_be_unmapped(monkeypatch, uid_map, uid, is_unmapped):
    files = {"/proc/sys/kernel/overflowuid": "5000\n", "/proc/self/uid_map": f"  {uid_map}\n"}
    monkeypatch.setattr(identity, "proc_text", files.get)
    assert identity.is_unmapped(uid) == is_unmapped
    assert identity.unknown_server() == Credentials(0, 5000, 5000)
