"""Tests for the Linux features that the library needs, including on older systems."""

from types import SimpleNamespace

from votequorum_ipc._util import kernel


def test_timers_fall_back_to_librt() -> None:
    """As with a glibc older than 2.34."""
    assert kernel._find_timer_library(SimpleNamespace())._name == "librt.so.1"
