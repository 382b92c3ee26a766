"""Two clients each truncate a ring and disconnect, and the second disconnect kills the daemon.

Effect: SIGBUS while closing the connection. libqb catches the first one, but leaves its handler with
`longjmp`. SIGBUS then stays blocked, and a blocked SIGBUS kills the process. The two truncations can be hours
apart and come from different clients, so the second alone does not reproduce it on a fresh daemon.
Requires: an authorized user, the shared memory transport, and two connections with one ftruncate each. No
request is needed.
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
