"""Two clients each truncate a ring and disconnect, and the second disconnect kills the daemon.

Effect: SIGBUS while closing the connection. libqb catches the first SIGBUS, but uses `longjmp` to leave the
signal handler. The signal therefore stays blocked, and the next SIGBUS kills the process. The two truncations
can be hours apart and come from different clients. Replaying only the second client's steps does not crash a
fresh daemon.
Requires: an authorized user, the shared memory transport, and two connections. The client calls `ftruncate`
on one file of each connection, and doesn't need to send any requests.
Log: nothing. strace shows "SIGBUS {si_code=BUS_ADRERR}", then "killed by SIGBUS".
"""

from __future__ import annotations

from fuzz.reproduce import reproduce
from votequorum_ipc.strategies.steps import Close, Connect, Truncate

TRANSPORTS = ("shm",)
OUTCOME = "dies"
SIGNS = r"(?s)truncated.*SIGBUS \{.*SIGBUS \{"

_ONCE = (
    Connect(0, "quorum"),
    Truncate(0, "event", "header", 0),
    Close(0),
)

STEPS = (*_ONCE, *_ONCE)

if __name__ == "__main__":
    reproduce(STEPS, __doc__)
