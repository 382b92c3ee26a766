"""Starts the command in a separate process, without the cost of starting Python and importing the command.

The server (`python -m tests.cli.forkserver`) imports everything that the subcommands need. For each command
it forks twice. The grandchild sets up its own file descriptors, environment, directory, namespaces and user.
It then calls `main`, as the `votequorum-ipc` script would, with its own signal handlers and exit code. The
child waits for the grandchild and reports its exit status. The child also kills the command if the test
process dies. The server exits when its standard input is closed.

Tests of imports and terminals start a new Python instead: see `command`.
"""

from __future__ import annotations

import array
import atexit
import contextlib
import ctypes
import gc
import importlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Any, NoReturn, Self

from harness.host import ROOT, Host
from harness.leftovers import remove_files
from harness.namespace import CLONE_NEWNET
from harness.skipping import require_real_root

_CLONE_NEWNS = 0x00020000  # linux/sched.h
_LARGEST_ORDER = 1 << 17
_STREAMS = 3
"""Standard input, output and error."""


# --- client side ---


class Started:
    """A running command, with the methods and attributes of `subprocess.Popen`."""

    def __init__(self, argv: Sequence[str], answer: int, pipes: Sequence[IO[str] | None]) -> None:
        self.returncode: int | None = None
        self.args = argv
        self.stdin, self.stdout, self.stderr = self._pipes = pipes
        self._answer = os.fdopen(answer)
        pid = self._answer.readline()
        assert pid, "the fork server has died"
        self.pid = int(pid)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        """Kill the command if it is still running, remove any files it left behind, and close the pipes."""
        self.kill()
        self.wait()
        remove_files(self.pid)
        for pipe in self._pipes:
            if pipe is not None:
                pipe.close()

    def poll(self) -> int | None:
        """Return the exit code, or None while the command runs."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        """Block until the command has exited, and return its exit code."""
        if self.returncode is None:
            if not select.select([self._answer], [], [], timeout)[0]:
                raise subprocess.TimeoutExpired(self.args, timeout or 0)
            with self._answer:
                self.returncode = int(self._answer.readline())
        return self.returncode

    def send_signal(self, number: int) -> None:
        """Send a signal to the command, unless it has exited."""
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        """Send SIGTERM."""
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        """Send SIGKILL."""
        self.send_signal(signal.SIGKILL)


class ForkServer:
    """A running fork server."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._orders, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-m", "tests.cli.forkserver"],
                cwd=ROOT,
                env=dict(environment),
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                start_new_session=True,
            )
        self._orders.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _LARGEST_ORDER)

    def start(
        self,
        arguments: Sequence[str],
        environment: Mapping[str, str],
        streams: Sequence[int | IO[Any]],
        *,
        host: Host | None = None,
        uid: int = 0,
        has_terminal: bool = False,
    ) -> Started:
        """Start the command, optionally in a host's namespaces or as another user.

        If `has_terminal` is true, the command's standard input becomes its controlling terminal. `streams`
        holds the standard input, output and error. Each is a file, a file descriptor or `subprocess.PIPE`.
        """
        if uid:
            require_real_root()
        order = {
            "arguments": [*arguments],
            "environment": dict(environment),
            "directory": str(Path.cwd()),
            # If no host is given, use our own namespaces. We can't rely on the server's, because it may have
            # been started while we were in a host's network namespace.
            "namespaces": host.pid if host else os.getpid(),
            "uid": uid,
            "has_terminal": has_terminal,
        }
        answer, theirs = os.pipe()
        pipes: list[IO[str] | None] = []
        given, own = [], [theirs]
        for number, stream in enumerate(streams):
            if stream == subprocess.PIPE:
                ends = os.pipe()
                pipes.append(os.fdopen(ends[number == 0], "r" if number else "w"))
                own.append(stream := ends[number != 0])
            else:
                pipes.append(None)
            given.append(stream if isinstance(stream, int) else stream.fileno())
        descriptors = array.array("i", [*given, theirs])
        self._orders.sendmsg(
            [json.dumps(order).encode()], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, descriptors)]
        )
        for descriptor in own:
            os.close(descriptor)
        return Started(["votequorum-ipc", *arguments], answer, pipes)

    def run(
        self,
        arguments: Sequence[str],
        environment: Mapping[str, str],
        *,
        typed: str,
        timeout: float,
        **how: Any,
    ) -> subprocess.CompletedProcess[str]:
        """Run the command to completion, with `typed` as its standard input. `how` is as in `start`.

        If it takes longer than `timeout` seconds, kill it and raise `subprocess.TimeoutExpired`.
        """
        with (
            tempfile.TemporaryFile() as stdin,
            tempfile.TemporaryFile() as out,
            tempfile.TemporaryFile() as err,
        ):
            stdin.write(typed.encode())
            stdin.seek(0)
            with self.start(arguments, environment, (stdin, out, err), **how) as started:
                code = started.wait(timeout)
            return subprocess.CompletedProcess(started.args, code, _all_of(out), _all_of(err))

    def close(self) -> None:
        """Stop the server."""
        self._orders.close()
        self._process.wait()


def _all_of(file: IO[bytes]) -> str:
    file.seek(0)
    return file.read().decode()


# --- the server ---


def _serve(orders: socket.socket) -> dict[str, Any] | None:
    """Fork for each request until end of input.

    In the process that must run the command, this returns the request. In the server, it returns None.
    """
    while True:
        text, descriptors, _, _ = socket.recv_fds(orders, _LARGEST_ORDER, _STREAMS + 1)
        # Reap any children that have exited, so that their CPU time is attributed to the test run.
        with contextlib.suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        if not text:
            return None
        if os.fork() == 0:
            orders.close()
            *streams, answer = descriptors
            if _is_the_command(streams, answer):
                order: dict[str, Any] = json.loads(text)
                return order
        for descriptor in descriptors:
            os.close(descriptor)


def _is_the_command(streams: list[int], answer: int) -> bool:
    """Fork, and return True in the child. The parent waits for the child and never returns."""
    pid = os.fork()
    if pid == 0:
        os.close(answer)
        for number, descriptor in enumerate(streams):
            os.dup2(descriptor, number)
            os.close(descriptor)
        return True
    for descriptor in streams:
        os.close(descriptor)
    os.write(answer, f"{pid}\n".encode())
    threading.Thread(target=_kill_when_abandoned, args=(pid, answer), daemon=True).start()
    _, status = os.waitpid(pid, 0)
    with contextlib.suppress(BrokenPipeError):
        os.write(answer, b"%d" % os.waitstatus_to_exitcode(status))
    os._exit(0)


def _kill_when_abandoned(pid: int, answer: int) -> None:
    """Kill the command when the test closes the pipe on which it would read the exit status."""
    hangup = select.poll()
    hangup.register(answer, 0)
    hangup.poll()
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


def _carry_out(order: Mapping[str, Any]) -> None:
    """Set up this process as `order` describes, and run the command."""
    if order["has_terminal"]:
        os.login_tty(os.dup(0))
    _enter(order["namespaces"])
    os.chdir(order["directory"])
    os.environ.clear()
    os.environ.update(order["environment"])
    # Recreate the streams as Python does at startup, because buffering and seekability depend on the
    # underlying file.
    sys.stdin, sys.stdout = os.fdopen(0, closefd=False), os.fdopen(1, "w", closefd=False)
    sys.stderr = os.fdopen(2, "w", 1, errors="backslashreplace", closefd=False)
    if uid := order["uid"]:
        os.setgroups([])
        os.setresgid(uid, uid, uid)
        os.setresuid(uid, uid, uid)
    sys.argv[1:] = order["arguments"]
    # The new user may be unable to read the checkout, so use only what the server has imported.
    try:
        sys.modules["votequorum_ipc.cli"].main()
    except SystemExit as end:
        _end(int(end.code or 0))


def _end(code: int) -> NoReturn:
    """Exit the way Python does, but skip module teardown, which takes 40 ms."""
    for thread in threading.enumerate():
        if not thread.daemon and thread is not threading.current_thread():
            thread.join()
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)


def _enter(pid: int) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    kinds = {"net": CLONE_NEWNET, "mnt": _CLONE_NEWNS}
    opened = {kind: os.open(f"/proc/{pid}/ns/{kind}", os.O_RDONLY) for kind in kinds}
    root = os.open(f"/proc/{pid}/root", os.O_RDONLY)
    for kind, descriptor in opened.items():
        here = os.path.samestat(os.fstat(descriptor), Path(f"/proc/self/ns/{kind}").stat())
        if not here and libc.setns(descriptor, kinds[kind]) != 0:
            raise OSError(ctypes.get_errno(), f"setns {kind} of {pid}")
        os.close(descriptor)
    # Entering a mount namespace resets the root directory, which matters if the tests run in a chroot.
    if not os.path.samestat(os.fstat(root), Path("/").stat()):
        os.fchdir(root)
        os.chroot(".")
    os.close(root)


def _import_everything() -> None:
    from votequorum_ipc.cli import app

    commands = [f"cli.{name}" for name in app.COMMANDS]
    for name in (
        *commands,
        "cli.common.tables",
        "blocking",
        "cli.exporter.serving",
        "ipc.shm",
        "ipc.datagram",
    ):
        importlib.import_module(f"votequorum_ipc.{name}")


if __name__ == "__main__":
    _import_everything()
    # Hide the imported objects from the garbage collector. Otherwise, a collection in a forked child would
    # touch their pages and force the kernel to copy them.
    gc.freeze()
    with socket.socket(fileno=os.dup(0)) as _orders:
        _order = _serve(_orders)
    if _order is not None:
        _carry_out(_order)
