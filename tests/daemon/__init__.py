"""Tests of the simulator: with our clients, and with hostile clients."""
