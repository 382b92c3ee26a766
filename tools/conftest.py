"""Fixtures for the tests of the tools."""

import pytest

from harness import requirements


@pytest.fixture(scope="session")
def real_corosync() -> None:
    requirements.require_corosync()
