"""Tests for the human-readable report that `check` prints."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.check.configurations import conf, run, write

DEVICE = ("device {", "model: net", "net {", "host: q", "}", "}")


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (conf(3, *DEVICE), "corosync-qdevice would fail to start: ffsplit requires 'votes: 1'"),
        (conf(3, "two_node: 1"), "WARNING: two_node is meant for two nodes"),
        (conf(3, "expected_votes: 2"), "expected_votes 2 is less than the 3 votes"),
    ],
)
def test_warnings_follow_summary_line(text: str, cause: str, tmp_path: Path) -> None:
    _, _, title, first, *others = run("--no-remedies", write(tmp_path, text)).stdout.splitlines()
    assert title == "Warnings"
    assert first.strip().startswith(cause)
    assert cause not in "".join(others)
