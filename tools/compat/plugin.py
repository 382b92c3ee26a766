"""The pytest plugin that labels the tests of a real corosync in the JUnit report, which omits markers."""

from __future__ import annotations

import pytest


def pytest_runtest_call(item: pytest.Item) -> None:
    if item.get_closest_marker("corosync"):
        item.user_properties.append(("corosync", True))
