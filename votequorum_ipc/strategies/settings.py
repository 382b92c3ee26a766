"""Hypothesis settings for fuzzing a parser, a server, a client or an application."""

from __future__ import annotations

from typing import Final

from hypothesis import HealthCheck, Phase, settings

fuzz_settings: Final = settings(
    max_examples=1000,
    deadline=None,
    suppress_health_check=[
        *settings().suppress_health_check,
        HealthCheck.too_slow,
        HealthCheck.filter_too_much,
    ],
    # The explain phase would run hundreds of additional cases, each of which may start a process.
    phases=[Phase.explicit, Phase.reuse, Phase.generate, Phase.target, Phase.shrink],
    report_multiple_bugs=False,
)
"""A decorator for tests of a parser, and for tests that call one of the `check_*` functions.

It runs 1,000 cases without a deadline, stops at the first bug, and reports one shrunk counterexample.
hypothesis's default of 100 cases misses most bugs in a parser, because many of the cases are near-copies.
It suppresses the `too_slow` and `filter_too_much` health checks, so a test can `assume` any `Lie`, as well as
those that the hypothesis profile suppresses. It runs every phase except `explain`.
To change a setting, derive new settings: `@settings(fuzz_settings, max_examples=5000)`.
"""
