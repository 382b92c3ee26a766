"""Vote for the partition that arbiter_server.py has chosen. test_arbiter.py tests both.

Example: python arbiter_device.py 192.0.2.9:5404

Protects against: split brain, provided that the device's votes are safe (as the default is). The arbiter
names one node as the holder, and the holder's partition gets the vote. If the holder falls silent, another
node takes over. Its partition doesn't vote until the old partition's votes have expired.

Does not protect against: the loss of the arbiter. No partition gets the vote while the arbiter is down, or
for `vote_life` after it has started. Also, the holder's partition wins even if another one is larger.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import trio

from votequorum_ipc.qdevice import View

MAX_RESPONSE_TIME = 1.0
"""`vote_life` only covers information that is at most this many seconds old."""

Request = Callable[[int], Awaitable[tuple[int, float]]]
"""Sends a node id to the arbiter. Returns the holder, and the seconds since it took over."""


class ArbiterVote:
    """A vote callback that consults the arbiter. It keeps nothing that a restart could lose."""

    def __init__(self, request: Request) -> None:
        self.reason = ""
        """Explains the latest decision in the log, and in `votequorum-ipc qdevice status`."""
        self._request = request

    async def __call__(self, view: View) -> bool:
        sent_at = trio.current_time()
        holder, age = await self._request(view.node_id)
        if trio.current_time() - sent_at > MAX_RESPONSE_TIME:
            self.reason = "the arbiter responded too late"
            return False
        if holder not in view.members:
            self.reason = f"the holder, node {holder}, is in another partition"
            return False
        if age < view.vote_life:
            self.reason = f"node {holder} has taken over, but earlier votes may still count"
            return False
        self.reason = f"the holder, node {holder}, is in this partition"
        return True


async def request_over_tcp(host: str, port: int, node: int) -> tuple[int, float]:
    """A `Request` to arbiter_server.py. Raises `OSError` if it fails."""
    response = b""
    try:
        with trio.fail_after(MAX_RESPONSE_TIME):
            async with await trio.open_tcp_stream(host, port) as stream:
                await stream.send_all(f"{node}\n".encode())
                async for data in stream:
                    response += data
    except (trio.TooSlowError, trio.BrokenResourceError) as error:
        raise OSError("the arbiter did not respond") from error
    if not response.endswith(b"\n"):
        raise OSError("the arbiter's response is incomplete")
    holder, age = response.split()
    return int(holder), float(age)


def connect_to(address: str) -> ArbiterVote:
    """Return a vote callback for the arbiter at HOST:PORT."""
    host, _, port = address.rpartition(":")
    if not host or not port.isdecimal():
        raise ValueError(f"the arbiter's address must be HOST:PORT, got {address!r}")
    return ArbiterVote(partial(request_over_tcp, host, int(port)))


if __name__ == "__main__":
    from _program import main  # _program.py is in this script's directory.

    main("arbiter", connect_to, "HOST:PORT", __doc__)
