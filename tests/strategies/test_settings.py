"""`fuzz_settings` keeps what the user's hypothesis profile and test ask for."""

import runpy

import pytest
from hypothesis import HealthCheck, given, seed, settings, target
from hypothesis import strategies as st

from votequorum_ipc.strategies import fuzz_settings
from votequorum_ipc.strategies import settings as settings_module


def fuzz_settings_under(**profile):
    """Return the `fuzz_settings` of a project with this profile. In a test, its settings are the default."""
    modules = []

    @settings(database=None, deadline=None, **profile)
    @given(st.none())
    def load(_):
        modules.append(runpy.run_path(settings_module.__file__))

    load()
    return modules[0]["fuzz_settings"]


def test_profile_adds_suppressed_health_checks():
    derived = fuzz_settings_under(suppress_health_check=[HealthCheck.function_scoped_fixture])
    assert set(derived.suppress_health_check) == {
        HealthCheck.function_scoped_fixture,
        HealthCheck.too_slow,
        HealthCheck.filter_too_much,
    }


@pytest.mark.parametrize("print_blob", [False, True])
def test_print_blob_follows_profile(print_blob):
    assert fuzz_settings_under(print_blob=print_blob).print_blob is print_blob


def test_target_steers_the_search():
    """Random cases practically never hit one value among a million, unless it is a literal in the source."""
    goal = 7**7
    seen = set()

    @seed(0)
    @settings(fuzz_settings, database=None)
    @given(st.integers(0, 10**6))
    def search(number):
        seen.add(number)
        target(-abs(number - goal))

    search()
    assert goal in seen
