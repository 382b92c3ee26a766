"""Measures how stale "quorate" can be: the time from a network partition until each side detects it.

  python -m tools.staleness --cuts 50 --out build/staleness

The tool starts a real cluster in network namespaces and isolates one node at random times; each isolation is
called a cut. A client on each node tracks quorum and calls `getinfo` every 10 ms. All clients run in one
process and share a clock, so times on different nodes are comparable. The key result is the overlap: how long
the isolated node still reports QUORATE after the others have announced a quorate partition without it.

series        the cluster configurations, and how to partition them
observer      the timestamped observations of one client
partitioning  the measurement loop
figures       the results, their summary and their JSON format
drawing       the plot
callers       a separate check of the bounds, for each way of calling a watcher
"""
