"""Fixtures for the tests of shared memory."""

import tempfile
from pathlib import Path

import pytest


@pytest.fixture
def directory():
    """An empty directory in /dev/shm."""
    with tempfile.TemporaryDirectory(prefix="qb-test-", dir="/dev/shm") as name:
        yield Path(name)
