"""Tests for `Quorum`, against corosync and against the simulator."""

import subprocess
import sys
from pathlib import Path

import pytest

from harness.backends import all_backends
from harness.waiting import eventually_async
from votequorum_ipc import (
    DispatchFlags,
    InvalidParam,
    Quorum,
    QuorumNodelistNotification,
    QuorumV0Notification,
    QuorumV1Notification,
)


@pytest.mark.parametrize(
    ("model", "expected"),
    [(0, [QuorumV0Notification]), (1, [QuorumNodelistNotification, QuorumV1Notification])],
)
@all_backends()
async def test_dispatch_runs_v0_and_v1_callbacks(any_daemon, model, expected):
    """The callbacks return a value, which `dispatch` ignores."""

    def record(event):
        events.append(type(event))
        return len(events)

    events = []
    options = {"quorum_notify": record, "nodelist_notify": record}
    async with Quorum.initialize(model=model, **options) as quorum:
        assert await quorum.getquorate()
        await quorum.trackstart()
        for _ in expected:
            await quorum.dispatch(DispatchFlags.ONE)
    assert events == expected


async def test_initialize_closes_its_cmap_connection(any_daemon):
    """The temporary cmap connection for checking corosync's version must be closed."""
    async with Quorum.initialize():
        await eventually_async(lambda: len(any_daemon.connections()) == 1)


@all_backends()
async def test_unknown_quorum_model_is_rejected() -> None:
    with pytest.raises(InvalidParam, match="model must be 0 or 1"):
        await Quorum.initialize(model=2)  # type: ignore[arg-type]


TYPED_PROGRAM = """\
from votequorum_ipc import Cpg, Quorum, Votequorum, blocking, retry

async def main(vq: Votequorum, blocking_vq: blocking.Votequorum) -> None:
    await Cpg.initialize(deliver=lambda event: len(event.message))
    blocking.Votequorum.initialize(quorum_notify=lambda event: event.quorate)
    await Quorum.initialize(quorum_notify=lambda event: event.ring_id)
    await Quorum.initialize(quorum_notify=lambda event: event.ring_seq)  # wrong
    blocking.Quorum.initialize(model=0, quorum_notify=lambda event: event.ring_seq)
    blocking.Quorum.initialize(model=0, quorum_notify=lambda event: event.ring_id)  # wrong
    await retry(vq.getinfo)
    await retry(vq.getinfo, 1, timeout=3)
    await retry(vq.getinfo, "one")  # wrong
    blocking.retry(blocking_vq.getinfo, 1).total_votes
    blocking.retry(blocking_vq.setvotes, 1)  # wrong
"""


@pytest.mark.thorough
def test_callbacks_are_type_checked(tmp_path):
    pytest.importorskip("mypy")
    options = ["--config-file=", "--strict", "--follow-imports=silent", "--cache-dir", tmp_path]
    command = [sys.executable, "-m", "mypy", *options, "-c", TYPED_PROGRAM]
    result = subprocess.run(
        command, cwd=Path(__file__).parents[1], capture_output=True, text=True, check=False
    )
    rejected = {int(line.split(":")[1]) for line in result.stdout.splitlines() if ": error:" in line}
    lines = enumerate(TYPED_PROGRAM.splitlines(), start=1)
    assert rejected == {number for number, line in lines if line.endswith("# wrong")}, result.stdout
