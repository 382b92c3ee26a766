"""Test which of an operator's commands the search tries."""

from __future__ import annotations

from votequorum_ipc.check._configuration.quorum_calculator import HealthyCluster
from votequorum_ipc.check.events import ExpectedVotes
from votequorum_ipc.check.successors import Successors
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, NodeConfig


def test_operator_counts_device_votes() -> None:
    """votequorum rejects fewer expected votes than are present, which includes those of the device."""
    nodes = (NodeConfig(1, votes=5), NodeConfig(2, votes=5))
    config = ClusterConfig(nodes, expected_votes=30, device=DeviceConfig(votes=1))
    successors = Successors(HealthyCluster(config), operator=True)
    [state] = [state for state in successors.initial_states() if state.parts[0].voted_for]
    effective = [move.event for move in successors.moves(state) if move.after != state]
    assert {event.expected_votes for event in effective if isinstance(event, ExpectedVotes)} == {11}
