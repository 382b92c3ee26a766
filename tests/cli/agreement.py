"""Compares the output of `status` with the output of corosync-quorumtool."""

from __future__ import annotations

from typing import Any

from harness.daemon import Daemon
from harness.waiting import eventually

from . import quorumtool
from .command import status, votequorum_ipc


def assert_matches_quorumtool(daemon: Daemon) -> None:
    """Assert that `status` and `status --json` report the same values as corosync-quorumtool.

    On a busy machine, the cluster may form a new membership between our queries. To detect that, we run
    corosync-quorumtool both before and after, and retry if the results differ.
    """
    ours, theirs, parsed, shape = eventually(
        lambda: _while_nothing_changes(daemon), otherwise="the cluster does not change during the comparison"
    )
    assert quorumtool.words(ours.stdout) == quorumtool.words(theirs)
    assert ours.returncode == (0 if ["Quorate:", "Yes"] in quorumtool.words(theirs) else 2)
    assert quorumtool.comparable(shape) == parsed


def _while_nothing_changes(daemon: Daemon) -> Any:
    """Return the outputs to compare, or None if the cluster changed while we were collecting them."""
    before = quorumtool.parsed_status(daemon)
    ours, theirs, shape = votequorum_ipc(daemon, "status"), quorumtool.output(daemon), status(daemon)
    return (ours, theirs, before, shape) if quorumtool.parsed_status(daemon) == before else None
