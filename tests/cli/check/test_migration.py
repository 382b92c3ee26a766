"""Tests for `check --from` with `--device`."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.check.configurations import conf, run, with_totem, write

QNETD = conf(2, "device {", "model: net", "votes: 1", "net {", "host: q", "}", "}")
CUSTOM = conf(2, "device {", "model: custom", "votes: 1", "}")


@pytest.mark.parametrize(
    ("old", "new", "status"),
    [(QNETD, CUSTOM, 2), (QNETD, QNETD, 0), (CUSTOM, CUSTOM, 0)],
    ids=["replaced", "qnetd", "custom"],
)
def test_only_new_careless_device_fails(old: str, new: str, status: int, tmp_path: Path) -> None:
    result = run("--from", write(tmp_path, old, "old"), write(tmp_path, new), "--device", "careless")
    assert result.exit_code == status


@pytest.mark.parametrize(
    ("options", "warns"), [(["--device=none"], True), (["--device=ffsplit"], False), ([], False)]
)
def test_steps_admit_ignoring_device(options: list[str], warns: bool, tmp_path: Path) -> None:
    new = write(tmp_path, with_totem(QNETD, "link_mode: active"))
    result = run("--from", write(tmp_path, QNETD, "old"), new, *options)
    assert ("warning: the steps ignore --device" in result.stdout) == warns
