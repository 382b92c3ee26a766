"""Collect or shrink the examples of a strategy, with a fixed seed."""

import contextlib

from hypothesis import Phase, given, seed, settings

from votequorum_ipc.strategies import fuzz_settings


def sample(strategy, count):
    cases = []

    @seed(1)
    @settings(fuzz_settings, max_examples=count, phases=[Phase.generate], database=None)
    @given(strategy)
    def collect(case):
        cases.append(case)

    collect()
    return cases


class Found(Exception):
    pass


def counterexample(strategy, fails, number):
    """Return the example that a test with the seed `number` would report."""
    failures = []

    @seed(number)
    @settings(fuzz_settings, max_examples=5000, database=None)
    @given(strategy)
    def test(case):
        if fails(case):
            failures.append(case)
            raise Found

    with contextlib.suppress(Found):
        test()
    assert failures, "no example failed"
    return failures[-1]
