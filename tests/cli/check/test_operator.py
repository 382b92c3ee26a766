"""Tests for `check --operator`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.check.configurations import conf, run, write


@pytest.mark.parametrize("votes", [1, 5])
def test_operator_causes_split_brain(votes: int, tmp_path: Path) -> None:
    text = conf(2).replace("nodeid:", f"quorum_votes: {votes}\nnodeid:")
    assert "split brain: happens" in run("--operator", "--no-remedies", write(tmp_path, text)).stdout


def test_remedy_must_withstand_operator(tmp_path: Path) -> None:
    [report] = json.loads(run("--operator", "--json", write(tmp_path, conf(2))).stdout)
    split_brain = report["verdicts"][0]
    assert split_brain["outcome"] == "HAPPENS"
    assert not any("wait_for_all" in remedy["text"] for remedy in split_brain["remedies"])


def test_confirm_skips_operator_steps(tmp_path: Path) -> None:
    result = run("--operator", "--confirm", "--no-remedies", "--faults", "1", write(tmp_path, conf(3)))
    assert "split brain: not confirmed: corosync-vqsim has no commands" in result.stdout
    assert result.exit_code == 2


def test_vqsim_script_marks_operator_steps(tmp_path: Path) -> None:
    output = run("--operator", "--vqsim", "split brain", "--no-remedies", write(tmp_path, conf(2))).stdout
    assert output.count("# left out:") == output.count("# the operator") == 2


def test_confirm_keeps_json_valid(tmp_path: Path) -> None:
    result = run(
        "--operator", "--confirm", "--json", "--no-remedies", "--faults", "1", write(tmp_path, conf(3))
    )
    assert json.loads(result.stdout)
    assert "not confirmed" in result.stderr
