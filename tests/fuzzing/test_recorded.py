"""Tests for `conversations`, which converts a recording to steps."""

from __future__ import annotations

from pathlib import Path

import pytest

from protocol_specs.conversations import DIRECTORY
from tests.strategies.kinds import missing_values
from votequorum_ipc.fuzzing import attack, conversations
from votequorum_ipc.strategies import attacks
from votequorum_ipc.strategies.steps import Connect, Send
from votequorum_ipc.testing import simulated_cluster_in_thread
from votequorum_ipc.trace.recording import Recorder
from votequorum_ipc.wire import message_id, votequorum

TOOL = conversations(DIRECTORY / "quorumtool.pcap.gz")


def test_pcap_file_is_converted_to_fuzz_steps() -> None:
    steps = next(steps for steps in TOOL if steps[0] == Connect(0, "votequorum"))
    assert isinstance(steps[1], Send)
    assert message_id(steps[1].data) == votequorum.TRACKSTART.id
    assert steps[1].about == "votequorum trackstart request"


def test_recorded_traffic_can_be_replayed_to_simulator() -> None:
    with simulated_cluster_in_thread(1) as cluster:
        assert {attack(cluster.address(1), steps, patience=30) for steps in TOOL} == {"served"}


def test_fuzz_cases_can_start_from_a_recording() -> None:
    steps = next(steps for steps in TOOL if steps[0] == Connect(0, "votequorum"))
    beginnings = attacks(1, conversations=[steps]).map(lambda case: case[:2] == steps[:2])
    assert not missing_values(beginnings, [True, False])


def test_empty_recording_is_rejected(tmp_path: Path) -> None:
    Recorder(tmp_path / "talk").close()
    with pytest.raises(ValueError, match="contains no requests"):
        conversations(tmp_path / "talk")
    with pytest.raises(ValueError, match="conversations must not be empty"):
        attacks(conversations=[])
