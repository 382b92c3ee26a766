"""corosync-vqsim, which runs corosync's own code, confirms the counterexamples for these configurations.

vqsim can't reproduce those that depend on message order. test_counterexamples.py replays one of them on real
daemons.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from votequorum_ipc.check import Bounds, DeviceKind, check
from votequorum_ipc.check.scenario import depends_on_message_order
from votequorum_ipc.cli.check.counterexamples import confirm
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, TieBreaker

pytestmark = pytest.mark.usefixtures("vqsim_available")

LOWEST = TieBreaker.LOWEST
DEVICE = DeviceConfig(votes=1)

CONFIGS: dict[str, tuple[ClusterConfig, DeviceKind | None, int | None]] = {
    "two_node": (ClusterConfig.of(2, two_node=True), None, None),
    "two_node without waiting": (ClusterConfig.of(2, two_node=True, wait_for_all=False), None, None),
    "two_node with three": (ClusterConfig.of(3, two_node=True), None, None),
    "an even tie breaker": (ClusterConfig.of(4, auto_tie_breaker=LOWEST, wait_for_all=True), None, 2),
    "a tie breaker of four": (ClusterConfig.of(4, auto_tie_breaker=LOWEST), None, 2),
    "last man standing": (ClusterConfig.of(4, last_man_standing=True), None, 2),
    "last man standing of eight": (ClusterConfig.of(8, last_man_standing=True), None, None),
    "a tie breaker of eight": (ClusterConfig.of(8, auto_tie_breaker=LOWEST), None, None),
    "an exclusive device": (ClusterConfig.of(3, device=DEVICE), DeviceKind.EXCLUSIVE, None),
    "a careless device": (ClusterConfig.of(2, device=DEVICE), DeviceKind.CARELESS, None),
    "too many expected": (ClusterConfig.of(3, expected_votes=7), None, None),
}


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=() if name == "a careless device" else pytest.mark.extended)
        for name in CONFIGS
    ],
)
def test_vqsim_confirms_counterexamples(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    config, device, faults = CONFIGS[name]
    report = check(config, device=device, bounds=Bounds(faults=faults))
    found = [(one.name, story) for one in report.bad for story in one.stories]
    # vqsim may deliver messages in a different order, and its nodes decide before all have arrived.
    comparable = [(what, story) for what, story in found if not depends_on_message_order(config, story)]
    assert comparable
    for what, story in comparable:
        assert confirm(config, what, story)
        assert capsys.readouterr() == (f"{what}: confirmed by corosync-vqsim\n", "")


@pytest.mark.parametrize(
    ("ends", "agrees", "said"),
    [
        (["10", "11"], True, "confirmed by"),
        (["10", "01", "10"], True, "not confirmed"),
        (["10", "10", "10"], False, "disagrees with the model: expected quorate nodes {1 2}, got {1}"),
    ],
)
def test_nondeterministic_vqsim_result_is_inconclusive(
    ends: list[str],
    agrees: bool,
    said: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """vqsim results that vary between runs are inconclusive, and do not contradict the model."""
    answers = (f"0:1: q={one} \n0:2: q={two} \n" for one, two in ends)
    monkeypatch.setattr("votequorum_ipc.cli.check.counterexamples.run_vqsim", lambda *_: next(answers))
    config = ClusterConfig.of(2, two_node=True)
    (split,) = check(config).bad
    assert confirm(config, "split brain", split.stories[0]) is agrees
    assert said in capsys.readouterr().out


def test_vqsim_failure_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("votequorum_ipc.cli.check.counterexamples._IDLE_TIMES", (0.01,))
    program = tmp_path / "corosync-vqsim"
    program.write_text("#!/bin/sh\necho the reason\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    config = ClusterConfig.of(2, two_node=True)
    (split,) = check(config).bad
    assert confirm(config, "split brain", split.stories[0])
    assert "not confirmed: corosync-vqsim failed: the reason" in capsys.readouterr().err
