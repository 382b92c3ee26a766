"""Connection errors name the cause, if it can be determined. These tests use real daemons and namespaces."""

from __future__ import annotations

import errno
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

import votequorum_ipc.ipc.diagnosis as diagnosis
from harness.config import Config
from harness.daemon import Daemon
from harness.skipping import NOBODY, require_user_namespaces
from tests.cli.command import ENVIRONMENT
from tests.conftest import StartDaemon
from votequorum_ipc import Library
from votequorum_ipc import _addresses as addresses
from votequorum_ipc.ipc import connect

ASK = """
import sys
import trio
sys.path[:0] = {path!r}
from votequorum_ipc import CsError, Votequorum
{before}
async def main():
    try:
        async with Votequorum.initialize({arguments}) as handle:
            print("node", (await handle.getinfo()).node_id)
    except CsError as error:
        print(type(error).__name__, error)
trio.run(main)
"""


IN_A_USER_NAMESPACE = f"""
import ctypes, os
from pathlib import Path
# Import before switching users, because the new user may not have access to Python's files.
from votequorum_ipc.votequorum import Votequorum
libc = ctypes.CDLL(None)
os.setgroups([])
os.setresgid({NOBODY}, {NOBODY}, {NOBODY})
os.setresuid({NOBODY}, {NOBODY}, {NOBODY})
libc.prctl(4, 1)  # PR_SET_DUMPABLE: else /proc/self stays root's
assert libc.unshare(0x10000000) == 0  # CLONE_NEWUSER
Path("/proc/self/uid_map").write_text("0 {NOBODY} 1")
Path("/proc/self/setgroups").write_text("deny")
Path("/proc/self/gid_map").write_text("0 {NOBODY} 1")
"""


def connect_output(daemon: Daemon, *wrapper: str, arguments: str = "", before: str = "") -> str:
    """The output of a program that connects on the daemon's host, run by `wrapper`."""
    program = ASK.format(path=[ENVIRONMENT["PYTHONPATH"], *sys.path], arguments=arguments, before=before)
    argv = [*wrapper, sys.executable, "-c", program]
    done = daemon.run(argv, env=ENVIRONMENT)
    return done.stdout.strip() + done.stderr


def contains_all(said: object, *facts: str) -> bool:
    """Return whether the text contains all of the given strings."""
    return all(fact in str(said) for fact in facts)


async def test_error_says_that_quorum_provider_is_missing(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config(provider=None))
    with daemon.namespace(), pytest.raises(Library) as caught:
        await connect("votequorum")
    assert contains_all(caught.value, "service is not", "quorum, cmap, cfg", "provider: corosync_votequorum")


async def test_connect_error_suggests_filesystem_sockets(
    start_daemon: StartDaemon,
) -> None:
    """The error gives the location of the sockets, and does not blame the quorum provider."""
    daemon = start_daemon(Config(filesystem_sockets=True))
    with daemon.namespace(), pytest.raises(Library) as caught:
        await connect("votequorum")
    assert contains_all(caught.value, "/votequorum", "force-filesystem-sockets", "{service}")
    assert not contains_all(caught.value, "provider")


@pytest.mark.parametrize("directory", ["/tmp", "/var/run"])
@pytest.mark.parametrize("is_default", [True, False], ids=["default address", "explicit address"])
def test_hidden_socket_is_diagnosed(
    directory: str, is_default: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As with PrivateTmp=yes, the kernel lists the sockets, but their paths don't exist for the client."""
    monkeypatch.setattr(addresses, "FORCE_FILESYSTEM_SOCKETS", __file__)
    if not os.access(directory, os.W_OK):
        pytest.skip(f"{directory} is not writable; run the tests as root")
    service = f"hidden-{os.getpid()}"
    path = Path(directory, service)
    address = None if is_default else directory + "/{service}"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        path.unlink()
        listener.listen()
        error = diagnosis.unreachable(service, address, "it", FileNotFoundError(errno.ENOENT, "missing"))
    assert contains_all(error, f"listening on {path}", "cannot see that socket")
    assert contains_all(error, "PrivateTmp=no") == (directory == "/tmp")
    assert not contains_all(error, "force-filesystem-sockets")


@pytest.mark.parametrize("transport", ["shm", "socket"])
def test_separate_dev_shm_is_diagnosed(start_daemon: StartDaemon, transport: str) -> None:
    daemon = start_daemon(Config(transport=transport))  # type: ignore[arg-type]
    hide = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs tmpfs /dev/shm && exec "$@"', "sh"]
    said = connect_output(daemon, *hide)
    assert contains_all(said, "Library", "running", "IPC namespace")


def test_dead_daemon_is_not_reported_as_a_shm_problem() -> None:
    ours, theirs = socket.socketpair()
    with ours:
        with theirs:
            assert contains_all(diagnosis.shared_memory_missing(ours, "/x"), "/dev/shm")
        assert not contains_all(diagnosis.shared_memory_missing(ours, "/x"), "/dev/shm")


@pytest.mark.extended
@pytest.mark.real_root
def test_access_error_shows_host_uid(daemon: Daemon) -> None:
    """In a user namespace, the error names the uid that the daemon sees."""
    require_user_namespaces()
    said = connect_output(daemon, before=IN_A_USER_NAMESPACE, arguments=f"server_uids={{{NOBODY}}}")
    assert contains_all(said, "Access", "uid 65534, gid 65534", "uid 0, gid 0", "uid: 65534")


def test_other_network_namespace_is_diagnosed(real_corosync: None) -> None:
    """The program runs in a pid namespace whose pid 1 is still in the original network namespace."""
    program = ASK.format(path=[ENVIRONMENT["PYTHONPATH"], *sys.path], arguments="", before="")
    leave = 'unshare --net "$@"; true'
    argv = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child", "sh", "-c", leave, "sh"]
    done = subprocess.run(
        [*argv, sys.executable, "-c", program], env=ENVIRONMENT, capture_output=True, text=True, check=True
    )
    assert contains_all(done.stdout, "Library", "nothing is listening", "different network namespace"), done


@pytest.mark.parametrize(
    ("shares", "in_a_container", "cause"),
    [
        (True, False, "systemctl start corosync"),
        (True, True, "in a container"),
        (None, False, "systemctl start corosync"),
        (None, True, "in a container"),
        (False, False, "different network namespace"),
    ],
)
async def test_connect_error_names_the_most_likely_cause(
    monkeypatch: pytest.MonkeyPatch, shares: bool | None, in_a_container: bool, cause: str
) -> None:
    monkeypatch.setattr(diagnosis, "_listens", lambda *_: False)
    monkeypatch.setattr(diagnosis, "_shares_network_with_init", lambda: shares)
    monkeypatch.setattr(diagnosis, "_is_in_a_container", lambda: in_a_container)
    monkeypatch.setattr(diagnosis, "_COROSYNC_CONF", Path(__file__))  # any file that exists
    error = diagnosis.unreachable("cmap", None, "it", ConnectionRefusedError(111, "refused"))
    causes = ("systemctl start corosync", "in a container", "different network namespace")
    assert [each for each in causes if contains_all(error, each)] == [cause]


async def test_newline_in_socket_name_is_tolerated(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as strange:
        strange.bind(f"{tmp_path}/a\nb c d zz e f g h")
        strange.listen()
        with pytest.raises(Library):
            await connect("votequorum", address=f"{tmp_path}/votequorum")


def test_missing_procfs_is_not_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    def missing(path: str) -> str:
        raise FileNotFoundError(path)

    monkeypatch.setattr(diagnosis, "proc_text", missing)
    assert diagnosis.listening_sockets() == set()
    assert diagnosis._id_in_parent_namespace(7, "uid_map") == 7


def test_try_again_says_where_to_look() -> None:
    """Retrying never helps if corosync is hung, or cannot form its first membership."""
    full_backlog = diagnosis.unreachable("cmap", None, "it", BlockingIOError(errno.EAGAIN, "full"))
    refusal = diagnosis.refusal("cmap", "it", errno.EAGAIN)
    assert "hung" in str(full_backlog)
    assert "membership" in str(refusal)
    assert all("its log" in str(error) for error in (full_backlog, refusal))
