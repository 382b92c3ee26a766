"""The channel between a program and the supervisor of its command."""

import socket

import pytest

from votequorum_ipc._process.supervisor import receive_message, send_message


def test_result_is_readable_after_supervisor_exits():
    """The supervisor exits with an unread message, which must not hide its result."""
    parent, supervisor = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with parent:
        with supervisor:
            send_message(parent, "deadline", 5)
            send_message(supervisor, "result", 127)
        assert receive_message(parent) == ["result", 127]
        with pytest.raises(EOFError):
            receive_message(parent)
