"""Hypothesis settings for tests that start a process for each case."""

from __future__ import annotations

from typing import Final

from hypothesis import HealthCheck, Phase, settings

fuzz_settings: Final = settings(
    max_examples=1000,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    # The explain phase would start hundreds of additional processes.
    phases=[Phase.explicit, Phase.reuse, Phase.generate, Phase.shrink],
    report_multiple_bugs=False,
    print_blob=False,
)
"""A decorator for tests that call `check_server`, `check_client` or `check_application`.

It runs 1,000 cases without a deadline, stops at the first bug, and reports one shrunk counterexample.
To change a setting, derive new settings: `@settings(fuzz_settings, max_examples=5000)`.
"""
