"""A quorum device that votes for the partition that contains node 1.

Usage: python examples/low_level_device.py [ADDRESS]

If node 1 fails, the other nodes lose quorum.
"""

import contextlib
import math
import sys

import trio

from votequorum_ipc import CsError, MessageError, NodelistNotification, TryAgain, Votequorum

DEVICE_NAME = "prefer-node-1"
POLL_INTERVAL = 2  # Seconds. Must be well below quorum.device.timeout.


async def poll(vq: Votequorum, events: trio.MemoryReceiveChannel[object]) -> None:
    ring = await events.receive()
    assert isinstance(ring, NodelistNotification)
    while True:
        cast_vote = 1 in ring.members  # Must be true in at most one partition.
        # MessageError: a newer ring has formed, and its event follows. TryAgain: corosync is busy.
        with contextlib.suppress(MessageError, TryAgain):
            await vq.qdevice_poll(DEVICE_NAME, cast_vote, ring.ring_id)
        # An event ends this wait early, so the next poll is immediate.
        with trio.move_on_after(POLL_INTERVAL):
            event = await events.receive()
            if isinstance(event, NodelistNotification):
                ring = event


async def unregister(vq: Votequorum) -> None:
    # A registration outlives the connection, so remove it even after Ctrl-C.
    with trio.move_on_after(5) as cleanup, contextlib.suppress(CsError):
        cleanup.shield = True
        await vq.qdevice_unregister(DEVICE_NAME)


async def main(address: str | None) -> None:
    sender, events = trio.open_memory_channel[object](math.inf)
    async with Votequorum.initialize(
        nodelist_notify=sender.send_nowait, quorum_notify=sender.send_nowait, address=address
    ) as vq:
        await vq.trackstart()  # The first event describes the current ring.
        try:
            await vq.qdevice_register(DEVICE_NAME)
        except (KeyboardInterrupt, trio.Cancelled):
            await unregister(vq)  # corosync may already have registered the device.
            raise
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(vq.dispatch)
                nursery.start_soon(poll, vq, events)
        finally:
            await unregister(vq)


if __name__ == "__main__":
    exit_status = 0
    address = sys.argv[1] if len(sys.argv) > 1 else None
    try:
        # Without this flag, Ctrl-C could skip the cleanup, for example just before a `try`.
        trio.run(main, address, restrict_keyboard_interrupt_to_checkpoints=True)
    except* CsError as group:
        print(f"the device stopped: {group.exceptions[0]}", file=sys.stderr)
        exit_status = 1
    except* KeyboardInterrupt:
        pass
    sys.exit(exit_status)
