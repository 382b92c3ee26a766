"""Vote while the gateway responds to pings.

Example: python ping_gateway.py 192.0.2.1

Protects against: the failure of one node's network link. The disconnected node loses the device's vote, and
therefore quorum, while the other node keeps running.

Does not protect against: a split in which only the link between the nodes fails. Both partitions then reach
the gateway and vote, so in a two-node cluster BOTH NODES STAY QUORATE. Unless all traffic between the nodes
passes through the gateway, add a second check that at most one partition can pass, such as a lease.
"""

from __future__ import annotations

import subprocess
from functools import partial

import trio

from votequorum_ipc.qdevice import View


async def ping_gateway(gateway: str, _: View) -> bool:
    """Return whether the gateway replies within one second. Requires ping from iputils."""
    command = ["ping", "-n", "-q", "-c", "1", "-W", "1", "--", gateway]
    ping = await trio.run_process(command, check=False, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    return ping.returncode == 0


if __name__ == "__main__":
    from _program import main  # _program.py is in this script's directory.

    main("gateway", lambda gateway: partial(ping_gateway, gateway), "GATEWAY", __doc__)
