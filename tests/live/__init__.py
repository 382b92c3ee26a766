"""Tests for `monitor --live`."""
