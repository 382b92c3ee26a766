"""Reading a handle's events without waiting."""

from __future__ import annotations

from votequorum_ipc.wire import message_id


def delivered(handle):
    """Remove and decode the events that have already arrived."""
    events = []
    while (raw := handle.connection.next_event_nowait()) is not None:
        decode = handle._decoders[message_id(raw)]
        events.append(decode(raw))
    return events
