"""The timeouts of the clusters and the programs, in seconds.

They are shorter than the defaults, but keep their ratios. In particular, a dead device must outlast a
failover, because its expiry would otherwise overwrite an old yes.
"""

from votequorum_ipc.qdevice import Timeouts

TOKEN = 1.5
CONSENSUS = 1.2 * TOKEN
FAILOVER = TOKEN + CONSENSUS

HOLD = 0.6
"""How long an idle ring's first node holds the token. This is a window's width, so it is near the default."""
TOKEN_RETRANSMIT = 0.75
"""This must exceed `HOLD`."""

DEVICE = Timeouts(timeout=4.5, sync_timeout=2.0)
VOTE_LIFE = DEVICE.vote_life
INTERVAL = 1.0
"""The time between a device's decisions."""
SILENCE = 3.0
"""How long a lease must go without a renewal before another node takes over."""

STOP_WITHIN = 1.0
"""How long the work under the lock is given to stop."""


def lock_wait(*, has_device: bool) -> float:
    """Return about how long a ring waits before it takes the lock from a holder that it can't hear."""
    wait = FAILOVER + STOP_WITHIN + 3
    if has_device:
        wait += 2.6 * DEVICE.timeout
    return wait
