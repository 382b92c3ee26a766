"""Fixtures for the tests of the backends."""

import pytest


@pytest.fixture
def anyio():
    return pytest.importorskip("anyio")
