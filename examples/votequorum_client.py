"""Query votequorum, track its events, and cast a quorum device's vote.

Usage: python examples/votequorum_client.py [ADDRESS]

The device votes unconditionally, so run this only on a test cluster.
"""

import contextlib
import sys

import trio

from votequorum_ipc import (
    CsError,
    DispatchFlags,
    NodelistNotification,
    QuorumNotification,
    RingId,
    Votequorum,
)

DEVICE_NAME = "example"


async def unregister(vq: Votequorum) -> None:
    # A registration outlives the connection, so remove it even after Ctrl-C.
    with trio.fail_after(5) as cleanup:
        cleanup.shield = True
        await vq.qdevice_unregister(DEVICE_NAME)


async def main(address: str | None) -> None:
    ring_id = RingId(0, 0)

    def on_nodelist(event: NodelistNotification) -> None:
        nonlocal ring_id
        ring_id = event.ring_id
        print(f"event: members {event.members}")

    def on_quorum(event: QuorumNotification) -> None:
        print(f"event: quorate={event.quorate}")

    async with Votequorum.initialize(
        nodelist_notify=on_nodelist, quorum_notify=on_quorum, address=address
    ) as vq:
        info = await vq.getinfo()
        print(f"node {info.node_id}: total votes {info.total_votes}, quorum {info.quorum}")

        # corosync sends the current state first: a node list, then a quorum notification.
        await vq.trackstart()
        await vq.dispatch(DispatchFlags.ONE)
        await vq.dispatch(DispatchFlags.ONE)

        try:
            await vq.qdevice_register(DEVICE_NAME)
        except (KeyboardInterrupt, trio.Cancelled):
            with contextlib.suppress(CsError):
                await unregister(vq)  # corosync may already have registered the device.
            raise

        try:
            await vq.qdevice_poll(DEVICE_NAME, cast_vote=True, ring_id=ring_id)
            print("device: vote cast")

            # corosync only sends a notification if our vote changes the quorum state, so don't wait forever.
            with trio.move_on_after(5):
                await vq.dispatch(DispatchFlags.ONE)

            info = await vq.getinfo()
            print(f"node {info.node_id}: total votes {info.total_votes}, quorum {info.quorum}")
        finally:
            await unregister(vq)


if __name__ == "__main__":
    address = sys.argv[1] if len(sys.argv) > 1 else None
    # Without this flag, Ctrl-C could skip the cleanup, for example just before a `try`.
    trio.run(main, address, restrict_keyboard_interrupt_to_checkpoints=True)
