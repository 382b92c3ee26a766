"""A client queues two requests but sends only one notification byte, and the daemon hangs.

Effect: the daemon processes both requests, then waits for the second byte without a timeout. It stops
responding to other clients and nodes until this client disconnects.
Requires: an authorized user, the shared memory transport (the default on Linux), and one open connection.
Log: after the client disconnects, the daemon logs
"[QB] error receiving from setup sock (...): Transport endpoint is not connected (107)".
"""

from __future__ import annotations

from fuzz.reproduce import reproduce
from votequorum_ipc.strategies.steps import Connect, Send
from votequorum_ipc.wire import votequorum

TRANSPORTS = ("shm",)
OUTCOME = "hangs"
SIGNS = "(?s)fewer doorbells than chunks.*outcome: Hung"

STEPS = (
    Connect(0, "votequorum"),
    Send(0, votequorum.GETINFO.encode(nodeid=0), bells=0),
    Send(0, votequorum.GETINFO.encode(nodeid=0)),
)

if __name__ == "__main__":
    reproduce(STEPS, __doc__)
