"""Fixtures for the tests of the tools."""

import pytest

from harness import requirements


def pytest_itemcollected(item: pytest.Item) -> None:
    """The tools are not part of the product, so `make test` leaves their tests to `make test-all`."""
    item.add_marker(pytest.mark.extended)


@pytest.fixture(scope="session")
def real_corosync() -> None:
    requirements.require_corosync()
