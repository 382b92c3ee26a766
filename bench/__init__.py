"""Benchmarks. `make bench` runs them and updates docs/performance.md.

Each client is a process that stays connected and makes a number of calls on command. The clients take turns,
so other load on the machine affects them equally. A ratio is the median of the per-round ratios.

table      the operations that are measured, and the table
clients    the Python clients: this library with each backend, and ctypes with libvotequorum
client.c   the C client
measure    starts corosync and the clients, and measures them
strategies measures the hypothesis strategies, which have their own table
machine    describes the hardware and the software versions

The other modules are standalone benchmarks of one feature each.
"""
