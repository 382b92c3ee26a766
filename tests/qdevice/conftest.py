"""Fixtures for the tests of quorum devices."""

import logging

import pytest

from .support import redis_server


@pytest.fixture
def without_logging(caplog):
    """Silence the log, for tests that make thousands of vote callbacks fail on purpose."""
    caplog.set_level(logging.CRITICAL, "votequorum_ipc")


@pytest.fixture
def redis(tmp_path):
    """The port of a Redis server that doesn't use the disk."""
    with redis_server(tmp_path, ["--save", ""]) as port:
        yield port
