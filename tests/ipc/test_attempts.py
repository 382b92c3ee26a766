"""Which sockets `Attempts.abort` shuts down."""

import contextvars
import select
import socket
import weakref

import pytest

from votequorum_ipc.ipc import attempts
from votequorum_ipc.ipc.attempts import Attempts, track


@pytest.fixture
def sock():
    ours, theirs = socket.socketpair()
    with ours, theirs:
        yield ours


def is_shut_down(sock):
    poller = select.poll()
    poller.register(sock, select.POLLRDHUP)
    return bool(poller.poll(0))


def test_abort_ends_every_connection():
    owner = Attempts()
    first, first_peer = socket.socketpair()
    second, second_peer = socket.socketpair()
    with first, first_peer, second, second_peer, owner.attempt():
        track(first)
        track(second)
        owner.abort()
        assert is_shut_down(first)
        assert is_shut_down(second)


def test_finished_attempt_is_spared(sock):
    owner = Attempts()
    with owner.attempt():
        track(sock)
    owner.abort()
    assert not is_shut_down(sock)


@pytest.mark.parametrize("aborted", ["outer", "inner"])
def test_nested_attempt_has_both_owners(sock, aborted):
    owners = {"outer": Attempts(), "inner": Attempts()}
    with owners["outer"].attempt(), owners["inner"].attempt():
        track(sock)
        owners[aborted].abort()
    assert is_shut_down(sock)


def test_attempt_outlasts_nested_one(sock):
    owner = Attempts()
    with owner.attempt():
        with owner.attempt():
            pass
        track(sock)
        owner.abort()
    assert is_shut_down(sock)


def test_other_task_is_spared(sock):
    owner = Attempts()
    other_task = contextvars.copy_context()
    with owner.attempt():
        other_task.run(track, sock)
        owner.abort()
    assert not is_shut_down(sock)


def test_later_socket_is_not_retained():
    with Attempts().attempt():
        pass
    with socket.socket(socket.AF_UNIX) as later:
        track(later)
    reference = weakref.ref(later)
    del later
    assert reference() is None


def test_child_spares_inherited_socket(sock, monkeypatch):
    """In a forked child, `notice_fork` closes the inherited sockets. A shutdown would affect the parent."""
    owner = Attempts()
    with sock.dup() as inherited, owner.attempt():
        track(inherited)
        monkeypatch.setattr(attempts, "notice_fork", inherited.close)
        owner.abort()
    assert not is_shut_down(sock)
