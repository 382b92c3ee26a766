"""A client truncates its request ring or its control file, and the daemon is killed by SIGBUS.

Effect: SIGBUS in the main loop. libqb guards against this signal only while disconnecting a client.
Requires: an authorized user (uid 0, gid 0, or listed in `uidgid`), one connection, and one `ftruncate` call.
The client can truncate the files because its user owns them. All configurations and both transports are
affected.
Log: nothing. strace shows "--- SIGBUS {si_signo=SIGBUS, si_code=BUS_ADRERR, ...} ---".
"""

from __future__ import annotations

from fuzz.reproduce import reproduce
from votequorum_ipc.strategies.steps import Bell, Connect, Send, Truncate
from votequorum_ipc.wire import votequorum

TRANSPORTS = ("shm", "socket")
OUTCOME = "dies"
SIGNS = r"(?s)truncated(?!.*SIGBUS \{.*SIGBUS \{)"

STEPS = (
    Connect(0, "votequorum"),
    Send(0, votequorum.GETINFO.encode(nodeid=0)),
    Truncate(0, "request", "header", 0),
    Bell(0, 1),
)

if __name__ == "__main__":
    reproduce(STEPS, __doc__)
