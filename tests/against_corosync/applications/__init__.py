"""Compares what an application sees over time on real nodes and on simulated ones."""
