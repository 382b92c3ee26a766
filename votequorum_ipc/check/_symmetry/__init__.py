"""Keeps the search small, by treating interchangeable nodes alike.

- `states` defines the states of a cluster, and which of them are equivalent.
- `network_splits` lists the distinct ways in which the network can regroup the nodes.
"""
