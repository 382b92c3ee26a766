"""A client sets the length of the request ring to 0, and the daemon divides by zero.

Effect: SIGFPE. Other lengths make the daemon read or unmap memory outside the ring, which causes SIGSEGV.
Requires: an authorized user, the shared memory transport (the default on Linux), one write to the ring's
header, and one request. The header is mapped writable in the client.
Log: nothing. strace shows "--- SIGFPE {si_signo=SIGFPE, si_code=FPE_INTDIV, ...} ---".
"""

from __future__ import annotations

from fuzz.reproduce import reproduce
from votequorum_ipc.strategies.steps import Connect, Poke, Send
from votequorum_ipc.wire import votequorum

TRANSPORTS = ("shm",)
OUTCOME = "dies"
SIGNS = "word_size"

STEPS = (
    Connect(0, "votequorum"),
    Poke(0, "request", "word_size", 0),
    Send(0, votequorum.GETINFO.encode(nodeid=0)),
)

if __name__ == "__main__":
    reproduce(STEPS, __doc__)
