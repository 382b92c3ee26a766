"""If a client disconnects while a deferred response is pending, the next client receives that response.

Effect: the stray response arrives in the middle of the next client's handshake, so that client is refused.
The daemon appears to write to a closed file descriptor whose number has been reused. Before that, it stalls
for up to three seconds while it tries to connect to the first client's socket.
Requires: an authorized user, `system { qb_ipc_type: socket }`, and one request. The bug depends on timing, so
it may take several attempts. These steps overstate the request count, but the bug doesn't need that.
Log: "[QB] socket connect-on-send", once per second.
"""

from __future__ import annotations

import sys

from fuzz.reproduce import reproduce
from votequorum_ipc.strategies.steps import Close, Connect, Handshake, Send
from votequorum_ipc.wire import cfg

TRANSPORTS = ("socket",)
OUTCOME = "refuses"
SIGNS = "outcome: Refused|socket connect-on-send"

RELOAD_CONFIG = 7
_RELOAD = RELOAD_CONFIG.to_bytes(4, sys.byteorder) + cfg.LOCAL_GET.encode()[4:]

STEPS = (
    Connect(0, "cfg"),
    Send(0, _RELOAD, posts=3),
    Handshake("cmap", bytes(24)),
    Close(0),
)

if __name__ == "__main__":
    reproduce(STEPS, __doc__)
