"""Test that random walks never hit a problem that the checker has ruled out.

These walks are short. `make model-check` runs much longer ones.
"""

from __future__ import annotations

import pytest

from harness.skipping import skip_unavailable
from votequorum_ipc.check import Reachability, check
from votequorum_ipc.check._vqsim.process import why_unavailable
from votequorum_ipc.cluster import ClusterConfig

from .walks import SAFE, SplitBrainError, walk_in_model, walk_in_vqsim


@pytest.mark.parametrize("name", SAFE)
def test_safe_config_passes_split_brain_check(name: str) -> None:
    (verdict,) = [one for one in check(SAFE[name]).verdicts if one.name == "split brain"]
    assert verdict.outcome is Reachability.CANNOT_HAPPEN


@pytest.mark.parametrize("name", SAFE)
def test_random_faults_cannot_split_brain_a_safe_config(name: str) -> None:
    walk_in_model(SAFE[name], 120, name)


@pytest.mark.parametrize("name", ["three", "four waiting"])
def test_safe_config_has_no_split_brain_in_vqsim(name: str) -> None:
    if reason := why_unavailable():
        skip_unavailable(f"this needs the package corosync-vqsim, and root or user namespaces: {reason}")
    walk_in_vqsim(SAFE[name], 20, name)


def test_random_walk_can_find_split_brain() -> None:
    with pytest.raises(SplitBrainError):
        walk_in_model(ClusterConfig.of(2, two_node=True), 500, 1)
