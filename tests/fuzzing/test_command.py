"""Tests for `serving`, which starts a server process for a test and stops it afterwards."""

from __future__ import annotations

import os
import signal
import socket
import sys

import pytest

from harness.waiting import DEADLINE
from votequorum_ipc._addresses import abstract
from votequorum_ipc.fuzzing import command, serving
from votequorum_ipc.wire import ServiceMessages

NAME = f"command-{os.getpid()}"
LISTEN = f"""
import signal, socket, sys
listener = socket.socket(socket.AF_UNIX)
listener.bind("\\0{NAME}".ljust(108, "\\0"))
"""
WAIT = "listener.listen()\nsignal.pause()\n"


def program(text: str) -> list[str]:
    """Return the command line for a server that runs the Python code in `text` before it starts listening."""
    return [sys.executable, "-IS", "-c", LISTEN + text + WAIT]


def test_raises_if_server_exits_at_startup() -> None:
    with (
        pytest.raises(RuntimeError, match="exited with status 3 before listening"),
        serving(program("sys.exit(3)\n"), f"@{NAME}"),
    ):
        pass


def test_raises_if_address_is_already_in_use() -> None:
    with (
        serving(program(""), f"@{NAME}"),
        pytest.raises(RuntimeError, match=f"another server is already listening at @{NAME}"),
        serving(program(""), f"@{NAME}"),
    ):
        pass


def test_long_server_output_is_shortened() -> None:
    long = "print('ERROR: first', 'x' * 100_000, 'line\\n' * 14_000, '\\x1b[2Jlast', flush=True)\n"
    with pytest.raises(ZeroDivisionError) as failure, serving(program(long), f"@{NAME}"):
        raise ZeroDivisionError
    [note] = failure.value.__notes__
    assert note.startswith("the server printed:\nERROR: first")
    assert note.endswith("\\x1b[2Jlast\n")
    assert len(note.splitlines()) < 20
    assert len(note) < 1000


def test_server_exits_cleanly_on_sigterm(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command, "STOP_TIMEOUT", DEADLINE)
    tidy = "signal.signal(signal.SIGTERM, lambda *_: sys.exit(5))\n"
    with serving(program(tidy), f"@{NAME}") as process:
        pass
    assert process.returncode == 5


def test_server_ignoring_sigterm_is_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command, "STOP_TIMEOUT", 0.05)
    deaf = "signal.signal(signal.SIGTERM, signal.SIG_IGN)\n"
    with serving(program(deaf), f"@{NAME}") as process:
        pass
    assert process.returncode == -signal.SIGKILL


@pytest.mark.parametrize("services", [None, [ServiceMessages("shop")]])
def test_fuzzed_server_may_have_any_socket_name(services) -> None:
    source = LISTEN.replace(NAME, f"{NAME}-shop") + WAIT
    with (
        serving([sys.executable, "-IS", "-c", source], f"@{NAME}-{{service}}", services=services),
        socket.socket(socket.AF_UNIX) as client,
    ):
        assert client.connect_ex(abstract(f"{NAME}-shop")) == 0


def test_only_own_blackbox_is_removed(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(command, "SHM_DIRECTORY", tmp_path)
    with serving(program(""), f"@{NAME}") as process:
        (tmp_path / f"qb-my-server-{process.pid}-blackbox-header").touch()
        (tmp_path / f"qb-my-server-{process.pid}-blackbox-data").touch()
        other = tmp_path / f"qb-my-server-1{process.pid}-blackbox-data"
        other.touch()
    assert list(tmp_path.iterdir()) == [other]


def test_interrupted_stop_removes_blackbox(tmp_path, monkeypatch) -> None:
    def interrupt(process, timeout):
        raise KeyboardInterrupt

    monkeypatch.setattr(command, "SHM_DIRECTORY", tmp_path)
    monkeypatch.setattr(command, "wait_for_exit", interrupt)
    with pytest.raises(KeyboardInterrupt), serving(program(""), f"@{NAME}") as process:
        (tmp_path / f"qb-server-{process.pid}-blackbox-data").touch()
    assert list(tmp_path.iterdir()) == []
