"""A client negotiates a maximum message size of 1 byte, and its first request causes a heap buffer overflow.

Effect: libqb allocates a receive buffer of the size that the client asked for, but then reads the whole
request into it, trusting the `size` field in the request header.
Requires: an authorized user, `system { qb_ipc_type: socket }`, and one request.
Log: "free(): invalid next size (fast)" or "munmap_chunk(): invalid pointer". strace shows SIGABRT.
"""

from __future__ import annotations

from fuzz.reproduce import reproduce
from votequorum_ipc.strategies.steps import Close, Connect, Send
from votequorum_ipc.wire import votequorum

TRANSPORTS = ("socket",)
OUTCOME = "dies or hangs"
SIGNS = "a connection for small messages"

STEPS = (
    Connect(0, "votequorum", max_msg_size=1),
    Send(0, votequorum.TRACKSTART.encode(context=0, track_flags=0)),
    Close(0),
)

if __name__ == "__main__":
    reproduce(STEPS, __doc__)
