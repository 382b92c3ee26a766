"""Fixtures for the tests of quorum devices."""

import logging

import pytest


@pytest.fixture
def without_logging(caplog):
    """Silence the log, for tests that make thousands of vote callbacks fail on purpose."""
    caplog.set_level(logging.CRITICAL, "votequorum_ipc")
