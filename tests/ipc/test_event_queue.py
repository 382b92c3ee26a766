"""The size of the event queue, which its limit applies to, and the readiness of its file descriptor."""

from unittest import mock

import pytest

from votequorum_ipc.ipc.event_queue import EventQueue


def test_returned_event_comes_first_and_counts():
    events = EventQueue()
    events.append(b"second")
    events.append(b"third")
    size = events.size
    events.put_back(b"first")
    assert events.peek() == b"first"
    events.remove_oldest()
    assert (events.peek(), events.size) == (b"second", size)


def test_ready_while_not_empty():
    events = EventQueue()
    readiness = mock.Mock()
    events.report_to(readiness)
    for message in (b"first", b"second"):
        events.append(message)
    while events:
        readiness.set.assert_called_with(True)
        events.remove_oldest()
    readiness.set.assert_called_with(False)


def test_interrupted_removal_keeps_event():
    events = EventQueue()
    events.append(b"event")
    readiness = mock.Mock()
    events.report_to(readiness)
    readiness.set.side_effect = [TimeoutError, None]
    with pytest.raises(TimeoutError):
        events.remove_oldest()
    assert events.peek() == b"event"
    assert readiness.set.call_args_list == [mock.call(True), mock.call(False), mock.call(True)]
