"""A client asks cpg to map a file that does not exist, and the daemon fails an assertion.

Effect: SIGABRT. The request is part of cpg's zero-copy API (`cpg_zcb_alloc` in C). The daemon could
have responded with an error instead.
Requires: an authorized user and one request. All configurations and both transports are affected.
Log: cpg.c: message_handler_req_lib_cpg_zc_alloc: Assertion `res == 0' failed.
"""

from __future__ import annotations

import construct as c

from fuzz.reproduce import reproduce
from votequorum_ipc.strategies.steps import Connect, Send
from votequorum_ipc.wire.header import REQUEST_HEADER

TRANSPORTS = ("shm", "socket")
OUTCOME = "dies"
SIGNS = "cpg_zc_alloc: Assertion"

ZC_ALLOC = 9
_SIZE = 152
_HEADER = c.Struct(*REQUEST_HEADER)
_WITHOUT_A_PATH = _HEADER.build({"id": ZC_ALLOC, "size": _SIZE}).ljust(_SIZE, b"\0")

STEPS = (
    Connect(0, "cpg"),
    Send(0, _WITHOUT_A_PATH),
)

if __name__ == "__main__":
    reproduce(STEPS, __doc__)
