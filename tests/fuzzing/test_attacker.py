"""Tests for the result of `attack`, which reports whether the server still serves other clients."""

from __future__ import annotations

import os
import socket

import pytest

from votequorum_ipc.addresses import KNOWN_SERVICES, abstract
from votequorum_ipc.fuzzing import attack
from votequorum_ipc.strategies.steps import Connect
from votequorum_ipc.testing import simulated_cluster_in_thread


@pytest.mark.parametrize("service", KNOWN_SERVICES)
def test_healthy_server_is_reported_as_responsive(service: str) -> None:
    with simulated_cluster_in_thread(1) as cluster:
        assert attack(cluster.address(1), (Connect(0, service),), patience=30) == "served"


def test_hung_server_is_reported() -> None:
    name = f"stopped-{os.getpid()}"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(abstract(name))
        listener.listen()
        assert attack(f"@{name}", (), patience=0.1) == "not answered"


def test_fuzzer_reports_server_that_has_exited() -> None:
    with simulated_cluster_in_thread(1) as cluster:
        address = cluster.address(1)
    assert attack(address, ()) == "alone: nothing listens any more"
