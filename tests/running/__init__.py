"""Tests for `run` and its lock, using a protocol simulation as well as simulated and real clusters."""
