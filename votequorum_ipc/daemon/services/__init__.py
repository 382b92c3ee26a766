"""The services of a simulated node, one per module."""
