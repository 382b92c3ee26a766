"""The arbiter for arbiter_device.py. Run it on a machine outside the cluster, once for each cluster.

Example: python arbiter_server.py 192.0.2.9 5404

The arbiter names one node as the holder. A device sends its node id, and receives the holder's id and the
seconds since that node took over. The arbiter may forget everything when it restarts, because the next holder
then has to wait, as after any takeover.

Requests are not authenticated, so only the cluster's nodes must be able to reach the port.
"""

from __future__ import annotations

import argparse
import contextlib
import math
import time
from dataclasses import dataclass
from functools import partial

import trio

SILENCE = 5.0
"""The holder is replaced after this many seconds without a request. A device sends one every two seconds."""

MAX_REQUEST_SIZE = 16


@dataclass
class Arbiter:
    """The decision, without any I/O, so that a test can run it in virtual time."""

    holder: int = 0
    taken_at: float = -math.inf
    renewed_at: float = -math.inf

    def request(self, node: int) -> tuple[int, float]:
        """Handle a node's request. Return the holder, and the seconds since it took over."""
        now = time.monotonic()
        if node == self.holder:
            self.renewed_at = now
        elif now - self.renewed_at > SILENCE:
            self.holder = node
            self.taken_at = now
            self.renewed_at = now
        return self.holder, now - self.taken_at


async def respond(arbiter: Arbiter, stream: trio.SocketStream) -> None:
    """Serve one connection, which carries one request."""
    with trio.move_on_after(1), contextlib.suppress(ValueError, trio.BrokenResourceError):
        request = b""
        while not request.endswith(b"\n"):
            data = await stream.receive_some(MAX_REQUEST_SIZE)
            request += data
            if not data or len(request) > MAX_REQUEST_SIZE:
                return
        holder, age = arbiter.request(int(request))
        await stream.send_all(f"{holder} {age}\n".encode())


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("host", help="the address to listen on")
    parser.add_argument("port", type=int)
    options = parser.parse_args()
    trio.run(partial(trio.serve_tcp, partial(respond, Arbiter()), options.port, host=options.host))
